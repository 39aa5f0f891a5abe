//! The task that owns the stream to the leader.
//!
//! [`replies`] passes the leader's answers to their callers; [`session_lease`] renews the session, and finds
//! out whether it has expired.

mod replies;
mod session_lease;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cairn_host::trace::RequestId;
use cairn_proto::control::{self, Call, CallBatch, ReplyBatch};
use cairn_proto::fs::{Cred, outcome};
use cairn_proto::limits::{FEATURE_LEVEL, MAX_BATCH_CALLS, MAX_MESSAGE};
use cairn_proto::{Cause, Error, ErrorCode, Result};
use futures::FutureExt;
use futures::future::{Fuse, FusedFuture, OptionFuture};
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::namenodes::RpcClient;
use super::transport_error;
use super::{ChannelState, Kind, Pending, Replied, expired, is_refused};
use crate::connection::session::{MutationSeq, Session};
use crate::types::backoff::Backoff;
use crate::types::messages::empty_commit;
use crate::types::metrics::Counters;
use crate::write_back::WriteBack;
use session_lease::ExpiryCheck;

/// Maximum number of calls sent and not answered; more wait in the queue.
const MAX_UNANSWERED: usize = 16 << 10;
/// Maximum number of calls that are taken from the queue at a time.
const CALLS_AT_ONCE: usize = 512;
/// Interval between checks of deadlines and stalls.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Time for a namenode to accept the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum pause between two attempts to open the stream. A new leader answers no change for its first 440 ms, and a
/// client has found it by then.
const MAX_RECONNECT_PAUSE: Duration = Duration::from_millis(300);
/// Maximum number of batches queued for the connection.
const MAX_QUEUED_BATCHES: usize = 2;
/// Interval of messages that only report released chunks and closed files.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Number of probe intervals after which an unanswered call is sent again on a live stream: a leader that was
/// deposed and elected again has forgotten the call.
const PROBES_BEFORE_RESEND: u32 = 4;

/// Owns the stream to the leader, and all calls that are not answered.
pub(super) struct StreamTask {
    shared: Arc<ChannelState>,
    queue: mpsc::Receiver<Pending>,
    unanswered: BTreeMap<u64, InFlightCall>,
    outbox: VecDeque<u64>,
    next_id: u64,
    streams_opened: u64,
    last_named: Option<Instant>,
    /// Time at which the users' traffic was last reported.
    last_reported: Instant,
    /// The latest time at which an answered call was sent. The link has delivered all calls from before it.
    delivered: Option<Instant>,
    expiry_check: Option<ExpiryCheck>,
    /// The leader waits until it knows that this client has applied invalidations.
    owes_acknowledgement: bool,
    /// Time of the next acknowledgement, if the last one could not cover all that the leader waits for.
    acknowledge_at: Option<Instant>,
    /// This client has applied invalidations that the leader does not wait for.
    unreported_invalidations: bool,
}

struct InFlightCall {
    pending: Pending,
    queued: bool,
    sent: Option<Instant>,
    /// Time of the first send on this stream: a leader that only postpones the call counts as silent.
    first_sent: Option<Instant>,
    retry_at: Option<Instant>,
    backoff: Backoff,
    /// Session that the last batch with this call named. The answer confirms its renewal.
    named: Option<Arc<Session>>,
    /// The error of a change that is not sent again.
    withdrawn: Option<Error>,
}

struct Stream {
    address: String,
    stub: RpcClient,
    outgoing: mpsc::Sender<CallBatch>,
    incoming: Streaming<ReplyBatch>,
}

/// Why a stream ended.
enum StreamEnd {
    /// No caller is left.
    Closed,
    /// Continue with the namenode named, or find the leader.
    Lost(Option<String>),
}

impl StreamTask {
    pub(super) fn new(shared: Arc<ChannelState>, queue: mpsc::Receiver<Pending>) -> StreamTask {
        StreamTask {
            shared,
            queue,
            unanswered: BTreeMap::new(),
            outbox: VecDeque::new(),
            next_id: 1,
            streams_opened: 0,
            last_named: None,
            last_reported: Instant::now(),
            delivered: None,
            expiry_check: None,
            owes_acknowledgement: false,
            acknowledge_at: None,
            unreported_invalidations: false,
        }
    }

