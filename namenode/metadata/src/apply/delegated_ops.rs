//! Operations that a client has already done in its delegated directories (`sessions::delegation`).

use std::collections::{BTreeMap, BTreeSet};

use cairn_proto::ErrorCode;
use cairn_proto::acl::DEFAULT;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ApplyDelegatedOps, CommitMode, CommitRecord, CreateFile, Cred, DelegatedOp, DelegatedOpsOutcome,
    FileCommit, FileKind, Lateness, Link, Mkdir, Mknod, NodeRef, Outcome, RecoveredFile, RemoveXattr,
    ReturnDelegations, Rmdir, SetAttr, SetXattr, Symlink, Unlink, file_commit, outcome,
};
use cairn_proto::limits::MAX_DELEGATED_OPS;
use cairn_proto::store::Session;
use prost::Message;

use crate::accounting::portion;
use crate::apply::{late_ops, operation, unmarked_ops};
use crate::error::{ApplyResult, NOTHING, refusal};
use crate::levels::{COMMIT_RECORDS, LEVEL_0_2, LEVEL_0_3, LEVEL_0_5};
use crate::namespace::resolve::node_ref;
use crate::sessions::{delegation, revocation};
use crate::store::Table;
use crate::txn::batch::Batch;
use crate::txn::client_assigned::ClientAssigned;
use crate::{confinement, key, records};

/// Applies a series of them, each completely or not at all.
pub(crate) fn series(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    request: &ApplyDelegatedOps,
) -> ApplyResult<outcome::Result> {
    if request.ops.len() > MAX_DELEGATED_OPS {
        return Err(ErrorCode::TooLarge
            .because(format!("{} delegated operations", request.ops.len()))
            .into());
    }
    let record = batch.session(session)?;
    let has_private_files = delegation::has_private_files(batch.meta.feature_level, &record);
    let uid = if batch.meta.feature_level >= LEVEL_0_3 { cred.uid } else { 0 };

    // First: the series itself changes the versions of its directories.
    if record.may_regain {
        let level = batch.meta.feature_level;
        let unmarked = request.ops.iter().filter(|op| late_ops::lateness(level, op) == Lateness::None);
        unmarked_ops::regain(batch, session, unmarked)?;
    }

    batch.client_assigned = Some(ClientAssigned {
        session,
        reserved: record.reserved.clone(),
        has_private_files,
        is_user: uid != 0,
        ..ClientAssigned::default()
    });
    if let Some(confinement) = &mut batch.confinement {
        confinement.include_delegations_of(session);
    }
    let outcomes = in_order(batch, &Sender { cred, session, record: &record }, &request.ops);
    let client_assigned = batch.client_assigned.take().unwrap_or_default();
    let outcomes = outcomes?;

    let mut record = batch.session(session)?;
    (record.reserved, record.delegated_uid) = (client_assigned.reserved, uid);
    if batch.meta.feature_level >= COMMIT_RECORDS {
        record.applied_ops = record.applied_ops.max(request.last);
    }
    if let Some(revocations) = record.revocations.as_mut().filter(|_| request.last >= record.recovered_ops) {
        // The client has caught up with its commit records.
        revocations.recovered.clear();
    }
    batch.set_record(Table::Session, &key::one(session), &record);
    Ok(outcome::Result::DelegatedOps(DelegatedOpsOutcome { outcomes, must_return: client_assigned.limited }))
}

/// Whose series it is.
pub(super) struct Sender<'a> {
    pub cred: &'a Cred,
    pub session: u64,
    /// As it was before the series.
    pub record: &'a Session,
}

/// Attempts the operations, up to the first late change that is refused. Returns an outcome for each.
fn in_order(batch: &mut Batch, sender: &Sender, ops: &[DelegatedOp]) -> ApplyResult<Vec<Outcome>> {
    let mut outcomes = Vec::with_capacity(ops.len());
    for (index, delegated_op) in (0..).zip(ops) {
        let lateness = late_ops::lateness(batch.meta.feature_level, delegated_op);
        if let Some(client_assigned) = &mut batch.client_assigned {
            // Programs such as `make` tell the order of changes from their times.
            let time_ns = if lateness == Lateness::None { delegated_op.time_ns } else { batch.date + index };
            (client_assigned.time_ns, client_assigned.inode, client_assigned.held) =
                (time_ns, delegated_op.inode, false);
            client_assigned.quota = 0;
        }

        let outcome = attempt(batch, sender, delegated_op)?;
        let ends_series = late_ops::ends_series(lateness, &outcome)?;
        outcomes.push(outcome);
        if ends_series {
            outcomes
                .resize(ops.len(), refusal(ErrorCode::Interrupted.because("an earlier change is refused")));
            break;
        }
    }
    Ok(outcomes)
}

