//! Sessions: a client's right to make changes, and the recorded outcomes that keep a command from running
//! twice.

use std::ops::ControlFlow;

use cairn_proto::fs::{
    Command, ListSessions, OpenSession, Outcome, SessionInfo, SessionList, SessionOpened, answer, outcome,
};
use cairn_proto::limits::MAX_CLIENT_NAME;
use cairn_proto::store::Session;
use cairn_proto::{Error, ErrorCode};

use crate::accounting::portion;
use crate::confinement::Confinement;
use crate::data::chunk;
use crate::error::{ApplyResult, NOTHING, refusal};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::open;
use crate::sessions::{lock, repeated_call, revocation};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records, require_level};

/// Maximum number of sessions in one page.
const MAX_LISTED: usize = 1000;
/// Maximum number of predecessors that a session remembers. More than one matter if a successor ends while it takes over.
const MAX_INHERITED: usize = 16;

pub(crate) fn begin(batch: &mut Batch, request: &OpenSession) -> ApplyResult<outcome::Result> {
    if request.client.len() > MAX_CLIENT_NAME {
        return Err(ErrorCode::TooLarge.because("the client's description").into());
    }
    if !request.subdir.is_empty() {
        require_level(&batch.meta, LEVEL_0_2)?;
        batch.meta.confined_sessions += 1;
    }
    let id = batch.meta.next_session;
    batch.meta.next_session += 1;
    batch.meta.sessions += 1;
    let session = Session {
        client: request.client.clone(),
        owner: request.owner.clone(),
        subdir: request.subdir.clone(),
        opened_ns: batch.date,
        ..Session::default()
    };
    batch.set_record(Table::Session, &key::one(id), &session);
    Ok(outcome::Result::Session(SessionOpened { session: id }))
}

/// Gives the locks and the permissions of a session that is about to end to its successor, if both exist.
pub(crate) fn pass_to_successor(batch: &mut Batch, from: u64, to: u64) -> ApplyResult<()> {
    if to == 0 || to == from || batch.meta.feature_level < LEVEL_0_2 {
        return Ok(());
    }
    let (Some(old), Some(mut new)) = (records::session(batch, from)?, records::session(batch, to)?) else {
        return Ok(());
    };
    if revocation::is_unacknowledged(&old) {
        // The successor would take locks for held that are lost.
        return Ok(());
    }
    lock::pass_all(batch, from, to)?;
    open::pass_rights(batch, from, to)?;
    new.inherited.extend(old.inherited.into_iter().chain([from]));
    new.inherited.drain(..new.inherited.len().saturating_sub(MAX_INHERITED));
    batch.set_record(Table::Session, &key::one(to), &new);
    Ok(())
}

/// Ends a session. Its chunks are sealed before anything is released that other clients may wait for.
pub(crate) fn end(batch: &mut Batch, id: u64) -> ApplyResult<outcome::Result> {
    let Some(record) = records::session(batch, id)? else { return Ok(NOTHING) };
    record.portions.iter().try_for_each(|places| portion::release(batch, id, places))?;
    chunk::seal_all_of(batch, id)?;
    lock::release_all_of(batch, id)?;
    open::close_all_of(batch, id)?;
    repeated_call::forget(batch, id, 0..u64::MAX)?;
    batch.remove(Table::Session, &key::one(id));
    batch.meta.sessions -= 1;
    batch.meta.confined_sessions -= u64::from(!record.subdir.is_empty());
    Ok(NOTHING)
}

/// Returns a page of the sessions; the leader adds what it has heard of them.
pub(crate) fn list(view: &dyn View, request: &ListSessions) -> ApplyResult<answer::Result> {
    let mut ids = Vec::new();
    let mut page = SessionList::default();
    view.scan(Table::Session, &key::after(request.after), &[], &mut |at, _| {
        if ids.len() >= MAX_LISTED {
            page.next = ids.last().copied().unwrap_or(0);
            return ControlFlow::Break(());
        }
        ids.extend(key::number(at, 0));
        ControlFlow::Continue(())
    })?;
    for id in ids {
        let session = records::session(view, id)?.unwrap_or_default();
        page.sessions.push(SessionInfo {
            session: id,
            client: session.client,
            owner: session.owner,
            opened_ns: session.opened_ns,
            open_files: records::seconds(view, Table::SessionInode, id)?.len() as u64,
            locks: lock::of_session(view, id)?,
            open_chunks: records::seconds(view, Table::SessionChunk, id)?.len() as u64,
            last_heard_ms: None,
            is_revocable: false,
        });
    }
    Ok(answer::Result::Sessions(page))
}

/// Result of looking up a command before it runs.
pub(crate) enum DedupResult {
    /// The command has not run yet: run it under this session, with its confinement.
    New(Option<Confinement>),
    /// The command has run, or may not run: this is its outcome.
    Settled(Outcome),
}

pub(crate) fn seen(batch: &mut Batch, command: &Command) -> Result<DedupResult, StoreError> {
    let refuse = |error: Error| Ok(DedupResult::Settled(refusal(error)));
    let Some(session) = records::session(batch, command.session)? else {
        return refuse(ErrorCode::SessionExpired.because(format!("session {}", command.session)));
    };
    if command.seq <= session.acked {
        return refuse(ErrorCode::Duplicate.because(format!("request {}", command.seq)));
    }
    let is_one_user = command.is_one_user && batch.meta.feature_level >= LEVEL_0_3;
    let confinement = Confinement::of(&session.subdir, command.cred.as_ref().filter(|_| is_one_user));
    // Outcomes are found by these numbers in all sessions.
    if let Some(confinement) = confinement.as_ref().filter(|_| command.call != 0)
        && let Err(error) = confinement.require_no_subdir("a call that other sessions may repeat is refused")
    {
        return refuse(error);
    }
    if let Some(bytes) = batch.get(Table::Outcome, &key::two(command.session, command.seq))? {
        return Ok(DedupResult::Settled(records::decode(Table::Outcome, &bytes)?));
    }
    // After the recorded outcomes, so that a refusal proves that the command has never run.
    Ok(revocation::admit(batch, command, session).map_or(DedupResult::New(confinement), DedupResult::Settled))
}

/// Records the outcome of a command that ran, and deletes those that the client has acknowledged.
pub(crate) fn remember(batch: &mut Batch, command: &Command, outcome: &Outcome) -> Result<(), StoreError> {
    let id = command.session;
    // The command may have changed the session, or closed it.
    let Some(mut session) = records::session(batch, id)? else { return Ok(()) };
    repeated_call::record(batch, command, outcome)?;
    let acked = command.acked.min(command.seq.saturating_sub(1));
    if acked <= session.acked {
        return Ok(());
    }
    // Starts at the first outcome that still exists: a log-structured store would have to skip the removed
    // ones.
    repeated_call::forget(batch, id, session.acked + 1..acked + 1)?;
    session.acked = acked;
    batch.set_record(Table::Session, &key::one(id), &session);
    Ok(())
}
