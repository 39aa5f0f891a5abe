//! Which commits of a dead client count, and for how long the leader waits for a live client that depends on datanodes.

use std::collections::BTreeMap;

use cairn_proto::fs::CommitRecord;

/// Number of intact replicas that must lack a record before it is dropped. One is not enough: a datanode cannot notice
/// every damage.
const DENIALS: usize = 2;
/// Time for which the leader waits while most datanodes are connected: the others are probably not just starting.
pub const WAIT_MS: u64 = 600_000;
/// Time for which it waits while fewer are.
pub const OUTAGE_WAIT_MS: u64 = 86_400_000;

/// What a datanode of an open chunk says about its replica, once its chain has ended.
#[derive(Debug, Clone, PartialEq)]
pub enum ReplicaCommits {
    /// The replica shows no damage.
    Intact {
        /// The records that it has, with the bytes that they name.
        commits: Vec<CommitRecord>,
        /// Its length in bytes.
        length: u64,
    },
    /// The replica has these records with their bytes, and may have lost others.
    Damaged(Vec<CommitRecord>),
    /// The replica has these records, but lacks a file or committed bytes, which may come back with more.
    Unreadable(Vec<CommitRecord>),
    /// No byte of the chunk is committed, and the datanode has no file of it.
    NeverSynced,
    /// No byte is committed, and its files are as a power failure before their first sync leaves them.
    Blank,
    /// There is no replica that could have records.
    Nothing,
    /// The datanode, or its disk, does not answer, and may have records.
    Silent,
}

impl ReplicaCommits {
    fn commits(&self) -> &[CommitRecord] {
        match self {
            ReplicaCommits::Intact { commits, .. }
            | ReplicaCommits::Damaged(commits)
            | ReplicaCommits::Unreadable(commits) => commits,
            ReplicaCommits::NeverSynced
            | ReplicaCommits::Blank
            | ReplicaCommits::Nothing
            | ReplicaCommits::Silent => &[],
        }
    }

    /// Whether the replica shows that the append with this record has never reached it.
    fn denies(&self, record: &CommitRecord) -> bool {
        let ReplicaCommits::Intact { commits, length } = self else { return false };
        *length < record.end && commits.iter().all(|commit| commit.number != record.number)
    }
}

/// Whether a replica answers that has all acknowledged records: these are in every replica, until it is damaged.
pub fn has_intact(replicas: &[ReplicaCommits]) -> bool {
    replicas.iter().any(|replica| matches!(replica, ReplicaCommits::Intact { .. }))
}

/// Whether a silent datanode or an unreadable replica may have acknowledged records that no other one has.
pub(super) fn must_wait(replicas: &[ReplicaCommits]) -> bool {
    let is_unsynced =
        |replica: &&ReplicaCommits| matches!(replica, ReplicaCommits::NeverSynced | ReplicaCommits::Blank);
    // Beside a blank replica, one that lacks a file is the remainder of the same power failure.
    let is_unreadable = !replicas.contains(&ReplicaCommits::Blank)
        && replicas.iter().any(|replica| matches!(replica, ReplicaCommits::Unreadable(_)));
    !has_intact(replicas)
        && replicas.iter().filter(is_unsynced).count() < DENIALS
        && (is_unreadable || replicas.contains(&ReplicaCommits::Silent))
}

/// Returns the commits that may have been acknowledged to the client, in order.
///
/// A record counts unless it is certain that it was never acknowledged. It is dropped then, because the chunk would depend
/// on the one replica that has its bytes.
pub fn acknowledged(replicas: &[ReplicaCommits]) -> Vec<CommitRecord> {
    let mut holders: BTreeMap<u64, (usize, &CommitRecord)> = BTreeMap::new();
    for commit in replicas.iter().flat_map(ReplicaCommits::commits) {
        holders.entry(commit.number).or_insert((0, commit)).0 += 1;
    }
    let denials = |commit| replicas.iter().filter(|replica| replica.denies(commit)).count();
    let counted = holders.into_values().filter(|&(holders, commit)| holders > 1 || denials(commit) < DENIALS);
    counted.map(|(_, commit)| commit.clone()).collect()
}

/// How many of the datanodes are connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connected {
    /// No data can be read or written, so giving up would serve nobody.
    None,
    /// Less than half of them.
    Few,
    /// At least half of them.
    Most,
}

/// The end of a wait whose outcome depends on datanodes. Giving up loses writes, so the time of an outage counts for little.
#[derive(Debug, Clone, Copy, Default)]
pub struct Deadline {
    /// Since when a datanode is connected without a break.
    some_since_ms: Option<u64>,
    /// The same for most datanodes.
    most_since_ms: Option<u64>,
}

