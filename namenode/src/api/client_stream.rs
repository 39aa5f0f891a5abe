//! A client's stream: batches of calls in, batches of replies out.
//!
//! Every call reserves a slot in the bounded queue of replies before it is executed. So a reply never waits
//! for a slot, and a client that does not read delays only itself.

use std::sync::Arc;

use cairn_host::clock::Clock;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::trace::RequestId;
use cairn_metadata::{Confinement, records, user_limits};
use cairn_proto::control::{Call, CallBatch, MutationCall, OpenFilesReport, ReplyBatch, call};
use cairn_proto::fs::{self, Command, Cred, mutation};
use cairn_proto::limits::{MAX_BATCH_CALLS, MAX_COUNTED_USERS};
use cairn_proto::{Error, ErrorCode};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::api::auth::{self, no_rights};
use crate::api::mutations::{CallHeader, change, check_reach};
use crate::api::over_quota::{OverQuotaFeed, is_renewal};
use crate::api::queries::{self, PendingQuery};
use crate::api::reply_queue::{Disconnected, Outgoing, Replies, reject_all, reserve_slot};
use crate::api::reply_sender::send_replies;
use crate::api::{rights, self_service, validate};
use crate::leader::capabilities::Readable;
use crate::leader::client_version::ClientVersion;
use crate::leader::inode_leases::LeaseStream;
use crate::leader::inode_leases::renewals::Rights;
use crate::leader::open_files::OpenFiles;
use crate::leader::revocation;
use crate::leader::sessions::Renewal;
use crate::leader::users::Meter;
use crate::membership::member::Member;
use crate::membership::node_state::NodeState;

/// Maximum number of calls in progress on one stream.
const CALLS_AHEAD: usize = 2 * MAX_BATCH_CALLS;

/// Serves the stream until the client disconnects or this task is dropped.
pub async fn serve(
    node_state: Arc<NodeState>,
    caller: PeerIdentity,
    mut incoming: Streaming<CallBatch>,
    outgoing: mpsc::Sender<Result<ReplyBatch, Status>>,
) {
    let (replies, messages) = mpsc::channel(CALLS_AHEAD);
    let (mut registration, recalled) = node_state.recalls.register();
    let mut context = CallerContext {
        owner: auth::owner(&caller),
        certified: caller.clone(),
        caller,
        reports_open_files: false,
        version: None,
        reported: None,
        leases: None,
        description: String::new(),
        meter: None,
        over_quota: OverQuotaFeed::default(),
    };
    let receiving = async {
        loop {
            match incoming.message().await {
                Ok(Some(batch)) if batch.calls.len() <= MAX_BATCH_CALLS => {
                    let session = batch.session;
                    match handle_batch(&node_state, &mut context, batch, &replies).await {
                        Ok(true) if session != 0 => registration.set_session(session),
                        Ok(_) => {}
                        Err(Disconnected) => return None,
                    }
                }
                Ok(Some(batch)) => {
                    return Some(Status::invalid_argument(format!(
                        "{} calls in one batch",
                        batch.calls.len()
                    )));
                }
                Ok(None) | Err(_) => return None,
            }
        }
    };
    tokio::select! {
        // Ends when the client stops reading.
        () = send_replies(&node_state, messages, recalled, outgoing.clone()) => {}
        refused = receiving => {
            if let Some(status) = refused {
                // The client may be gone.
                let _ = outgoing.send(Err(status)).await;
            }
        }
    }
}

/// The caller of a stream.
struct CallerContext {
    /// As its certificate has it.
    certified: PeerIdentity,
    /// With its right and groups as of the last batch.
    caller: PeerIdentity,
    /// Owner of the caller's sessions.
    owner: String,
    /// The client has reported its open files on this stream, maybe in a batch that was refused.
    reports_open_files: bool,
    /// `None` before the first batch.
    version: Option<ClientVersion>,
    /// Session that has reported its open files on this stream, and the leader's era at that time.
    reported: Option<(u64, u64)>,
    /// The stream as one that gets invalidations of leases.
    leases: Option<Arc<LeaseStream>>,
    /// What the client says of itself.
    description: String,
    /// Counts the stream's traffic, with the session that it knows the client by.
    meter: Option<(Arc<Meter>, u64)>,
    over_quota: OverQuotaFeed,
}

impl CallerContext {
    /// Returns the stream's meter, with the present limits. `session`: the caller's, or 0.
    fn meter(&mut self, member: &Member, session: u64) -> Result<Arc<Meter>, Error> {
        if member.users.wants_limits() {
            member.users.set_limits(member.view(user_limits::all)?);
        }
        let (meter, known) = self.meter.get_or_insert_with(|| {
            let description = std::mem::take(&mut self.description);
            (
                Arc::new(member.users.connect(
                    &self.caller,
                    &self.owner,
                    &description,
                    member.clock.now_ns(),
                )),
                0,
            )
        });
        if session != 0
            && session != *known
            && let Some(record) = member.view(|view| records::session(view, session))?
        {
            meter.set_session(session, record.client);
            *known = session;
        }
        Ok(Arc::clone(meter))
    }

