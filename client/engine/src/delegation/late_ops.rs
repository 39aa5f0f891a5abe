//! Delegated operations that are not sent when the session lapses.
//!
//! The client returns all its delegations. It sends its changes in [order](crate::write_back::order), marked as late, and the
//! namenodes apply them up to the first that conflicts with the work of another client. That one and all later ones are lost.
//! Writes to open files are committed as their [fate](crate::write_back::fate) says.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_proto::limits::MAX_DELEGATED_OPS;
use cairn_proto::{Error, ErrorCode, Result, fs};
use tokio::sync::oneshot;

use super::op_queue::{Ops, Outgoing, QueuedOp, delegated};
use super::revocation::Acknowledged;
use super::{BufferedFile, BufferedFiles, Delegations, Namespace, State};
use crate::connection::session::MutationSeq;
use crate::write_back::order::{Change, Edit, Standing};
use crate::write_back::{Cause, Item, Loss};

impl QueuedOp {
    /// Tells the namenodes that its change is late, if it is.
    pub(super) fn mark(&mut self, standing: Standing) {
        let (Some(change), Standing::Late { lapse }) = (self.change, standing) else { return };
        self.is_late = true;
        if lapse == 0 {
            return;
        }

        let lateness =
            if change.is(Edit::CloseAfterAppends) { fs::Lateness::Append } else { fs::Lateness::Change };
        for op in &mut self.ops {
            op.set_lateness(lateness);
            op.lapse = lapse;
        }
    }
}

impl State {
    pub(super) fn standing(&self, queued: &QueuedOp) -> Standing {
        queued.change.map_or(Standing::Timely, |change| self.write_back.order.lock().standing(change))
    }

    /// Returns what is to be sent next.
    pub(super) fn outgoing(&mut self, files: &dyn BufferedFiles) -> Outgoing {
        // The commit of a truncation may follow later changes, which must not be stored if it conflicts.
        let truncations = Vec::from_iter(self.write_back.order.lock().unchecked().take(MAX_DELEGATED_OPS));
        if !truncations.is_empty() {
            return Outgoing::Checks(truncations);
        }

        // Not earlier, since a file may have a change that is still to be stored before its lost one.
        if self.queue.front().is_some_and(|first| self.standing(first) == Standing::Lost) {
            self.drop_lost(files);
        }
        Outgoing::Ops(self.take())
    }

    pub(super) fn reject_late(&self, change: Change, rejection: &Error) {
        tracing::error!(%rejection, "change rejected after an outage: it is lost with all later ones");
        self.write_back.lose(change);
    }

    /// Gives up all changes that are lost. None of them may be on its way.
    pub(super) fn drop_lost(&mut self, files: &dyn BufferedFiles) {
        let error = ErrorCode::Io.because(
            "change lost: it, or an earlier one, conflicts with what another client has done while this one was cut off",
        );
        let loss = Loss::new(Cause::Revocation, error.clone());

        let order = self.write_back.order.lock();
        let is_lost = |change: Option<Change>| change.is_some_and(|it| order.standing(it) == Standing::Lost);
        let mut written: BTreeSet<u64> =
            order.lost_contents().filter_map(|change| Some(change.content?.inode)).collect();
        let (lost, kept): (Vec<Acknowledged>, Vec<Acknowledged>) =
            self.acknowledged.drain(..).partition(|op| is_lost(op.change));
        let places: Vec<usize> = (0..self.queue.len()).filter(|&at| is_lost(self.queue[at].change)).collect();
        drop(order);
        self.acknowledged = kept.into();

        // The writes to a file rest on its creation, truncation and removal, and a secret on its permissions.
        written.extend(places.iter().filter_map(|&at| self.queue[at].pending_inode));
        let items = lost.iter().flat_map(|op| op.items).flatten();
        written.extend(items.filter(|(_, item)| *item == Item::Rights).map(|(inode, _)| inode));

        // The losses first: a caller that gets its error may look at them.
        self.block_users_of(&lost);
        self.lose_operations(&lost, &loss);
        self.lose_writes(written.into_iter().filter_map(|inode| files.find(inode)).collect(), &loss);
        places.into_iter().for_each(|at| self.queue[at].fail(error.clone()));

        // The inodes have the loss, so the syncs of other programs need not fail.
        *self.write_back.losses.unreported.lock() = Some(error);
    }

