//! What one stream is told of the owners that are over their quotas.

use std::sync::Arc;

use cairn_host::tls::peer::{PeerIdentity, User};
use cairn_proto::control::{Call, OwnersOverQuota, call};
use cairn_proto::fs::{OverQuota, Query, StatFs, query};

use crate::api::auth;

/// The last list of a stream.
#[derive(Default)]
pub struct OverQuotaFeed {
    /// The leader's list, and the certificate's user, from which it was derived.
    source: Option<(Arc<OwnersOverQuota>, Option<User>)>,
    sent: Option<Arc<OwnersOverQuota>>,
}

impl OverQuotaFeed {
    /// Returns the caller's part of the leader's list, unless the stream has had that last.
    pub fn news(&mut self, all: Arc<OwnersOverQuota>, caller: &PeerIdentity) -> Option<Arc<OwnersOverQuota>> {
        if self
            .source
            .as_ref()
            .is_some_and(|(list, user)| Arc::ptr_eq(list, &all) && user.as_ref() == caller.user())
        {
            return None;
        }

        let visible = visible_to(caller, &all);
        self.source = Some((all, caller.user().cloned()));
        (self.sent.replace(Arc::clone(&visible)).as_ref() != Some(&visible)).then_some(visible)
    }
}

/// Whether a call only renews a session. Idle clients make these, and need no list.
pub fn is_renewal(call: &Call) -> bool {
    call.trace_id == 0
        && matches!(&call.kind, Some(call::Kind::Query(Query { op: Some(query::Op::StatFs(request)) }))
            if *request == StatFs::default())
}

/// A caller that acts as one user learns nothing of other owners.
fn visible_to(caller: &PeerIdentity, all: &Arc<OwnersOverQuota>) -> Arc<OwnersOverQuota> {
    let Some(cred) = auth::credentials(caller, None).filter(|cred| cred.uid != 0) else {
        return Arc::clone(all);
    };
    let is_own = |over: &&OverQuota| over.owner.is_some_and(|owner| owner.includes(&cred));
    Arc::new(OwnersOverQuota { owners: all.owners.iter().filter(is_own).copied().collect() })
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use cairn_host::tls::peer::{CertificateIdentity, Kind};
    use cairn_proto::fs::Owner;

    use super::*;

    fn list(owners: &[Owner]) -> Arc<OwnersOverQuota> {
        let over = |owner: &Owner| OverQuota { owner: Some(*owner), exceeded: None };
        Arc::new(OwnersOverQuota { owners: owners.iter().map(over).collect() })
    }

    fn member_of(groups: Vec<u32>) -> PeerIdentity {
        let kind = Kind::User(User { uid: 1000, gid: 100, groups, proxy: false, subdir: None, stated: None });
        PeerIdentity::Checked(Arc::new(OnceLock::from(CertificateIdentity { name: "x".into(), kind })))
    }

    #[test]
    fn a_user_hears_only_of_itself_and_its_groups_and_only_of_changes() {
        let [own, other, group] = [Owner::user(1000), Owner::user(1001), Owner::group(7)];
        let (mut feed, user, all) = (OverQuotaFeed::default(), member_of(vec![]), list(&[own, other, group]));

        assert_eq!(feed.news(list(&[]), &user), Some(list(&[])));
        assert_eq!(feed.news(list(&[other]), &user), None);
        assert_eq!(feed.news(all.clone(), &user), Some(list(&[own])));
        assert_eq!(feed.news(all.clone(), &user), None);
        assert_eq!(feed.news(all.clone(), &member_of(vec![7])), Some(list(&[own, group])));
        assert_eq!(OverQuotaFeed::default().news(all.clone(), &PeerIdentity::Unchecked), Some(all));
    }
}
