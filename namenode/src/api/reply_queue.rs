//! The bounded queue of messages to a client, in which every call reserves a slot for its reply.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Error;
use cairn_proto::control::{Call, CallBatch, OwnersOverQuota, Pace, Reply, call, reply};
use cairn_proto::fs::query;
use cairn_proto::pace::Urgency;
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::time::Instant;

use crate::leader::inode_leases::LeaseStream;
use crate::leader::users::{Charge, Meter};

/// Estimate of the time that a query takes beside its answer: to receive it, and to send the reply.
const QUERY_COST: Duration = Duration::from_micros(15);
/// Estimate of the time that a mutation takes, with its part of an entry of the log.
const MUTATION_COST: Duration = Duration::from_micros(150);

/// A message queued for the client.
pub enum Outgoing {
    /// A batch was received.
    BatchReceived {
        /// The session that the batch names, if any, has ended.
        expired: bool,
        /// Length of a session's lease, in milliseconds.
        lease_ms: u32,
        /// What was revoked from that session, if anything ever was.
        revocations: Option<Box<cairn_proto::fs::Revocations>>,
        /// Replies will follow.
        has_calls: bool,
    },
    /// The session has leases from now on.
    Leases(Arc<LeaseStream>),
    /// The reply to a call.
    Reply(Box<Reply>, Charge),
    /// News of users' limits.
    Paces(Vec<Pace>),
    /// The owners that are over their quotas now.
    OverQuota(Arc<OwnersOverQuota>),
}

/// The sending side of the queue.
pub type Replies = mpsc::Sender<Outgoing>;

/// A slot in the queue of replies.
pub struct ReplySlot {
    permit: OwnedPermit<Outgoing>,
    bill: Option<Bill>,
}

/// What a call is charged with when it has its reply.
struct Bill {
    meter: Arc<Meter>,
    user: u32,
    urgency: Urgency,
    /// The part of the cost that all of the leader's threads can share, and the part that they cannot.
    parallel: Duration,
    serial: Duration,
    /// The batch names a session that has ended.
    is_expired: bool,
    /// The reply waits at least for this time, whoever its user is.
    delay: Duration,
}

impl Bill {
    fn charge(self) -> Charge {
        let cost = self.serial + self.parallel / pairs_of_threads();
        let charge = self.meter.charge(self.user, self.urgency, cost);
        let delayed = (!self.delay.is_zero()).then(|| Instant::now() + self.delay);
        Charge { until: charge.until.max(delayed), ..charge }
    }
}

impl ReplySlot {
    /// Has the call charged to its user. `is_expired`: its batch names a session that has ended, which the client has to learn
    /// together with the reply.
    pub fn bill(&mut self, meter: &Arc<Meter>, call: &Call, is_expired: bool) {
        let (urgency, parallel, serial) = match &call.kind {
            Some(call::Kind::Query(query)) => match &query.op {
                // The renewal of a session, which belongs to no request.
                Some(query::Op::StatFs(_)) if call.trace_id == 0 => return,
                op => (op.as_ref().map(Urgency::of_query), QUERY_COST, Duration::ZERO),
            },
            Some(call::Kind::Mutation(write)) => {
                let op = write.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
                (op.map(Urgency::of_mutation), Duration::ZERO, MUTATION_COST)
            }
            None => return,
        };
        let urgency = urgency.filter(|_| !is_expired).unwrap_or(Urgency::Upkeep);
        let user = call.user.or(call.cred.as_ref().map(|cred| cred.uid)).unwrap_or(u32::MAX);
        let (meter, delay) = (Arc::clone(meter), Duration::ZERO);
        self.bill = Some(Bill { meter, user, urgency, parallel, serial, is_expired, delay });
    }

    /// Holds the reply back for `delay` after the call is executed. Later calls and their replies do not wait.
    pub fn delay(&mut self, delay: Duration) {
        if let Some(bill) = self.bill.as_mut().filter(|bill| !bill.is_expired) {
            bill.delay = delay;
        }
    }

    /// Adds the time that an answer took to the bill, and as much again for encoding and sending it.
    pub fn add_query_time(&mut self, took: Duration) {
        if let Some(bill) = &mut self.bill {
            bill.parallel += took * 2;
        }
    }

    /// Sends the reply to the call `id`.
    pub fn send(self, id: u64, result: reply::Result, lease: Option<u64>) {
        let charge = self.bill.map_or_else(Charge::default, Bill::charge);
        let reply = Reply { id, result: Some(result), lease, ..Reply::default() };
        self.permit.send(Outgoing::Reply(Box::new(reply), charge));
    }

    /// Replies at once that the call was not executed.
    pub fn reject(mut self, id: u64, error: Error) {
        if let Some(bill) = &mut self.bill {
            (bill.urgency, bill.delay) = (Urgency::Upkeep, Duration::ZERO);
        }
        self.send(id, reply::Result::Error(error.into()), None);
    }
}

/// Returns the number by which the cost of a query is divided: a user's share is a part of the time of one pair of threads, and
/// should grow with the machine.
fn pairs_of_threads() -> u32 {
    static PAIRS: std::sync::OnceLock<u32> = std::sync::OnceLock::new();
    *PAIRS.get_or_init(|| (tokio::runtime::Handle::current().metrics().num_workers() as u32 / 2).max(1))
}

/// The client has disconnected.
pub struct Disconnected;

/// Waits for a free slot.
pub async fn reserve_slot(replies: &Replies) -> Result<ReplySlot, Disconnected> {
    replies
        .clone()
        .reserve_owned()
        .await
        .map(|permit| ReplySlot { permit, bill: None })
        .map_err(|_| Disconnected)
}

/// Replies to all calls of a batch that they were not executed.
pub async fn reject_all(replies: &Replies, batch: CallBatch, error: Error) -> Result<(), Disconnected> {
    if batch.calls.is_empty() {
        // A lease renewal without calls has no call to answer; id 0 belongs to none.
        reserve_slot(replies).await?.reject(0, error);
        return Ok(());
    }
    for call in batch.calls {
        reserve_slot(replies).await?.reject(call.id, error.clone());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cairn_host::tls::peer::PeerIdentity;
    use cairn_proto::ErrorCode;
    use cairn_proto::control::MutationCall;

    use super::*;
    use crate::leader::users::Users;

    const DELAY: Duration = Duration::from_millis(300);

    /// Returns until when the reply to a delayed mutation is held back.
    async fn held_until(is_expired: bool, reply: impl FnOnce(ReplySlot)) -> Option<Instant> {
        let meter = Users::new(Duration::from_secs(30)).connect(&PeerIdentity::Unchecked, "", "client", 0);
        let (replies, mut queue) = mpsc::channel(1);
        let mut slot = ReplySlot { permit: replies.reserve_owned().await.unwrap(), bill: None };
        let call = Call { kind: Some(call::Kind::Mutation(MutationCall::default())), ..Call::default() };

        slot.bill(&Arc::new(meter), &call, is_expired);
        slot.delay(DELAY);
        reply(slot);

        let Some(Outgoing::Reply(_, charge)) = queue.recv().await else { panic!("no reply") };
        charge.until
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_holds_back_a_reply_but_no_rejection_and_no_news_of_an_expired_session() {
        let send = |slot: ReplySlot| slot.send(1, reply::Result::Outcome(Default::default()), None);
        let reject = |slot: ReplySlot| slot.reject(1, ErrorCode::Unavailable.because("no leader"));

        assert_eq!(held_until(false, send).await, Some(Instant::now() + DELAY));
        assert_eq!(held_until(false, reject).await, None);
        assert_eq!(held_until(true, send).await, None);
    }
}
