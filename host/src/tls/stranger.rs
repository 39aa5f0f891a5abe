//! TLS for a machine that has no certificate yet.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme, version,
};

use super::peer::{CertificateIdentity, Kind};
use super::{files, network};
use crate::net::{Listener, Network, RealNetwork, Stream};

/// The machine's network, with TLS and without a certificate of its own. It only connects.
#[derive(Debug)]
pub struct StrangerNetwork(Arc<ClientConfig>);

impl StrangerNetwork {
    /// Connects only to namenodes of this authority, given in DER. Without one, it connects to anybody: then nothing
    /// secret may be sent, and nothing that comes back is to be believed.
    pub fn new(authority: Option<&[u8]>) -> io::Result<StrangerNetwork> {
        let provider = Arc::new(files::provider());
        let trusting = |der: &[u8]| {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from(der)).map_err(io::Error::other)?;
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                .build()
                .map_err(io::Error::other)
        };
        let verifier = NamenodeVerifier(
            authority.map(trusting).transpose()?,
            provider.signature_verification_algorithms,
        );
        let config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(StrangerNetwork(Arc::new(config)))
    }
}

impl Network for StrangerNetwork {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        network::connect(&RealNetwork, self.0.clone(), address)
    }

    fn bind(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::Error::other("a server needs a certificate")) })
    }
}

#[derive(Debug)]
struct NamenodeVerifier(Option<Arc<WebPkiServerVerifier>>, WebPkiSupportedAlgorithms);

impl ServerCertVerifier for NamenodeVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        stapled: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authority) = &self.0 else { return Ok(ServerCertVerified::assertion()) };
        let verified = authority.verify_server_cert(certificate, intermediates, name, stapled, now)?;
        match CertificateIdentity::of(certificate) {
            Some(CertificateIdentity { kind: Kind::Node(roles), .. }) if roles.namenode => Ok(verified),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.1)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.1)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.1.supported_schemes()
    }
}
