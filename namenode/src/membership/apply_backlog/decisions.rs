//! What the leader does about the backlogs that the members report.

use std::time::Duration;

use cairn_proto::fs::{ApplyProgress, NamenodeInfo, SpaceStep, mutation};
use cairn_proto::pace::Urgency;
use cairn_proto::units::span;
use cairn_proto::{Error, ErrorCode};

/// The backlog up to which a namenode counts as able to take over.
const MAX_BACKLOG: Duration = Duration::from_secs(2);

fn excess(progress: &ApplyProgress) -> Duration {
    Duration::from_millis(progress.backlog_ms).saturating_sub(MAX_BACKLOG)
}

/// Whether a namenode would be slow to take over.
pub fn is_behind(progress: &ApplyProgress) -> bool {
    !excess(progress).is_zero()
}

/// The members that could take over. The report of a silent one is stale.
fn candidates(namenodes: &[NamenodeInfo]) -> impl Iterator<Item = &NamenodeInfo> {
    namenodes.iter().filter(|node| node.voter && node.reachable && !node.leader)
}

/// Returns the pause after each change: the time by which the best candidate exceeds [`MAX_BACKLOG`]. So the pause grows until
/// changes come as fast as that follower applies them.
pub fn delay(namenodes: &[NamenodeInfo]) -> Duration {
    let excesses = candidates(namenodes).map(|node| node.progress.as_ref().map_or(Duration::ZERO, excess));
    excesses.min().unwrap_or_default()
}

/// Whether the pause follows a client's mutation. It follows all that change files, and none that keeps up a session, a lock
/// or a delegation, or administers the cluster.
pub fn is_slowed(op: &mutation::Op) -> bool {
    match op {
        mutation::Op::ApplyDelegatedOps(_) | mutation::Op::Commit(_) => true,
        _ => Urgency::of_mutation(op) == Urgency::Foreground,
    }
}

/// Returns the voter to which the new leader `own` should hand over. That voter has applied the leader's whole log, so it has no
/// reason to hand over in turn.
pub fn successor(namenodes: &[NamenodeInfo], own: u64) -> Option<u64> {
    let leader = namenodes.iter().find(|node| node.id == own && node.leader)?;
    leader.progress.filter(is_behind)?;

    let is_fit = |node: &&NamenodeInfo| {
        node.progress.is_some_and(|progress| progress.applied >= leader.matched)
            && node.disk.is_none_or(|disk| disk.step() < SpaceStep::Full)
    };
    let fit = candidates(namenodes).filter(is_fit);
    fit.min_by_key(|node| node.disk.map(|disk| disk.step())).map(|node| node.id)
}

/// Rejects an administrator's transfer of the leadership to a voter that would hand it back.
pub fn check_transfer(namenodes: &[NamenodeInfo], to: u64) -> Result<(), Error> {
    let target = candidates(namenodes).find(|node| node.id == to);
    let Some(progress) = target.and_then(|node| node.progress).filter(is_behind) else { return Ok(()) };
    Err(ErrorCode::Busy.because(format!(
        "namenode {to} has a backlog of {}; try again when `cairn status` shows that it has caught up",
        span(progress.backlog_ms)
    )))
}

#[cfg(test)]
pub mod tests {
    use cairn_proto::fs::{self, NamenodeDisk};

    use super::*;

    const LAST: u64 = 100;

    /// Returns voters that answer and have the whole log, with these backlogs in milliseconds. The first one leads.
    pub fn group(backlogs_ms: &[u64]) -> Vec<NamenodeInfo> {
        let node = |(id, &backlog_ms): (u64, &u64)| NamenodeInfo {
            id,
            leader: id == 1,
            voter: true,
            reachable: true,
            matched: LAST,
            progress: Some(ApplyProgress { applied: if backlog_ms == 0 { LAST } else { 1 }, backlog_ms }),
            ..NamenodeInfo::default()
        };
        (1..).zip(backlogs_ms).map(node).collect()
    }