fn attempt(batch: &mut Batch, sender: &Sender, delegated_op: &DelegatedOp) -> ApplyResult<Outcome> {
    let Sender { cred, session, record } = *sender;
    let lateness = late_ops::lateness(batch.meta.feature_level, delegated_op);
    let has_revocations = record.revocations.as_ref().is_some_and(|revocations| revocations.count > 0);
    let has_rules_0_5 = has_revocations && lateness == Lateness::None;

    let outcome = operation::attempt(batch, |batch| {
        if has_rules_0_5 {
            unmarked_ops::spare_later_work(batch, session, delegated_op)?;
        }
        late_ops::admit(batch, sender, delegated_op)?;
        if lateness == Lateness::Check { Ok(NOTHING) } else { perform(batch, cred, session, delegated_op) }
    })?;

    if has_rules_0_5 && matches!(outcome.result, Some(outcome::Result::Error(_))) {
        unmarked_ops::bar_directories(batch, session, delegated_op)?;
    }
    Ok(outcome)
}

pub(super) fn op_of(delegated_op: &DelegatedOp) -> Option<&Op> {
    delegated_op.mutation.as_ref()?.op.as_ref()
}

/// Applies the commits of a silent session, as the datanodes have them on record, unless they were applied before. Returns
/// the files that they have changed.
pub(crate) fn recover(
    batch: &mut Batch,
    session: u64,
    commits: &[CommitRecord],
) -> ApplyResult<Vec<RecoveredFile>> {
    let Some(record) = records::session(batch, session)?.filter(|_| !commits.is_empty()) else {
        return Ok(Vec::new());
    };
    // The groups do not matter for a user's own files.
    let cred = Cred { uid: record.delegated_uid, ..Cred::root() };
    let applied = record.applied_ops.max(record.recovered_ops);
    let mut ops = BTreeMap::new();
    for commit in commits.iter().filter(|commit| commit.number > applied) {
        // A datanode's disk is not trusted to have what the client has written.
        if let Ok(op) = DelegatedOp::decode(&commit.operation[..])
            && is_in_delegated_directory(batch, &cred, session, &op)?
        {
            ops.insert(commit.number, op);
        }
    }

    // The session may go on, and its open chunks be read again.
    if let Some(&recovered_ops) = ops.keys().next_back().filter(|_| batch.meta.feature_level >= LEVEL_0_5) {
        batch.set_record(Table::Session, &key::one(session), &Session { recovered_ops, ..record });
    }

    let ops = ApplyDelegatedOps { ops: ops.into_values().collect(), last: 0 };
    series(batch, &cred, session, &ops)?;

    let mut recovered = Vec::new();
    for inode in ops.ops.iter().flat_map(written_files).collect::<BTreeSet<u64>>() {
        recovered.extend(records::inode(batch, inode)?.map(|file| RecoveredFile { inode, size: file.size }));
    }
    Ok(recovered)
}

/// Returns the files that an operation commits or truncates.
pub(super) fn written_files(delegated_op: &DelegatedOp) -> Vec<u64> {
    let number = |file: &FileCommit| match file.target {
        Some(file_commit::Target::Inode(inode)) => Some(inode),
        _ => None,
    };
    match op_of(delegated_op) {
        Some(Op::Commit(request)) => request.files.iter().filter_map(number).collect(),
        Some(Op::SetAttr(SetAttr { at: Some(at), size: Some(_), .. })) => vec![at.inode],
        _ => Vec::new(),
    }
}

