//! Has clients send the commits that only the datanodes have on record, for the two readers that recall no delegation:
//! a snapshot of a directory further up, and a backup of the metadata. Has their tails sealed, too.
//!
//! The leader recalls a directory that does not exist. Clients of every version answer a recall that they do not know
//! with a return, which takes its place behind their earlier delegated operations; and they record no commit while a
//! return is pending. So whenever a return is applied, all that its client has synced is applied, too. No delegation
//! ends, and the log needs no command for this. `docs/internals/decisions/0020-snapshots.md` has the reasons.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_metadata::commit_records::{recording_sessions, with_delegation_in};
use cairn_metadata::{records, tail};
use cairn_proto::fs::{ApplyDelegatedOps, Cred, NodeRef, mutation};
use cairn_proto::{DelegationConflict, Error, ErrorCode};
use tokio::sync::Mutex;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::{Instant, timeout_at};

use crate::leader::lapses::Need;
use crate::leader::recalls::{RECALL_TIMEOUT, Recalls};
use crate::membership::member::Member;

/// The directory that is recalled: no inode has this number.
pub const NO_DIRECTORY: u64 = 0;
/// Time for which clients may take to answer before the recall is repeated.
const RECALL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which a request checks whether a tail is sealed.
const TAIL_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of names in a tree that is searched for the delegations of silent clients.
const MAX_SEARCHED_NAMES: u64 = 1 << 20;
/// Number of returns that a waiting request may fall behind. It repeats its recall for one that it has missed.
const MAX_UNREAD_RETURNS: usize = 1024;

/// What a request reads.
pub enum Scope {
    /// The whole namespace.
    Everything,
    /// A directory with all below it, as this user finds it.
    Tree(Cred, Option<NodeRef>),
}

/// A series of delegated operations that contains a return.
#[derive(Debug, Clone)]
pub struct Return {
    /// The session that has sent it.
    pub session: u64,
    /// The directories that it returns.
    pub directories: Vec<u64>,
    /// Number of its last operation; 0: the client is of a version that numbers none and records no commits.
    last: u64,
}

impl Return {
    /// Returns the return in a series, if there is one.
    pub fn of(session: u64, series: &ApplyDelegatedOps) -> Option<Return> {
        let mut directories: Option<Vec<u64>> = None;
        for op in series.ops.iter().filter_map(|op| op.mutation.as_ref()?.op.as_ref()) {
            if let mutation::Op::ReturnDelegations(returned) = op {
                directories.get_or_insert_default().extend(&returned.directories);
            }
        }
        Some(Return { session, directories: directories?, last: series.last })
    }
}

/// The sessions that a request waits for, each with the number of its last operation that was applied before.
#[derive(Debug)]
struct Awaited(BTreeMap<u64, u64>);

impl Awaited {
    /// Stops waiting for the session of a return, unless that is an earlier one that was only answered again.
    fn record(&mut self, applied: Return) {
        if self.0.get(&applied.session).is_some_and(|&before| applied.last > before || applied.last == 0) {
            self.0.remove(&applied.session);
        }
    }
}

/// Tells waiting requests of the returns that are applied. Clones share them.
#[derive(Debug, Clone)]
pub struct CommitBarrier {
    returns: broadcast::Sender<Return>,
    /// Held while a tree is searched, so that many requests do not take all threads.
    searching: Arc<Mutex<()>>,
}

impl Default for CommitBarrier {
    fn default() -> CommitBarrier {
        CommitBarrier { returns: broadcast::Sender::new(MAX_UNREAD_RETURNS), searching: Arc::default() }
    }
}

impl CommitBarrier {
    /// Reports a return that views show.
    pub fn applied(&self, applied: Return) {
        // Usually no request waits.
        let _ = self.returns.send(applied);
    }
}

