//! Whose rights a request has: those of its caller, or all of them.

use cairn_proto::fs::Cred;

/// Credentials for requests whose permissions the kernel has checked already.
pub(crate) static ROOT: Cred = Cred { uid: 0, gid: 0, groups: Vec::new() };

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub uid: u32,
    pub gid: u32,
    /// The caller's process, 0 if it is in a namespace that is not visible from here.
    pub pid: u32,
}