/// Whether the operation only commits files in directories that the session has to itself. A user can move others' files there,
/// but has no delegation of them.
fn is_in_delegated_directory(
    batch: &Batch,
    cred: &Cred,
    session: u64,
    delegated_op: &DelegatedOp,
) -> ApplyResult<bool> {
    let Some(Op::Commit(request)) = op_of(delegated_op) else { return Ok(false) };
    for file in &request.files {
        let Some(file_commit::Target::Inode(id)) = file.target else { return Ok(false) };
        let Some(inode) = records::inode(batch, id)? else { return Ok(false) };
        let parent = records::inode(batch, inode.parent)?;
        if parent.is_none_or(|parent| parent.delegated_to != session) || ![0, inode.uid].contains(&cred.uid) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn perform(
    batch: &mut Batch,
    cred: &Cred,
    session: u64,
    delegated_op: &DelegatedOp,
) -> ApplyResult<outcome::Result> {
    let op = op_of(delegated_op);
    let op = op.ok_or_else(|| ErrorCode::Malformed.because("a delegated operation without an operation"))?;
    confinement::admit_mutation(batch, cred, op)?;

    let is_level_13 = batch.meta.feature_level >= LEVEL_0_5;
    if delegated_op.needs_delegation && is_level_13 {
        for file in written_files(delegated_op) {
            let parent = batch.inode(file)?.parent;
            check_delegated(batch, session, &Some(NodeRef { inode: parent, ..NodeRef::default() }))?;
        }
    }

    match op {
        Op::Create(CreateFile { at, .. })
        | Op::Mkdir(Mkdir { at, parents: false, .. })
        | Op::Mknod(Mknod { at, .. })
        | Op::Symlink(Symlink { at, .. })
        | Op::Unlink(Unlink { at, .. })
        | Op::Rmdir(Rmdir { at, .. })
        | Op::Link(Link { at, .. }) => check_delegated(batch, session, at)?,
        Op::Rename(request) => {
            check_delegated(batch, session, &request.from)?;
            check_delegated(batch, session, &request.to)?;
            // A move takes nothing from a portion, so none covers what it adds below a limit.
            if let Some(client_assigned) = &mut batch.client_assigned {
                client_assigned.quota = 0;
            }
        }
        Op::SetAttr(SetAttr { size: None | Some(0), .. }) | Op::Open(_) | Op::Close(_) => {}
        // Earlier namenodes delegate no directory whose entries inherit an access control list.
        Op::SetXattr(SetXattr { name, .. }) | Op::RemoveXattr(RemoveXattr { name, .. })
            if &name[..] != DEFAULT || batch.meta.feature_level >= LEVEL_0_2 => {}
        Op::Commit(request) if request.files.iter().all(is_plain) => {}
        // After a revocation, the client no longer knows where its files end.
        Op::Commit(request) if is_level_13 && written_files(delegated_op).len() == request.files.len() => {}
        Op::ReturnDelegations(request) => return return_delegations(batch, session, request),
        Op::ChangePortion(request) => return portion::change(batch, cred, session, request),
        _ => return Err(ErrorCode::Invalid.because("this is never done as a delegated operation").into()),
    }
    match operation::operate(batch, cred, session, op)? {
        // Only a commit returns a result to its client.
        committed @ outcome::Result::Commit(_) => Ok(committed),
        _ => Ok(NOTHING),
    }
}

fn is_plain(file: &FileCommit) -> bool {
    matches!(file.target, Some(file_commit::Target::Inode(_))) && file.mode() == CommitMode::Set
}

/// Refuses names outside of the directories that are delegated to the session.
fn check_delegated(batch: &mut Batch, session: u64, at: &Option<NodeRef>) -> ApplyResult<()> {
    let at = node_ref(at)?;
    let parent = batch.inode(at.inode)?;
    let is_delegated = parent.delegated_to == session && !revocation::is_barred(&parent, session);
    if parent.kind() != FileKind::Directory || !is_delegated || at.path.contains(&b'/') {
        return Err(ErrorCode::NotPermitted.because(format!("inode {} is not delegated", at.inode)).into());
    }
    Ok(delegation::note_quota(batch, at.inode, parent.delegated_quota)?)
}

fn return_delegations(
    batch: &mut Batch,
    session: u64,
    request: &ReturnDelegations,
) -> ApplyResult<outcome::Result> {
    if request.directories.len() > MAX_DELEGATED_OPS {
        return Err(ErrorCode::TooLarge.because(format!("{} directories", request.directories.len())).into());
    }
    for &id in &request.directories {
        let Some(mut inode) = records::inode(batch, id)? else { continue };
        let was_revoked = inode.revoked.take_if(|revoked| revoked.session == session).is_some();
        if inode.delegated_to == session || (was_revoked && inode.delegated_to == 0) {
            (inode.delegated_to, inode.delegated_quota) = (0, 0);
            batch.set_inode(id, &inode);
        }
    }
    Ok(NOTHING)
}
