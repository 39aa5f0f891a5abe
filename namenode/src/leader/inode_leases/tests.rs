use cairn_proto::control::LeaseRenewal;
use cairn_proto::control::lease_renewal::Coverage;
use cairn_proto::fs::{Attr, Cred, FileKind};
use futures::FutureExt;

use super::renewals::{
    CHANGES_BEFORE_HASHES, EndedLease, HASHES_PER_CHANGE, MAX_HASHES, RENEWALS_PER_CHANGE, Rights,
};
use super::*;

/// A leader whose predecessor's leases have lapsed, and streams of sessions 1 and 2.
async fn leader() -> (InodeLeases, LeaseStream, LeaseStream) {
    let leases = InodeLeases::default();
    leases.lead();
    tokio::time::advance(LAPSE).await;
    let streams = (leases.begin_stream(1), leases.begin_stream(2));
    (leases, streams.0, streams.1)
}

/// Returns the invalidations for a session, the number of the last one, and whether a change waits for
/// them.
fn sent(stream: &LeaseStream) -> (Vec<u64>, u64, bool) {
    let mut batch = ReplyBatch::default();
    stream.add_to(&mut batch);
    (batch.invalidated, batch.invalidation, batch.acknowledge)
}

fn change(leases: &InodeLeases, command: (u64, u64), inode: u64) {
    leases.invalidate(command, &[inode]);
    leases.committed();
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_until_the_other_clients_know_it() {
    let (leases, one, two) = leader().await;
    let now = leases.latest_change();
    assert_eq!(leases.grant(1, now, &[7, 8]), Some(0));
    assert_eq!(leases.grant(2, now, &[7]), Some(0));
    change(&leases, (1, 1), 7);
    assert!(leases.must_wait((1, 1)) && leases.is_changing(&[7]) && !leases.is_changing(&[8]));
    assert_eq!(sent(&one), (vec![7], 1, false), "also the client that makes it");
    assert_eq!(sent(&two), (vec![7], 1, true));
    assert!(leases.until_known((1, 1)).now_or_never().is_none());
    assert!(leases.grant(2, leases.latest_change(), &[7]).is_none());
    two.record_message(1);
    assert!(!leases.is_changing(&[7]));
    leases.until_known((1, 1)).await;
    assert!(!leases.must_wait((1, 1)));
    one.record_message(1);
    change(&leases, (2, 1), 7);
    assert!(!leases.must_wait((2, 1)), "nobody has a lease any more");
}

/// The second change finds no lease any more, but a client that still uses the state from before the first one.
#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_invalidations_of_earlier_ones() {
    let (leases, one, two) = leader().await;
    leases.grant(1, 0, &[7]).unwrap();
    leases.grant(2, 0, &[7]).unwrap();
    change(&leases, (1, 1), 7);
    change(&leases, (3, 1), 7);
    assert_eq!((sent(&one), sent(&two)), ((vec![7], 1, true), (vec![7], 1, true)));
    two.record_message(1);
    assert!(leases.until_known((3, 1)).now_or_never().is_none(), "client 1 has not applied its own change");
    leases.until_known((1, 1)).await;
    one.record_message(1);
    leases.until_known((3, 1)).await;
    change(&leases, (3, 2), 7);
    assert!(!leases.must_wait((3, 2)));
}

