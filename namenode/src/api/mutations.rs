//! The leader's part of clients' mutations: checks before the log, and what follows from their outcomes.

use std::sync::Arc;

use cairn_host::trace::RequestId;
use cairn_metadata::removed_files::Shortage;
use cairn_metadata::store::Store;
use cairn_metadata::{Confinement, portion_recalls};
use cairn_proto::control::reply;
use cairn_proto::fs::{self, Command, Outcome, mutation, outcome};
use cairn_proto::{DelegationConflict, Error, ErrorCode, safe_mode};

use crate::api::audit::AuditEntry;
use crate::api::auth::no_rights;
use crate::api::reply_queue::ReplySlot;
use crate::api::{full_disk, policies, queries};
use crate::leader::commit_barrier::{self, Return, Scope};
use crate::leader::inode_leases::InodeLeases;
use crate::leader::lapses::Need;
use crate::leader::recalls::Recalls;
use crate::leader::{open_recalls, revocation};
use crate::membership::apply_backlog;
use crate::membership::member::Member;
use crate::store::RedbStore;

/// Maximum number of sessions whose claims give way to one command. It bounds the size of the log's entries.
const MAX_LAPSED_SESSIONS: usize = 256;

/// What a call says beside its command.
#[derive(Clone, Copy)]
pub struct CallHeader {
    pub request: RequestId,
    pub id: u64,
    /// The client wants a lease on the file that it creates.
    pub lease: bool,
}

/// Proposes a command once the leader has done its part; its reply uses `slot`.
pub async fn change(
    member: &Arc<Member>,
    recalls: &Arc<Recalls>,
    call @ CallHeader { id, .. }: CallHeader,
    mut command: Command,
    slot: ReplySlot,
) {
    let is_rejected = |op: &mutation::Op| {
        member.replication.is_in_safe_mode() && safe_mode::is_rejected(op) && !is_for_revocation(op)
    };
    if command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()).is_some_and(is_rejected) {
        return slot.reject(id, safe_mode::error());
    }
    if let Some(mutation) = &command.mutation
        && let Err(error) = policies::check(member, mutation)
    {
        return slot.reject(id, error);
    }
    if let Some(mutation::Op::Allocate(allocate)) =
        command.mutation.as_mut().and_then(|mutation| mutation.op.as_mut())
        && let Err(error) = choose_targets(member, allocate)
    {
        if allocate.is_owed && error.code == ErrorCode::NoSpace {
            member.sessions.excuse(command.session);
        }
        return slot.reject(id, error);
    }
    let Some(mutation::Op::CreateSnapshot(snapshot)) =
        command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref())
    else {
        return propose(member, recalls, call, command, slot).await;
    };
    let scope = Scope::Tree(command.cred.clone().unwrap_or_else(no_rights), snapshot.at.clone());
    let (member, recalls) = (Arc::clone(member), Arc::clone(recalls));
    // A task of its own: the commits that the snapshot waits for may come on this stream.
    tokio::spawn(async move {
        match commit_barrier::pass(&member, &recalls, scope).await {
            Ok(()) => propose(&member, &recalls, call, command, slot).await,
            Err(error) => slot.reject(id, error),
        }
    });
}

/// Whether a mutation only changes the table of users or removes an access key. An incident is a reason for safe mode.
fn is_for_revocation(op: &mutation::Op) -> bool {
    use cairn_proto::credentials::{USER_TABLE, access_key_id};
    use mutation::Op;
    match op {
        Op::SetXattr(fs::SetXattr { name, .. }) | Op::RemoveXattr(fs::RemoveXattr { name, .. }) => {
            name.starts_with(USER_TABLE)
        }
        Op::Unlink(request) => request.at.as_ref().and_then(access_key_id).is_some(),
        Op::Transaction(all) => {
            all.mutations.iter().all(|one| one.op.as_ref().is_some_and(is_for_revocation))
        }
        _ => false,
    }
}

