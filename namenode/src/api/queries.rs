//! Answers clients' queries from views of the namespace, and grants leases on what the answers are about.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::tls::peer::PeerIdentity;
use cairn_host::trace::{self, RequestId};
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{Confinement, records};
use cairn_proto::control::reply;
use cairn_proto::fs::{Answer, Attr, Cred, FileKind, Outcome, Query, answer, outcome, query};
use cairn_proto::snapshot::lease_of;
use cairn_proto::{DelegationConflict, Error, ErrorCode};
use tokio::time::Instant;

use crate::api::reply_queue::ReplySlot;
use crate::api::{policies, redaction};
use crate::leader::capabilities::Readable;
use crate::leader::inode_leases::InodeLeases;
use crate::leader::recalls::{RECALL_TIMEOUT, Recalls};
use crate::leader::revocation;
use crate::leader::users::MAX_LISTED;
use crate::membership::member::Member;
use crate::metrics::{query_name, query_number};
use crate::raft_thread;
use crate::store::if_cached;

/// Maximum number of queries answered from one view before other tasks run.
const QUERIES_AT_ONCE: usize = 64;
/// Time after which other tasks run, even if fewer were answered: a large listing takes milliseconds.
const TIME_AT_ONCE: Duration = Duration::from_micros(250);
/// Number of waiting queries that are worth another core.
const MANY_QUERIES: usize = 32;

/// A query whose reply has its slot.
pub struct PendingQuery {
    /// Request that the call belongs to.
    pub request: RequestId,
    /// The call's number on its stream.
    pub id: u64,
    /// Session of the caller; 0: none.
    pub session: u64,
    /// The caller's certificate.
    pub caller: PeerIdentity,
    /// Credentials of the caller.
    pub cred: Cred,
    /// The part of the namespace that the caller's certificate is confined to.
    pub confinement: Option<Confinement>,
    /// The query.
    pub query: Query,
    /// The client wants a lease on what the answer is about.
    pub lease: bool,
    /// Its batch names a session that has ended.
    pub is_session_expired: bool,
    /// What the caller may read of the chunks in the answer, once there is one.
    pub readable: Readable,
    /// Slot for the reply.
    pub slot: ReplySlot,
}

/// Registers the file that a query opens, before any view is read: a file that is deleted later is found to be
/// open, and one that was deleted before is not found.
pub fn open(member: &Member, session: u64, query: &Query) -> Result<(), Error> {
    match &query.op {
        Some(query::Op::OpenFile(_)) if session == 0 => {
            Err(ErrorCode::SessionExpired.because("an open file needs a session"))
        }
        Some(query::Op::OpenFile(request)) => member.open_files.open(session, request.inode),
        _ => Ok(()),
    }
}

/// An answer, from a view that shows all changes up to `latest_change`.
struct Answered {
    answer: Answer,
    latest_change: u64,
}

/// Answers queries in place: most take microseconds, less than moving them to another thread. One that has to wait for
/// the disk or for a delegation gets a task of its own.
pub async fn answer_all(member: &Arc<Member>, recalls: &Arc<Recalls>, pending: Vec<PendingQuery>) {
    let mut pending = VecDeque::from(pending);
    while !pending.is_empty() {
        let latest_change = member.leases.latest_change();
        let answered = member.view(|view| {
            if pending.len() >= MANY_QUERIES {
                raft_thread::leave();
            }
            let (mut answers, since) = (Vec::new(), Instant::now());
            for next in pending.iter_mut().take(QUERIES_AT_ONCE) {
                answers.push(answer_in_place(member, view, next)?);
                if since.elapsed() >= TIME_AT_ONCE {
                    break;
                }
            }
            Ok(answers)
        });
        match answered {
            Ok(answers) => {
                for (pending, answer) in pending.drain(..answers.len()).zip(answers) {
                    match answer {
                        Some(answer) if conflict_in(&answer).is_none() => {
                            finish(member, pending, answer, latest_change)
                        }
                        answer => {
                            let conflict = answer.as_ref().and_then(conflict_in);
                            if let Some(conflict) = conflict {
                                recalls.resolve(conflict, &member.sessions, &member.replication);
                            }
                            let (member, recalls) = (Arc::clone(member), Arc::clone(recalls));
                            tokio::spawn(answer_later(member, recalls, pending, conflict));
                        }
                    }
                }
            }
            Err(error) => {
                pending.drain(..).for_each(|pending| pending.slot.reject(pending.id, error.clone()))
            }
        }
        tokio::task::yield_now().await;
    }
}

