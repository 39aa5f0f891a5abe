//! A script outlives an outage: after `cp log log.1`, it would go on to empty the log, although the copy is lost. So a user who
//! has lost such a change makes no further one until the loss is accepted. Other users go on, and so do writes to open files.

use cairn_proto::{ErrorCode, Result};

use crate::device::request::Caller;
use crate::losses::Losses;

/// What a blocked user is told.
pub(crate) const REMEDY: &str = "stop the programs that made them, check their files, and run \
    `setfattr -n system.cairn.accept_loss` on the mount point";

impl Losses {
    /// Fails if the caller has lost changes in an outage.
    pub(crate) fn check_unblocked(&self, caller: Caller) -> Result<()> {
        if self.blocked_users_like(caller).is_empty() {
            return Ok(());
        }
        Err(ErrorCode::Io
            .because(format!("change refused: earlier ones of this user were lost in an outage; {REMEDY}")))
    }

    /// Lets the caller make changes again or, if that is root, all users. Returns whether anybody was blocked.
    pub(crate) fn unblock(&self, caller: Caller) -> bool {
        let users =
            if caller.is_root() { self.cluster.blocked_users() } else { self.blocked_users_like(caller) };
        for &user in &users {
            tracing::info!(user, caller.uid, "user unblocked: the loss is accepted");
            self.cluster.unblock_user(user);
        }
        !users.is_empty()
    }

    /// Returns the blocked users who may be the caller. With `idmap`, the kernel names the user only in some requests.
    fn blocked_users_like(&self, caller: Caller) -> Vec<u32> {
        let mut users = self.cluster.blocked_users();
        users.retain(|&user| self.options.idmap || user == caller.uid);
        users
    }
}
