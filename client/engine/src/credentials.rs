//! Credentials of the client itself.

use cairn_proto::fs;

/// Returns the credentials for the client's own requests, which no user has made.
pub(crate) fn root() -> fs::Cred {
    fs::Cred { uid: 0, gid: 0, groups: Vec::new() }
}