/// Answers a query that has missed the cache, or has `met` a delegation, once that is returned. After a timeout the
/// client has to retry: this namenode may no longer lead, or the delegation's session may have no stream. The slots for
/// replies limit how many wait.
async fn answer_later(
    member: Arc<Member>,
    recalls: Arc<Recalls>,
    mut pending: PendingQuery,
    mut met: Option<DelegationConflict>,
) {
    let mut until = met.map(|_| Instant::now() + RECALL_TIMEOUT);
    loop {
        let mut answered = Ok(None);
        if met.is_some() {
            recalls.wait().await;
            answered = answer_afresh(&member, |view| answer_in_place(&member, view, &mut pending));
        }
        if matches!(answered, Ok(None)) {
            // After a panic the slot is lost, and the client sends the query again.
            let Some(returned) = answer_in_pool(&member, pending).await else { return };
            (pending, answered) = returned;
        }

        let Answered { answer, latest_change } = match answered {
            Ok(Some(answered)) => answered,
            Ok(None) => return pending.slot.reject(pending.id, ErrorCode::Unavailable.because("no answer")),
            Err(error) => return pending.slot.reject(pending.id, error),
        };
        met = conflict_in(&answer);
        match met {
            None => return finish(&member, pending, answer, latest_change),
            Some(conflict) if Instant::now() >= *until.get_or_insert(Instant::now() + RECALL_TIMEOUT) => {
                return pending.slot.reject(pending.id, conflict.error());
            }
            Some(conflict) => recalls.resolve(conflict, &member.sessions, &member.replication),
        }
    }
}

/// Answers a query on a thread that may wait for the disk, and returns it with the answer. It has no view while it
/// waits for that thread.
async fn answer_in_pool(
    member: &Arc<Member>,
    mut pending: PendingQuery,
) -> Option<(PendingQuery, Result<Option<Answered>, Error>)> {
    let shared = Arc::clone(member);
    let query = move || {
        let answered = answer_afresh(&shared, |view| answer_one(&shared, view, &mut pending).map(Some));
        (pending, answered)
    };
    member.query_pool.run(query).await
}

/// Runs `answer` over a new view, if this namenode still leads.
fn answer_afresh(
    member: &Member,
    answer: impl FnMut(&dyn View) -> Result<Option<Answer>, StoreError>,
) -> Result<Option<Answered>, Error> {
    if let Some(error) = member.refusal() {
        return Err(error);
    }
    let latest_change = member.leases.latest_change();
    Ok(member.view(answer)?.map(|answer| Answered { answer, latest_change }))
}

/// Returns the answer, or `None` if the query is to wait for the disk elsewhere.
fn answer_in_place(
    member: &Member,
    view: &dyn View,
    pending: &mut PendingQuery,
) -> Result<Option<Answer>, StoreError> {
    // The client would take an answer in a later message than that news for a renewal of the session.
    if pending.is_session_expired {
        return answer_one(member, view, pending).map(Some);
    }
    if_cached(view, |view| answer_one(member, view, pending)).transpose()
}

fn answer_one(member: &Member, view: &dyn View, pending: &mut PendingQuery) -> Result<Answer, StoreError> {
    let since = Instant::now();
    let mut answer = match (&pending.confinement, &pending.query.op) {
        (_, Some(query::Op::ListTraffic(request))) if pending.caller.subdir().is_none() => {
            let limit = if request.limit == 0 { MAX_LISTED } else { MAX_LISTED.min(request.limit as usize) };
            Answer { result: Some(answer::Result::Traffic(member.users.list(limit))) }
        }
        (Some(confinement), _) => cairn_metadata::answer_confined(
            view,
            pending.session,
            confinement,
            &pending.cred,
            &pending.query,
        )?,
        (None, _) => cairn_metadata::answer_to(view, pending.session, &pending.cred, &pending.query)?,
    };
    if let (Some(query::Op::Stat(stat)), Some(answer::Result::Attr(attr))) =
        (&pending.query.op, &answer.result)
        && stat.skips_buffered
        && let Some(inode) = records::inode(view, attr.inode)?
    {
        // A lease would also answer the calls that need the buffered bytes.
        pending.lease &= !cairn_metadata::is_held_by_other(view, pending.session, &inode)?;
    }
    match (&pending.query.op, &mut answer.result) {
        (Some(query::Op::ListSessions(request)), Some(answer::Result::Sessions(list))) => {
            list.sessions
                .iter_mut()
                .for_each(|info| info.is_revocable = member.sessions.is_revocable(info.session));
            list.sessions.retain(|info| request.with_revocable || !info.is_revocable);
        }
        (_, Some(answer::Result::Attr(attr)))
            if attr.in_rewrite && revocation::is_overwrite_abandoned(member, view, attr.inode)? =>
        {
            attr.in_rewrite = false;
            // The session may resume without a change of the inode.
            pending.lease = false;
        }
        _ => {}
    }
    pending.readable =
        Readable::of(view, &answer, (pending.session, pending.cred.uid), pending.confinement.is_some())?;
    let done = !matches!(answer.result, Some(answer::Result::Error(_)));
    let operation = pending.query.op.as_ref().map_or(usize::MAX, query_number);
    let took = since.elapsed();
    member.counters.queries.record(operation, done, took);
    trace::done(pending.request, query_name(operation), took, !done);
    pending.slot.add_query_time(took);
    Ok(answer)
}