/// Waits until the namespace has all writes in `scope` that were synced before this call. The leader must be readable.
/// After `Delegated`, the client has to retry; the leader recovers the writes of a session that is silent for its lease.
pub async fn pass(member: &Arc<Member>, recalls: &Recalls, scope: Scope) -> Result<(), Error> {
    let mut unsearched = match scope {
        Scope::Everything => None,
        Scope::Tree(cred, at) => Some((cred, at)),
    };
    let tree = unsearched.as_ref().map(|(cred, at)| (cred, at));
    seal_tails(member, member.view(|view| tail::chunks_in(view, tree))?).await?;
    // Before the view, so that no later return is missed.
    let mut returns = member.commit_barrier.returns.subscribe();
    let mut awaited = Awaited(member.view(recording_sessions)?);
    awaited.0.retain(|session, _| !member.sessions.is_recovered(*session));
    let until = Instant::now() + RECALL_TIMEOUT;
    while let Some(&session) = awaited.0.keys().next() {
        if let Some(error) = member.refusal() {
            return Err(error);
        }
        if Instant::now() >= until {
            return Err(silent(session, member.sessions.length_ms()));
        }
        for &session in awaited.0.keys() {
            // Not before the search below has shown that it is concerned.
            if unsearched.is_none() {
                member.sessions.revoke(session, Need::CommitRecords);
            }
            recalls.send(
                DelegationConflict { directory: NO_DIRECTORY, session, tail_chunk: 0 },
                &member.sessions,
            );
        }
        let next_recall = Instant::now() + RECALL_INTERVAL;
        while !awaited.0.is_empty() {
            match timeout_at(next_recall, returns.recv()).await {
                Ok(Ok(applied)) => awaited.record(applied),
                Ok(Err(RecvError::Lagged(_))) => {}
                Ok(Err(RecvError::Closed)) | Err(_) => break,
            }
        }
        // The lapse or the end of a session applies its records.
        let recording = member.view(recording_sessions)?;
        awaited
            .0
            .retain(|session, _| recording.contains_key(session) && !member.sessions.is_recovered(*session));
        if !awaited.0.is_empty()
            && let Ok(turn) = member.commit_barrier.searching.clone().try_lock_owned()
            && let Some(tree) = unsearched.take()
        {
            // A silent client must not hold up the snapshots of trees in which it has nothing.
            let concerned = search(member, tree, awaited.0.keys().copied().collect()).await?;
            drop(turn);
            awaited.0.retain(|session, _| concerned.contains(session));
        }
    }
    Ok(())
}

/// Waits until these chunks have no tails.
async fn seal_tails(member: &Member, chunks: Vec<u64>) -> Result<(), Error> {
    let until = Instant::now() + RECALL_TIMEOUT;
    chunks.iter().for_each(|chunk| drop(member.replication.seal_tail(*chunk, false)));
    for tail_chunk in chunks {
        while let Some(record) = member.view(|view| records::chunk(view, tail_chunk))?
            && record.tail_of != 0
        {
            if Instant::now() >= until {
                return Err(DelegationConflict {
                    directory: record.tail_of,
                    session: record.session,
                    tail_chunk,
                }
                .error());
            }
            member.replication.seal_tail(tail_chunk, false);
            tokio::time::sleep(TAIL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Returns those of `sessions` that may have a delegation in a tree.
async fn search(
    member: &Arc<Member>,
    (cred, at): (Cred, Option<NodeRef>),
    sessions: BTreeSet<u64>,
) -> Result<BTreeSet<u64>, Error> {
    let reader = Arc::clone(member);
    let work =
        move || reader.view(|view| with_delegation_in(view, (&cred, &at), &sessions, MAX_SEARCHED_NAMES));
    let found = run_blocking(member.store.disk(), work).await;
    found.map_err(|error| ErrorCode::Unavailable.because(format!("searching for delegations: {error}")))?
}

fn silent(session: u64, lease_ms: u32) -> Error {
    ErrorCode::Delegated.because(format!(
        "session {session} does not answer, and may have synced writes that the namenodes lack; `cairn sessions` \
         shows its client, and its lease is {} s",
        lease_ms.div_ceil(1000)
    ))
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{CommitExtents, DelegatedOp, Mutation, ReturnDelegations};

    use super::*;

    #[test]
    fn only_a_return_that_is_applied_after_the_request_ends_the_wait() {
        let mut awaited = Awaited(BTreeMap::from([(5, 40), (6, 0)]));
        awaited.record(Return { session: 5, directories: Vec::new(), last: 40 });
        awaited.record(Return { session: 7, directories: Vec::new(), last: 41 });
        assert_eq!(awaited.0.len(), 2, "commits may have been recorded since operation 40");
        awaited.record(Return { session: 5, directories: Vec::new(), last: 41 });
        assert_eq!(awaited.0, BTreeMap::from([(6, 0)]));
        awaited.record(Return { session: 6, directories: Vec::new(), last: 0 });
        assert!(awaited.0.is_empty(), "a client that numbers nothing records nothing");
    }

    #[test]
    fn a_series_of_commits_proves_nothing_about_later_ones() {
        let series = |ops: Vec<mutation::Op>| {
            let op = |op| DelegatedOp { mutation: Some(Mutation { op: Some(op) }), ..DelegatedOp::default() };
            Return::of(5, &ApplyDelegatedOps { ops: ops.into_iter().map(op).collect(), last: 9 })
        };
        let commit = mutation::Op::Commit(CommitExtents::default());
        let returned = mutation::Op::ReturnDelegations(ReturnDelegations { directories: vec![NO_DIRECTORY] });
        assert!(series(vec![commit.clone()]).is_none());
        assert!(matches!(series(vec![commit, returned]), Some(Return { session: 5, last: 9, .. })));
    }
}
