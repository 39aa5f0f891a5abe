//! The certificate authority of a cluster.
//!
//! [`certificate`] reads certificates and [`signer`] makes them, also for an authority that is kept offline. The other modules
//! are the decisions of a leader whose cluster keeps its authority. They take a view of the store and the time, and return a
//! reply with the change that has to be in the log before it is sent. `docs/internals/decisions/0035-authority.md`
//! says why.

pub mod administration;
pub mod adoption;
pub mod certificate;
pub mod enrollment;
mod holder;
mod narrowing;
pub mod renewal;
pub mod signer;
#[cfg(test)]
mod tests;
pub mod token;

use std::time::Duration;

use cairn_metadata::authority as records;
use cairn_metadata::store::{StoreError, View};
use cairn_proto::control::CertificateReply;
use cairn_proto::fs::{Authority, ChangeAuthority, Event, EventKind, Signer};
use cairn_proto::{Error, ErrorCode, Result};

pub use holder::{
    awaited, end_ns, identity, is_machine_user, is_valid, machine_of, machine_user, recorded_ends,
};

/// A reply, and the change on which it rests.
#[derive(Debug, Default)]
pub struct Decision<R> {
    /// What the caller is told.
    pub reply: R,
    /// None: the reply rests on what is stored.
    pub change: Option<ChangeAuthority>,
}

/// Returns a duration in nanoseconds, at most some centuries.
pub fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

fn refused(why: impl Into<String>) -> Error {
    ErrorCode::NotPermitted.because(why.into())
}

fn invalid(why: impl ToString) -> Error {
    ErrorCode::Invalid.because(why.to_string())
}

fn stored<T>(read: std::result::Result<T, StoreError>) -> Result<T> {
    read.map_err(|error| ErrorCode::Io.because(error.to_string()))
}

fn authority(view: &dyn View) -> Result<Authority> {
    let none = "the cluster keeps no authority; name an offline one with --ca, or give it to the namenodes (`authority`)";
    stored(records::authority(view))?.ok_or_else(|| ErrorCode::NotSupported.because(none))
}

/// Returns the signer of new certificates.
fn current(authority: &Authority) -> Result<&Signer> {
    authority.signers.last().ok_or_else(|| invalid("the authority has no signer"))
}

/// Returns the certificates that holders trust, in PEM format.
pub fn trusted(authority: &Authority) -> String {
    authority.signers.iter().rev().map(|signer| signer.certificate.as_str()).collect()
}

/// Returns a reply with the files that all holders have.
fn common_files(authority: &Authority) -> CertificateReply {
    let revocation_lists = authority.signers.iter().map(|signer| signer.revocation_list.as_str()).collect();
    CertificateReply { authorities: trusted(authority), revocation_lists, ..CertificateReply::default() }
}

/// Begins a change of `authority` that is recorded as `sentence`.
fn change(authority: &Authority, sentence: Option<String>) -> ChangeAuthority {
    let event = sentence.map(|name| Event { kind: EventKind::Administered.into(), name, ..Event::default() });
    ChangeAuthority { version: authority.version, event, ..ChangeAuthority::default() }
}
