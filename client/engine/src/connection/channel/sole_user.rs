//! The one user as whom the leader executes all calls of a client, whichever credentials they name.

use cairn_host::tls::peer::Kind;
use cairn_proto::Result;
use cairn_proto::fs::{Cred, NodeRef, Stat, query};

use super::Channel;

impl Channel {
    /// Returns that user; `None`: the client may act for all.
    pub(crate) fn sole_user(&self) -> Option<Cred> {
        match self.shared.config.machine.tls.as_ref().map(|tls| tls.own().kind) {
            Some(Kind::User(user)) if !user.is_super() => {
                Some(Cred { uid: user.uid, gid: user.gid, groups: user.groups })
            }
            _ => self.shared.assumed_user.get().cloned(),
        }
    }

    /// Makes this the user of all calls, unless there is one already.
    pub(crate) fn assume_user(&self, user: Cred) {
        self.shared.assumed_user.get_or_init(|| user);
    }

    /// Fails if there is such a user, and it may not look up this name.
    pub(crate) async fn check_lookup(&self, at: &NodeRef) -> Result<()> {
        if self.sole_user().is_none() || self.shared.leases.has_name(at) {
            return Ok(());
        }
        let ask = query::Op::Stat(Stat { at: Some(at.clone()), follow: false, skips_buffered: false });
        Box::pin(self.query(&Cred::root(), ask)).await.map(drop)
    }
}
