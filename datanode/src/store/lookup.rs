//! The replicas that count, in memory: by chunk, and by directory.
//!
//! A replica that a start took from the index is compared with its files before anybody gets it. If they differ, because
//! of damage or because somebody has replaced them, the files are right.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_proto::{ErrorCode, Result};

use super::replica::State;
use super::{ChunkLock, Directory, Replica, ReplicaState, Store, recover};

/// The replica that counts for each chunk. Each directory has the ids of its own, which change under the same lock.
#[derive(Debug)]
pub(super) struct Replicas(BTreeMap<u64, Arc<Replica>>);

impl Replicas {
    /// Takes the replicas that a start has found in `dirs`, one for each chunk.
    pub fn new(replicas: Vec<(u64, Arc<Replica>)>, dirs: &[Arc<Directory>]) -> Replicas {
        let mut chunks = vec![Vec::new(); dirs.len()];
        for (chunk, replica) in &replicas {
            position(dirs, replica).into_iter().for_each(|number| chunks[number].push(*chunk));
        }
        for (dir, chunks) in dirs.iter().zip(chunks) {
            *dir.chunks.write() = chunks.into_iter().collect();
        }
        Replicas(replicas.into_iter().collect())
    }

    pub fn insert(&mut self, replica: Arc<Replica>) {
        self.remove(replica.chunk());
        replica.dir().chunks.write().insert(replica.chunk());
        self.0.insert(replica.chunk(), replica);
    }

    pub fn remove(&mut self, chunk: u64) {
        if let Some(replica) = self.0.remove(&chunk) {
            replica.dir().chunks.write().remove(&chunk);
        }
    }
}

impl std::ops::Deref for Replicas {
    type Target = BTreeMap<u64, Arc<Replica>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

fn position(dirs: &[Arc<Directory>], replica: &Replica) -> Option<usize> {
    dirs.iter().position(|dir| Arc::ptr_eq(dir, replica.dir()))
}

impl Store {
    /// Returns the replica of a chunk. The first call after a start may read from its disk.
    pub fn get(&self, chunk: u64) -> Result<Arc<Replica>> {
        let replica = self.find(chunk)?;
        if recover::confirm(&replica) { Ok(replica) } else { self.get_locked(&self.lock_chunk(chunk)?) }
    }

    /// As [`Store::get`], for the holder of the chunk's lock.
    pub(super) fn get_locked(&self, lock: &ChunkLock<'_>) -> Result<Arc<Replica>> {
        let indexed = self.find(lock.chunk)?;
        if recover::confirm(&indexed) {
            return Ok(indexed);
        }
        let replica = recover::reload(&indexed)?;
        if !Arc::ptr_eq(&replica, &indexed) {
            replica.dir().lost(indexed.length());
            replica.dir().gained(replica.length());
            self.insert(replica.clone());
            indexed.set_state(&mut indexed.lock(), State::Gone);
            self.reports.changed(lock.chunk);
        }
        if let Some(damage) = replica.damage() {
            self.reports.bad(lock.chunk, &damage);
        }
        self.verify_unchecked(&replica)?;
        Ok(replica)
    }

    /// Returns the replica of a chunk as the inventory has it, without a request to its disk.
    pub(crate) fn find(&self, chunk: u64) -> Result<Arc<Replica>> {
        let found = self.replicas.read().get(&chunk).cloned();
        let replica = found.ok_or_else(|| ErrorCode::ChunkNotFound.because(format!("chunk {chunk}")))?;
        replica.dir().check_usable()?;
        Ok(replica)
    }

    /// Returns the place in [`Store::dirs`] of the directory that holds a chunk.
    pub(crate) fn directory_of(&self, chunk: u64) -> Option<usize> {
        position(&self.dirs, self.replicas.read().get(&chunk)?)
    }

    /// Returns the lowest chunk from `first` on that has a sealed replica in `dir`.
    pub(crate) fn next_sealed(&self, dir: &Directory, first: u64) -> Option<u64> {
        self.next_in(dir, first, |replica| replica.phase() == ReplicaState::Sealed).map(|found| found.chunk())
    }

    /// Compares the next replica in `dir` from chunk `first` on with its files, if only the index has described it.
    /// Returns the chunk to go on from; `None` at the end.
    pub(crate) fn confirm_next(&self, dir: &Directory, first: u64) -> Option<u64> {
        let chunk = self.next_in(dir, first, |replica| !replica.is_confirmed())?.chunk();
        if let Err(error) = self.get(chunk) {
            tracing::debug!(chunk, %error, "replica not compared with the index");
        }
        chunk.checked_add(1)
    }

    /// Returns the replica in `dir` with the lowest chunk from `first` on that is wanted.
    pub(super) fn next_in(
        &self,
        dir: &Directory,
        first: u64,
        is_wanted: impl Fn(&Replica) -> bool,
    ) -> Option<Arc<Replica>> {
        let replicas = self.replicas.read();
        let chunks = dir.chunks.read();
        chunks
            .range(first..)
            .filter_map(|chunk| replicas.get(chunk))
            .find(|replica| is_wanted(replica))
            .cloned()
    }

    pub(crate) fn insert(&self, replica: Arc<Replica>) {
        self.replicas.write().insert(replica);
    }
}
