//! Whose rights a request has: those of its caller, or all of them.

use cairn_proto::fs::Cred;

use crate::callers::groups;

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

impl Caller {
    /// Returns the user, unless the kernel withholds it because of the option `idmap`.
    pub(crate) fn user(self) -> Option<u32> {
        Some(self.uid).filter(|&uid| uid != u32::MAX)
    }

    /// Whether the caller is known to be root.
    pub(crate) fn is_root(self) -> bool {
        self.user().or_else(|| groups::user_of(self.pid)) == Some(0)
    }

    /// Whether the caller is known to be in a group. Under an ID mapping, the groups of its process have other numbers.
    pub(crate) fn is_member(self, gid: u32) -> bool {
        self.user().is_some() && (self.gid == gid || groups::of(self.pid).contains(&gid))
    }
}