impl Deadline {
    /// Takes note of the datanodes, and returns the time that is left if they stay as they are; 0: the wait is over.
    pub fn left_ms(&mut self, connected: Connected, now_ms: u64) -> u64 {
        let left = |since_ms: &mut Option<u64>, is_running: bool, limit_ms: u64| {
            *since_ms = is_running.then(|| since_ms.unwrap_or(now_ms));
            since_ms.map_or(OUTAGE_WAIT_MS, |since_ms| (since_ms + limit_ms).saturating_sub(now_ms))
        };
        let of_some = left(&mut self.some_since_ms, connected != Connected::None, OUTAGE_WAIT_MS);
        of_some.min(left(&mut self.most_since_ms, connected == Connected::Most, WAIT_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaCommits::{Blank, Damaged, Intact, NeverSynced, Nothing, Silent, Unreadable};
    use super::*;

    /// Record `n` names the bytes up to `10 * n`.
    fn records(numbers: &[u64]) -> Vec<CommitRecord> {
        let record = |&number| CommitRecord { number, end: 10 * number, ..CommitRecord::default() };
        numbers.iter().map(record).collect()
    }

    fn held(numbers: &[u64]) -> ReplicaCommits {
        Intact { commits: records(numbers), length: numbers.iter().max().map_or(0, |last| 10 * last) }
    }

    fn damaged(numbers: &[u64]) -> ReplicaCommits {
        Damaged(records(numbers))
    }

    fn numbers(replicas: &[ReplicaCommits]) -> Option<Vec<u64>> {
        (!must_wait(replicas)).then(|| acknowledged(replicas).iter().map(|commit| commit.number).collect())
    }

    #[test]
    fn what_every_replica_has_counts_and_what_two_intact_ones_lack_does_not() {
        assert_eq!(numbers(&[held(&[1, 2, 3]), held(&[2, 1]), held(&[1, 2])]), Some(vec![1, 2]));
        assert_eq!(numbers(&[held(&[1, 2]), held(&[1, 2]), held(&[1])]), Some(vec![1, 2]), "a disk lost one");
        assert_eq!(numbers(&[held(&[4, 7]), Silent, Silent]), Some(vec![4, 7]));
        assert_eq!(numbers(&[Nothing, Silent]), None, "it may have acknowledged ones");
        assert_eq!(numbers(&[Nothing, Nothing]), Some(vec![]));
        assert_eq!(numbers(&[]), Some(vec![]));
    }

    #[test]
    fn damage_is_no_vote_against_a_record() {
        assert_eq!(numbers(&[held(&[4]), damaged(&[]), Silent]), Some(vec![4]));
        assert_eq!(numbers(&[held(&[4]), damaged(&[])]), Some(vec![4]), "two replicas");
        assert_eq!(numbers(&[held(&[4]), damaged(&[]), damaged(&[])]), Some(vec![4]));
        assert_eq!(numbers(&[damaged(&[1]), damaged(&[2])]), Some(vec![1, 2]));
        assert_eq!(numbers(&[damaged(&[1]), Silent]), None, "the late one has the rest");
    }

    #[test]
    fn damage_that_a_datanode_does_not_report_drops_no_record() {
        assert_eq!(numbers(&[held(&[4]), held(&[]), Silent]), Some(vec![4]));
        assert_eq!(numbers(&[held(&[4]), held(&[])]), Some(vec![4]), "two replicas");
        let only_the_bytes = Intact { commits: Vec::new(), length: 40 };
        assert_eq!(numbers(&[held(&[4]), only_the_bytes, held(&[])]), Some(vec![4]));
    }

    #[test]
    fn late_datanodes_have_all_their_time_after_an_outage() {
        let mut deadline = Deadline::default();
        let back_ms = 3 * OUTAGE_WAIT_MS;
        assert_eq!(deadline.left_ms(Connected::None, 0), OUTAGE_WAIT_MS);
        assert_eq!(deadline.left_ms(Connected::None, back_ms), OUTAGE_WAIT_MS);
        assert_eq!(deadline.left_ms(Connected::Few, back_ms), OUTAGE_WAIT_MS);
        assert_eq!(deadline.left_ms(Connected::Most, back_ms + WAIT_MS), WAIT_MS);
        assert_eq!(deadline.left_ms(Connected::Most, back_ms + 2 * WAIT_MS - 1), 1);
        assert_eq!(deadline.left_ms(Connected::Most, back_ms + 2 * WAIT_MS), 0);
    }

    #[test]
    fn the_wait_ends_although_most_datanodes_never_return_or_come_and_go() {
        for others in [Connected::Few, Connected::Most] {
            let mut deadline = Deadline::default();
            for now_ms in (0..OUTAGE_WAIT_MS).step_by(WAIT_MS as usize) {
                assert!(deadline.left_ms(Connected::Few, now_ms) > 0);
                assert!(deadline.left_ms(others, now_ms + 1) > 0);
            }
            assert_eq!(deadline.left_ms(others, OUTAGE_WAIT_MS), 0);
        }
    }

    #[test]
    fn missing_files_are_waited_for_unless_the_chunk_was_never_synced() {
        assert_eq!(numbers(&[Unreadable(Vec::new()), damaged(&[1])]), None);
        assert_eq!(numbers(&[Unreadable(Vec::new()), held(&[1])]), Some(vec![1]));
        assert_eq!(numbers(&[Unreadable(Vec::new()), Blank]), Some(vec![]));
        assert_eq!(numbers(&[Unreadable(Vec::new()), NeverSynced]), None, "its disk may be new");
        assert_eq!(numbers(&[NeverSynced, Silent]), None, "its disk may be new");
        assert_eq!(numbers(&[NeverSynced, NeverSynced, Silent]), Some(vec![]));
    }
}
