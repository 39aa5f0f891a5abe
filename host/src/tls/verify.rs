//! Checks of the peer's certificate beyond those of the library: it must be of the right kind.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};

use super::peer::{CertificateIdentity, Kind};
use crate::log_rate_limit::LogRateLimit;

/// Verifies clients. The reason of a rejection is in the log of this process, and is not sent to the client,
/// except for a revocation: the client must know that waiting is of no use.
#[derive(Debug)]
pub(super) struct ClientVerifier(pub(super) Arc<dyn ClientCertVerifier>);

/// Verifies servers: the certificate must be that of a node of the own authority, at the requested address.
#[derive(Debug)]
pub(super) struct ServerVerifier(pub(super) Arc<dyn ServerCertVerifier>);

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.0.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // An unknown client need not learn which authority is trusted.
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let refuse = |why: &dyn std::fmt::Display| {
            static LINES: LogRateLimit = LogRateLimit::new();
            if let Some(left_out) = LINES.admit() {
                let holder = CertificateIdentity::of(certificate);
                let holder = holder.map(|holder| format!(" of {holder}")).unwrap_or_default();
                tracing::warn!(left_out, "certificate{holder} rejected: {why}");
            }
            Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure)
        };
        let verified = self.0.verify_client_cert(certificate, intermediates, now);
        let verified = verified.map_err(|error| match (refuse(&error), &error) {
            (_, Error::InvalidCertificate(CertificateError::Revoked)) => error,
            (refusal, _) => refusal,
        })?;
        match CertificateIdentity::of(certificate) {
            Some(_) => Ok(verified),
            None => Err(refuse(&"it names neither a node nor a user")),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        stapled: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.0.verify_server_cert(certificate, intermediates, name, stapled, now)?;
        match CertificateIdentity::of(certificate) {
            Some(CertificateIdentity { kind: Kind::Node(_), .. }) => Ok(verified),
            _ => Err(CertificateError::Other(OtherError(Arc::new(NotANode))).into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// The certificate is from the own authority, but not a node's.
#[derive(Debug)]
struct NotANode;

impl std::fmt::Display for NotANode {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("the certificate is not a node's")
    }
}

impl std::error::Error for NotANode {}
