//! The gate for all that deletes or cuts bytes that a file may need
//! (`docs/internals/decisions/0045-proof-before-destruction.md`).
//!
//! The gate takes no time and no address as input: neither a long silence nor another datanode in a holder's place says
//! what that holder has.

use super::commit_recovery::{self, ReplicaCommits};
use super::tail_length::{self, TailReplica};

/// What the leader is about to destroy, with the evidence that it has.
#[derive(Debug, Clone, Copy)]
pub enum Destruction<'a> {
    /// The bytes of an open chunk behind the length at which its tail is sealed.
    Tail {
        /// The answers of the chunk's datanodes.
        replicas: &'a [TailReplica],
        /// Root has ended the writer's session by force.
        is_given_up: bool,
    },
    /// The bytes of an open chunk behind the last commit record that was found.
    Uncommitted {
        /// The answers of the chunk's datanodes.
        replicas: &'a [ReplicaCommits],
        /// Root has ended the writer's session by force.
        is_given_up: bool,
    },
    /// A replica or the stripe of a chunk that stays.
    Copy {
        /// A replica that stays was just read from its disk, and matches the chunk's digest.
        is_kept_verified: bool,
        /// Nothing has put that replica in doubt since.
        is_kept_confirmed: bool,
    },
    /// A whole chunk that no file and no snapshot references, according to the log.
    Garbage {
        /// What backups of the metadata ask for.
        backup: BackupClaim,
        /// The chunk is from before a restore that root has not accepted, so the log may lack its files.
        awaits_acceptance: bool,
    },
}

/// The claim of backups of the metadata on garbage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupClaim {
    /// No backup that is held names it.
    None,
    /// One may name it.
    Held,
    /// One may name it, but no datanode can keep it.
    Untenable,
}

/// Why bytes may be destroyed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proof {
    /// A copy that stays was just verified.
    Verified,
    /// Their holders have answered, and the answers cover all that was acknowledged.
    Answered,
    /// The log has no reference to them.
    Unreferenced,
    /// Root has given them up.
    GivenUp,
    /// Only a backup names them, and the log records that its hold is broken.
    HoldBroken,
}

/// Returns the proof for a destruction; `None`: the bytes stay.
pub fn demand(destruction: Destruction<'_>) -> Option<Proof> {
    match destruction {
        Destruction::Tail { replicas, .. } if tail_length::certain(replicas).is_some() => {
            Some(Proof::Answered)
        }
        Destruction::Uncommitted { replicas, .. } if !commit_recovery::must_wait(replicas) => {
            Some(Proof::Answered)
        }
        Destruction::Tail { is_given_up, .. } | Destruction::Uncommitted { is_given_up, .. } => {
            is_given_up.then_some(Proof::GivenUp)
        }
        Destruction::Copy { is_kept_verified, is_kept_confirmed } => {
            (is_kept_verified && is_kept_confirmed).then_some(Proof::Verified)
        }
        Destruction::Garbage { awaits_acceptance: true, .. } => None,
        Destruction::Garbage { backup, .. } => match backup {
            BackupClaim::None => Some(Proof::Unreferenced),
            BackupClaim::Held => None,
            BackupClaim::Untenable => Some(Proof::HoldBroken),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_gives_up_what_absent_or_unreadable_holders_may_have() {
        for (is_given_up, expected) in [(false, None), (true, Some(Proof::GivenUp))] {
            for holder in [TailReplica::Silent, TailReplica::Dead, TailReplica::Unreadable] {
                assert_eq!(demand(Destruction::Tail { replicas: &[holder; 3], is_given_up }), expected);
            }
            for holder in [ReplicaCommits::Silent, ReplicaCommits::Unreadable(Vec::new())] {
                let replicas = &[holder, ReplicaCommits::Nothing];
                assert_eq!(demand(Destruction::Uncommitted { replicas, is_given_up }), expected);
            }
            let replicas = &[TailReplica::Original(7), TailReplica::Dead];
            assert_eq!(demand(Destruction::Tail { replicas, is_given_up }), Some(Proof::Answered));
        }
    }

    #[test]
    fn a_copy_goes_only_beside_one_that_was_read_and_is_not_in_doubt() {
        let of = |is_kept_verified, is_kept_confirmed| {
            demand(Destruction::Copy { is_kept_verified, is_kept_confirmed })
        };
        assert_eq!([of(false, true), of(true, false), of(true, true)], [None, None, Some(Proof::Verified)]);
    }

    #[test]
    fn garbage_stays_for_a_backup_and_for_a_restore() {
        let of = |awaits_acceptance| {
            [BackupClaim::None, BackupClaim::Held, BackupClaim::Untenable]
                .map(|backup| demand(Destruction::Garbage { backup, awaits_acceptance }))
        };
        assert_eq!(of(false), [Some(Proof::Unreferenced), None, Some(Proof::HoldBroken)]);
        assert_eq!(of(true), [None; 3]);
    }
}
