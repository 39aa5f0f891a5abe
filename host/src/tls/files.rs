//! The directory that turns TLS on: the authority's certificate, the process's own certificate with its key,
//! and the revocation list.

#[cfg(test)]
mod tests;

use std::fmt;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig, version};
use rustls_pki_types::pem::{self, PemObject};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::peer::CertificateIdentity;
use super::pem_text::{private_key, without_bom};
use super::revocation_lists;
use super::verify::{ClientVerifier, ServerVerifier};

/// File with the authority's certificate.
pub const CA: &str = "ca.pem";
/// File with the own certificate.
pub const CERTIFICATE: &str = "cert.pem";
/// File with the own key.
pub const KEY: &str = "key.pem";
/// File with the authority's list of revoked certificates; optional.
pub const REVOKED: &str = "crl.pem";
/// File in a namenode's own directory with the revocation lists that were in force last, one after the other in DER.
pub const REVOKED_COPY: &str = "revocations.der";

/// File with the addresses of the present namenodes, one a line; only where the cluster keeps the directory fresh.
pub const NAMENODES: &str = "namenodes";

/// Errors in a directory of certificates.
#[derive(Debug)]
pub enum TlsError {
    /// A file cannot be read.
    Unreadable(PathBuf, io::Error),
    /// A file has a wrong format or content.
    Malformed(PathBuf, String),
    /// Users outside the key's group have access to the key.
    Exposed(PathBuf),
    /// The certificate has expired, or is not valid yet.
    OutOfDate(PathBuf, String),
    /// The certificate was not issued by the authority beside it, or was revoked.
    NotTrusted(PathBuf, String),
    /// The certificate does not name its holder.
    Nameless(PathBuf),
}

impl fmt::Display for TlsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::Unreadable(path, error) if error.kind() == io::ErrorKind::PermissionDenied => write!(
                out,
                "cannot read {}: {error}; run this as its owner, or get a certificate of your own: an administrator's \
                 `cairn ca token client --user NAME`, and `cairn join` with that",
                path.display()
            ),
            TlsError::Unreadable(path, error) => write!(
                out,
                "cannot read {}: {error}; `cairn ca node` and `cairn ca user` make a directory with {CA}, \
                 {CERTIFICATE} and {KEY}",
                path.display()
            ),
            TlsError::Malformed(path, why) => write!(out, "{}: {why}", path.display()),
            TlsError::Exposed(path) => {
                let path = path.display();
                write!(out, "others can read the key {path}; chmod 600 {path}")
            }
            TlsError::OutOfDate(path, why) => {
                write!(
                    out,
                    "{}: {why}; check the clock, or get a new one (`cairn join`, `cairn ca node` or `cairn ca user`)",
                    path.display()
                )
            }
            TlsError::NotTrusted(path, why) => write!(out, "{}: {why}, by {CA} beside it", path.display()),
            TlsError::Nameless(path) => {
                write!(out, "{} names neither a node nor a user of a cluster", path.display())
            }
        }
    }
}

impl std::error::Error for TlsError {}

/// The verified content of a directory.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) peer: CertificateIdentity,
    /// The end of the own certificate, and of the authority that has signed it, in nanoseconds since the epoch.
    pub(super) ends_ns: (i64, i64),
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    /// As `server`, but clients need no certificate.
    pub(super) open: Arc<ServerConfig>,
    http: Https,
    /// The certificate from before a rotation, while other HTTP clients than ours would reject the new chain.
    previous_http: Option<Https>,
    /// Verifies the certificates of clients, and logs nothing.
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
    revoked: Vec<CertificateRevocationListDer<'static>>,
    /// The file that keeps them for the next process.
    revoked_copy: Option<PathBuf>,
}

/// A certificate as it is served over HTTP, where clients need none.
#[derive(Debug)]
struct Https {
    chain: Vec<CertificateDer<'static>>,
    config: Arc<ServerConfig>,
}

impl Loaded {
    /// Returns the configuration for HTTP.
    pub(super) fn http(&self) -> Arc<ServerConfig> {
        self.https_at(UnixTime::now()).config.clone()
    }

    /// Prefers the previous certificate until it expires, is revoked, or its authority is retired.
    fn https_at(&self, now: UnixTime) -> &Https {
        match &self.previous_http {
            Some(previous @ Https { chain, .. })
                if self.client_verifier.verify_client_cert(&chain[0], &chain[1..], now).is_ok() =>
            {
                previous
            }
            _ => &self.http,
        }
    }
}

