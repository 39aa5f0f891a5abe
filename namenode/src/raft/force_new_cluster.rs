//! Starts a new group with one member from the data of a lost group.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use cairn_metadata::store::{Store, StoreError, Txn, View};
use futures::executor::block_on;
use openraft::storage::RaftLogStorage;
use openraft::{BasicNode, Membership};

use super::log_storage::{LogStorage, flushed};
use super::snapshot::{self, HIGHEST_ID, put, put_membership};
use super::state_machine;
use super::types::{StoredMembership, Vote, log_id, position, to_entry};
use crate::leader::inode_leases::InodeLeases;
use crate::log::{Log, Position};
use crate::membership::features::RequiredLevel;
use crate::store::RedbStore;

/// Number of terms to skip, as the lost group may have used them after its data was copied.
const SKIPPED_TERMS: u64 = 1_000_000;
/// Bytes of log entries that are applied in one transaction.
const REPLAY_BYTES: usize = 4 << 20;

/// The group as a store has it.
#[derive(Debug)]
pub struct StoredGroup {
    /// The addresses of the members, by their ids.
    pub members: BTreeMap<u64, String>,
    /// The last entry in the store.
    pub applied: Position,
}

impl StoredGroup {
    /// Reads the group.
    pub fn of(view: &dyn View) -> Result<StoredGroup, StoreError> {
        let meta = snapshot::describe(view)?;
        let applied =
            meta.last_log_id.ok_or_else(|| StoreError::Damaged("it has no entry of a log".into()))?;
        let members = meta.last_membership.nodes().map(|(&id, node)| (id, node.addr.clone())).collect();
        Ok(StoredGroup { members, applied: position(&applied) })
    }
}

/// Applies all entries of `log` that `store`, which is in the directory `dir`, lacks: also those that are not committed.
pub fn apply_whole_log(store: &RedbStore, log: &Log, dir: &Path) -> Result<(), StoreError> {
    let unreadable = |error: io::Error| StoreError::Damaged(format!("reading the log: {error}"));
    let (leases, level) = (InodeLeases::default(), RequiredLevel::new(store.disk().clone(), dir.into()));
    let mut next = snapshot::describe(&*store.snapshot()?)?.last_log_id.map_or(0, |last| last.index() + 1);
    let end = log.last().map_or(0, |last| last.index + 1);
    while next < end {
        let records = log.read(next..end, REPLAY_BYTES).map_err(unreadable)?;
        if records.first().is_none_or(|first| first.at.index != next) {
            return Err(StoreError::Damaged(format!("neither it nor the log has entry {next}")));
        }
        let entries: Vec<_> = records.iter().map(to_entry).collect::<Result<_, _>>().map_err(unreadable)?;
        state_machine::apply(store, &entries, &leases, &level, None)?;
        next += entries.len() as u64;
    }
    Ok(())
}

/// Turns the data of a store into that of a group whose only member is at `address`, under a new id.
pub fn force_new_cluster(txn: &mut dyn Txn, address: &str) -> Result<(), StoreError> {
    let applied = log_id(StoredGroup::of(txn)?.applied);
    let id = snapshot::highest_id(txn)? + 1;
    let nodes = BTreeMap::from([(id, BasicNode::new(address))]);
    let membership = Membership::new(vec![BTreeSet::from([id])], nodes);
    let membership = membership.map_err(|error| StoreError::Engine(error.to_string()))?;
    put(txn, HIGHEST_ID, &id)?;
    put_membership(txn, &StoredMembership::new(Some(applied), membership))
}

/// Initializes the empty log of the member `id`. It begins after the entry `applied`, and its terms are later than all
/// terms of the lost group.
pub fn begin_log(log: &Log, id: u64, applied: Position) -> io::Result<()> {
    let mut storage = LogStorage(log.clone());
    block_on(async {
        storage.save_vote(&Vote::new(applied.term + SKIPPED_TERMS, id)).await?;
        flushed(|done| log.purge(applied, done)).await
    })
}
