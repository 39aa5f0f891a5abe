//! Detects that this namenode's history differs from a leader's.
//!
//! Raft rules that out unless a majority loses acknowledged state, as when machines are restored from images of
//! different ages. The library therefore takes every committed entry for matching, and would go on with another namespace.
//! Each check here is one of Raft's safety properties, so a delayed message or a deposed leader never fails it.

use openraft::raft::AppendEntriesRequest;

use super::types::{Entry, LogId, Types, position, saved_vote, to_entry};
use crate::log::Log;

/// What this namenode has recorded. `term` must not have been read before `applied`.
pub struct History<'a> {
    pub log: &'a Log,
    pub term: u64,
    pub applied: Option<LogId>,
}

impl History<'_> {
    /// Returns how a leader's request contradicts this history, if it does.
    pub fn contradiction(&self, request: &AppendEntriesRequest<Types>) -> Option<String> {
        // Election safety: a term has one leader.
        let leader = &request.vote.leader_id;
        if let Ok(Some(own)) = saved_vote(self.log)
            && own.is_committed()
            && own.leader_id.term == leader.term
            && own.leader_id.voted_for != leader.voted_for
        {
            return Some(format!("term {} had another leader", leader.term));
        }

        // State machine safety: what any leader has committed is final.
        let differs = |id: LogId| format!("log entry {} differs", id.index());
        if let Some(committed) = request.leader_commit.filter(|id| self.excludes(id)) {
            return Some(differs(committed));
        }

        // Leader completeness: only a deposed leader may lack committed entries.
        if leader.term < self.term {
            return None;
        }
        if let Some(previous) = request.prev_log_id.filter(|id| self.excludes(id)) {
            return Some(differs(previous));
        }

        // The content counts, too: the same namenode may have won the same term in both histories.
        let is_foreign = |entry: &&Entry| match self.applied_entry(entry.log_id.index()) {
            Some(own) => own != **entry,
            None => self.excludes(&entry.log_id),
        };
        request.entries.iter().find(is_foreign).map(|entry| differs(entry.log_id))
    }

    /// Whether no log can have both `id` and the applied entries. Reads the log only for an earlier term.
    fn excludes(&self, id: &LogId) -> bool {
        let Some(applied) = self.applied.as_ref().map(position) else { return false };
        let other = position(id);
        if other.term >= applied.term {
            return other.term > applied.term && other.index <= applied.index;
        }
        other.index >= applied.index || self.applied_entry(other.index).is_some_and(|own| own.log_id != *id)
    }

    /// Returns an entry that came from a leader and is applied, if it is at hand. Each first member writes entry 0 itself.
    fn applied_entry(&self, index: u64) -> Option<Entry> {
        let applied = self.applied.filter(|applied| (1..=applied.index()).contains(&index))?;

        // Between the installation of a snapshot and the purge, the log may have entries that were never committed.
        if self.log.position_of(applied.index()).ok()? != Some(position(&applied)) {
            return None;
        }

        // The scan of an old segment would delay a failover.
        if self.log.is_old(index) {
            return None;
        }
        let records = self.log.read(index..index + 1, usize::MAX).ok()?;
        to_entry(records.first()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::super::log_storage::flushed;
    use super::super::types::{Proposal, Vote, log_id, to_record};
    use super::super::wire;
    use super::*;
    use crate::log::{LogOptions, Position};

    fn id(term: u64, index: u64) -> LogId {
        log_id(Position { term, index })
    }

    fn entry(term: u64, index: u64, content: &'static str) -> Entry {
        Entry { log_id: id(term, index), payload: EntryPayload::Normal(Proposal(content.into())) }
    }

    #[tokio::test]
    async fn only_a_violation_of_raft_safety_is_a_contradiction() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::open(dir.path(), LogOptions::default(), cairn_host::disk::real()).unwrap();
        let records =
            [(0, 0), (1, 1), (3, 2), (3, 3), (3, 4)].map(|(term, index)| to_record(&entry(term, index, "a")));
        flushed(|done| log.append(records.into(), done)).await.unwrap();
        flushed(|done| log.save_vote(wire::encode(&wire::Vote::from(Vote::new_committed(3, 1))), done))
            .await
            .unwrap();

        for (case, applied, (term, leader), leader_commit, sent, contradicts) in [
            ("a repetition", id(3, 3), (3, 1), Some(id(1, 1)), entry(3, 2, "a"), false),
            ("a deposed leader", id(3, 3), (2, 2), Some(id(1, 1)), entry(2, 2, "b"), false),
            ("an uncommitted entry is replaced", id(3, 3), (4, 2), None, entry(4, 4, "b"), false),
            ("a snapshot is ahead of the log", id(4, 9), (4, 2), None, entry(4, 4, "b"), false),
            ("two leaders of a term", id(3, 3), (3, 2), None, entry(3, 5, "a"), true),
            ("another term", id(3, 3), (4, 2), None, entry(4, 3, "a"), true),
            ("other content", id(3, 3), (3, 1), None, entry(3, 3, "b"), true),
            ("another commit", id(3, 3), (2, 2), Some(id(2, 2)), entry(2, 3, "a"), true),
        ] {
            let vote = Vote::new_committed(term, leader);
            let request =
                AppendEntriesRequest::<Types> { vote, prev_log_id: None, entries: vec![sent], leader_commit };
            let history = History { log: &log, term: position(&applied).term, applied: Some(applied) };
            assert_eq!(history.contradiction(&request).is_some(), contradicts, "{case}");
        }
        log.close();
    }
}