    pub(super) async fn run(mut self) {
        let mut target = self.shared.namenodes.leader();
        let mut backoff = Backoff::up_to(MAX_RECONNECT_PAUSE);
        // Kept, because namenodes no longer know the certificate after a rotation of the authority.
        let mut revocation = None;
        loop {
            if self.unanswered.is_empty() && self.shared.live_session().is_none() {
                match self.queue.recv().await {
                    Some(pending) => self.accept(pending),
                    None => return,
                }
            }
            self.sweep();
            match self.open(target.take()).await {
                Ok(stream) => {
                    self.streams_opened += 1;
                    revocation = None;
                    if self.streams_opened > 1 {
                        Counters::add(&self.shared.counters.leader_changes, 1);
                    }
                    let opened = Instant::now();
                    match self.converse(stream).await {
                        StreamEnd::Closed => return,
                        StreamEnd::Lost(hint) => target = hint,
                    }
                    if opened.elapsed() > Duration::from_secs(1) {
                        backoff = Backoff::up_to(MAX_RECONNECT_PAUSE);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot open the client stream; retrying");
                    if error.cause == Some(Cause::CertificateRevoked) {
                        revocation = Some(Error { code: ErrorCode::PermissionDenied, ..error.clone() });
                    }
                    if error.code == ErrorCode::NotPermitted && self.streams_opened == 0 {
                        // A client that was accepted before retries: an operator may be renewing
                        // certificates.
                        self.fail_all(&error);
                    } else if let Some(revocation) = &revocation {
                        while let Ok(pending) = self.queue.try_recv() {
                            self.accept(pending);
                        }
                        self.fail_all(revocation);
                    }
                    self.shared.namenodes.record_error(error);
                }
            }
            if self.queue.is_closed() && self.unanswered.is_empty() && self.queue.is_empty() {
                return;
            }
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    /// Opens a stream to `target`, or to the leader. All unanswered calls are queued to be sent again.
    async fn open(&mut self, target: Option<String>) -> Result<Stream> {
        let address = match target {
            Some(address) => address,
            None => {
                let reply = self.shared.namenodes.find_leader().await?;
                if reply.leader_address.is_empty() {
                    return Err(ErrorCode::NoLeader.because("no leader is known"));
                }
                reply.leader_address
            }
        };
        let mut stub = self.shared.namenodes.dial(&address).await?;
        // Calls that miss the first message wait until the namenode has accepted the stream.
        while self.unanswered.len() < MAX_UNANSWERED
            && let Ok(pending) = self.queue.try_recv()
        {
            self.accept(pending);
        }
        self.outbox = self.unanswered.keys().copied().collect();
        for flight in self.unanswered.values_mut() {
            if flight.sent.take().is_some() {
                Counters::add(&self.shared.counters.retries, 1);
            }
            flight.queued = true;
            flight.first_sent = None;
            flight.retry_at = None;
        }
        self.shared.releases.report_again();
        self.shared.open_files.begin_stream();
        self.shared.traffic.begin_stream();
        if let Some(lapses) = self.shared.leases.end().filter(|lapses| *lapses > Instant::now()) {
            // The leader takes a new stream to mean that the leases of the old one are given up.
            sleep_until(lapses).await;
        }
        (self.owes_acknowledgement, self.acknowledge_at) = (false, None);
        let (outgoing, batches) = mpsc::channel(MAX_QUEUED_BATCHES);
        // Queue the first message now: a namenode may wait for it before it accepts the stream.
        let first = CallBatch {
            client: self.shared.config.name.clone(),
            reports_uncommitted: true,
            feature_level: FEATURE_LEVEL,
            ..self.batch()
        };
        if outgoing.try_send(first).is_err() {
            return Err(ErrorCode::Unavailable.because("the client stream ended at once"));
        }
        let unavailable = |why: String| ErrorCode::Unavailable.because(format!("namenode {address}: {why}"));
        let limit = OPEN_TIMEOUT + self.shared.namenodes.link.margin();
        let incoming = match timeout(limit, stub.client_stream(ReceiverStream::new(batches))).await {
            Ok(Ok(response)) => response.into_inner(),
            Ok(Err(status)) => return Err(transport_error::of_status(&address, &status)),
            Err(_) => return Err(unavailable("does not accept the client stream".into())),
        };
        self.shared.namenodes.set_leader(Some(address.clone()));
        Ok(Stream { address, stub, outgoing, incoming })
    }

    async fn converse(&mut self, mut stream: Stream) -> StreamEnd {
        let mut ticker = tokio::time::interval(CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let shared = Arc::clone(&self.shared);
        let mut members = shared.namenodes.follow_members(stream.stub.clone()).boxed();
        let mut probe = Fuse::terminated();
        let mut probed = Instant::now();
        let (mut fresh, mut is_idle) = (Vec::new(), false);
        loop {
            tokio::select! {
                permit = stream.outgoing.reserve(), if !self.outbox.is_empty() || self.owes_acknowledgement => match permit {
                    Ok(permit) => permit.send(self.batch()),
                    Err(_) => return StreamEnd::Lost(None),
                },
                count = self.queue.recv_many(&mut fresh, CALLS_AT_ONCE), if self.unanswered.len() < MAX_UNANSWERED => {
                    if count == 0 {
                        return StreamEnd::Closed;
                    }
                    // The runtime runs a woken task before all others. Under load, let those add their calls first.
                    if !self.unanswered.is_empty() {
                        tokio::task::yield_now().await;
                        fresh.extend((count..CALLS_AT_ONCE).map_while(|_| self.queue.try_recv().ok()));
                    }
                    fresh.drain(..).for_each(|pending| self.accept(pending));
                    if std::mem::take(&mut is_idle) {
                        ticker.reset();
                    }
                }
                message = stream.incoming.message() => match message {
                    Ok(Some(batch)) => {
                        batch.paces.iter().for_each(|pace| shared.traffic.follow(pace));
                        if let Some(ended) = self.handle_replies(batch, &stream.address) {
                            return ended;
                        }
                    }
                    Ok(None) => return StreamEnd::Lost(None),
                    Err(status) => {
                        self.shared.namenodes.record_error(transport_error::of_status(&stream.address, &status));
                        return StreamEnd::Lost(None);
                    }
                },
                Some(()) = OptionFuture::from(self.acknowledge_at.map(sleep_until)) => {
                    (self.owes_acknowledgement, self.acknowledge_at) = (true, None);
                }
                _ = ticker.tick() => {
                    let stalled = self.tick();
                    if stalled && probe.is_terminated() && probed.elapsed() > self.shared.config.probe_after {
                        probed = Instant::now();
                        probe = shared.namenodes.find_leader_address().boxed().fuse();
                    }
                    is_idle = self.unanswered.is_empty();
                    if is_idle {
                        ticker.reset_after(self.idle_check_interval());
                    }
                }
                never = &mut members => match never {},
                found = &mut probe, if !probe.is_terminated() => {
                    if let Some(leader) = found && leader != stream.address {
                        return StreamEnd::Lost(Some(leader));
                    }
                }
            }
        }
    }

    fn accept(&mut self, mut pending: Pending) {
        if pending.is_overdue(Instant::now(), &self.shared.patience) {
            return;
        }
        if let Some(session) = pending.kind.session()
            && session.expired()
        {
            let _ = pending.reply.send(Err(expired(session.id())));
            return;
        }
        pending.log_start();
        let id = self.next_id;
        self.next_id += 1;
        let flight = InFlightCall {
            pending,
            queued: true,
            sent: None,
            first_sent: None,
            retry_at: None,
            backoff: Backoff::new(),
            named: None,
            withdrawn: None,
        };
        self.unanswered.insert(id, flight);
        self.outbox.push_back(id);
    }

    /// Takes as many calls from the outbox as fit into one message and belong to one session.
    fn batch(&mut self) -> CallBatch {
        let now = Instant::now();
        let current = self.shared.live_session();
        let mut named: Option<Option<Arc<Session>>> = None;
        let mut calls = Vec::new();
        let mut bytes = 0;
        while let Some(&id) = self.outbox.front() {
            // The caller of an overdue one has got an error, and the next sweep drops it.
            let is_awaited =
                |flight: &&mut InFlightCall| !flight.pending.is_overdue(now, &self.shared.patience);
            let Some(flight) = self.unanswered.get_mut(&id).filter(is_awaited) else {
                self.outbox.pop_front();
                continue;
            };
            flight.withdraw_if_fenced(&self.shared.write_back);
            let own = match &flight.pending.kind {
                Kind::Query(_) => None,
                kind => Some(kind.session().cloned()),
            };
            if let Some(own) = own {
                let id_of = |session: &Option<Arc<Session>>| session.as_ref().map(|session| session.id());
                match &named {
                    Some(other) if id_of(other) != id_of(&own) => break,
                    _ => named = Some(own),
                }
            }
            let call = flight.call(id);
            bytes += call.encoded_len() + 16;
            if !calls.is_empty() && (bytes > MAX_MESSAGE / 2 || calls.len() >= MAX_BATCH_CALLS) {
                break;
            }
            self.outbox.pop_front();
            flight.queued = false;
            flight.sent = Some(now);
            flight.first_sent.get_or_insert(now);
            calls.push(call);
        }
        let session = named.unwrap_or(current);
        let is_current =
            |other: &Arc<Session>| self.shared.live_session().is_some_and(|own| own.id() == other.id());
        let may_lease = self.shared.config.leases && session.as_ref().is_some_and(is_current);
        for call in &mut calls {
            if let Some(flight) = self.unanswered.get_mut(&call.id) {
                flight.named = session.clone();
                call.lease = may_lease && flight.pending.wants_lease();
                call.wants_renewals = call.lease && self.shared.leases.wants_renewals();
            }
            if let Some(user) = self.shared.assumed_user.get() {
                call.cred = Some(user.clone());
            }
        }
        if session.is_some() {
            self.last_named = Some(now);
        }
        let released = session.as_ref().map_or_else(Vec::new, |_| self.shared.releases.report());
        let uncommitted = session.as_ref().map_or_else(Vec::new, |session| {
            self.shared.releases.report_uncommitted(session.renewal_interval() / 2)
        });
        let (invalidated, held_until) = self.shared.leases.invalidated();
        self.acknowledge_at =
            held_until.filter(|_| self.owes_acknowledgement || self.acknowledge_at.is_some());
        (self.owes_acknowledgement, self.unreported_invalidations) = (false, held_until.is_some());
        let open_files = session.as_ref().and_then(|session| self.shared.open_files.report(session.id()));
        self.last_reported = now;
        CallBatch {
            session: session.map_or(0, |session| session.id()),
            calls,
            released,
            uncommitted,
            reports_uncommitted: false,
            feature_level: 0,
            open_files,
            invalidated,
            client: String::new(),
            traffic: self.shared.traffic.report(),
        }
    }

    /// Returns the interval of the checks while no call is unanswered, when only renewals and reports can become due.
    fn idle_check_interval(&self) -> Duration {
        let renewal = self.shared.live_session().map_or(Duration::MAX, |session| session.renewal_interval());
        (renewal / 4).clamp(CHECK_INTERVAL, REPORT_INTERVAL / 2)
    }

    /// Handles deadlines, retries and renewals. Returns whether an answer of the leader is overdue.
    fn tick(&mut self) -> bool {
        self.sweep();
        let now = Instant::now();
        let probe_after = self.shared.config.probe_after;
        let mut stalled = false;
        let mut needs_later_call = false;
        let mut has_later_call = false;
        for (&id, flight) in &mut self.unanswered {
            let due = flight.retry_at.is_some_and(|at| at <= now);
            let since =
                |at: Option<Instant>| at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
            let waited = since(flight.sent);
            stalled |= since(flight.first_sent) > probe_after;

            // On a slow link, the call or its answer may still be on the way, until a later call is answered.
            let is_overtaken = flight.sent < self.delivered;
            needs_later_call |= !is_overtaken && waited > probe_after * (PROBES_BEFORE_RESEND - 1);
            has_later_call |= flight.queued || (!is_overtaken && waited < probe_after);
            let is_forgotten = is_overtaken && waited > probe_after * PROBES_BEFORE_RESEND;
            if (due || is_forgotten) && !flight.queued {
                Counters::add(&self.shared.counters.retries, 1);
                flight.queued = true;
                flight.retry_at = None;
                self.outbox.push_back(id);
            }
        }
        if needs_later_call && !has_later_call {
            self.renew();
        }
        if let Some(expiry_check) = &self.expiry_check
            && self.shared.live_session().is_some_and(|session| session.id() == expiry_check.session)
        {
            // The last check may have been rejected, or have timed out without a leader.
            self.check_session();
        }
        let shared = &self.shared;
        let has_unreported = self.unreported_invalidations
            || shared.releases.has_unreported()
            || shared.open_files.has_unreported();
        let interval = |session: &Session| match has_unreported {
            true => session.renewal_interval().min(REPORT_INTERVAL),
            false => session.renewal_interval(),
        };
        let is_due =
            |session: Arc<Session>| self.last_named.is_none_or(|at| at.elapsed() >= interval(&session));
        let has_report =
            shared.traffic.report_interval().is_some_and(|every| now >= self.last_reported + every);
        if shared.live_session().is_some_and(is_due) || (has_report && self.outbox.is_empty()) {
            self.renew();
        }
        stalled
    }

    /// Queues a call whose answer only this task uses.
    fn queue_own_call(&mut self, kind: Kind) {
        let (reply, _) = oneshot::channel();
        let deadline = Instant::now() + self.shared.config.operation_timeout;
        let user = self.shared.traffic.user(&Cred::root());
        self.accept(Pending {
            request: RequestId::default(),
            cred: Cred::root(),
            user,
            kind,
            logged: None,
            requester: None,
            deadline,
            reply,
        });
    }

    fn sweep(&mut self) {
        let (now, patience) = (Instant::now(), &self.shared.patience);
        for (_, flight) in
            self.unanswered.extract_if(.., |_, flight| flight.pending.is_overdue(now, patience))
        {
            flight.pending.log_end(None);
        }
    }

    /// Fails all calls: a retry would change nothing.
    fn fail_all(&mut self, error: &Error) {
        for (_, flight) in std::mem::take(&mut self.unanswered) {
            flight.finish(Err(error.clone()));
        }
        self.outbox.clear();
    }
}

impl InFlightCall {
    /// Replaces a change whose request must make none any more. The number stays: if a leader has the change, its outcome
    /// comes back, and otherwise a copy that is still on its way has no effect.
    fn withdraw_if_fenced(&mut self, write_back: &WriteBack) {
        if let (Kind::Write(_, mutation), Some(request)) = (&mut self.pending.kind, self.pending.requester)
            && self.withdrawn.is_none()
            && let Err(error) = write_back.check_fence(Some(request))
        {
            mutation.op = Some(empty_commit());
            self.withdrawn = Some(error);
        }
    }

    fn call(&self, id: u64) -> Call {
        let kind = match &self.pending.kind {
            Kind::Query(query) | Kind::SessionQuery(_, query) => control::call::Kind::Query(query.clone()),
            Kind::Write(mutation_seq, mutation) => {
                let (seq, acked, call) = mutation_seq.as_ref().map_or((0, 0, 0), |number| {
                    (number.seq(), number.session().acked(), number.call().unwrap_or(0))
                });
                let mutation = Some(mutation.clone());
                let revocations = mutation_seq.as_ref().map(MutationSeq::revocations);
                control::call::Kind::Mutation(control::MutationCall {
                    seq,
                    acked,
                    mutation,
                    call,
                    revocations,
                })
            }
        };
        let (cred, trace_id) = (Some(self.pending.cred.clone()), self.pending.request.0);
        Call { id, cred, kind: Some(kind), trace_id, user: Some(self.pending.user), ..Call::default() }
    }

    fn finish(self, result: Result<Replied>) {
        let result = match (self.withdrawn, result) {
            (Some(error), Ok(Replied::Outcome(outcome::Result::Commit(done), _)))
                if done.files.is_empty() =>
            {
                Err(error)
            }
            (_, result) => result,
        };

        self.pending.log_end(match &result {
            Ok(Replied::Outcome(outcome, _)) if !is_refused(outcome) => Some(outcome),
            _ => None,
        });
        let Pending { kind, reply, .. } = self.pending;
        // Drop the sequence number first: the caller may rely on its acknowledgement with the next call.
        drop(kind);
        let _ = reply.send(result);
    }
}
