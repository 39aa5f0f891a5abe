//! Who has changed an inode since a session lapsed. Neither ctime nor the version tells: the session's own late changes move both.
//!
//! Time is counted in lapses, of all sessions. So a record changes at most twice between two of them.

use cairn_proto::store::LastChange;

/// In place of a session, if more than one has made the changes.
const SEVERAL: u64 = 0;

/// Returns the record of an inode after `session` has changed it, when `lapse` is the latest one.
pub(crate) fn after(last: LastChange, session: u64, lapse: u64) -> LastChange {
    debug_assert!(last.lapse <= lapse, "lapses are numbered in order");
    if last.session == session {
        LastChange { lapse, ..last }
    } else if last.lapse == lapse {
        LastChange { session: SEVERAL, ..last }
    } else {
        LastChange { lapse, session, other_lapse: last.lapse }
    }
}

/// Whether anybody but `session` has changed the inode since `lapse` began.
pub(crate) fn is_by_other(last: LastChange, session: u64, lapse: u64) -> bool {
    lapse <= if last.session == session { last.other_lapse } else { last.lapse }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_answers_as_the_whole_history_does() {
        // Each of six steps is a lapse, or a change by the leader or by one of two sessions.
        for steps in 0..4u64.pow(6) {
            let (mut last, mut lapse, mut history) = (LastChange::default(), 1, Vec::new());
            for step in (0..6).map(|at| steps >> (2 * at) & 3) {
                if step == 3 {
                    lapse += 1;
                } else {
                    last = after(last, step, lapse);
                    history.push((step, lapse));
                }
            }

            for (session, since) in (1..=2).flat_map(|session| (1..=lapse).map(move |since| (session, since)))
            {
                let expected = history.iter().any(|&(author, at)| author != session && at >= since);
                assert_eq!(
                    is_by_other(last, session, since),
                    expected,
                    "{history:?}: {session} since {since}"
                );
            }
        }
    }
}