    /// Passes a session's report of its open files on. Fails if the leader does not know them all: the stream
    /// has to end, because the client reports them once on each.
    fn record_open_files(
        &mut self,
        open_files: &OpenFiles,
        session: u64,
        report: Option<&OpenFilesReport>,
    ) -> Result<(), Disconnected> {
        let now = Some((session, open_files.era()));
        if report.is_some_and(|report| report.complete) {
            self.reported = now;
        }
        if self.reports_open_files && self.reported != now {
            return Err(Disconnected);
        }
        open_files.record(session, report);
        Ok(())
    }
}

/// What the leader knows of the session that a batch names.
struct Standing {
    /// The caller may use it.
    is_own: bool,
    expired: bool,
    /// `None`: nothing was ever revoked.
    revocations: Option<fs::Revocations>,
}

/// Renews the lease of the session that a batch names, unless that is 0.
fn renew(member: &Member, context: &CallerContext, session: u64) -> Result<Standing, Error> {
    if session == 0 {
        return Ok(Standing { is_own: true, expired: false, revocations: None });
    }

    // Another caller's session is treated as expired.
    // A number that no session has yet may be that of an unconfined one when the command is applied.
    let mut record = member.current_session(session)?;
    let is_own = rights::may_have_session(&context.caller)
        && record.as_ref().map_or(context.caller.subdir().is_none(), |record| record.owner == context.owner);

    let renewal = match record.is_some() && is_own {
        true => member.sessions.renew(session, Instant::now()),
        false => Renewal::Refused,
    };
    match renewal {
        Renewal::Renewed => {}
        // A revocation may have been applied since the read above.
        Renewal::Resumed => record = member.current_session(session)?,
        Renewal::Postponed => {
            return Err(ErrorCode::Unavailable.because("the session has been silent, and is just giving way"));
        }
        Renewal::Refused => return Ok(Standing { is_own, expired: true, revocations: None }),
    }

    let revocations =
        record.and_then(|record| record.revocations).filter(|revocations| revocations.count > 0);
    Ok(Standing { is_own, expired: false, revocations })
}