fn conflict_in(answer: &Answer) -> Option<DelegationConflict> {
    match &answer.result {
        Some(answer::Result::Error(error)) => error.delegation,
        _ => None,
    }
}

/// Sends an answer from a view that shows all changes up to `latest_change`. If another client may still use an older
/// state by a lease, the answer waits: no client that has seen the new state may see the old one afterwards.
fn finish(member: &Arc<Member>, pending: PendingQuery, answer: Answer, latest_change: u64) {
    if let Err(error) = policies::check_query(member, &pending.query) {
        return pending.slot.reject(pending.id, error);
    }
    if let Some(query::Op::GetLock(request)) = pending.query.op
        && let Err(error) = revocation::make_way_for_lock(member, request, &answer)
    {
        return pending.slot.reject(pending.id, error);
    }
    let inodes = inodes_of(&pending.query, &answer);
    if member.leases.is_changing(&inodes) {
        let member = Arc::clone(member);
        tokio::spawn(async move {
            member.leases.until_stable(&inodes).await;
            reply(&member, pending, answer, None);
        });
        return;
    }
    let may_lease = pending.lease && pending.session != 0 && may_be_leased(&answer);
    let lease = may_lease.then(|| member.leases.grant(pending.session, latest_change, &inodes)).flatten();
    reply(member, pending, answer, lease);
}

/// Grants a lease on the file that a command has created, unless it has changed since. Most programs call `fstat` next.
pub fn lease_new_file(
    leases: &InodeLeases,
    store: &dyn Store,
    session: u64,
    outcome: &Outcome,
) -> Option<u64> {
    let Some(outcome::Result::Created(created)) = &outcome.result else { return None };
    let attr = created.attr.filter(|attr| !created.existed && attr.nlink > 0)?;
    let (latest_change, mut current) = (leases.latest_change(), None);
    let read = store.read(&mut |view| {
        current = records::inode(view, attr.inode)?.map(|inode| records::attr(attr.inode, &inode));
        Ok(())
    });
    (read.is_ok() && current == Some(attr)).then(|| leases.grant(session, latest_change, &[attr.inode]))?
}

fn reply(member: &Member, pending: PendingQuery, mut answer: Answer, lease: Option<u64>) {
    if let (Some(query::Op::OpenFile(request)), Some(answer::Result::Error(_))) =
        (&pending.query.op, &answer.result)
    {
        member.open_files.close(pending.session, request.inode);
    }
    member.complete_answer(&mut answer);
    if let Some(confinement) = &pending.confinement {
        // Again, for what the leader has added.
        confinement.hide_outside(&mut answer);
    }
    redaction::apply(&pending.caller, &mut answer);
    member.replication.capabilities().sign_answer(&mut answer, pending.session, pending.readable);
    pending.slot.send(pending.id, reply::Result::Answer(answer), lease);
}

/// Lists the inodes that an answer is about, by the numbers of their leases.
fn inodes_of(query: &Query, answer: &Answer) -> Vec<u64> {
    let at = match &query.op {
        Some(query::Op::Stat(request)) => &request.at,
        Some(query::Op::Access(request)) => &request.at,
        Some(query::Op::List(request)) => &request.at,
        Some(query::Op::ReadLink(request)) => &request.at,
        Some(query::Op::GetXattr(request)) => &request.at,
        Some(query::Op::ListXattr(request)) => &request.at,
        Some(query::Op::Layout(request)) => &request.at,
        _ => &None,
    };
    let mut inodes: Vec<u64> = at.iter().map(|at| at.inode).collect();
    let mut add = |attr: &Option<Attr>| inodes.extend(attr.as_ref().map(|attr| attr.inode));
    match &answer.result {
        Some(answer::Result::Attr(attr)) => add(&Some(*attr)),
        Some(answer::Result::Layout(layout)) => add(&layout.attr),
        Some(answer::Result::Listing(listing)) => listing.entries.iter().for_each(|entry| add(&entry.attr)),
        _ => {}
    }

    inodes.iter_mut().for_each(|inode| *inode = lease_of(*inode));
    inodes.dedup();
    inodes
}

/// Whether the answer stays true until one of its inodes changes. A file without names may be deleted at any time,
/// and one with a tail grows without a change.
fn may_be_leased(answer: &Answer) -> bool {
    match &answer.result {
        Some(answer::Result::Attr(attr)) => attr.nlink > 0 || attr.kind() != FileKind::File,
        Some(answer::Result::Listing(listing)) => {
            listing.entries.iter().all(|entry| entry.attr.is_none_or(|attr| !attr.has_tail))
        }
        Some(answer::Result::Error(error)) => error.code == ErrorCode::NotFound as u32,
        _ => false,
    }
}
