//! Converts the errors of connections to namenodes, and finds their causes.

use std::io::{self, ErrorKind};

use cairn_host::tls::TlsFailure;
use cairn_proto::{Cause, Error, ErrorCode};
use tonic::{Code, Status};

/// Returns the error for a connection that has failed.
pub(crate) fn of_connection(address: &str, error: &dyn std::error::Error) -> Error {
    // The outer errors only say "transport error".
    let text = causes(error).last().map_or_else(|| error.to_string(), ToString::to_string);
    unavailable(address, &text, causes(error).find_map(known_cause).unwrap_or(Cause::Connection))
}

/// Returns the error for a call that has failed. `NotPermitted`: a retry would not help.
pub(crate) fn of_status(address: &str, status: &Status) -> Error {
    let error = if causes(status).next().is_some() {
        of_connection(address, status)
    } else {
        let cause = match status.code() {
            // These stand for the status of an HTTP server, too.
            Code::Unimplemented | Code::Unknown => Cause::WrongProtocol,
            Code::PermissionDenied => Cause::Tls,
            _ => Cause::Connection,
        };
        unavailable(address, &format!("{}: {}", status.code(), status.message()), cause)
    };
    if is_rejection(status) { Error { code: ErrorCode::NotPermitted, ..error } } else { error }
}

/// Returns the error for a namenode that cannot be used now.
pub(crate) fn unavailable(address: &str, text: &str, cause: Cause) -> Error {
    ErrorCode::Unavailable.because(format!("namenode {address}: {text}")).caused_by(cause)
}

fn known_cause(error: &(dyn std::error::Error + 'static)) -> Option<Cause> {
    let http2 = error.downcast_ref::<h2::Error>();
    if http2.is_some_and(|error| error.is_go_away() && error.is_library()) {
        return Some(Cause::WrongProtocol);
    }
    let error = error.downcast_ref::<io::Error>().or_else(|| http2?.get_io())?;
    match (TlsFailure::of(error), error.kind()) {
        (Some(TlsFailure::CertificateExpired), _) => Some(Cause::CertificateExpired),
        (Some(TlsFailure::Revoked), _) => Some(Cause::CertificateRevoked),
        (Some(_), _) => Some(Cause::Tls),
        (_, ErrorKind::ConnectionRefused) => Some(Cause::ConnectionRefused),
        (_, ErrorKind::TimedOut) => Some(Cause::NoAnswer),
        (_, ErrorKind::BrokenPipe) => Some(Cause::WrongProtocol),
        _ => None,
    }
}

/// Lists the causes of an error, the outermost first.
fn causes(error: &dyn std::error::Error) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// Returns whether one side rejects the other for good, so that a retry would not help.
pub(super) fn is_rejection(status: &Status) -> bool {
    let mut io_errors = causes(status).filter_map(|error| error.downcast_ref::<io::Error>());
    status.code() == Code::PermissionDenied || io_errors.any(TlsFailure::is_rejection)
}
