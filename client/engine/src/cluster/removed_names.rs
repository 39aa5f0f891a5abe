//! The names that the trash keeps after `unlink` and `rmdir`. The leader lists, restores and purges them in bounded steps.

use cairn_proto::limits::LEVEL_0_4;
use cairn_proto::{Result, fs, trash};
use fs::mutation::Op;

use crate::Cluster;
use crate::types::messages::extract;

impl Cluster {
    /// Returns the parts of the removals at or below a path, which `cairn_proto::trash` joins.
    pub async fn list_removed(&self, cred: &fs::Cred, path: &[u8]) -> Result<Vec<fs::Removal>> {
        let mut parts = Vec::new();
        if !self.knows_removed_names().await? {
            return Ok(parts);
        }
        let mut names = fs::RemovedNames { path: path.to_vec().into(), ..Default::default() };
        loop {
            let answer = self.query(cred, fs::query::Op::ListRemoved(names.clone())).await?;
            let page = extract!(answer, fs::answer::Result::Removals, "list removed names")?;
            parts.extend(page.removals);
            names.cursor = page.next;
            if names.cursor.is_none() {
                return Ok(parts);
            }
        }
    }

    /// Puts removed names back. Returns the sum of all steps, whose gaps are the directories that lack entries.
    pub async fn restore_removed(&self, cred: &fs::Cred, ask: fs::RestoreRemoved) -> Result<fs::RemovedStep> {
        let names = ask.names.clone().unwrap_or_default();
        let step = |names| Op::RestoreRemoved(fs::RestoreRemoved { names: Some(names), ..ask.clone() });
        self.step_through_removed(cred, names, step).await
    }

    /// Deletes removed names for good. Returns the sum of all steps.
    pub async fn purge_removed(&self, cred: &fs::Cred, names: fs::RemovedNames) -> Result<fs::RemovedStep> {
        self.step_through_removed(cred, names, Op::PurgeRemoved).await
    }

    async fn step_through_removed(
        &self,
        cred: &fs::Cred,
        mut names: fs::RemovedNames,
        step: impl Fn(fs::RemovedNames) -> Op,
    ) -> Result<fs::RemovedStep> {
        let mut sum = fs::RemovedStep::default();
        if !self.knows_removed_names().await? {
            return Ok(sum);
        }
        loop {
            let outcome = self.mutate(cred, step(names.clone())).await?;
            let done = extract!(outcome, fs::outcome::Result::RemovedStep, "a step through removed names")?;
            sum.names += done.names;
            sum.bytes += done.bytes;
            sum.kept.extend(done.kept);
            sum.gaps.extend(done.gaps);
            names.cursor = done.next;
            if names.cursor.is_none() {
                sum.gaps = trash::summed(sum.gaps);
                sum.gaps.retain(|gap| gap.entries > 0);
                return Ok(sum);
            }
        }
    }

    /// Unlike [`Cluster::has_feature_level`], this fails without an answer: an outage must not pass for an empty trash.
    async fn knows_removed_names(&self) -> Result<bool> {
        Ok(self.client().channel.supports(LEVEL_0_4) || self.fs_stats().await?.feature_level >= LEVEL_0_4)
    }
}
