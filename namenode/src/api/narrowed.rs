//! Applies `cairn ca narrow` to certificates from before it, which stay valid so that nobody is locked out.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_metadata::authority::authority;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::member::Member;

/// Time after which the store is read again: a follower is not told of changes.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The highest right of each narrowed user, and when that was read.
#[derive(Default)]
pub struct NarrowedRights(Mutex<(Option<Instant>, BTreeMap<String, Right>)>);

impl NarrowedRights {
    /// Returns the caller with its present right.
    pub fn apply(&self, member: &Member, caller: &PeerIdentity) -> PeerIdentity {
        let Some(peer) = caller.peer().filter(|_| caller.user().is_some()) else { return caller.clone() };
        let (read, limits) = &mut *self.0.lock();
        if read.is_none_or(|read| read.elapsed() > MAX_AGE) {
            let Ok(stored) = member.view(authority) else { return caller.limited_to(Right::Observe) };
            let all = stored.unwrap_or_default().narrowed.into_iter();
            *limits = all.map(|it| (it.name, it.right.parse().unwrap_or(Right::Observe))).collect();
            *read = Some(Instant::now());
        }
        limits.get(&peer.name).map_or_else(|| caller.clone(), |limit| caller.limited_to(*limit))
    }

    /// Makes the next call read the store.
    pub fn invalidate(&self) {
        self.0.lock().0 = None;
    }
}
