//! The grant of one chain: when it grows, and when it is given back. No I/O.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::data::{Grant, GrantRequest};
use cairn_proto::limits::MAX_PAYLOAD;
use tokio::time::Instant;

use super::grant_pool::{GrantPool, Promise};

/// Time without appends after which a grant on short disks is given back.
const RETURN_AFTER: Duration = Duration::from_secs(1);

/// The space that all datanodes of a chain have allocated. Its unused part counts in a pool.
pub(super) struct ChainGrant {
    pool: Arc<GrantPool>,
    /// Offsets in the chunk: the end of the accepted bytes, of the grant, and of any later grant.
    used: u64,
    end: u64,
    limit: u64,
    /// The request that has no answer yet, whether it was sent, and the number of all requests.
    request: Option<GrantRequest>,
    is_sent: bool,
    requests: u64,
    /// Set if the datanodes have granted less than was wanted, to the offset from which it is worth asking again.
    short_until: Option<u64>,
    is_retired: bool,
    active: Instant,
}

impl ChainGrant {
    /// Starts with the answer to the request that has opened a chunk of `capacity` bytes.
    pub fn new(pool: Arc<GrantPool>, capacity: u64, request: GrantRequest, answer: Grant) -> ChainGrant {
        let mut grant = ChainGrant {
            pool,
            used: 0,
            end: 0,
            limit: capacity.min(answer.max_length),
            request: Some(request),
            is_sent: true,
            requests: 0,
            short_until: None,
            is_retired: false,
            active: Instant::now(),
        };
        grant.record(answer);
        grant
    }

    pub fn pool(&self) -> &Arc<GrantPool> {
        &self.pool
    }

    /// Returns the length that the chunk may reach.
    pub fn limit(&self) -> u64 {
        self.limit
    }

    pub fn unused(&self) -> u64 {
        self.end - self.used
    }

    /// Returns the bytes by which the grant may still grow.
    pub fn growth(&self) -> u64 {
        if self.is_retired { 0 } else { self.limit - self.end }
    }