/// Returns the paths of the files in `dir`.
pub(super) fn paths(dir: &Path) -> Vec<PathBuf> {
    [CA, CERTIFICATE, KEY, REVOKED].map(|name| dir.join(name)).to_vec()
}

/// As [`load`] at the start of a process, with the revocation lists that the last one has left in `copy`.
pub(super) fn load_with_copy(dir: &Path, copy: &Path) -> Result<Loaded, TlsError> {
    let revoked = revocation_lists::read_copy(copy).map_err(|error| {
        TlsError::Malformed(copy.to_owned(), format!("{error}; remove it once {REVOKED} has all lists"))
    })?;
    let earlier = Loaded { revoked, revoked_copy: Some(copy.to_owned()), ..load(dir, None)? };
    load(dir, Some(&earlier))
}

/// Reads and checks the files in `dir`, which replace the `earlier` ones.
pub(super) fn load(dir: &Path, earlier: Option<&Loaded>) -> Result<Loaded, TlsError> {
    let (ca_path, certificate_path, key_path) = (dir.join(CA), dir.join(CERTIFICATE), dir.join(KEY));
    let provider = Arc::new(provider());
    let mut roots = RootCertStore::empty();
    let authorities = certificates(&ca_path)?;
    for certificate in authorities.clone() {
        let refused = |error: rustls::Error| TlsError::Malformed(ca_path.clone(), error.to_string());
        roots.add(certificate).map_err(refused)?;
    }
    let roots = Arc::new(roots);
    let chain = certificates(&certificate_path)?;
    let key = key(&key_path)?;
    let revoked = revocation_lists::in_force(
        revoked(&dir.join(REVOKED))?,
        earlier.map(|earlier| earlier.revoked.as_slice()).unwrap_or_default(),
        &[authorities.as_slice(), chain.as_slice()].concat(),
    );

    let bad_list = |error: &dyn fmt::Display| TlsError::Malformed(dir.join(REVOKED), error.to_string());
    let clients = || WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
    let strict = clients().with_crls(revoked.clone()).allow_unknown_revocation_status().build();
    let strict = strict.map_err(|error| bad_list(&error))?;
    let lenient = clients().with_crls(revoked.clone()).allow_unknown_revocation_status();
    let lenient = lenient.allow_unauthenticated().build().map_err(|error| bad_list(&error))?;
    let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone());
    let servers = servers.with_crls(revoked.clone()).allow_unknown_revocation_status().build();
    let servers = servers.map_err(|error| bad_list(&error))?;

    let peer = check_own(&certificate_path, &chain, &*strict)?;
    let invalid = |error: rustls::Error| TlsError::Malformed(key_path.clone(), error.to_string());
    let serve = |verifier: Arc<dyn ClientCertVerifier>,
                 chain: &[CertificateDer<'static>]|
     -> Result<ServerConfig, TlsError> {
        let mut config = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&version::TLS13])
            .map_err(invalid)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.to_vec(), key.clone_key())
            .map_err(invalid)?;
        // Resumed sessions are not verified again: a revoked certificate would stay valid.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    };
    let open = serve(Arc::new(ClientVerifier(lenient.clone())), &chain)?;
    let server = serve(Arc::new(ClientVerifier(strict.clone())), &chain)?;
    let mut client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&version::TLS13])
        .map_err(invalid)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServerVerifier(servers)))
        .with_client_auth_cert(chain.clone(), key.clone_key())
        .map_err(invalid)?;
    client.resumption = Resumption::disabled();
    let (client, server) = (Arc::new(client), Arc::new(server));

    // A renewal keeps the key, so the previous certificate can still be served.
    let https = |chain: &[CertificateDer<'static>]| -> Result<Https, TlsError> {
        let mut config = serve(Arc::new(ClientVerifier(lenient.clone())), chain)?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Https { chain: chain.to_vec(), config: Arc::new(config) })
    };
    let http = https(&chain)?;
    let previous_http = earlier
        .map(|earlier| &earlier.https_at(UnixTime::now()).chain)
        .filter(|previous| {
            exceeds_path_length(&chain, &authorities) && !exceeds_path_length(previous, &authorities)
        })
        .and_then(|previous| https(previous).ok());

    let revoked_copy = earlier.and_then(|earlier| earlier.revoked_copy.clone());
    if let Some(copy) = &revoked_copy {
        revocation_lists::write_copy(copy, &revoked);
    }

    let ends_ns = ends_ns(&chain[0], &authorities).unwrap_or((i64::MAX, i64::MAX));
    Ok(Loaded {
        peer,
        ends_ns,
        client,
        server,
        open: Arc::new(open),
        http,
        previous_http,
        client_verifier: strict,
        revoked,
        revoked_copy,
    })
}

