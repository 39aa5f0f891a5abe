//! The names that the trash keeps after `unlink` and `rmdir`. The leader lists, restores and purges them in bounded steps.

use cairn_proto::{Result, fs};
use fs::mutation::Op;

use crate::Cluster;
use crate::types::messages::extract;

/// Maximum number of names that one request lists.
const NUMBERS_PER_STEP: usize = 1024;

impl Cluster {
    /// Returns all pages of a listing of removed names.
    pub async fn list_removed(
        &self,
        cred: &fs::Cred,
        mut names: fs::RemovedNames,
    ) -> Result<fs::RemovalList> {
        let mut all = fs::RemovalList::default();
        loop {
            let answer = self.query(cred, fs::query::Op::ListRemoved(names.clone())).await?;
            let page = extract!(answer, fs::answer::Result::Removals, "list removed names")?;
            all.removals.extend(page.removals);
            all.horizon = page.horizon;
            names.cursor = page.next;
            if names.cursor.is_none() {
                return Ok(all);
            }
        }
    }

    /// Puts removed names back. Returns the sum of all steps.
    pub async fn restore_removed(
        &self,
        cred: &fs::Cred,
        mut ask: fs::RestoreRemoved,
    ) -> Result<fs::RemovedStep> {
        let names = ask.names.take().unwrap_or_default();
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
        let all_numbers = std::mem::take(&mut names.numbers);
        let mut numbers = &all_numbers[..];
        loop {
            let some = numbers[..numbers.len().min(NUMBERS_PER_STEP)].to_vec();
            let outcome =
                self.mutate(cred, step(fs::RemovedNames { numbers: some, ..names.clone() })).await?;
            let done = extract!(outcome, fs::outcome::Result::RemovedStep, "a step through removed names")?;
            sum.names += done.names;
            sum.bytes += done.bytes;
            sum.kept.extend(done.kept);
            sum.first_inode = done.first_inode;

            numbers = numbers.get(done.passed as usize..).unwrap_or_default();
            names.cursor = match numbers.is_empty() {
                true => done.next,
                false => Some(fs::RemovedCursor { first_inode: done.first_inode, ..Default::default() }),
            };
            if names.cursor.is_none() {
                return Ok(sum);
            }
        }
    }
}
