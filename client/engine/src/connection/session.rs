//! A client's session with its lease, and the sequence numbers of its mutations.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::limits::SESSION_LEASE_MS;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::connection::repeated_call;

/// One session, from its opening until it is closed or has expired.
#[derive(Debug)]
pub(crate) struct Session {
    id: u64,
    numbers: Mutex<SeqAllocator>,
    expired: AtomicBool,
    /// The `Revocations.count` that this client has handled.
    revocations: AtomicU64,
}

#[derive(Debug)]
struct SeqAllocator {
    next: u64,
    /// The mutations that wait for an answer.
    unanswered: BTreeSet<u64>,
    renewed: Instant,
    lease: Duration,
}

/// The sequence number of one mutation, which may be sent as often as needed. Once it is dropped, no caller
/// waits for the outcome any more, so the namenode may forget it.
#[derive(Debug)]
pub(crate) struct MutationSeq {
    session: Arc<Session>,
    seq: u64,
    /// The caller's own number for what it does.
    call: Option<u64>,
    /// The revocations that were handled before the number was allocated. After another, the mutation is not executed.
    revocations: u64,
}

impl Session {
    /// Creates the session `id`, opened by a call sent at `sent`.
    pub(crate) fn new(id: u64, sent: Instant) -> Arc<Session> {
        let numbers = SeqAllocator {
            next: 1,
            unanswered: BTreeSet::new(),
            renewed: sent,
            lease: Duration::from_millis(SESSION_LEASE_MS),
        };
        Arc::new(Session {
            id,
            numbers: Mutex::new(numbers),
            expired: AtomicBool::new(false),
            revocations: AtomicU64::new(0),
        })
    }

    /// Continues the session of a process that has ended, with sequence numbers from `next` on. Also returns the numbers
    /// `in_doubt`, whose outcomes the namenodes keep until they are dropped.
    pub(crate) fn resume(
        id: u64,
        next: u64,
        in_doubt: impl Iterator<Item = u64>,
    ) -> (Arc<Session>, Vec<MutationSeq>) {
        let session = Session::new(id, Instant::now());
        // They are resolved by mutations without effect, which no revocation concerns.
        let resumed =
            |seq| MutationSeq { session: Arc::clone(&session), seq, call: None, revocations: u64::MAX };
        let in_doubt: Vec<_> = in_doubt.map(resumed).collect();
        session.numbers().next = next;
        session.numbers().unanswered.extend(in_doubt.iter().map(MutationSeq::seq));
        (session, in_doubt)
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Allocates the sequence number of a new mutation.
    pub(crate) fn next_seq(self: &Arc<Session>) -> MutationSeq {
        let mut numbers = self.numbers();
        let seq = numbers.next;
        numbers.next += 1;
        numbers.unanswered.insert(seq);
        MutationSeq {
            session: Arc::clone(self),
            seq,
            call: repeated_call::current(),
            revocations: self.revocations(),
        }
    }

    /// Returns the highest number such that it and all lower ones are answered.
    pub(crate) fn acked(&self) -> u64 {
        let numbers = self.numbers();
        numbers.unanswered.first().map_or(numbers.next - 1, |lowest| lowest - 1)
    }

    /// Records a renewal that was sent at `sent`; the lease counts from there, not from the answer.
    pub(crate) fn renewed(&self, sent: Instant, lease_ms: u32) {
        let mut numbers = self.numbers();
        numbers.renewed = numbers.renewed.max(sent);
        if lease_ms > 0 {
            numbers.lease = Duration::from_millis(u64::from(lease_ms));
        }
    }

    /// Returns whether the session may expire soon: half the lease passed without a confirmed renewal.
    pub(crate) fn fenced(&self, now: Instant) -> bool {
        let numbers = self.numbers();
        self.expired() || now.saturating_duration_since(numbers.renewed) > numbers.lease / 2
    }

    pub(crate) fn lease(&self) -> Duration {
        self.numbers().lease
    }

    /// Returns the interval between renewals.
    pub(crate) fn renewal_interval(&self) -> Duration {
        self.numbers().lease / 6
    }

    pub(crate) fn revocations(&self) -> u64 {
        self.revocations.load(Ordering::Acquire)
    }

    /// Records that everything which rested on these revocations is marked, so that new mutations may be executed.
    pub(crate) fn acknowledge_revocations(&self, count: u64) {
        self.revocations.store(count, Ordering::Release);
    }

    /// Marks the session as expired.
    pub(crate) fn expire(&self) {
        self.expired.store(true, Ordering::Release);
    }

    pub(crate) fn expired(&self) -> bool {
        self.expired.load(Ordering::Acquire)
    }

    fn numbers(&self) -> MutexGuard<'_, SeqAllocator> {
        self.numbers.lock()
    }
}

impl MutationSeq {
    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.session
    }

    pub(crate) fn seq(&self) -> u64 {
        self.seq
    }

    pub(crate) fn call(&self) -> Option<u64> {
        self.call
    }

    pub(crate) fn revocations(&self) -> u64 {
        self.revocations
    }
}

impl Drop for MutationSeq {
    fn drop(&mut self) {
        self.session.numbers().unanswered.remove(&self.seq);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acked_stops_below_the_lowest_unanswered_number() {
        let session = Session::new(7, Instant::now());
        assert_eq!(session.acked(), 0);
        let (one, two, three) = (session.next_seq(), session.next_seq(), session.next_seq());
        assert_eq!((one.seq(), two.seq(), three.seq()), (1, 2, 3));
        drop(two);
        assert_eq!(session.acked(), 0);
        drop(one);
        assert_eq!(session.acked(), 2);
        drop(three);
        assert_eq!(session.acked(), 3);
    }

    #[tokio::test]
    async fn only_mutations_within_a_repeated_call_have_its_number() {
        let session = Session::new(7, Instant::now());
        let within = repeated_call::scope(Some(9), async { session.next_seq() }).await;
        assert_eq!((within.call(), session.next_seq().call()), (Some(9), None));
    }

    #[test]
    fn half_a_lease_without_a_confirmed_renewal_fences() {
        let start = Instant::now();
        let session = Session::new(7, start);
        session.renewed(start, 1000);
        assert!(!session.fenced(start + Duration::from_millis(500)));
        assert!(session.fenced(start + Duration::from_millis(501)));
        session.renewed(start + Duration::from_millis(400), 1000);
        assert!(!session.fenced(start + Duration::from_millis(900)));
        session.expire();
        assert!(session.fenced(start));
    }
}
