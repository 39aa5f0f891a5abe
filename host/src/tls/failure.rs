//! Why TLS has failed: a text for people, and a value for callers.

use std::fmt;
use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError};

/// The kind of error for a revoked certificate, which no socket has. In TLS 1.3 the server's alert follows the handshake, and
/// by then the HTTP/2 library passes on only the kind and the text of an error.
const REVOKED: ErrorKind = ErrorKind::StaleNetworkFileHandle;

/// The cause of a failed connection with TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsFailure {
    /// The peer rejects this side's certificate, or requires one.
    Rejected,
    /// The peer says that this side's certificate was revoked.
    Revoked,
    /// The peer's certificate has expired.
    CertificateExpired,
    /// Any other cause, such as a peer that is not trusted or does not use TLS.
    Other,
}

impl TlsFailure {
    /// Returns the cause of a connection's error; `None` if TLS has not caused it.
    pub fn of(error: &io::Error) -> Option<TlsFailure> {
        match (error.get_ref()?.downcast_ref::<Explained>(), error.kind()) {
            (Some(explained), _) => Some(explained.failure),
            (None, REVOKED) => Some(TlsFailure::Revoked),
            (None, ErrorKind::PermissionDenied) => Some(TlsFailure::Rejected),
            (None, ErrorKind::InvalidData) => Some(TlsFailure::Other),
            (None, _) => None,
        }
    }

    /// Whether one side refuses the other, so that another attempt would not help.
    pub fn is_rejection(error: &io::Error) -> bool {
        matches!(error.kind(), ErrorKind::PermissionDenied | REVOKED)
    }

    pub(super) fn error(self, kind: ErrorKind, text: String) -> io::Error {
        io::Error::new(kind, Explained { failure: self, text })
    }
}

#[derive(Debug)]
struct Explained {
    failure: TlsFailure,
    text: String,
}

impl fmt::Display for Explained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Explained {}

/// Adds an explanation to an error. An alert carries no reason, so the text says where to look.
pub(super) fn explained(error: io::Error) -> io::Error {
    use TlsFailure::{CertificateExpired, Other, Rejected, Revoked};
    let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) else {
        let text = "the connection was closed while TLS was being set up: is TLS on there, too?";
        return if error.kind() == ErrorKind::UnexpectedEof {
            Other.error(error.kind(), text.into())
        } else {
            error
        };
    };
    let (failure, kind, hint) = match cause {
        rustls::Error::AlertReceived(
            AlertDescription::AccessDenied | AlertDescription::CertificateRequired,
        ) => (
            Rejected,
            ErrorKind::PermissionDenied,
            "it rejects this certificate, as revoked or of another authority; its log has the reason",
        ),
        rustls::Error::AlertReceived(AlertDescription::CertificateRevoked) => {
            (Revoked, REVOKED, "it rejects this certificate, which was revoked")
        }
        rustls::Error::InvalidCertificate(reason) => {
            let has_expired =
                matches!(reason, CertificateError::Expired | CertificateError::ExpiredContext { .. });
            let failure = if has_expired { CertificateExpired } else { Other };
            (failure, ErrorKind::PermissionDenied, "its certificate is not to be trusted")
        }
        rustls::Error::AlertReceived(_) => {
            (Other, error.kind(), "it rejects this connection; its log has the reason")
        }
        rustls::Error::InvalidMessage(_) => (Other, error.kind(), "it does not speak TLS"),
        _ => return error,
    };
    failure.error(kind, format!("{hint} ({cause})"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_known_without_the_text() {
        let error = |cause: rustls::Error| explained(io::Error::new(ErrorKind::InvalidData, cause));
        assert_eq!(
            TlsFailure::of(&error(CertificateError::Expired.into())),
            Some(TlsFailure::CertificateExpired)
        );
        assert_eq!(TlsFailure::of(&error(CertificateError::UnknownIssuer.into())), Some(TlsFailure::Other));
        let alert = error(rustls::Error::AlertReceived(AlertDescription::CertificateRequired));
        assert_eq!(TlsFailure::of(&io::Error::new(alert.kind(), "copied")), Some(TlsFailure::Rejected));
        let alert = error(rustls::Error::AlertReceived(AlertDescription::CertificateRevoked));
        assert_eq!(TlsFailure::of(&io::Error::new(alert.kind(), "copied")), Some(TlsFailure::Revoked));
        assert!(TlsFailure::is_rejection(&alert));
        assert_eq!(TlsFailure::of(&io::Error::from_raw_os_error(libc::EACCES)), None, "a firewall");
    }
}
