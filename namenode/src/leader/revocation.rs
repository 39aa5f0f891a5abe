//! What others can take from a *revocable* session: that of a mount whose lease is over.
//!
//! A mount has acknowledged changes that only its session can commit. So the session stays, and loses only what another client
//! needs, as on an NFS server. That client's request notes its [`Need`], and is rejected with an error that makes it retry.
//!
//! The session's open chunks are not left until somebody needs them. They are sealed at once, with their commit records, so that
//! repair, snapshots and backups find nothing to wait for.
//!
//! Delegations and reserved quota are revoked where they are recalled ([`super::recalls`]). For claims, which are not recalled,
//! each command names the lapsed sessions.

use cairn_metadata::removed_files::{self, Shortage};
use cairn_metadata::store::{Store, StoreError, View};
use cairn_metadata::{Confinement, claimed_room, overwriting_sessions, records};
use cairn_proto::fs::{
    self, Answer, Command, Outcome, RevokeState, SessionWait, answer, file_outcome, mutation, outcome, query,
};
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode, session_name};
use tokio::time::Instant;

use crate::leader::lapses::{Divisibility, Need};
use crate::leader::sessions::Sessions;
use crate::membership::member::Member;
use crate::propose::{Proposer, own};
use crate::replication::{Recovery, ReplicationManager};

/// How far the leader is with a revocable session.
pub(super) enum Progress {
    /// There is nothing to do before the next check.
    Done,
    /// Datanodes were asked, and still have time to answer.
    Asking,
    /// Another client waits for datanodes that do not answer.
    Waiting(SessionWait),
}

/// What the namenodes have of a silent session.
struct Holdings {
    divisibility: Divisibility,
    open_chunks: Vec<(u64, Chunk)>,
}

fn holdings(view: &dyn View, session: u64) -> Result<Holdings, StoreError> {
    let record = records::session(view, session)?.unwrap_or_default();
    let divisibility = if record.revocations.is_some() { Divisibility::All } else { Divisibility::Unnoticed };

    let mut open_chunks = Vec::new();
    for id in records::chunks_of_session(view, session)? {
        open_chunks.extend(records::chunk(view, id)?.map(|chunk| (id, chunk)));
    }

    Ok(Holdings { divisibility, open_chunks })
}

fn read_holdings(store: &dyn Store, session: u64) -> Result<Holdings, StoreError> {
    let mut found = None;
    store.read(&mut |view| holdings(view, session).map(|holdings| found = Some(holdings)))?;
    Ok(found.expect("a read that succeeds has run its body"))
}

/// Whether a silent session may be revocable.
pub(super) fn may_outlast_lease(store: &dyn Store, session: u64) -> Result<bool, StoreError> {
    let mut may = false;
    store.read(&mut |view| {
        let client = records::session(view, session)?.unwrap_or_default().client;
        may = session_name::is_mount(&client) && rivals_of(view, &client)?.is_empty();
        Ok(())
    })?;
    Ok(may)
}

