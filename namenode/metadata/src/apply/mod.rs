//! Entry point of the state machine: takes a batch of commands and returns their outcomes.

mod acts;
mod delegated_ops;
mod late_ops;
mod operation;
mod transaction;
mod unmarked_ops;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Command, CommandBatch, Cred, FileKind, InitializeCluster, Outcome, outcome};
use cairn_proto::limits::{CHUNK_SIZE, DEFAULT_REPLICATION, MAX_CHUNK_SIZE, MAX_REPLICATION};
use cairn_proto::store::Inode;
use cairn_proto::{Error, ErrorCode, ROOT_INODE};

use crate::accounting::migrate::migrate;
use crate::accounting::{dir_usage, removed_files};
use crate::confinement::{self, Confinement};
use crate::data::{backlog, chunk, chunk_index, classes, compact, datanode, forgetting, policy, stripe};
use crate::error::{ApplyResult, NOTHING};
use crate::levels::{LEVEL_0_2, LEVEL_0_3};
use crate::namespace::open;
use crate::sessions::session::{self, DedupResult};
use crate::sessions::{delegation, repeated_call, revocation};
use crate::snapshot::{self, copy_on_write};
use crate::store::{StoreError, Table, Txn};
use crate::txn::batch::Batch;
use crate::{backup_hold, events, key, owners, restore, schedule, trash};

/// Applies one entry of the log. Returns one outcome per command, in order.
///
/// A refused command leaves no trace but its recorded outcome. Deterministic: the same batch on the same
/// store gives the same store and outcomes. An error means the store failed or is damaged; nothing may be
/// served after it.
pub fn apply(txn: &mut dyn Txn, entry: &CommandBatch) -> Result<Vec<Outcome>, StoreError> {
    apply_and_report(txn, entry, &mut |_, _, _| {})
}

/// Pairs of a directory and a name in it.
type Names = Vec<(u64, Vec<u8>)>;

/// As [`apply()`]; calls `changed` for each command with the inodes whose attributes, content or names it has changed,
/// and with those names and their directories.
pub fn apply_and_report(
    txn: &mut dyn Txn,
    entry: &CommandBatch,
    changed: &mut dyn FnMut(&Command, &[u64], Names),
) -> Result<Vec<Outcome>, StoreError> {
    migrate(txn)?;
    let mut batch = Batch::new(txn, entry.time_ns, entry.log_time_ns, copy_on_write::before_write)?;
    let mut outcomes = Vec::with_capacity(entry.commands.len());
    for command in &entry.commands {
        outcomes.push(run(&mut batch, command)?);
        let inodes = batch.end_command();
        if !inodes.is_empty() {
            changed(command, &inodes, std::mem::take(&mut batch.changed_names));
        }
    }
    batch.finish()?;
    Ok(outcomes)
}

fn run(batch: &mut Batch, command: &Command) -> Result<Outcome, StoreError> {
    if command.session == 0 {
        return perform(batch, command, None);
    }
    match session::seen(batch, command)? {
        DedupResult::Settled(outcome) => Ok(outcome),
        DedupResult::New(confinement) => {
            let outcome = match repeated_call::find(batch, command.call)? {
                Some(outcome) => outcome,
                None => perform(batch, command, confinement)?,
            };
            // A command that met a delegation is retried, so its outcome is not recorded.
            if !delegation::must_wait(&outcome) {
                session::remember(batch, command, &outcome)?;
            }
            Ok(outcome)
        }
    }
}

fn perform(
    batch: &mut Batch,
    command: &Command,
    confinement: Option<Confinement>,
) -> Result<Outcome, StoreError> {
    batch.caller_session = (command.session != 0).then_some(command.session);
    batch.caller_uid = batch.caller_session.map(|_| command.cred.as_ref().map_or(u32::MAX, |cred| cred.uid));
    batch.lapsed_sessions.clone_from(&command.lapsed_sessions);
    batch.confinement = confinement;
    operation::attempt(batch, |batch| dispatch(batch, command))
}

fn no_operation() -> Error {
    ErrorCode::Malformed.because("the request has no operation")
}

/// Whether this is the outcome of a command without an operation.
pub fn is_without_operation(outcome: &Outcome) -> bool {
    matches!(&outcome.result, Some(outcome::Result::Error(error)) if *error == no_operation().into())
}

