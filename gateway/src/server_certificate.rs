//! The certificate of an HTTPS port. Any authority may have issued it, and clients need none of their own.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_host::tls::default_provider;
use cairn_host::tls::files::{CERTIFICATE, KEY};
use cairn_host::tls::peer::{CertificateIdentity, Kind};
use cairn_host::tls::pem_text::{private_key, without_bom};
use cairn_host::tls::reloaded::Reloaded;
use cairn_proto::{Error, ErrorCode, Result};
use rustls::ServerConfig;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Names of the files with a certificate and with its key: those of certbot, and those of `cairn ca node`.
const FILES: [(&str, &str); 2] = [("fullchain.pem", "privkey.pem"), (CERTIFICATE, KEY)];
/// The certificate of a server. It is read again when its files change. Clones share it.
#[derive(Debug, Clone)]
pub struct ServerCertificate(Arc<Reloaded<ServerConfig, Error>>);

impl ServerCertificate {
    /// Loads the certificate in `dir`.
    pub fn load(dir: &Path) -> Result<ServerCertificate> {
        Reloaded::load(dir, |dir| <[PathBuf; 2]>::from(files(dir)).to_vec(), read)
            .map(|loaded| ServerCertificate(Arc::new(loaded)))
    }

    /// Performs the handshake of an accepted connection.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        TlsAcceptor::from(self.0.current()).accept(stream).await
    }
}

/// Returns the paths of the certificate in `dir` and of its key.
pub fn files(dir: &Path) -> (PathBuf, PathBuf) {
    let [certbot, own] = FILES.map(|(certificate, key)| (dir.join(certificate), dir.join(key)));
    if certbot.0.exists() { certbot } else { own }
}

fn read(dir: &Path) -> Result<ServerConfig> {
    let (certificate_path, key_path) = files(dir);
    let failed = |path: &Path, why: &dyn std::fmt::Display| {
        ErrorCode::Invalid.because(format!("{}: {why}", path.display()))
    };
    let text = fs::read(&certificate_path).map_err(|error| {
        let [certbot, own] = FILES.map(|(certificate, key)| format!("{certificate} with {key}"));
        failed(&certificate_path, &format!("{error}; the directory needs {certbot}, or {own}"))
    })?;
    let text = without_bom(&text);
    let chain: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let chain = chain.map_err(|error| failed(&certificate_path, &format!("not in PEM format: {error}")))?;
    let identity = chain.first().and_then(CertificateIdentity::of);
    if identity.is_some_and(|identity| matches!(identity.kind, Kind::User(_))) {
        let why = "this is a user's certificate, which no client accepts from a server; create one with `cairn ca node`";
        return Err(failed(&certificate_path, &why));
    }
    let mode = fs::metadata(&key_path).map_err(|error| failed(&key_path, &error))?.mode();
    if mode & 0o007 != 0 {
        return Err(failed(&key_path, &"others can read the key; use chmod 600"));
    }
    let text = fs::read(&key_path).map_err(|error| failed(&key_path, &error))?;
    let key = private_key(&text).map_err(|why| failed(&key_path, &why))?;
    let provider = Arc::new(default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| failed(&certificate_path, &error))?.with_no_client_auth();
    let mut config =
        config.with_single_cert(chain, key).map_err(|error| failed(&certificate_path, &error))?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use rustls::{ClientConfig, RootCertStore};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsConnector;

    use super::*;

    /// Writes a certificate as certbot does, and returns it.
    fn issue(dir: &Path) -> CertificateDer<'static> {
        let issued = rcgen::generate_simple_self_signed(vec!["s3.example".to_owned()]).unwrap();
        fs::write(dir.join("fullchain.pem"), issued.cert.pem()).unwrap();
        fs::write(dir.join("privkey.pem"), issued.signing_key.serialize_pem()).unwrap();
        fs::set_permissions(dir.join("privkey.pem"), fs::Permissions::from_mode(0o640)).unwrap();
        issued.cert.der().clone()
    }

    /// Connects a client that trusts only this certificate, and returns whether its TLS handshake succeeds.
    async fn is_accepted(server: &ServerCertificate, trusted: CertificateDer<'static>) -> bool {
        let mut roots = RootCertStore::empty();
        roots.add(trusted).unwrap();
        let client = ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let client = client.with_safe_default_protocol_versions().unwrap();
        let client = client.with_root_certificates(roots).with_no_client_auth();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        let name = "s3.example".try_into().unwrap();
        let connecting = TlsConnector::from(Arc::new(client)).connect(name, stream);
        tokio::join!(server.accept(accepted), connecting).1.is_ok()
    }

    #[tokio::test]
    async fn a_certificate_of_any_authority_is_served_and_renewed() {
        let dir = tempfile::tempdir().unwrap();
        assert!(
            ServerCertificate::load(dir.path())
                .unwrap_err()
                .detail
                .contains("fullchain.pem with privkey.pem")
        );
        let first = issue(dir.path());
        let server = ServerCertificate::load(dir.path()).unwrap();
        assert!(is_accepted(&server, first.clone()).await);
        let second = issue(dir.path());
        server.0.check();
        assert!(is_accepted(&server, second).await);
        assert!(!is_accepted(&server, first).await);
    }

    #[test]
    fn a_key_that_others_can_read_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        issue(dir.path());
        fs::set_permissions(dir.path().join("privkey.pem"), fs::Permissions::from_mode(0o644)).unwrap();
        let error = ServerCertificate::load(dir.path()).unwrap_err();
        assert!(error.detail.contains("chmod 600"), "{error}");
    }
}