/// Seals the chunks of a revocable session, and takes from it what others need. Fails only if the store does.
pub(super) async fn advance(
    sessions: &Sessions,
    store: &dyn Store,
    proposer: &Proposer,
    replication: &ReplicationManager,
    session: u64,
) -> Result<Progress, Error> {
    let Holdings { divisibility, open_chunks } =
        read_holdings(store, session).map_err(|error| ErrorCode::Io.because(error.to_string()))?;
    if let Some(need) = sessions.end_if_needed(session, divisibility) {
        tracing::warn!(session, ?need, "session revoked: its client is silent, and is in the way of another");
        return Ok(Progress::Done);
    }

    // The lengths first: the recovery ends the polls that both use.
    let Some(mut seals) = replication.lengths_of(&open_chunks) else { return Ok(Progress::Asking) };
    let recovery = match sessions.is_recovered(session) {
        true => Recovery::Done(Vec::new()),
        false => replication.commits_of(session, false)?,
    };

    // Nothing is taken before all synced writes are in their files, and only an open chunk has records.
    let mut command = RevokeState { session, ..RevokeState::default() };
    let (met, progress) = match recovery {
        Recovery::Asking => return Ok(Progress::Asking),
        Recovery::Waiting(wait) => {
            seals.retain(|seal| {
                open_chunks.iter().any(|(id, chunk)| *id == seal.chunk && chunk.without_records)
            });
            (None, if sessions.is_needed(session) { Progress::Waiting(wait) } else { Progress::Done })
        }
        Recovery::Done(commits) => {
            command.commits = commits;
            let Some(met) = sessions.start_revoking(&mut command) else { return Ok(Progress::Done) };
            (Some(met), Progress::Done)
        }
    };

    // The client will commit the bytes behind the committed length, so they are repaired like those of a file.
    let has_uncommitted = |seal: &&fs::SealChunk| {
        open_chunks.iter().any(|(id, chunk)| *id == seal.chunk && chunk.length < seal.length)
    };
    let uncommitted: Vec<u64> = seals.iter().filter(has_uncommitted).map(|seal| seal.chunk).collect();
    replication.keep_uncommitted(session, &uncommitted);
    command.seals = seals;

    if propose(proposer, replication, command).await
        && let Some(met) = met
    {
        sessions.finish_revoking(session, &met, Instant::now());
    }
    Ok(progress)
}

/// Returns whether the command is applied, or has nothing to do. Otherwise the next check repeats it.
async fn propose(proposer: &Proposer, replication: &ReplicationManager, command: RevokeState) -> bool {
    let session = command.session;
    if command == (RevokeState { session, ..RevokeState::default() }) {
        return true;
    }

    let failure = match proposer.propose(own(mutation::Op::RevokeState(Box::new(command.clone())))).await {
        Ok(Outcome { result: Some(outcome::Result::Error(error)) }) => Some(error.into()),
        Ok(_) => None,
        Err(error) => Some(error),
    };
    if let Some(error) = failure {
        tracing::debug!(session, %error, "revoking failed; retrying");
        return false;
    }

    command.seals.iter().for_each(|seal| replication.recheck_chunk(seal.chunk));
    for lock in &command.locks {
        tracing::warn!(
            session,
            inode = lock.inode,
            "lock revoked: its client is silent, and another one needs it"
        );
    }
    let RevokeState { commits, seals, delegations, reservations, removed_files, .. } = &command;
    let (commits, sealed) = (commits.len(), seals.len());
    tracing::info!(
        session,
        commits,
        sealed,
        ?delegations,
        ?reservations,
        ?removed_files,
        "silent session gives way"
    );
    true
}

fn rivals_of(view: &dyn View, name: &str) -> Result<Vec<u64>, StoreError> {
    let mut rivals = Vec::new();
    if session_name::is_exclusive(name) {
        for session in records::sessions(view)? {
            let other = records::session(view, session)?.unwrap_or_default().client;
            rivals.extend(session_name::are_rivals(name, &other).then_some(session));
        }
    }
    Ok(rivals)
}

/// Notes a need of those of the `holders` that are revocable. Fails if the request is to be repeated after it is met.
fn make_way(member: &Member, holders: &[u64], need: Need) -> Result<(), Error> {
    let mut result = Ok(());
    for &session in holders {
        if member.sessions.revoke(session, need) {
            result = Err(
                ErrorCode::Delegated.because(format!("session {session} is silent, and has to give way"))
            );
        }
    }
    result
}

