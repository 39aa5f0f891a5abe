//! Raft snapshots: their content, their metadata, and how they are installed in the store.
//!
//! The store is itself persistent, so no snapshot file is kept. To build a snapshot, the namenode makes the
//! store durable and reports the last applied entry to the Raft library, and the log is purged up to there at most
//! (`retention.rs`). To send a snapshot, it streams a view of the store; only the receiver writes a file.

use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_host::blocking::run_blocking;
use cairn_host::disk::{Access, Reader, SharedDisk};
use cairn_metadata::store::{Store, StoreError, Table, Txn, View};
use openraft::type_config::alias::SnapshotOf;
use openraft::{LogIdOptionExt, RaftSnapshotBuilder};
use serde::Serialize;

use super::retention::Retention;
use super::types::{LogId, SnapshotMeta, StoredMembership, Types};
use super::wire;
use crate::store::{RedbStore, snapshot_format};

/// Key of the last applied log id in [`Table::Raft`].
pub const APPLIED: &[u8] = b"applied";
/// Key of the last applied membership.
const MEMBERSHIP: &[u8] = b"membership";
/// Key of the highest namenode id of all memberships so far.
pub const HIGHEST_ID: &[u8] = b"highest_id";

/// The content of a snapshot.
pub enum Content {
    /// A view of this namenode's store, to be sent.
    View(Box<dyn View + Send>),
    /// A received and verified stream; the file is removed with the value.
    File(Received),
}

/// A snapshot received into a file.
#[derive(Debug)]
pub struct Received {
    disk: SharedDisk,
    path: PathBuf,
}

impl Drop for Received {
    fn drop(&mut self) {
        if let Err(error) = self.disk.remove(&self.path).and(self.disk.remove(&Received::note_of(&self.path)))
        {
            tracing::warn!(%error, path = %self.path.display(), "cannot remove a received snapshot");
        }
    }
}

impl Received {
    /// Wraps the existing file at `path`.
    pub fn new(disk: SharedDisk, path: PathBuf) -> Received {
        Received { disk, path }
    }

    /// Returns the path of the note that says how much of the file at `path` is synced.
    pub fn note_of(path: &Path) -> PathBuf {
        path.with_extension("synced")
    }

    /// Returns a reader of the file, from its start.
    pub fn read(&self) -> Result<impl io::Read + use<>, StoreError> {
        let file = self.disk.open(&self.path, Access::Read);
        let file = file.map_err(|error| StoreError::Engine(error.to_string()))?;
        Ok(BufReader::with_capacity(1 << 20, Reader::new(file)))
    }
}

/// A snapshot with its metadata.
pub type Snapshot = SnapshotOf<Types, Content>;

/// Wraps a store error for the Raft library.
pub fn other(error: StoreError) -> io::Error {
    io::Error::other(error)
}

fn damaged(key: &[u8]) -> StoreError {
    StoreError::Damaged(format!("the Raft record {}", String::from_utf8_lossy(key)))
}

fn decode<T: serde::de::DeserializeOwned>(view: &dyn View, key: &[u8]) -> Result<Option<T>, StoreError> {
    let bytes = view.get(Table::Raft, key)?;
    bytes.map(|bytes| wire::decode(&bytes).map_err(|_| damaged(key))).transpose()
}

/// Writes a record of [`Table::Raft`].
pub fn put(txn: &mut dyn Txn, key: &[u8], value: &impl Serialize) -> Result<(), StoreError> {
    txn.put(Table::Raft, key, &wire::encode(value))
}

/// Writes the last applied membership.
pub fn put_membership(txn: &mut dyn Txn, membership: &StoredMembership) -> Result<(), StoreError> {
    put(txn, MEMBERSHIP, &wire::StoredMembership::from(membership))
}

/// Returns the metadata of a snapshot of this store: the last applied entry and membership.
pub fn describe(view: &dyn View) -> Result<SnapshotMeta, StoreError> {
    let last_log_id = decode::<wire::LogId>(view, APPLIED)?.map(LogId::from);
    let membership = decode::<wire::StoredMembership>(view, MEMBERSHIP)?.map(StoredMembership::try_from);
    let last_membership = membership.transpose().map_err(|_| damaged(MEMBERSHIP))?.unwrap_or_default();
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Returns the highest namenode id ever used, or 0 before the first membership.
pub fn highest_id(view: &dyn View) -> Result<u64, StoreError> {
    Ok(decode(view, HIGHEST_ID)?.unwrap_or(0))
}

/// Returns a snapshot of the applied state.
pub fn current(store: &RedbStore) -> Result<Snapshot, StoreError> {
    let view = store.snapshot()?;
    let meta = describe(&*view)?;
    Ok(Snapshot { meta, snapshot: Content::View(view) })
}

/// Builds snapshots of a store.
pub struct Builder(pub Arc<RedbStore>, pub Retention);

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Content;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (store, retention) = (self.0.clone(), self.1.clone());
        let build = move || {
            // Taken before the checkpoint: the log may be purged up to the view, so it must be durable.
            let snapshot = current(&store)?;
            store.checkpoint()?;
            retention.record_snapshot(snapshot.meta.last_log_id.next_index());
            Ok(snapshot)
        };
        run_blocking(self.0.disk(), build).await.map_err(io::Error::other)?.map_err(other)
    }
}

/// Replaces the content of the store by a received snapshot.
pub async fn install(store: Arc<RedbStore>, meta: SnapshotMeta, content: Content) -> io::Result<()> {
    let Content::File(received) = content else {
        return Err(io::Error::other("only a received snapshot can be installed"));
    };
    let disk = store.disk().clone();
    let work = move || {
        let content = received.read()?;
        store.replace(|fresh| {
            snapshot_format::load(fresh, content)?;
            let mut found = SnapshotMeta::default();
            let mut body = |view: &dyn View| {
                found = describe(view)?;
                Ok(())
            };
            fresh.read(&mut body)?;
            if found != meta {
                return Err(StoreError::Damaged(format!("a snapshot said to be {meta} is {found}")));
            }
            Ok(())
        })
    };
    run_blocking(&disk, work).await.map_err(io::Error::other)?.map_err(other)
}