    /// Returns such a group after a change of its last member.
    fn with_last(backlogs_ms: &[u64], change: impl FnOnce(&mut NamenodeInfo)) -> Vec<NamenodeInfo> {
        let mut namenodes = group(backlogs_ms);
        change(namenodes.last_mut().unwrap());
        namenodes
    }

    #[test]
    fn changes_wait_only_while_all_answering_voters_among_the_followers_are_behind() {
        let delay_ms = |namenodes: Vec<NamenodeInfo>| delay(&namenodes).as_millis();
        assert_eq!(delay_ms(group(&[0, 2300, 9000])), 300);
        assert_eq!(delay_ms(group(&[0, 2000, 9000])), 0);
        assert_eq!(delay_ms(group(&[0, 0, 9000])), 0, "one is fast");
        assert_eq!(delay_ms(group(&[9000])), 0, "it is alone");
        assert_eq!(
            delay_ms(with_last(&[0, 9000, 0], |node| node.progress = None)),
            0,
            "one has not reported"
        );
        assert_eq!(delay_ms(with_last(&[0, 9000], |node| node.reachable = false)), 0, "the report is stale");
        assert_eq!(delay_ms(with_last(&[0, 9000], |node| node.voter = false)), 0, "a learner catches up");
        assert_eq!(delay_ms(with_last(&[0, 2300, 0], |node| node.reachable = false)), 300);
        assert_eq!(delay_ms(with_last(&[0, 2300, 0], |node| node.voter = false)), 300);
    }

    #[test]
    fn changes_of_files_are_slowed_and_upkeep_is_not() {
        use mutation::Op;
        let slowed = [
            Op::Unlink(fs::Unlink::default()),
            Op::Commit(fs::CommitExtents::default()),
            Op::ApplyDelegatedOps(fs::ApplyDelegatedOps::default()),
        ];
        let prompt = [
            Op::OpenSession(fs::OpenSession::default()),
            Op::Close(fs::CloseInodes::default()),
            Op::SetLock(fs::SetLock::default()),
            Op::ReturnDelegations(fs::ReturnDelegations::default()),
            Op::ChangeSetting(fs::ChangeSetting::default()),
            Op::AddReplica(fs::AddReplica::default()),
        ];
        assert!(slowed.iter().all(is_slowed));
        assert!(!prompt.iter().any(is_slowed));
    }

    #[test]
    fn a_leader_that_is_behind_hands_over_only_to_a_voter_that_can_serve_at_once() {
        assert_eq!(successor(&group(&[9000, 9000, 0]), 1), Some(3));
        assert_eq!(successor(&group(&[2000, 9000, 0]), 1), None, "it will soon serve by itself");
        assert_eq!(successor(&group(&[9000, 9000, 1]), 1), None, "all have a backlog");
        assert_eq!(successor(&group(&[0, 9000, 0]), 2), None, "it no longer leads");

        let disk = |step: SpaceStep| Some(NamenodeDisk { step: step.into(), ..NamenodeDisk::default() });
        let short_log = Some(ApplyProgress { applied: LAST - 1, backlog_ms: 0 });
        let after = |change: &dyn Fn(&mut NamenodeInfo)| successor(&with_last(&[9000, 9000, 0], change), 1);
        assert_eq!(after(&|node| node.reachable = false), None);
        assert_eq!(after(&|node| node.voter = false), None);
        assert_eq!(after(&|node| node.progress = None), None);
        assert_eq!(after(&|node| node.progress = short_log), None);
        assert_eq!(after(&|node| node.disk = disk(SpaceStep::Full)), None);
        assert_eq!(after(&|node| node.disk = disk(SpaceStep::Low)), Some(3));
    }

    #[test]
    fn an_administrator_cannot_transfer_to_a_voter_that_is_behind() {
        let namenodes = group(&[9000, 9000, 2000]);
        let errors = [1, 2, 3, 4].map(|to| check_transfer(&namenodes, to).err().map(|error| error.code));
        assert_eq!(errors, [None, Some(ErrorCode::Busy), None, None]);
    }
}
