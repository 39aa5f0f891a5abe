//! Advisory locks on files, and their conflicts.
//!
//! A lock belongs to an owner of a session and is of one of two kinds that do not conflict with each other.
//! No command waits: a lock is granted, or the outcome names a conflicting one. All locks of a session are
//! released when it ends, after its chunks are sealed: the next holder then sees everything that the last one
//! could ever commit.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cairn_proto::fs::{FileKind, GetLock, LockConflict, LockKind, LockMode, LockRange, SetLock, outcome};
use cairn_proto::limits::{MAX_FILE_LOCKS, MAX_SESSION_LOCKS};
use cairn_proto::snapshot::is_inside;
use cairn_proto::store::{Inode, Locks};
use cairn_proto::{ErrorCode, lock};

use crate::data::tail;
use crate::error::ApplyResult;
use crate::levels::WRITER_LOCKS;
use crate::sessions::delegation;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Holder of locks, whose own locks do not conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LockOwner {
    session: u64,
    owner: u64,
    kind: LockKind,
}

impl LockOwner {
    fn key(self, inode: u64) -> [u8; 32] {
        key::lock(inode, self.session, self.owner, self.kind as u64)
    }

    fn of_key(key: &[u8]) -> Option<LockOwner> {
        let kind = i32::try_from(key::number(key, 3)?).ok()?;
        let kind = LockKind::try_from(kind).ok()?;
        Some(LockOwner { session: key::number(key, 1)?, owner: key::number(key, 2)?, kind })
    }
}

/// Returns the number of locked ranges of a session.
pub(crate) fn of_session(view: &dyn View, session: u64) -> Result<u64, StoreError> {
    count(view, &key::one(session))
}

/// Acquires, changes or releases a lock. Fails without any effect only if the lock is malformed or exceeds
/// a limit.
pub(crate) fn set(batch: &mut Batch, session: u64, request: &SetLock) -> ApplyResult<outcome::Result> {
    let (holder, mut range) = parse_request(session, request.owner, request.kind(), request.range)?;
    if is_inside(request.inode) {
        return Err(ErrorCode::ReadOnly.because("files in a snapshot cannot be locked").into());
    }
    let inode = batch.inode(request.inode)?;
    delegation::check_file(batch, request.inode, &inode)?;
    tail::check(batch, &inode)?;
    if inode.kind() != FileKind::File {
        return Err(ErrorCode::Invalid
            .because(format!("inode {} is not a regular file", request.inode))
            .into());
    }
    let mut held = on_file(batch, request.inode)?;
    let replaced = replaced_by(batch, request, holder, &mut held);
    let own = held.iter().find(|(other, _)| *other == holder).map(|(_, own)| own.as_slice());
    let mut own = own.unwrap_or_default();
    if holder.kind == LockKind::Flock {
        (range.start, range.end) = (0, lock::END_OF_FILE);
        if own.first().is_some_and(|own| own.mode == range.mode) {
            return Ok(granted(request.inode, &inode));
        }
        // A lock in another mode is a new one: the old one is released first, and stays released if there is
        // a conflict.
        if !own.is_empty() {
            keep(batch, request.inode, holder, own.len(), &[])?;
            own = &[];
        }
    }
    if let Some(conflict) = first_conflict(&held, holder, &range) {
        return Ok(outcome::Result::Lock(conflict));
    }
    let left = lock::set_range(own, &range);
    if left.len() > own.len() {
        let others: usize =
            held.iter().filter(|(other, _)| *other != holder).map(|(_, held)| held.len()).sum();
        let more = (left.len() - own.len()) as u64;
        if (others + left.len()) as u64 > MAX_FILE_LOCKS
            || count(batch, &key::one(session))? + more > MAX_SESSION_LOCKS
        {
            return Err(ErrorCode::TooManyLocks.because(format!("inode {}", request.inode)).into());
        }
    }
    if let Some((other, ranges)) = replaced {
        keep(batch, request.inode, other, ranges.len(), &[])?;
    }
    keep(batch, request.inode, holder, own.len(), &left)?;
    if range.mode() != LockMode::Unlocked {
        note_locker(batch, request.inode, &inode);
    }
    Ok(granted(request.inode, &inode))
}

/// The holder of a lock relies on what it reads, so a lapsed session must not change the file afterwards.
fn note_locker(batch: &mut Batch, id: u64, file: &Inode) {
    let mut locked = file.clone();
    batch.note_author(&mut locked);
    if locked.last_change != file.last_change {
        batch.without_copy_on_write(|batch| batch.set_inode(id, &locked));
    }
}

/// Takes the holder out of `held` that loses its lock to the new one.
fn replaced_by(
    batch: &Batch,
    request: &SetLock,
    holder: LockOwner,
    held: &mut Vec<(LockOwner, Vec<LockRange>)>,
) -> Option<(LockOwner, Vec<LockRange>)> {
    let replaced = request.replaces.filter(|_| batch.meta.feature_level >= WRITER_LOCKS)?;
    let other = LockOwner { session: replaced.session, owner: replaced.owner, kind: holder.kind };
    let at = held.iter().position(|(found, _)| *found == other && other != holder)?;
    Some(held.swap_remove(at))
}