/// Refuses a snapshot outside of a caller's directory before its barrier would disturb the writers there.
pub fn check_reach(
    member: &Member,
    confinement: Option<&Confinement>,
    command: &Command,
) -> Result<(), Error> {
    let op = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
    let (Some(confinement), Some(mutation::Op::CreateSnapshot(snapshot))) = (confinement, op) else {
        return Ok(());
    };
    let stat = fs::Query {
        op: Some(fs::query::Op::Stat(fs::Stat {
            at: snapshot.at.clone(),
            follow: true,
            skips_buffered: false,
        })),
    };
    let cred = command.cred.clone().unwrap_or_else(no_rights);
    let answer = member
        .view(|view| cairn_metadata::answer_confined(view, command.session, confinement, &cred, &stat))?;
    match answer.result {
        Some(fs::answer::Result::Error(error)) if error.code == ErrorCode::PermissionDenied as u32 => {
            Err(error.into())
        }
        _ => Ok(()),
    }
}

/// Queues a command for the log, and replies with its outcome.
async fn propose(
    member: &Member,
    recalls: &Arc<Recalls>,
    CallHeader { request, id, lease }: CallHeader,
    mut command: Command,
    mut slot: ReplySlot,
) {
    let leases = member.leases.clone();
    let number = (command.session, command.seq);
    let op = command.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
    if op.is_some_and(apply_backlog::is_slowed) {
        slot.delay(member.change_delay());
    }
    let sealed = match op {
        Some(mutation::Op::Seal(seal)) => Some(seal.chunk),
        _ => None,
    };
    let audit = member.audit.then(|| AuditEntry::of(&command)).flatten();
    let audit = audit.map(|entry| (entry, member.store.clone()));
    let may_unlink = op.is_some_and(may_unlink);
    let open_files = member.open_files.clone();
    let ends = matches!(op, Some(mutation::Op::ApplyDelegatedOps(_) | mutation::Op::CloseSession(_)));
    let (returned, portions) = match op {
        Some(mutation::Op::ApplyDelegatedOps(series)) => {
            (Return::of(command.session, series), open_recalls::portions_in(command.session, series))
        }
        Some(mutation::Op::ReserveQuota(request)) => {
            let key = DelegationConflict::reservation_key(request.quota);
            (None, vec![DelegationConflict::with_portion(command.session, key)])
        }
        _ => (None, Vec::new()),
    };
    let returned = returned.map(|returned| (returned, member.commit_barrier.clone()));
    let (replication, store) = (member.replication.clone(), member.store.clone());
    let changes_setting = matches!(op, Some(mutation::Op::ChangeSetting(_)));
    let limits_user = matches!(op, Some(mutation::Op::SetUserLimit(_))).then(|| member.users.clone());
    let allocating = matches!(op, Some(mutation::Op::Allocate(_))).then_some(command.session);
    command.lapsed_sessions = member.sessions.lapsed();
    command.lapsed_sessions.truncate(MAX_LAPSED_SESSIONS);
    full_disk::withhold(member, recalls, &mut command);
    let (recalls, sessions) = (Arc::clone(recalls), member.sessions.clone());
    let on_outcome = move |result: Result<Outcome, Error>| match result {
        Ok(mut outcome) => {
            full_disk::explain(&mut outcome);
            if let Some(session) = allocating {
                replication.capabilities().sign_outcome(&mut outcome, session);
            }
            if let Some(outcome::Result::DelegatedOps(_) | outcome::Result::Portion(_)) = &outcome.result {
                portions.into_iter().for_each(|portion| sessions.answered(portion));
            }
            if conflict_in(&outcome).is_none()
                && !matches!(outcome.result, Some(outcome::Result::Revocations(_)))
            {
                log_change(audit, &outcome);
            }
            if let Some(met) = conflict_in(&outcome).or_else(|| conflict_in_series(&outcome)) {
                if let Some(limit) = DelegationConflict::recalled_portion(met.directory) {
                    // A session that has only claims gets no recall.
                    sessions.revoke(met.session, Need::Reservation(limit));
                }
                for conflict in all_conflicts(&store, met) {
                    recalls.resolve(conflict, &sessions, &replication);
                }
            }
            if ends {
                recalls.changed();
            }
            if let (Some((returned, barrier)), Some(outcome::Result::DelegatedOps(_))) =
                (returned, &outcome.result)
            {
                sessions.returned(returned.session, &returned.directories);
                barrier.applied(returned);
            }
            if changes_setting {
                replication.settings_changed();
            }
            if let Some(users) = limits_user {
                users.limits_changed();
            }
            if let Some(error) = revocation::quota_error(&outcome)
                && !sessions.lapsed().is_empty()
            {
                // A store that fails stops the namenode at the next request.
                let _ = store.read(&mut |view| {
                    open_files
                        .free_quota(view, &sessions, Shortage::Rejected(error.quota_directory))
                        .map(drop)
                });
            }
            if may_unlink {
                open_files.unlinked();
            }
            if let Some(chunk) = sealed {
                replication.recheck_chunk(chunk);
            }
            let send = move |leases: &InodeLeases| {
                let lease =
                    lease.then(|| queries::lease_new_file(leases, &*store, number.0, &outcome)).flatten();
                slot.send(id, reply::Result::Outcome(outcome), lease);
            };
            if !leases.must_wait(number) {
                return send(&leases);
            }
            tokio::spawn(async move {
                leases.until_known(number).await;
                send(&leases);
            });
        }
        Err(error) => slot.reject(id, error),
    };
    member.proposer.submit(request, command, Box::new(on_outcome)).await;
}