/// As [`make_way`], for a command. It is too late after the log: a repetition would get the recorded outcome.
pub fn make_way_for(
    member: &Member,
    confinement: Option<&Confinement>,
    command: &Command,
) -> Result<(), Error> {
    let op = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
    let (Some(op), Some(cred)) = (op, &command.cred) else { return Ok(()) };
    let session = command.session;
    let has_lapsed = || !member.sessions.lapsed().is_empty();

    // With the caller's rights: a request that the log would refuse takes nothing.
    let ask = |op| {
        let query = fs::Query { op: Some(op) };
        member.view(|view| match confinement {
            Some(confinement) => cairn_metadata::answer_confined(view, session, confinement, cred, &query),
            None => cairn_metadata::answer_to(view, session, cred, &query),
        })
    };
    let reaches = |inode| {
        let stat = fs::Stat { at: Some(fs::NodeRef { inode, ..Default::default() }), ..Default::default() };
        let is_denied = |error: &fs::Error| error.code == ErrorCode::PermissionDenied as u32;
        ask(query::Op::Stat(stat))
            .map(|answer| !matches!(answer.result, Some(answer::Result::Error(error)) if is_denied(&error)))
    };

    // Nearly always no removed file is in the way, and the caller's rights do not matter.
    let make_room = |quota: u64, inode: u64, bytes: u64| -> Result<(), Error> {
        let shortage = Shortage::Needed { quota, bytes };
        if member.view(|view| removed_files::charged_to(view, shortage))?.is_empty() || !reaches(inode)? {
            return Ok(());
        }
        make_way_for_bytes(member, shortage)
    };

    match op {
        &mutation::Op::SetLock(fs::SetLock { inode, kind, owner, range, .. }) if has_lapsed() => {
            let request = fs::GetLock { inode, kind, session, owner, range };
            make_way_for_lock(member, request, &ask(query::Op::GetLock(request))?)
        }
        mutation::Op::OpenSession(open) if has_lapsed() => {
            make_way(member, &member.view(|view| rivals_of(view, &open.client))?, Need::End)
        }
        &mutation::Op::ReserveQuota(fs::ReserveQuota { quota, new_claim: Some(claim), .. }) => {
            make_room(quota, claim.inode, member.view(|view| claimed_room(view, &claim))?)
        }
        mutation::Op::ReserveQuota(request) if request.needed > 0 => {
            make_room(request.quota, request.inode, request.needed)
        }
        _ => Ok(()),
    }
}

/// As [`make_way`], for room below a quota. A removed file has it until a moment after it is closed.
fn make_way_for_bytes(member: &Member, shortage: Shortage) -> Result<(), Error> {
    match member.view(|view| member.open_files.free_quota(view, &member.sessions, shortage))? {
        true => {
            Err(ErrorCode::Delegated
                .because("a removed file has the room below the quota, and is being deleted"))
        }
        false => Ok(()),
    }
}

/// As [`make_way`], for an answer that may name a conflicting lock.
pub fn make_way_for_lock(member: &Member, request: fs::GetLock, answer: &Answer) -> Result<(), Error> {
    match &answer.result {
        Some(answer::Result::Lock(held)) if held.range.is_some() => {
            make_way(member, &[held.session], Need::Lock(request))
        }
        _ => Ok(()),
    }
}

/// Whether only revocable sessions are overwriting a file. Copiers do not wait for those.
pub fn is_overwrite_abandoned(member: &Member, view: &dyn View, inode: u64) -> Result<bool, StoreError> {
    let Some(inode) = records::inode(view, inode)? else { return Ok(false) };
    let overwriters = overwriting_sessions(view, &inode)?;
    Ok(!overwriters.is_empty()
        && overwriters.into_iter().all(|session| member.sessions.is_revocable(session)))
}

/// Returns the error with which a quota has rejected a change, or a part of it.
pub fn quota_error(outcome: &Outcome) -> Option<&fs::Error> {
    let is_quota = |error: &fs::Error| error.code == ErrorCode::QuotaExceeded as u32;
    match &outcome.result {
        Some(outcome::Result::Error(error)) if is_quota(error) => Some(error),
        Some(outcome::Result::Commit(commit)) => commit.files.iter().find_map(|file| match &file.result {
            Some(file_outcome::Result::Error(error)) if is_quota(error) => Some(error),
            _ => None,
        }),
        Some(outcome::Result::DelegatedOps(series)) => series.outcomes.iter().find_map(quota_error),
        _ => None,
    }
}
