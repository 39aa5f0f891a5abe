//! Whose rights a request has: those of its caller, or all of them.

use cairn_proto::fs::Cred;

use crate::callers::groups;
use crate::device::request::Caller;
use crate::options::MountOptions;

/// Credentials for requests whose permissions the kernel has checked already.
pub(crate) static ROOT: Cred = Cred { uid: 0, gid: 0, groups: Vec::new() };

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

    /// Returns the credentials that the namenode gets for the caller.
    pub(crate) fn cred(self, options: &MountOptions) -> Cred {
        if options.default_permissions {
            return ROOT.clone();
        }
        Cred { uid: self.uid, gid: self.gid, groups: Vec::new() }
    }
}