/// Whether the chain has a cross-certificate of an authority that allows none, as those that 0.3.0 and earlier have made.
/// webpki ignores that limit of a root, but OpenSSL and Go do not.
fn exceeds_path_length(chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> bool {
    let Some((_, cross)) = chain.get(1).and_then(|der| X509Certificate::from_der(der).ok()) else {
        return false;
    };
    authorities.iter().filter_map(|der| X509Certificate::from_der(der).ok()).any(|(_, root)| {
        let limit = root.basic_constraints().ok().flatten().and_then(|found| found.value.path_len_constraint);
        limit == Some(0) && root.subject().as_raw() == cross.issuer().as_raw()
    })
}

fn ends_ns(own: &CertificateDer<'_>, authorities: &[CertificateDer<'_>]) -> Option<(i64, i64)> {
    let end = |one: &X509Certificate<'_>| one.validity().not_after.timestamp().saturating_mul(1_000_000_000);
    let (_, own) = X509Certificate::from_der(own).ok()?;
    let authorities = authorities.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1));
    let issuers = authorities.filter(|authority| authority.subject() == own.issuer());
    Some((end(&own), issuers.map(|issuer| end(&issuer)).max().unwrap_or(i64::MAX)))
}

/// Prefers AES with 128 bits: it is practically unbreakable, and a fifth faster than with 256 bits.
pub(super) fn provider() -> CryptoProvider {
    let suites = vec![
        ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
        ring::cipher_suite::TLS13_AES_256_GCM_SHA384,
        ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
    ];
    CryptoProvider { cipher_suites: suites, ..default_provider() }
}

/// Returns the algorithms of `ring`, on which all TLS connections rely.
#[expect(deprecated, reason = "rustls advises aws-lc-rs for post-quantum key exchange; see decision 18")]
pub fn default_provider() -> CryptoProvider {
    // A client offers the first. The library would begin with P-384, which is the slowest.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1, ring::kx_group::SECP384R1];
    CryptoProvider { kx_groups, ..ring::default_provider() }
}

/// Checks that peers will accept the own certificate, so that errors show at start.
fn check_own(
    path: &Path,
    chain: &[CertificateDer<'static>],
    verifier: &dyn ClientCertVerifier,
) -> Result<CertificateIdentity, TlsError> {
    let (own, intermediates) =
        chain.split_first().ok_or_else(|| TlsError::Malformed(path.to_owned(), "no certificate".into()))?;
    let peer = CertificateIdentity::of(own).ok_or_else(|| TlsError::Nameless(path.to_owned()))?;
    match verifier.verify_client_cert(own, intermediates, UnixTime::now()) {
        Ok(_) => Ok(peer),
        Err(rustls::Error::InvalidCertificate(why)) => Err(match &why {
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => {
                TlsError::OutOfDate(path.to_owned(), why.to_string())
            }
            _ => TlsError::NotTrusted(path.to_owned(), format!("the certificate is not good: {why}")),
        }),
        Err(error) => Err(TlsError::Malformed(path.to_owned(), error.to_string())),
    }
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> TlsError + '_ {
    |error| TlsError::Unreadable(path.to_owned(), error)
}

fn malformed(path: &Path) -> impl Fn(pem::Error) -> TlsError + '_ {
    |error| TlsError::Malformed(path.to_owned(), format!("not in PEM format: {error}"))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text = fs::read(path).map_err(unreadable(path))?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(without_bom(&text).as_bytes()).collect();
    let found = found.map_err(malformed(path))?;
    if found.is_empty() {
        return Err(TlsError::Malformed(path.to_owned(), "there is no certificate in it".into()));
    }
    Ok(found)
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let mode = fs::metadata(path).map_err(unreadable(path))?.mode();
    // The key's group may read it, so that a daemon can use a key that root owns.
    if mode & 0o007 != 0 {
        return Err(TlsError::Exposed(path.to_owned()));
    }
    let text = fs::read(path).map_err(unreadable(path))?;
    private_key(&text).map_err(|why| TlsError::Malformed(path.to_owned(), why))
}

fn revoked(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    match fs::read(path) {
        Ok(text) => CertificateRevocationListDer::pem_slice_iter(without_bom(&text).as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(malformed(path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(TlsError::Unreadable(path.to_owned(), error)),
    }
}
