//! The users and groups that are over their quotas, as the leader tells its clients, and the largest ones for the dashboard.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{owners, records};
use cairn_proto::Error;
use cairn_proto::control::OwnersOverQuota;
use cairn_proto::fs::OwnerUsage;
use cairn_proto::fs::owner::Id;
use cairn_proto::limits::MAX_OWNERS_OVER_QUOTA;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::fatal::FatalSignal;
use crate::leader::sessions::Sessions;
use crate::membership::member::Member;

/// Interval at which the list is brought up to date.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which an overview serves all viewers.
const OVERVIEW_LIFE: Duration = Duration::from_secs(2);
/// Number of the largest users in an overview, and of the largest groups.
const LARGEST: usize = 10;
/// Number of the owners in an overview that are over their limits.
const SHOWN_OVER: usize = 100;

/// What the leader has last read of the owners. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct OwnerQuotas(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// It is replaced only by one that differs, so that streams can compare addresses.
    over: Option<Arc<OwnersOverQuota>>,
    overview: Option<(Instant, Arc<Overview>)>,
}

/// The owners that an administrator looks for first. Each list begins with the most bytes.
#[derive(Debug, Default)]
pub struct Overview {
    /// The largest users, and then the largest groups.
    pub largest: Vec<OwnerUsage>,
    /// The largest of those that are over their limits.
    pub over: Vec<OwnerUsage>,
    /// Number of all that are over their limits.
    pub all_over: u64,
    /// The totals still lack some inodes from before an upgrade.
    pub is_counting: bool,
}

impl OwnerQuotas {
    /// Returns the owners that are over their limits; `None` until this namenode has listed them as the leader.
    pub fn over(&self) -> Option<Arc<OwnersOverQuota>> {
        self.0.lock().over.clone()
    }

    /// Returns a recent overview. It is read only when somebody asks.
    pub fn overview(&self, member: &Member) -> Result<Arc<Overview>, Error> {
        let known = self.0.lock().overview.clone();
        if let Some((_, overview)) = known.filter(|(read_at, _)| read_at.elapsed() < OVERVIEW_LIFE) {
            return Ok(overview);
        }

        let overview = Arc::new(member.view(Overview::read)?);
        self.0.lock().overview = Some((Instant::now(), Arc::clone(&overview)));
        Ok(overview)
    }

    /// Keeps the list up to date while this namenode leads; runs until it is dropped.
    pub async fn keep(self, sessions: Sessions, store: Arc<dyn Store>, alarm: FatalSignal) {
        let mut listed_version = None;
        loop {
            tokio::time::sleep(LIST_INTERVAL).await;
            if !sessions.leads() {
                (self.0.lock().over, listed_version) = (None, None);
            } else if let Err(error) = store.read(&mut |view| self.update(view, &mut listed_version)) {
                return alarm.raise(error.to_string());
            }
        }
    }

    /// Lists the owners again, unless no total and no limit has changed since `listed_version`.
    fn update(&self, view: &dyn View, listed_version: &mut Option<u64>) -> Result<(), StoreError> {
        let meta = records::meta(view)?.unwrap_or_default();
        if listed_version.replace(meta.owner_version) == Some(meta.owner_version) {
            return Ok(());
        }

        let over = if meta.owner_limits == 0 { Vec::new() } else { owners::over(view)? };
        let owners = over.iter().filter_map(OwnerUsage::over).take(MAX_OWNERS_OVER_QUOTA).collect();
        let list = OwnersOverQuota { owners };
        if self.over().as_deref() != Some(&list) {
            self.0.lock().over = Some(Arc::new(list));
        }
        Ok(())
    }
}

impl Overview {
    fn read(view: &dyn View) -> Result<Overview, StoreError> {
        let mut all = owners::all(view)?;
        all.sort_unstable_by_key(|usage| (Reverse(usage.bytes), Reverse(usage.inodes), usage.owner));

        let is_user =
            |usage: &&OwnerUsage| matches!(usage.owner.and_then(|owner| owner.id), Some(Id::Uid(_)));
        let users = all.iter().filter(is_user).take(LARGEST);
        let groups = all.iter().filter(|usage| !is_user(usage)).take(LARGEST);
        let over = all.iter().filter(|usage| usage.over().is_some());
        Ok(Overview {
            largest: users.chain(groups).copied().collect(),
            all_over: over.clone().count() as u64,
            over: over.take(SHOWN_OVER).copied().collect(),
            is_counting: records::meta(view)?.is_some_and(|meta| owners::is_counting(&meta)),
        })
    }
}