    fn lose_writes(&self, files: Vec<Arc<dyn BufferedFile>>, loss: &Loss) {
        self.record_losses(files.iter().map(|file| file.number()).collect(), loss);
        for file in files {
            file.revoke(&loss.error, true, false);
        }
    }

    /// Returns the question whether a truncation conflicts, unless no answer would count. `created`: the files that the
    /// namenodes do not have yet.
    fn check_of(&self, truncation: Change, created: &BTreeSet<u64>) -> Option<fs::DelegatedOp> {
        let inode =
            truncation.content.map(|content| content.inode).filter(|inode| !created.contains(inode))?;
        let Standing::Late { lapse: lapse @ 1.. } = self.write_back.order.lock().standing(truncation) else {
            return None;
        };

        let file =
            fs::FileCommit { target: Some(fs::file_commit::Target::Inode(inode)), ..Default::default() };
        let op = delegated(0, None, fs::mutation::Op::Commit(fs::CommitExtents { files: vec![file] }));
        Some(fs::DelegatedOp { lateness: fs::Lateness::Check.into(), lapse, ..op })
    }
}

impl Namespace {
    /// Makes all changes so far late, and starts to return all delegations: the leader may have revoked any of them.
    pub(crate) fn contest(self: &Arc<Namespace>, lapse: u64) {
        let mut state = self.delegations.lock();
        state.revocations += 1;
        // A delegation whose grant is still on its way is not taken up.
        state.returns += 1;
        state.tree.contest();
        let files = Vec::from_iter(state.files.keys().copied());
        drop(state);

        self.return_all();
        self.start_file_returns(&files);

        // No operation is acknowledged from here on. The empty one has the truncations checked, and calls wait for that.
        let mut state = self.delegations.lock();
        state.write_back.order.lock().note_lapse(lapse);
        state.push_back(Ops::nothing(), None, Some(oneshot::channel().0));
        state.last_contested = state.submitted;
        drop(state);
        self.delegations.hurry(u64::MAX);
    }

    /// Finds out which of these late truncations conflict, and gives them up.
    pub(super) async fn check_truncations(&self, seq: MutationSeq, truncations: &[Change]) {
        let (asked, ops): (Vec<Change>, Vec<fs::DelegatedOp>) = {
            let state = self.delegations.lock();
            let created = state.queue.iter().flat_map(|queued| &queued.ops).map(|op| op.inode).collect();
            truncations.iter().filter_map(|&change| Some((change, state.check_of(change, &created)?))).unzip()
        };

        let series = fs::mutation::Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last: 0 });
        let outcomes = match self.channel.mutate_checked(seq, series).await {
            // There was another revocation.
            Ok(None) => return,
            Ok(Some(fs::outcome::Result::DelegatedOps(done))) => done.outcomes,
            // Their commits are checked in any case.
            _ => Vec::new(),
        };

        let state = self.delegations.lock();
        for (change, outcome) in asked.into_iter().zip(outcomes) {
            if let Some(fs::outcome::Result::Error(rejection)) = outcome.result {
                state.reject_late(change, &rejection.into());
            }
        }
        if let Some(&last) = truncations.last() {
            state.write_back.order.lock().note_checked(last);
        }
    }
}

impl Delegations {
    /// Whether operations from before the last lapse are pending, so that it is not known who is blocked.
    pub(super) fn has_late_ops(&self) -> bool {
        let state = self.lock();
        state.completed < state.last_contested
    }

    /// Waits until [`Delegations::has_late_ops`] is false.
    pub(super) async fn wait_for_late_ops(&self) -> Result<()> {
        let until = self.lock().last_contested;
        self.wait_until(until).await
    }

    /// Waits until the users of all changes that an outage has cost are blocked.
    pub(crate) async fn wait_until_losses_are_known(&self) -> Result<()> {
        // An answered query is no proof of the session: the leader also answers those of one that has ended.
        self.wait_while(&self.done, "the session is not renewed", State::is_fenced).await?;
        self.wait_for_late_ops().await
    }
}