/// Logs a change that has its outcome. A store that fails stops the namenode at the next request.
fn log_change(audit: Option<(AuditEntry, Arc<RedbStore>)>, outcome: &Outcome) {
    let Some((entry, store)) = audit else { return };
    let _ = store.read(&mut |view| {
        entry.log(view, outcome);
        Ok(())
    });
}

/// Whether a mutation usually removes the last name of a file. The leader finds the files that others remove, too.
fn may_unlink(op: &mutation::Op) -> bool {
    use mutation::Op;
    match op {
        Op::ApplyDelegatedOps(series) => {
            series.ops.iter().filter_map(|op| op.mutation.as_ref()?.op.as_ref()).any(may_unlink)
        }
        _ => matches!(
            op,
            Op::Unlink(_) | Op::Rename(_) | Op::PurgeTrash(_) | Op::RemoveTree(_) | Op::Transaction(_)
        ),
    }
}

fn choose_targets(member: &Member, request: &mut fs::AllocateChunk) -> Result<(), Error> {
    request.targets.clear();
    request.targets = match member.replication.choose_targets(request, member.default_replication()?) {
        Err(error)
            if error.code == ErrorCode::NoSpace
                && member.view(|view| member.open_files.free_disks(view, &member.sessions))? =>
        {
            return Err(
                ErrorCode::Unavailable.because("space is being freed: removed files are being deleted")
            );
        }
        chosen => chosen?,
    };
    Ok(())
}

fn conflict_in(outcome: &Outcome) -> Option<DelegationConflict> {
    match &outcome.result {
        Some(outcome::Result::Error(error)) => error.delegation,
        _ => None,
    }
}

/// Returns all that a change waits for: a conflict with a portion stands for all portions of its limit. A store that fails
/// stops the namenode at the next request.
fn all_conflicts(store: &RedbStore, met: DelegationConflict) -> Vec<DelegationConflict> {
    let Some(limit) = DelegationConflict::recalled_portion(met.directory) else { return vec![met] };
    let mut all = Vec::new();
    let _ = store.read(&mut |view| {
        all = portion_recalls(view, limit)?;
        Ok(())
    });
    all
}

/// Returns the portion of a quota that a commit among delegated operations has met. Its client sends it again.
fn conflict_in_series(outcome: &Outcome) -> Option<DelegationConflict> {
    let Some(outcome::Result::DelegatedOps(done)) = &outcome.result else { return None };
    done.outcomes.iter().filter_map(conflict_in).find(|conflict| conflict.tail_chunk == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_among_delegated_operations_wakes_the_deletion_of_files() {
        let series = |op| {
            let op = fs::DelegatedOp { mutation: Some(fs::Mutation { op: Some(op) }), ..Default::default() };
            mutation::Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops: vec![op], last: 1 })
        };
        assert!(may_unlink(&series(mutation::Op::Unlink(fs::Unlink::default()))));
        assert!(!may_unlink(&series(mutation::Op::Commit(fs::CommitExtents::default()))));
    }
}
