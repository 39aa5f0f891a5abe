use super::watch::received_renewals;
use super::*;

const LEASE: Duration = Duration::from_secs(30);
const TIMEOUT: Duration = Duration::from_secs(3600);

fn renews(sessions: &Sessions, session: u64, now: Instant) -> bool {
    matches!(sessions.renew(session, now), Renewal::Renewed | Renewal::Resumed)
}

#[test]
fn a_session_expires_one_lease_after_it_was_heard_last() {
    let sessions = Sessions::new(LEASE, TIMEOUT);
    let start = Instant::now();
    assert!(renews(&sessions, 1, start), "nobody leads yet, so nobody's lease is over");
    sessions.lead();
    assert!(sessions.overdue(&[1, 2], start).is_empty());
    assert!(renews(&sessions, 1, start + LEASE / 2));
    assert_eq!(sessions.overdue(&[1, 2], start + LEASE), [2]);
    assert!(!renews(&sessions, 2, start + LEASE), "too late");
    assert!(renews(&sessions, 1, start + LEASE));
    assert!(sessions.overdue(&[1], start + LEASE).is_empty());
}

/// Makes the leader's check of one mount, and returns whether its session ends.
fn mount_ends(sessions: &Sessions, now: Instant) -> bool {
    sessions.silent(now).into_iter().for_each(|session| sessions.review(session, true, now));
    sessions.end_if_needed(1, Divisibility::All);
    sessions.overdue(&[1], now) == [1]
}

fn revocable_mount() -> (Sessions, Instant) {
    let (sessions, start) = (Sessions::new(LEASE, TIMEOUT), Instant::now());
    sessions.lead();
    assert!(!mount_ends(&sessions, start) && !mount_ends(&sessions, start + LEASE / 2));
    assert!(!sessions.revoke(1, Need::End), "its client still relies on the lease");
    assert!(!mount_ends(&sessions, start + LEASE) && sessions.is_revocable(1));
    (sessions, start)
}

#[test]
fn a_revocable_session_resumes_with_a_full_lease() {
    let (sessions, start) = revocable_mount();
    assert!(!mount_ends(&sessions, start + TIMEOUT / 2) && renews(&sessions, 1, start + TIMEOUT / 2));
    assert!(!sessions.revoke(1, Need::End) && !mount_ends(&sessions, start + TIMEOUT));
}

#[test]
fn a_revocable_session_ends_on_conflict_eviction_or_timeout() {
    let (sessions, start) = revocable_mount();
    assert!(sessions.revoke(1, Need::End) && mount_ends(&sessions, start + LEASE));
    assert!(!renews(&sessions, 1, start + LEASE));

    let (sessions, start) = revocable_mount();
    sessions.end(&EndSessionRequest { session: 1, ..EndSessionRequest::default() }, start + LEASE);
    assert!(mount_ends(&sessions, start + LEASE));

    let (sessions, start) = revocable_mount();
    assert!(mount_ends(&sessions, start + TIMEOUT));
}

#[test]
fn a_need_ends_a_session_only_if_its_client_cannot_do_without() {
    let needs = [Need::CommitRecords, Need::RemovedFile(7), Need::Delegation(7), Need::End];
    for (divisibility, first_to_end) in [(Divisibility::Unnoticed, 2), (Divisibility::All, 3)] {
        for (index, need) in needs.into_iter().enumerate() {
            let (sessions, _) = revocable_mount();
            assert!(sessions.revoke(1, need));
            assert_eq!(sessions.end_if_needed(1, divisibility).is_some(), index >= first_to_end, "{need:?}");
        }
    }
}

#[test]
fn no_lease_is_renewed_while_a_revocation_is_on_its_way_into_the_log() {
    let (sessions, start) = revocable_mount();
    let (mut command, back) = (RevokeState { session: 1, ..RevokeState::default() }, start + LEASE * 2);
    sessions.revoke(1, Need::Delegation(7));
    let met = sessions.start_revoking(&mut command).unwrap();
    assert_eq!(command.delegations, [7]);

    sessions.renew_all(back);
    assert_eq!(sessions.renew(1, back), Renewal::Postponed);

    sessions.finish_revoking(1, &met, back);
    assert!(!sessions.revoke(1, Need::Delegation(8)), "its client is back");
    assert_eq!(sessions.renew(1, back), Renewal::Renewed);
}

#[test]
fn a_session_that_resumes_gives_those_of_the_same_outage_a_grace_period() {
    let may_revoke_after = |silence: Duration, own_silence: Duration| {
        let (sessions, now) = (Sessions::new(LEASE, TIMEOUT), Instant::now() + TIMEOUT);
        sessions.lead();
        sessions.renew(1, now - own_silence);
        sessions.renew(2, now - silence);
        sessions.review(1, true, now);
        sessions.renew(2, now);

        let need_at = |at| sessions.with_lapses(|lapses| lapses.need(1, Need::End, at));
        assert!(need_at(now + LEASE), "a grace period lasts for one lease");
        need_at(now + LEASE / 2)
    };
    assert!(!may_revoke_after(LEASE, LEASE * 10));
    assert!(!may_revoke_after(LEASE * 9 / 10, LEASE * 11 / 10), "their last renewals were apart");
    assert!(may_revoke_after(LEASE * 6 / 10, LEASE * 10), "a bad link is no outage of the others");
    assert!(may_revoke_after(LEASE / 6, LEASE));
}