/// Locks a file that was just created, as a whole.
pub(crate) fn lock_new(batch: &mut Batch, session: u64, inode: u64, owner: u64) -> ApplyResult<()> {
    if count(batch, &key::one(session))? >= MAX_SESSION_LOCKS {
        return Err(ErrorCode::TooManyLocks.because(format!("session {session}")).into());
    }
    let range = LockRange {
        start: 0,
        end: lock::END_OF_FILE,
        mode: LockMode::Exclusive.into(),
        ..Default::default()
    };
    keep(batch, inode, LockOwner { session, owner, kind: LockKind::Flock }, 0, &[range])
}

/// Returns an error unless a session has a file locked as a whole.
pub(crate) fn require_locked(view: &dyn View, session: u64, inode: u64, owner: u64) -> ApplyResult<()> {
    let holder = LockOwner { session, owner, kind: LockKind::Flock };
    let held = view.get(Table::Lock, &holder.key(inode))?;
    let held = held.map(|value| records::decode::<Locks>(Table::Lock, &value)).transpose()?;
    let is_exclusive = |range: &LockRange| range.mode() == LockMode::Exclusive;
    match held.is_some_and(|held| held.ranges.iter().any(is_exclusive)) {
        true => Ok(()),
        false => Err(ErrorCode::Busy
            .because(format!("inode {inode}: its lock has passed to another writer"))
            .into()),
    }
}

/// Returns the outcome of a granted lock, with attributes that the new holder may rely on to be current.
fn granted(id: u64, inode: &Inode) -> outcome::Result {
    outcome::Result::Lock(LockConflict { attr: Some(records::attr(id, inode)), ..LockConflict::default() })
}

/// Returns a lock that conflicts with the requested one.
pub(crate) fn conflict(view: &dyn View, request: &GetLock) -> ApplyResult<LockConflict> {
    let (holder, mut range) = parse_request(request.session, request.owner, request.kind(), request.range)?;
    if is_inside(request.inode) {
        return Ok(LockConflict::default());
    }
    if records::inode(view, request.inode)?.is_none() {
        return Err(ErrorCode::Stale.because(format!("inode {}", request.inode)).into());
    }
    if holder.kind == LockKind::Flock {
        (range.start, range.end) = (0, lock::END_OF_FILE);
    }
    Ok(first_conflict(&on_file(view, request.inode)?, holder, &range).unwrap_or_default())
}

/// Whether another session has a lock on a file.
pub(crate) fn is_locked_by_other(view: &dyn View, session: u64, inode: u64) -> Result<bool, StoreError> {
    Ok(on_file(view, inode)?.iter().any(|(holder, _)| holder.session != session))
}

/// Releases the ranges of a session that conflict with the request of another, and returns them.
pub(crate) fn take_conflicting(
    batch: &mut Batch,
    session: u64,
    wanted: &GetLock,
) -> ApplyResult<Vec<GetLock>> {
    let (inode, kind) = (wanted.inode, wanted.kind());
    let Some(wanted) = wanted.range else { return Ok(Vec::new()) };
    let conflicts = |held: &LockRange| match kind {
        LockKind::Flock => lock::conflict(held, &LockRange { start: 0, end: lock::END_OF_FILE, ..wanted }),
        _ => lock::conflict(held, &wanted),
    };

    let mut taken = Vec::new();
    for (holder, held) in on_file(batch, inode)? {
        if holder.session == session && holder.kind == kind {
            let (lost, left): (Vec<LockRange>, Vec<LockRange>) = held.iter().copied().partition(conflicts);
            keep(batch, inode, holder, held.len(), &left)?;

            let lock = GetLock { inode, kind: kind.into(), session, owner: holder.owner, range: None };
            taken.extend(lost.into_iter().map(|range| GetLock { range: Some(range), ..lock }));
        }
    }
    Ok(taken)
}

/// Releases all locks of a session.
pub(crate) fn release_all_of(batch: &mut Batch, session: u64) -> ApplyResult<()> {
    for inode in records::seconds(batch, Table::SessionLock, session)? {
        for (holder, _) in on_file(batch, inode)? {
            if holder.session == session {
                batch.remove(Table::Lock, &holder.key(inode));
            }
        }
        batch.remove(Table::SessionLock, &key::two(session, inode));
    }
    batch.remove(Table::SessionLock, &key::one(session));
    Ok(())
}

/// Gives all locks of a session to another, under the same owners. They replace those that an owner has there.
pub(crate) fn pass_all(batch: &mut Batch, from: u64, to: u64) -> ApplyResult<()> {
    for inode in records::seconds(batch, Table::SessionLock, from)? {
        let held = on_file(batch, inode)?;
        for (old, ranges) in held.iter().filter(|(holder, _)| holder.session == from) {
            let new = LockOwner { session: to, ..*old };
            let replaced = held.iter().find(|(holder, _)| *holder == new).map_or(0, |(_, own)| own.len());
            keep(batch, inode, *old, ranges.len(), &[])?;
            keep(batch, inode, new, replaced, ranges)?;
        }
    }
    Ok(())
}

