//! The one user as whom the leader executes all calls of a client, whichever credentials they name.

use cairn_host::tls::peer::Kind;
use cairn_proto::fs::Cred;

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
}

impl crate::Cluster {
    /// Makes all calls of a new client as this user, as a user's certificate does. For the simulation, which has no TLS.
    pub fn assume_user(&self, user: Cred) {
        self.client().channel.shared.assumed_user.get_or_init(|| user);
    }
}