#[test]
fn a_session_that_is_ended_keeps_its_lease_and_gets_no_other() {
    let sessions = Sessions::new(LEASE, TIMEOUT);
    let start = Instant::now();
    let request = EndSessionRequest { session: 1, ..EndSessionRequest::default() };
    assert_eq!(sessions.end(&request, start), None, "only the leader ends it");
    sessions.lead();
    sessions.overdue(&[1, 2], start);
    let wait = sessions.end(&request, start + LEASE / 3).unwrap();
    assert_eq!((wait.reason(), wait.left_ms), (Reason::Lease, 20_000));
    assert!(!renews(&sessions, 1, start + LEASE / 2) && renews(&sessions, 2, start + LEASE / 2));
    assert!(sessions.overdue(&[1, 2], start + LEASE / 2).is_empty(), "its client may be cut off");
    assert_eq!(sessions.overdue(&[1, 2], start + LEASE), [1]);
    sessions.cancel_expiry(&[1]);
    assert!(!renews(&sessions, 1, start + LEASE) && !sessions.is_forced(1));
    sessions.end(&EndSessionRequest { force: true, ..request }, start + LEASE);
    assert!(sessions.is_forced(1));
}

#[test]
fn a_client_that_renews_its_lease_and_ignores_a_recall_loses_its_session() {
    let sessions = Sessions::new(LEASE, TIMEOUT);
    let start = Instant::now();
    sessions.lead();
    let lost = (0..1000).find(|&second| {
        let now = start + Duration::from_secs(second);
        sessions.recalled(DelegationConflict { directory: 77, session: 1, tail_chunk: 0 }, now);
        sessions.update_waits(&[1], Connected::Most, Vec::new(), now);
        assert_eq!(sessions.lock().as_ref().unwrap().waits.contains_key(&1), second >= 5);
        !renews(&sessions, 1, now)
    });
    assert_eq!(lost, Some(600));
}

#[test]
fn a_new_leader_gives_everybody_a_full_lease() {
    let sessions = Sessions::new(LEASE, TIMEOUT);
    let start = Instant::now();
    sessions.lead();
    sessions.overdue(&[1], start);
    sessions.follow();
    sessions.lead();
    assert!(sessions.overdue(&[1], start + LEASE * 2).is_empty());
    assert_eq!(sessions.overdue(&[1], start + LEASE * 3), [1]);
}

#[test]
fn sessions_get_a_full_lease_after_the_leader_missed_renewals() {
    let interval = Duration::from_secs(1);
    assert!(received_renewals(true, interval * 2, interval), "a busy machine");
    assert!(!received_renewals(false, interval, interval), "no majority, or nothing is applied");
    assert!(!received_renewals(true, LEASE, interval), "the process was stopped");

    let sessions = Sessions::new(LEASE, TIMEOUT);
    let start = Instant::now();
    sessions.lead();
    sessions.overdue(&[1, 2, 3], start);
    assert!(renews(&sessions, 3, start + LEASE / 2));
    assert_eq!(sessions.overdue(&[1, 2, 3], start + LEASE), [1, 2]);
    sessions.keep_expiring(1);
    sessions.cancel_expiry(&[1, 2]);
    let back = start + LEASE * 3;
    sessions.renew_all(back);
    assert!(sessions.overdue(&[1, 2, 3], back).is_empty());
    assert!(!renews(&sessions, 1, back), "its end may be in the log");
    assert!(renews(&sessions, 2, back), "nobody has asked for its end");
    assert_eq!(sessions.overdue(&[1, 2, 3], back + LEASE), [1, 2, 3]);
}

#[test]
fn a_session_with_a_successor_is_due_at_once_and_one_that_is_excluded_passes_nothing_on() {
    let (sessions, now) = (Sessions::new(LEASE, TIMEOUT), Instant::now());
    sessions.lead();
    sessions.end(&EndSessionRequest { session: 2, ..EndSessionRequest::default() }, now);
    sessions.succeed(1, 3).and(sessions.succeed(2, 3)).unwrap();
    assert_eq!(sessions.overdue(&[1, 2, 3], now), [1, 2]);
    assert_eq!(sessions.overdue(&[1, 2, 3], now), [0; 0], "their expiry is under way");
    assert_eq!([1, 2].map(|session| sessions.successor_of(session)), [3, 0]);
    assert_eq!([1, 3].map(|session| renews(&sessions, session, now)), [false, true]);
}
