//! Files that a mirror shows in the middle of an overwrite. One that does not change is in no later plan, so the target keeps a list.

use std::collections::BTreeMap;

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::{ErrorCode, Result, fs, snapshot};
use futures::{StreamExt, TryStreamExt, stream};

use super::content::Transport;
use super::plan::Plan;
use super::{Rounds, tolerate};
use crate::types::messages::by_number;

/// Length of a list that may be incomplete, so that all files have to be examined.
const MAX_LISTED: usize = 1024;
/// Number of files that are examined at a time.
const CHECKS_IN_FLIGHT: usize = 64;

impl Rounds<'_> {
    /// Shows the result of a plan that has been carried out.
    pub(super) async fn publish(&mut self, mut to: fs::MirroredSnapshot, plan: &Plan) -> Result<()> {
        let mut mixed = self.still_mixed(to.seq).await?;
        mixed.retain(|id, _| plan.inodes.get(id).is_none_or(|inode| inode.after.is_some()));
        if let Transport::Copy(meter) = &self.transport {
            let copied = std::mem::take(&mut *meter.mixed.lock());
            mixed.extend(copied.into_iter().filter_map(|id| Some((id, plan.inodes.get(&id)?.path.to_vec()))));
        }
        to.mixed = mixed.keys().copied().take(MAX_LISTED).collect();
        self.mixed = mixed.into_values().collect();
        self.target.change(Step::Publish(to)).await
    }

    /// Returns those of the listed files that are no version in the source's snapshot `seq` either, each with a name for people.
    pub(super) async fn still_mixed(&self, seq: u64) -> Result<BTreeMap<u64, Vec<u8>>> {
        let (source, mut listed) = (self.source, self.target.copy_of().mixed);
        if listed.len() >= MAX_LISTED {
            listed = self.plan(0, seq).await?.inodes.into_keys().collect();
        }
        let check = |id: u64| async move {
            let cred = source.user.cred();
            let found = source.cluster.stat(&cred, by_number(snapshot::number(seq, id)), false).await;
            let Some(attr) = tolerate(found, &[ErrorCode::NotFound, ErrorCode::Stale])? else {
                return Ok(None);
            };
            let mixed = source.cluster.check_version(&cred, &attr).await?;
            Result::<_>::Ok(mixed.map(|_| (id, format!("(inode {id} of the source)").into_bytes())))
        };
        let all: Vec<_> = stream::iter(listed).map(check).buffered(CHECKS_IN_FLIGHT).try_collect().await?;
        Ok(all.into_iter().flatten().collect())
    }
}