/// Executes a batch. Returns whether the caller may use the session that the batch names.
async fn handle_batch(
    node_state: &NodeState,
    context: &mut CallerContext,
    mut batch: CallBatch,
    replies: &Replies,
) -> Result<bool, Disconnected> {
    // Also if the batch is refused: the next one may not be.
    context.reports_open_files |= batch.open_files.is_some();
    context.version.get_or_insert_with(|| ClientVersion::of(&batch));
    if context.meter.is_none() && !batch.client.is_empty() {
        context.description = std::mem::take(&mut batch.client);
    }
    let Some(member) = node_state.member() else {
        let error = ErrorCode::NoLeader.because("this namenode is not part of a group yet");
        return reject_all(replies, batch, error).await.map(|()| false);
    };
    if let Some(error) = member.refusal() {
        return reject_all(replies, batch, error).await.map(|()| context.owner.is_empty());
    }
    // Once per batch: sessions and queries must see all changes acknowledged before it.
    if let Err(error) = member.group.ensure_readable().await {
        return reject_all(replies, batch, error).await.map(|()| context.owner.is_empty());
    }

    // The client may have cached what it can no longer read. Its leases end with the stream.
    let caller = node_state.narrowed.apply(&member, &context.certified);
    if context.leases.is_some() && caller.user() != context.caller.user() {
        return Err(Disconnected);
    }
    context.caller = caller;

    let Standing { is_own, expired, revocations } = match renew(&member, context, batch.session) {
        Ok(standing) => standing,
        Err(error) => return reject_all(replies, batch, error).await.map(|()| false),
    };
    if !expired && batch.session != 0 {
        context.record_open_files(&member.open_files, batch.session, batch.open_files.as_ref())?;
        if !batch.uncommitted.is_empty() {
            member.replication.keep_uncommitted(batch.session, &batch.uncommitted);
        }
        if !batch.released.is_empty() {
            member.replication.released(batch.session, &batch.released);
        }
        if batch.calls.iter().any(|call| call.lease)
            && context.leases.as_ref().is_none_or(|leases| leases.session() < batch.session)
        {
            let leases = Arc::new(member.leases.begin_stream(batch.session));
            replies.send(Outgoing::Leases(leases.clone())).await.map_err(|_| Disconnected)?;
            context.leases = Some(leases);
        }
        if let Some(leases) = context.leases.as_ref().filter(|leases| leases.session() == batch.session) {
            leases.record_message(batch.invalidated);
        }
    }
    let meter = match context.meter(&member, if expired { 0 } else { batch.session }) {
        Ok(meter) => meter,
        Err(error) => return reject_all(replies, batch, error).await.map(|()| false),
    };
    let reports = batch.traffic.iter().take(MAX_COUNTED_USERS);
    let paces: Vec<_> = reports.filter_map(|report| meter.report(report)).collect();
    if !paces.is_empty() {
        replies.send(Outgoing::Paces(paces)).await.map_err(|_| Disconnected)?;
    }
    if !batch.calls.iter().all(is_renewal)
        && let Some(all) = member.owner_quotas.over()
        && let Some(news) = context.over_quota.news(all, &context.caller)
    {
        replies.send(Outgoing::OverQuota(news)).await.map_err(|_| Disconnected)?;
    }
    let received = Outgoing::BatchReceived {
        expired,
        lease_ms: member.sessions.length_ms(),
        revocations: revocations.map(Box::new),
        has_calls: !batch.calls.is_empty(),
    };
    replies.send(received).await.map_err(|_| Disconnected)?;
    let mut pending = Vec::new();
    for call in batch.calls {
        let mut slot = reserve_slot(replies).await?;
        slot.bill(&meter, &call, expired);
        let Call { id, cred, kind, lease, wants_renewals, trace_id, .. } = call;
        let request = RequestId(trace_id);
        let cred = auth::credentials(&context.caller, cred);
        let uid = cred.as_ref().map(|cred| cred.uid);
        let mut cred = auth::for_call(&context.caller, cred, kind.as_ref());
        let is_self_service = (cred.as_ref().zip(kind.as_ref()))
            .is_some_and(|(cred, kind)| self_service::covers(&member, &context.caller, cred, kind));
        if is_self_service {
            cred = Some(Cred::root());
        } else if let Some(Err(error)) = kind.as_ref().map(|kind| rights::check(&context.caller, kind)) {
            slot.reject(id, error);
            continue;
        }
        let is_one_user = !is_self_service && auth::is_one_user(&context.caller);
        let confinement = Confinement::of(
            context.caller.subdir().unwrap_or_default(),
            cred.as_ref().filter(|_| is_one_user),
        );
        match kind {
            Some(call::Kind::Mutation(write)) if !is_own && !opens_session(&write) => {
                slot.reject(id, ErrorCode::SessionExpired.because(format!("session {}", batch.session)));
            }
            Some(call::Kind::Mutation(mut write)) => {
                if !is_self_service {
                    auth::set_owner(&context.caller, cred.as_ref(), write.mutation.as_mut());
                }
                let op = write.mutation.as_mut().and_then(|mutation| mutation.op.as_mut());
                match op {
                    Some(mutation::Op::ChangeSetting(change)) => change.uid = uid,
                    Some(mutation::Op::SetUserLimit(change)) => change.uid = uid,
                    Some(mutation::Op::SetOwnerQuota(change)) => change.uid = uid,
                    Some(mutation::Op::SetSchedule(change)) => change.uid = uid,
                    Some(mutation::Op::LockSnapshot(change)) => change.uid = uid,
                    Some(mutation::Op::AcceptRestore(change)) => change.uid = uid,
                    Some(mutation::Op::SetQuota(change)) => change.uid = uid,
                    _ => {}
                }
                let recalls = &node_state.recalls;
                let checked =
                    validate::command(batch.session, &context.owner, cred, write).and_then(|mut command| {
                        let op = command.mutation.as_mut().and_then(|mutation| mutation.op.as_mut());
                        if let Some((version, op)) = context.version.as_mut().zip(op) {
                            version.restrict(op)?;
                        }
                        check_reach(&member, confinement.as_ref(), &command)?;
                        revocation::make_way_for(&member, confinement.as_ref(), &command)?;
                        Ok(Command { is_one_user, ..command })
                    });
                match checked {
                    Ok(command) => {
                        change(&member, recalls, CallHeader { request, id, lease }, command, slot).await
                    }
                    Err(error) => slot.reject(id, error),
                }
            }
            Some(call::Kind::Query(query)) => match validate::check_cred(cred.as_ref()) {
                Ok(()) => {
                    let session = if is_own { batch.session } else { 0 };
                    let cred = cred.unwrap_or_else(no_rights);
                    // Other queries may run with more rights than the caller's.
                    if wants_renewals
                        && !is_self_service
                        && matches!(query.op, Some(fs::query::Op::Stat(_) | fs::query::Op::List(_)))
                        && let Some(leases) = &context.leases
                    {
                        leases.subscribe(Rights { cred: cred.clone(), confinement: confinement.clone() });
                    }
                    match queries::open(&member, if expired { 0 } else { session }, &query) {
                        Ok(()) => pending.push(PendingQuery {
                            request,
                            id,
                            session,
                            caller: context.caller.clone(),
                            cred,
                            confinement,
                            query,
                            lease,
                            is_session_expired: expired,
                            readable: Readable::Nothing,
                            slot,
                        }),
                        Err(error) => slot.reject(id, error),
                    }
                }
                Err(error) => slot.reject(id, error),
            },
            None => slot.reject(id, ErrorCode::Malformed.because("an empty call")),
        }
    }
    queries::answer_all(&member, &node_state.recalls, pending).await;
    Ok(is_own)
}

fn opens_session(write: &MutationCall) -> bool {
    matches!(write.mutation, Some(fs::Mutation { op: Some(mutation::Op::OpenSession(_)) }))
}
