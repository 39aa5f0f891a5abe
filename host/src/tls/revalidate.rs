//! Verifies the certificates of accepted connections again.
//!
//! Certificates are revoked and expire while connections are open. So a connection's certificate is verified
//! again when data is read from it, if the own certificates or the revocation list were reloaded since the
//! last time, or if that was a while ago.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::Tls;
use super::files::Loaded;
use super::peer::CertificateIdentity;
use crate::log_rate_limit::LogRateLimit;

/// Time after which a certificate is verified again.
const REVALIDATE_INTERVAL: Duration = Duration::from_secs(60);

/// Verifies the peer of one accepted connection again.
#[derive(Debug)]
pub(super) struct PeerRevalidator {
    tls: Tls,
    loaded: Arc<Loaded>,
    verified: Instant,
}

impl PeerRevalidator {
    /// Returns the revalidator of a connection whose certificate is being verified now.
    pub fn new(tls: &Tls) -> PeerRevalidator {
        PeerRevalidator { tls: tls.clone(), loaded: tls.current(), verified: Instant::now() }
    }

    /// Fails if a certificate is no longer valid. A connection accepted without one stays open.
    pub fn check(&mut self, chain: Option<&[CertificateDer<'_>]>) -> io::Result<()> {
        let loaded = self.tls.current();
        if Arc::ptr_eq(&loaded, &self.loaded) && self.verified.elapsed() < REVALIDATE_INTERVAL {
            return Ok(());
        }
        (self.loaded, self.verified) = (loaded, Instant::now());
        let Some((certificate, intermediates)) = chain.and_then(<[_]>::split_first) else { return Ok(()) };
        match self.loaded.client_verifier.verify_client_cert(certificate, intermediates, UnixTime::now()) {
            Ok(_) => Ok(()),
            Err(why) => {
                // No warning: this also ends the connections from before a renewal or a rotation.
                static LINES: LogRateLimit = LogRateLimit::new();
                if let Some((left_out, holder)) = LINES.admit().zip(CertificateIdentity::of(certificate)) {
                    let text = "its certificate of then has ended; it reconnects if it has a good one";
                    tracing::info!(left_out, %why, "older connection of {holder} closed: {text}");
                }
                Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    "the peer's certificate is no longer valid",
                ))
            }
        }
    }
}
