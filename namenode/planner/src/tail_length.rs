//! The length at which the leader seals a chunk with a tail (`docs/internals/decisions/0030-tails.md`).

/// What a datanode says about its replica, once it takes no more bytes and has synced the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TailReplica {
    /// It has this many bytes, and among them all that were acknowledged.
    Original(u64),
    /// It has this many bytes after a restart, which may have cost it others.
    Reloaded(u64),
    /// It has no replica that is of use.
    Nothing,
    /// It lacks a file, or bytes that are committed. These may come back, so it is asked again.
    Unreadable,
    /// The datanode, or its disk, does not answer.
    Silent,
    /// The datanode has been silent for so long that it counts as dead.
    Dead,
}

/// Returns a length with all acknowledged bytes that are left; `None`: a silent datanode may have more of them.
pub(super) fn certain(replicas: &[TailReplica]) -> Option<u64> {
    let answers = replicas.iter().filter(|replica| matches!(replica, TailReplica::Reloaded(_))).count();
    // One replica is not enough: a datanode cannot tell damage from a write that a power failure has cut off.
    let is_certain = replicas.iter().any(|replica| matches!(replica, TailReplica::Original(_)))
        || (!replicas.contains(&TailReplica::Silent)
            && (answers > 1
                || !replicas
                    .iter()
                    .any(|replica| matches!(replica, TailReplica::Dead | TailReplica::Unreadable))));
    is_certain.then(|| best(replicas))
}

/// Returns the length by the answers that there are.
pub fn best(replicas: &[TailReplica]) -> u64 {
    let (mut original, mut reloaded) = (None, 0);
    for replica in replicas {
        match *replica {
            // The shortest one, so that none of them needs repair.
            TailReplica::Original(length) => original = Some(length.min(original.unwrap_or(length))),
            TailReplica::Reloaded(length) => reloaded = reloaded.max(length),
            TailReplica::Nothing | TailReplica::Unreadable | TailReplica::Silent | TailReplica::Dead => {}
        }
    }
    original.unwrap_or(reloaded)
}

#[cfg(test)]
mod tests {
    use super::TailReplica::{Dead, Nothing, Original, Reloaded, Silent, Unreadable};
    use super::*;

    #[test]
    fn a_datanode_that_has_lost_bytes_shortens_no_tail() {
        assert_eq!(certain(&[Original(9), Original(8), Original(7)]), Some(7));
        assert_eq!(certain(&[Reloaded(2), Original(8), Silent]), Some(8));
        assert_eq!(certain(&[Reloaded(2), Reloaded(5), Dead]), Some(5));
        assert_eq!(certain(&[Reloaded(2), Nothing, Nothing]), Some(2));
        assert_eq!(certain(&[Nothing]), Some(0));
    }

    #[test]
    fn data_files_without_checksums_are_not_taken_for_empty() {
        assert_eq!(certain(&[Unreadable; 3]), None);
        assert_eq!(certain(&[Reloaded(2), Unreadable, Unreadable]), None);
        assert_eq!(certain(&[Reloaded(2), Reloaded(5), Unreadable]), Some(5));
    }

    #[test]
    fn a_silent_datanode_is_waited_for_if_it_may_have_more() {
        assert_eq!(certain(&[Reloaded(2), Reloaded(5), Silent]), None);
        assert_eq!(certain(&[Reloaded(2), Nothing, Dead]), None);
        assert_eq!(certain(&[Silent]), None);
        assert_eq!(best(&[Reloaded(2), Nothing, Silent]), 2);
    }
}