fn dispatch(batch: &mut Batch, command: &Command) -> ApplyResult<outcome::Result> {
    let nobody = Cred { uid: u32::MAX, gid: u32::MAX, groups: Vec::new() };
    let cred = command.cred.as_ref().unwrap_or(&nobody);
    let session = command.session;
    let Some(op) = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) else {
        return Err(no_operation().into());
    };
    confinement::admit_mutation(batch, cred, op)?;
    if let Op::InitializeCluster(request) = op {
        return initialize_cluster(batch, request);
    }
    if batch.meta.cluster_id.is_empty() {
        return Err(ErrorCode::Unavailable.because("the cluster is not formed yet").into());
    }
    match op {
        Op::OpenSession(request) => session::begin(batch, request),
        Op::ExpireSession(request) if session == 0 => {
            delegated_ops::recover(batch, request.session, &request.commits)?;
            session::pass_to_successor(batch, request.session, request.successor)?;
            session::end(batch, request.session)
        }
        Op::RevokeState(request) if session == 0 => {
            let recovered = delegated_ops::recover(batch, request.session, &request.commits)?;
            revocation::revoke(batch, request, recovered)
        }
        Op::RegisterDatanode(request) if session == 0 => datanode::register(batch, request),
        Op::SetDatanodeState(request) if session == 0 => datanode::set_state(batch, request),
        Op::AddReplica(request) if session == 0 => chunk::add_replica(batch, request),
        Op::MarkReplicaForDeletion(request) if session == 0 => {
            chunk::mark_replica_for_deletion(batch, request)
        }
        Op::ReplicaDeleted(request) if session == 0 => chunk::replica_deleted(batch, request),
        Op::PurgeChunk(request) if session == 0 => {
            backup_hold::before_purge(batch, request.chunk)?;
            chunk::purge(batch, request)
        }
        Op::Seal(request) if session == 0 && batch.meta.feature_level >= LEVEL_0_2 => {
            chunk::seal_tail(batch, request)
        }
        Op::SetChunkDigest(request) if session == 0 => chunk::set_digest(batch, request),
        Op::BeginCompaction(request) if session == 0 => compact::begin(batch, request),
        Op::SwapExtents(request) if session == 0 => compact::swap(batch, request),
        Op::BeginStripe(request) if session == 0 => stripe::begin(batch, request),
        Op::FormStripe(request) if session == 0 => stripe::form(batch, request),
        Op::DissolveStripe(request) if session == 0 => stripe::dissolve(batch, request),
        Op::PurgeTrash(request) if session == 0 => {
            trash::purge::items::purge_due(batch, &[request.item], false)
        }
        Op::FreeTrash(request) if session == 0 => trash::purge::items::free(batch, request),
        Op::ExpireRemoved(request) if session == 0 => trash::purge::names::expire(batch, request),
        Op::PurgeSnapshot(request) if session == 0 => snapshot::purge::purge(batch, request.seq),
        Op::ReduceBacklogs(request) if session == 0 => backlog::reduce(batch, &request.inodes),
        Op::RunSchedule(request) if session == 0 => schedule::run(batch, request),
        Op::RecordBackup(request) if session == 0 => backup_hold::record(batch, request),
        Op::ReviewPolicy(request) if session == 0 => policy::review(batch, request),
        Op::RecordClasses(request) if session == 0 => classes::record(batch, request),
        Op::RecordRollback(request) if session == 0 => restore::record_rollback(batch, request.chunk),
        Op::SettleChunk(request) if session == 0 => restore::settle(batch, request),
        Op::RecordEvents(request) if session == 0 => events::observe(batch, request),
        Op::Open(request) if session == 0 && batch.meta.feature_level >= LEVEL_0_3 => {
            removed_files::charge_open(batch, request.inode)
        }
        Op::Close(request) if session == 0 => open::close(batch, session, &request.inodes),
        Op::RaiseFeatureLevel(request) if session == 0 => {
            batch.meta.feature_level = batch.meta.feature_level.max(request.level);
            // For a new cluster these are the whole indexes.
            snapshot::history_index::extend(batch)?;
            extend_indexes(batch)
        }
        Op::ChangeAuthority(request) if session == 0 => crate::authority::change(batch, request),
        Op::IndexChunks(_) if session == 0 => extend_indexes(batch),
        Op::ForgetDatanode(request) if session == 0 => forgetting::forget(batch, request),
        _ if session == 0 => Err(ErrorCode::SessionExpired.because("this needs a session").into()),
        Op::ApplyDelegatedOps(request) => delegated_ops::series(batch, cred, session, request),
        _ => operation::operate(batch, cred, session, op),
    }
}

/// Takes a step in deriving what a state lacks because it was made at a lower feature level.
fn extend_indexes(batch: &mut Batch) -> ApplyResult<outcome::Result> {
    snapshot::kept_refs::extend(batch)?;
    owners::totals::step(batch)?;
    chunk_index::step(batch)
}

/// Initializes the cluster, as its first command. Later ones only set the secret, if there is none yet.
fn initialize_cluster(batch: &mut Batch, request: &InitializeCluster) -> ApplyResult<outcome::Result> {
    if batch.meta.secret.is_empty() {
        batch.meta.secret = request.secret.clone();
    }
    if !batch.meta.cluster_id.is_empty() {
        return Ok(NOTHING);
    }
    let chunk_size = if request.chunk_size == 0 { CHUNK_SIZE } else { request.chunk_size };
    let replication =
        if request.default_replication == 0 { DEFAULT_REPLICATION } else { request.default_replication };
    if request.cluster_id.is_empty() || chunk_size > MAX_CHUNK_SIZE || replication > MAX_REPLICATION {
        return Err(ErrorCode::Invalid.because("the cluster's settings").into());
    }
    batch.meta.cluster_id = request.cluster_id.clone();
    batch.meta.chunk_size = chunk_size;
    batch.meta.default_replication = replication;
    batch.meta.next_inode = ROOT_INODE + 1;
    batch.meta.next_chunk = 1;
    batch.meta.next_session = 1;
    batch.meta.next_node = 1;
    batch.meta.directories = 1;
    batch.meta.usage_indexed = true;
    let root = Inode {
        kind: FileKind::Directory.into(),
        mode: 0o755,
        uid: request.uid,
        gid: request.gid,
        nlink: 2,
        atime_ns: batch.date,
        mtime_ns: batch.date,
        ctime_ns: batch.date,
        version: 1,
        parent: ROOT_INODE,
        ..Inode::default()
    };
    batch.set_inode(ROOT_INODE, &root);
    batch.set_record(Table::DirUsage, &key::one(ROOT_INODE), &dir_usage::root());
    Ok(NOTHING)
}