    /// Returns whether the datanodes have granted less than was wanted.
    pub fn is_short(&self) -> bool {
        self.short_until.is_some()
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Returns whether the datanodes owe an answer.
    pub fn is_awaited(&self) -> bool {
        self.request.is_some() && self.is_sent
    }

    /// Uses so many of the unused bytes.
    pub fn consume(&mut self, promise: &mut Promise, bytes: u64) {
        promise.redeem(&self.pool, bytes);
        (self.used, self.active) = (self.used + bytes, Instant::now());
    }

    /// Asks for more if `missing` bytes are needed now, or some will be soon. Returns whether there is a new request.
    pub fn ask(&mut self, missing: u64) -> bool {
        if self.request.is_some() || self.growth() == 0 {
            return false;
        }
        let ahead = self.pool.ahead();
        let is_due = match self.short_until {
            Some(offset) => self.used > offset,
            None => self.unused() < ahead / 2 || self.pool.is_low(),
        };
        if missing > 0 || is_due {
            // In small steps, so that the last space of a disk can be used.
            self.begin(missing.min(MAX_PAYLOAD as u64), ahead.max(missing), false);
        }
        self.request.is_some()
    }

    /// Asks for nothing, so that the datanodes keep an idle chain, and its failure is noticed.
    pub fn confirm(&mut self) {
        if self.request.is_none() {
            self.begin(0, 0, false);
        }
    }

    fn begin(&mut self, needed: u64, wanted: u64, releases: bool) {
        let [needed, wanted] = [needed, wanted].map(|more| (self.end + more).min(self.limit));
        self.request = Some(GrantRequest { needed, wanted, releases, ..GrantRequest::default() });
        (self.is_sent, self.requests) = (false, self.requests + 1);
    }

    /// Returns the request that is to be sent.
    pub fn unsent(&self) -> Option<GrantRequest> {
        self.request.filter(|_| !self.is_sent)
    }

    pub fn note_sent(&mut self) {
        self.is_sent = true;
    }

    /// Follows an acknowledgement. Returns whether it has changed the grant.
    pub fn record(&mut self, answer: Grant) -> bool {
        let request = self.request.take_if(|_| answer.requests == self.requests);
        let is_refused = request.is_some_and(|request| answer.length < request.needed.min(self.limit));
        let ends = !self.is_retired && (is_refused || answer.is_ending);
        if ends {
            self.retire();
        }
        if let Some(request) = request.filter(|_| !self.is_retired) {
            let end = answer.length.clamp(self.end, self.limit);
            self.pool.deposit(end - self.end);
            (self.end, self.active) = (end, Instant::now());
            // The last bytes of a chunk are so few that short disks grant them, too.
            let stays_short = self.is_short() && end == self.limit;
            let is_short = stays_short || end < request.wanted.min(self.limit) || self.unused() == 0;
            self.short_until = is_short.then(|| self.used + self.unused() / 2);
        }
        ends || request.is_some()
    }

    /// Stops growing, and keeps only what promises need. To be repeated until nothing is unused.
    pub fn retire(&mut self) {
        self.is_retired = true;
        self.end -= self.pool.withdraw(0, self.unused());
    }

    /// Gives back what the writers no longer need: all of it if the disks are short. All accepted bytes must be written.
    pub fn return_excess(&mut self) {
        let (ahead, unused) = (self.pool.ahead(), self.unused());
        let (is_excess, kept) = match self.short_until {
            Some(_) => (unused > 0 && self.active.elapsed() >= RETURN_AFTER, 0),
            None => (unused > 2 * ahead, ahead),
        };
        if is_excess && self.request.is_none() && !self.is_retired && self.pool.withdraw(unused, unused) > 0 {
            self.end = self.used;
            self.begin(0, kept, true);
        }
    }

    /// Moves the grant into a pool of its own, unless promises need it.
    pub fn isolate(&mut self) -> bool {
        let unused = self.unused();
        let is_free = self.pool.withdraw(unused, unused) == unused;
        if is_free {
            self.pool = Arc::default();
            self.pool.deposit(unused);
        }
        is_free
    }

    /// Ends the grant with its chain.
    pub fn forfeit(&mut self) {
        self.pool.forfeit(self.unused());
        (self.end, self.is_retired) = (self.used, true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(length: u64, requests: u64) -> Grant {
        Grant { length, max_length: u64::MAX, requests, is_ending: false }
    }

    /// Returns a grant of 100 bytes, from datanodes that are short of space.
    fn short() -> (Arc<GrantPool>, ChainGrant) {
        let (pool, request) = (Arc::default(), GrantRequest { needed: 1, wanted: 500, ..Default::default() });
        (Arc::clone(&pool), ChainGrant::new(pool, 1000, request, answer(100, 0)))
    }

    #[test]
    fn only_the_answer_to_the_latest_request_adds_to_what_is_promised() {
        let (pool, mut grant) = short();
        let _promised = pool.promise(100).unwrap();
        assert!(grant.ask(50) && !grant.record(answer(400, 0)) && pool.promise(1).is_none());
        assert!(grant.record(answer(150, 1)) && pool.promise(51).is_none() && pool.promise(50).is_some());
    }

    #[test]
    fn the_grant_of_the_rest_of_a_chunk_does_not_end_a_shortage() {
        let (_pool, mut grant) = short();
        assert!(grant.ask(900) && grant.record(answer(1000, 1)) && grant.is_short());
    }

    #[test]
    fn a_refused_chain_keeps_what_is_promised_and_a_broken_one_leaves_a_debt() {
        let (pool, mut grant) = short();
        let mut promise = pool.promise(70).unwrap();
        assert!(grant.ask(50) && grant.record(answer(100, 1)));
        assert_eq!((grant.unused(), grant.growth(), pool.shortage(1)), (70, 0, 1));
        grant.consume(&mut promise.take(30), 30);
        assert!(!grant.isolate());
        grant.forfeit();
        assert_eq!(pool.shortage(0), 40);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_chain_returns_its_grant_unless_a_promise_needs_it() {
        let (pool, mut grant) = short();
        let promise = pool.promise(1);
        tokio::time::advance(RETURN_AFTER).await;
        grant.return_excess();
        assert_eq!(grant.unsent(), None);
        drop(promise);
        grant.return_excess();
        assert_eq!(grant.unsent(), Some(GrantRequest { releases: true, ..Default::default() }));
        assert!(pool.promise(1).is_none() && grant.record(answer(0, 1)) && !grant.ask(0) && grant.ask(1));
    }
}