#[tokio::test(start_paused = true)]
async fn many_changes_ask_each_holder_once_and_wake_for_the_last_ones_only() {
    let (leases, ..) = leader().await;
    let mut holders = Vec::new();
    for session in 10..110 {
        holders.push(leases.begin_stream(session));
        leases.grant(session, 0, &[7]).unwrap();
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    change(&leases, (1, 1), 7);
    assert!(holders.iter().all(|holder| sent(holder) == (vec![7], 1, true)));
    change(&leases, (2, 1), 7);
    assert!(holders.iter().all(|holder| sent(holder) == (vec![], 1, false)));
    let mut waiting = Box::pin(leases.until_known((2, 1)));
    assert!((&mut waiting).now_or_never().is_none());
    holders[..98].iter().for_each(|holder| holder.record_message(1));
    assert!(leases.lock().waiters.contains_key(&7));
    holders[98..].iter().for_each(|holder| holder.record_message(1));
    assert!(waiting.now_or_never().is_some());
    leases.until_known((1, 1)).await;
    let table = leases.lock();
    assert!(table.awaited.is_empty() && table.unasked.is_empty() && table.changing.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_until_the_silent_client_lapses_and_no_longer() {
    let (leases, _silent, two) = leader().await;
    let start = Instant::now();
    leases.grant(1, 0, &[7]).unwrap();
    tokio::time::advance(LAPSE / 2).await;
    two.record_message(0);
    leases.grant(2, 0, &[7]).unwrap();
    leases.invalidate((3, 1), &[7, 8]);
    assert!(leases.is_changing(&[8]), "a change is known as a whole");
    tokio::join!(leases.until_known((3, 1)), async { two.record_message(1) });
    assert_eq!(start.elapsed(), LAPSE);
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_holds_changes_up_once() {
    let (leases, _one, _two) = leader().await;
    leases.grant(1, 0, &[7, 8]).unwrap();
    let start = Instant::now();
    change(&leases, (2, 1), 7);
    leases.until_stable(&[7]).await;
    leases.until_known((2, 1)).await;
    assert_eq!(start.elapsed(), LAPSE);
    change(&leases, (2, 2), 8);
    assert!(!leases.must_wait((2, 2)));
    let mut unlinked = vec![7, 8, 9];
    leases.retain_unleased(&mut unlinked, &[]);
    assert_eq!(unlinked, [9], "it may have them open");
    leases.forget_ended(&[], 2);
    let mut unlinked = vec![7, 8, 9];
    leases.retain_unleased(&mut unlinked, &[]);
    assert_eq!(unlinked, [7, 8, 9]);
}

#[tokio::test(start_paused = true)]
async fn an_answer_from_before_a_change_gives_no_lease() {
    let (leases, ..) = leader().await;
    let before = leases.latest_change();
    leases.invalidate((2, 1), &[7]);
    assert!(leases.grant(1, leases.latest_change(), &[7]).is_none(), "no view shows the change yet");
    leases.committed();
    assert!(leases.grant(1, before, &[7]).is_none());
    assert!(leases.grant(1, leases.latest_change(), &[7]).is_some());
    for inode in 0..=RECENT_CHANGES as u64 {
        change(&leases, (2, inode), 100 + inode);
    }
    assert!(leases.grant(1, before, &[8]).is_none(), "the changes since are not known any more");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_answers_no_change_before_older_leases_have_lapsed() {
    let leases = InodeLeases::default();
    leases.lead();
    let start = Instant::now();
    change(&leases, (1, 1), 7);
    assert!(leases.must_wait((1, 1)));
    assert!(leases.must_wait((2, 1)), "the previous leader may have applied it");
    leases.until_known((1, 1)).await;
    assert_eq!(start.elapsed(), LAPSE);
    assert!(!leases.must_wait((2, 1)));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_steps_down_answers_no_change_before_its_leases_have_lapsed() {
    let (leases, one, _two) = leader().await;
    leases.grant(1, 0, &[7, 8]).unwrap();
    change(&leases, (2, 1), 7);
    let (start, mut waiting) = (Instant::now(), Box::pin(leases.until_known((2, 1))));
    assert!((&mut waiting).now_or_never().is_none());
    leases.follow();
    change(&leases, (1, 1), 8);
    assert!(leases.must_wait((1, 1)), "nor one of the client that has the lease");
    let mut batch = ReplyBatch::default();
    one.add_to(&mut batch);
    assert_eq!(batch.trust_ms, 0);
    waiting.await;
    assert_eq!(start.elapsed(), LAPSE);
}

#[tokio::test(start_paused = true)]
async fn a_new_stream_begins_without_leases() {
    let (leases, old, _) = leader().await;
    leases.grant(1, 0, &[7]).unwrap();
    let new = leases.begin_stream(1);
    change(&leases, (2, 1), 7);
    assert!(!leases.must_wait((2, 1)));
    leases.grant(1, leases.latest_change(), &[8]).unwrap();
    change(&leases, (2, 2), 8);
    assert_eq!(sent(&old), (vec![], 0, false));
    assert_eq!(sent(&new), (vec![8], 1, true));
}

#[tokio::test(start_paused = true)]
async fn the_oldest_lease_of_a_session_ends_when_there_are_too_many() {
    let (leases, one, _) = leader().await;
    let inodes: Vec<u64> = (1..=SESSION_LEASES as u64 + 1).collect();
    leases.grant(1, 0, &inodes).unwrap();
    assert_eq!(sent(&one), (vec![1], 1, false));
    assert_eq!(leases.lock().leases.len(), SESSION_LEASES);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_an_old_grant_spares_a_later_lease_on_its_inode() {
    let (leases, one, _) = leader().await;
    leases.grant(1, 0, &[7]).unwrap();
    change(&leases, (1, 1), 7);
    let inodes: Vec<u64> = (1..=SESSION_LEASES as u64).collect();
    leases.grant(1, leases.latest_change(), &inodes).unwrap();
    assert_eq!(sent(&one), (vec![7], 1, false));
}

/// As [`leader`]; both sessions want renewals, and have a lease on the directory 7.
async fn subscribed() -> (InodeLeases, LeaseStream, LeaseStream) {
    let (leases, one, two) = leader().await;
    for stream in [&one, &two] {
        stream.subscribe(Rights { cred: Cred::root(), confinement: None });
        leases.grant(stream.session(), 0, &[7]).unwrap();
    }
    (leases, one, two)
}

/// Sends a message. If it renews the lease on the directory 7, returns whether a change waits for the client.
fn renewed(stream: &LeaseStream) -> Option<bool> {
    renewal(stream).map(|renewal| renewal.is_awaited)
}

fn renewal(stream: &LeaseStream) -> Option<LeaseRenewal> {
    sent(stream);
    let attr = Attr { inode: 7, kind: FileKind::Directory.into(), ..Attr::default() };
    let renewal = LeaseRenewal { attr: Some(attr), ..LeaseRenewal::default() };
    stream.renew(stream.due_renewals()?.latest_change, renewal)
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_leases_before_it_and_not_for_their_renewals() {
    let (leases, one, two) = subscribed().await;
    change(&leases, (1, 1), 7);
    assert_eq!(renewed(&one), None, "client 2 still has the old state");
    assert_eq!(renewed(&two), None, "it has only read");
    two.record_message(1);
    assert_eq!(renewed(&one), Some(false));

    change(&leases, (2, 1), 7);
    assert_eq!(renewed(&one), Some(true));
    let mut query = Box::pin(leases.until_stable(&[7]));
    assert!((&mut query).now_or_never().is_none());
    change(&leases, (2, 2), 7);
    assert!(leases.until_known((2, 1)).now_or_never().is_none());
    one.record_message(2);
    assert!(query.now_or_never().is_some());
    assert!(leases.until_known((2, 1)).now_or_never().is_some());
    assert!(leases.until_known((2, 2)).now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_renewal_says_whether_another_client_has_made_the_change() {
    let (leases, one, two) = subscribed().await;
    change(&leases, (1, 1), 7);
    two.record_message(1);
    assert!(!renewal(&one).unwrap().is_shared);

    change(&leases, (2, 1), 7);
    assert!(renewal(&one).unwrap().is_shared);

    change(&leases, (1, 2), 7);
    assert!(!renewal(&one).unwrap().is_shared);
}

#[tokio::test(start_paused = true)]
async fn renewals_end_soon_after_the_last_own_change() {
    let (leases, one, two) = subscribed().await;
    change(&leases, (1, 1), 7);
    two.record_message(1);
    for seq in 1..=RENEWALS_PER_CHANGE {
        assert!(renewed(&one).is_some());
        change(&leases, (2, seq.into()), 7);
    }
    assert_eq!(renewed(&one), None);
}

/// Has the only holder of the directory 7 change it. Returns the renewal that is due then.
fn change_alone(leases: &InodeLeases, stream: &LeaseStream) -> EndedLease {
    change(leases, (stream.session(), leases.latest_change()), 7);
    stream.record_message(sent(stream).1);
    stream.due_renewals().unwrap().leases.remove(0)
}

/// Returns the hashes with which the lease on the directory 7 is renewed, if it is.
fn renew_with(stream: &LeaseStream, latest_change: u64, coverage: Option<Coverage>) -> Option<Vec<u32>> {
    let attr = Attr { inode: 7, kind: FileKind::Directory.into(), ..Attr::default() };
    let renewal = LeaseRenewal { attr: Some(attr), coverage, ..LeaseRenewal::default() };
    stream.renew(latest_change, renewal).map(|renewal| renewal.name_hashes)
}

/// Returns a leader and the only holder of the directory 7, whose next change makes hashes due.
async fn before_hashes() -> (InodeLeases, LeaseStream) {
    let (leases, one, _) = leader().await;
    one.subscribe(Rights { cred: Cred::root(), confinement: None });
    leases.grant(1, 0, &[7]).unwrap();
    assert!(attempts(&leases, &one, CHANGES_BEFORE_HASHES - 1).is_empty());
    (leases, one)
}

/// Makes so many changes in a directory that has too many names. Returns the maximum of each attempt to hash them.
fn attempts(leases: &InodeLeases, stream: &LeaseStream, changes: usize) -> Vec<usize> {
    let mut attempts = Vec::new();
    for _ in 0..changes {
        let lease = change_alone(leases, stream);
        if let Some(max) = lease.max_hashes {
            attempts.push(max);
            stream.record_hashes(&lease, None);
        }
        let coverage = Some(Coverage::ChangedSince(lease.invalidation));
        assert_eq!(renew_with(stream, leases.latest_change(), coverage), Some(vec![]));
    }
    attempts
}

#[tokio::test(start_paused = true)]
async fn a_huge_directory_is_hashed_ever_more_rarely() {
    let (leases, one) = before_hashes().await;
    assert_eq!(attempts(&leases, &one, 4_000), [4 << 10, 16 << 10, MAX_HASHES, MAX_HASHES]);
}

#[tokio::test(start_paused = true)]
async fn hashes_that_a_change_has_overtaken_go_with_the_next_renewal() {
    let (leases, one) = before_hashes().await;
    let (lease, read_at) = (change_alone(&leases, &one), leases.latest_change());
    let coverage = Some(Coverage::ChangedSince(lease.invalidation));
    change(&leases, (2, 1), 7);
    leases.record_names(vec![(7, b"late".to_vec())]);
    one.record_hashes(&lease, Some(vec![5]));
    assert_eq!(renew_with(&one, read_at, coverage), None);

    one.subscribe(Rights { cred: Cred::root(), confinement: None });
    let again = one.due_renewals().unwrap().leases.remove(0);
    assert_eq!((again.invalidation, again.max_hashes), (lease.invalidation, None));
    assert!(again.changed.unwrap().contains(&b"late"[..]));
    assert_eq!(renew_with(&one, leases.latest_change(), coverage), Some(vec![5]));
}

#[tokio::test(start_paused = true)]
async fn hashes_are_read_again_after_a_renewal_without_the_changed_names() {
    let (leases, one) = before_hashes().await;
    one.record_hashes(&change_alone(&leases, &one), Some(vec![5]));
    assert_eq!(renew_with(&one, leases.latest_change(), None), Some(vec![]));
    assert_eq!(attempts(&leases, &one, CHANGES_BEFORE_HASHES), [CHANGES_BEFORE_HASHES * HASHES_PER_CHANGE]);
}
