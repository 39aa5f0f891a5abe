//! Keeps delegations from clients before version 0.3.0.
//!
//! In a delegated directory, `close` returns before the commit. These clients buffer without grants, and do not report the
//! chunks that they have yet to commit, so full disks, a quota or a purge could lose a closed file. Without a delegation,
//! `close` waits for the commit and reports its error.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_metadata::store::{StoreError, Table, View};
use cairn_metadata::{key, records};
use cairn_proto::fs::mutation;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use crate::leader::recalls::Recalls;
use crate::membership::member::Member;

/// Number of directories that are read in one step, and the pause after it.
const STEP_DIRECTORIES: usize = 512;
const STEP_PAUSE: Duration = Duration::from_millis(2);
/// Time that clients get to return their directories before the next pass.
const PASS_PAUSE: Duration = Duration::from_millis(500);

/// Refuses a request for a delegation.
pub fn withhold_delegation(op: &mut mutation::Op) -> Result<()> {
    match op {
        mutation::Op::Mkdir(request) => (request.delegate, request.delegate_shared) = (false, false),
        mutation::Op::DelegateTree(_) => {
            let reason = "the directory is not delegated: the client is older than 0.3.0; upgrade it";
            return Err(ErrorCode::NotSupported.because(reason));
        }
        _ => {}
    }
    Ok(())
}

/// The sessions that may still have delegations from an earlier namenode; `None` while no task recalls them.
#[derive(Debug, Default)]
pub struct OldDelegations(Mutex<Option<BTreeSet<u64>>>);

/// Recalls all delegations of a session, in the background. No index has them, so one task reads all directories for all such
/// sessions, until a pass finds none.
pub fn recall_delegations(member: &Arc<Member>, recalls: &Arc<Recalls>, session: u64) {
    let mut waiting = member.old_delegations.0.lock();
    if waiting.is_none() {
        cairn_host::spawn(recall_in_passes(Arc::downgrade(member), Arc::clone(recalls)));
    }
    waiting.get_or_insert_default().insert(session);
}

async fn recall_in_passes(member: Weak<Member>, recalls: Arc<Recalls>) {
    let mut sessions = BTreeSet::new();
    while member.upgrade().is_some_and(|member| begin_pass(&member, &mut sessions)) {
        let (mut holders, mut next) = (BTreeSet::new(), Some(0));
        while let Some(from) = next {
            let Some(member) = member.upgrade() else { return };
            // A failure of the store stops the namenode.
            let Ok(step) = member.view(|view| read_step(view, &sessions, from)) else { return };
            drop(member);
            for (session, directory) in step.delegations {
                recalls.request(session, directory);
                holders.insert(session);
            }
            next = step.next;
            tokio::time::sleep(STEP_PAUSE).await;
        }
        sessions = holders;
        tokio::time::sleep(PASS_PAUSE).await;
    }
}

/// Adds the waiting sessions to those of the last pass. False: the task has to end.
fn begin_pass(member: &Member, sessions: &mut BTreeSet<u64>) -> bool {
    let mut waiting = member.old_delegations.0.lock();
    sessions.extend(waiting.take().unwrap_or_default());
    *waiting = (member.sessions.leads() && !sessions.is_empty()).then(BTreeSet::new);
    waiting.is_some()
}

#[derive(Default)]
struct Step {
    /// Pairs of a session and a directory.
    delegations: Vec<(u64, u64)>,
    /// The first directory of the next step.
    next: Option<u64>,
}

fn read_step(view: &dyn View, sessions: &BTreeSet<u64>, from: u64) -> Result<Step, StoreError> {
    let mut directories = Vec::new();
    view.scan(Table::DirUsage, &key::one(from), &[], &mut |at, _| {
        directories.extend(key::number(at, 0));
        if directories.len() > STEP_DIRECTORIES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let mut step = Step { delegations: Vec::new(), next: directories.get(STEP_DIRECTORIES).copied() };
    for &directory in directories.iter().take(STEP_DIRECTORIES) {
        let session = records::inode(view, directory)?.map_or(0, |inode| inode.delegated_to);
        // A directory goes on naming a session that has ended.
        if sessions.contains(&session) && records::session(view, session)?.is_some() {
            step.delegations.push((session, directory));
        }
    }
    Ok(step)
}