/// Releases all locks on a file that is deleted.
pub(crate) fn release_all_on(batch: &mut Batch, inode: u64) -> ApplyResult<()> {
    for (holder, held) in on_file(batch, inode)? {
        keep(batch, inode, holder, held.len(), &[])?;
    }
    Ok(())
}

fn parse_request(
    session: u64,
    owner: u64,
    kind: LockKind,
    range: Option<LockRange>,
) -> ApplyResult<(LockOwner, LockRange)> {
    let range = range.ok_or_else(|| ErrorCode::Malformed.because("a lock without a range"))?;
    if kind == LockKind::Unspecified {
        return Err(ErrorCode::Malformed.because("a lock of no kind").into());
    }
    lock::validate(&range)?;
    Ok((LockOwner { session, owner, kind }, range))
}

fn first_conflict(
    held: &[(LockOwner, Vec<LockRange>)],
    holder: LockOwner,
    range: &LockRange,
) -> Option<LockConflict> {
    let others = held.iter().filter(|(other, _)| *other != holder && other.kind == holder.kind);
    let mut conflicts = others.flat_map(|(other, held)| {
        held.iter().filter(|held| lock::conflict(held, range)).map(move |held| LockConflict {
            range: Some(*held),
            session: other.session,
            owner: other.owner,
            attr: None,
        })
    });
    conflicts.next()
}

/// Returns all locks on a file, by holder.
fn on_file(view: &dyn View, inode: u64) -> Result<Vec<(LockOwner, Vec<LockRange>)>, StoreError> {
    let mut rows = Vec::new();
    view.scan(Table::Lock, &key::one(inode), &key::after(inode), &mut |at, value| {
        rows.push((at.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    rows.into_iter()
        .map(|(at, value)| {
            let holder = LockOwner::of_key(&at)
                .ok_or_else(|| StoreError::Damaged(format!("a lock on inode {inode} has no holder")))?;
            Ok((holder, records::decode::<Locks>(Table::Lock, &value)?.ranges))
        })
        .collect()
}

/// Stores the locks that a holder has on a file from now on, and counts them.
fn keep(
    batch: &mut Batch,
    inode: u64,
    holder: LockOwner,
    before: usize,
    ranges: &[LockRange],
) -> ApplyResult<()> {
    let at = holder.key(inode);
    match ranges {
        [] if before == 0 => return Ok(()),
        [] => batch.remove(Table::Lock, &at),
        ranges => batch.set_record(Table::Lock, &at, &Locks { ranges: ranges.to_vec() }),
    }
    for at in [key::two(holder.session, inode).as_slice(), &key::one(holder.session)] {
        let counted = (count(batch, at)? + ranges.len() as u64).saturating_sub(before as u64);
        if counted == 0 {
            batch.remove(Table::SessionLock, at);
        } else {
            batch.set(Table::SessionLock, at, counted.to_be_bytes().to_vec());
        }
    }
    Ok(())
}

fn count(view: &dyn View, at: &[u8]) -> Result<u64, StoreError> {
    Ok(view.get(Table::SessionLock, at)?.and_then(|bytes| key::number(&bytes, 0)).unwrap_or(0))
}

/// Reports everything that is wrong with the locks and their counts.
pub(crate) fn check(view: &dyn View, problems: &mut Vec<String>) -> Result<(), StoreError> {
    let mut files = Vec::new();
    view.scan(Table::Lock, &[], &[], &mut |at, _| {
        files.extend(key::number(at, 0));
        ControlFlow::Continue(())
    })?;
    files.dedup();
    let mut counted: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
    for inode in files {
        if records::inode(view, inode)?.is_none_or(|inode| inode.kind() != FileKind::File) {
            problems.push(format!("inode {inode} is locked but is no file"));
        }
        let held = on_file(view, inode)?;
        for (holder, ranges) in &held {
            if records::session(view, holder.session)?.is_none() {
                problems
                    .push(format!("inode {inode} is locked by session {}, which is gone", holder.session));
            }
            if ranges.is_empty() || !lock::are_sound(ranges) {
                problems.push(format!("inode {inode} has locks out of order: {ranges:?}"));
            }
            for range in ranges {
                if first_conflict(&held, *holder, range).is_some() {
                    problems.push(format!("inode {inode} is locked twice at {}", range.start));
                }
            }
            for at in [key::two(holder.session, inode).to_vec(), key::one(holder.session).to_vec()] {
                *counted.entry(at).or_default() += ranges.len() as u64;
            }
        }
    }
    let mut recorded = BTreeMap::new();
    view.scan(Table::SessionLock, &[], &[], &mut |at, value| {
        recorded.insert(at.to_vec(), key::number(value, 0).unwrap_or(0));
        ControlFlow::Continue(())
    })?;
    if recorded != counted {
        problems.push("the counts of locks by session do not match the locks".into());
    }
    Ok(())
}
