//! Operations of all clients and their results, for the invariants that span clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};

use crate::archive::Archive;
use crate::client::publishing::LOGS;
use crate::delegated_directory::DirectoryRecord;
use crate::invariants::tails::Turn;
use crate::model::Model;

/// An incarnation of a client: its number and its start count.
pub type Incarnation = (u64, u64);

/// A value with one writer and many readers.
#[derive(Debug, Clone, Copy, Default)]
pub struct Register {
    /// The highest value whose write was started.
    pub started: u64,
    /// The highest value that was acknowledged.
    pub acked: u64,
}

/// An append of a record to the shared log.
#[derive(Debug, Clone, Copy)]
pub struct LogAppend {
    /// The offset that was returned, if the append was acknowledged.
    pub offset: Option<u64>,
}

/// All records of a run.
#[derive(Debug, Default)]
pub struct Records {
    /// The clients' own directories.
    pub models: BTreeMap<Incarnation, Model>,
    /// The client whose exclusive create succeeded, by race.
    pub winners: BTreeMap<String, Incarnation>,
    /// The owner that a later stat returned, by race.
    pub owners: BTreeMap<String, u32>,
    /// The registers, by writer.
    pub registers: BTreeMap<Incarnation, Register>,
    /// Names and times of files that are read under leases, by writer.
    pub leased_files: BTreeMap<Incarnation, Register>,
    /// Acknowledged values of the counter that a lock guards, each with its writer.
    pub counter_values: BTreeMap<u64, Incarnation>,
    /// Records of the shared log.
    pub appended: BTreeMap<[u8; 16], LogAppend>,
    /// Acknowledged records of a file whose writers take turns, by offset.
    pub written_in_turn: BTreeMap<u64, Bytes>,
    /// The turns at each log whose writers publish.
    pub published: [Vec<Turn>; LOGS],
    /// Number of synced bytes of each file that was written in several lanes, by path.
    pub streams: BTreeMap<String, u64>,
    /// Delegated directories, by name.
    pub delegated_dirs: BTreeMap<String, DirectoryRecord>,
    /// The backup of the metadata, once it is taken.
    pub archive: Option<Archive>,
    /// Violations of invariants.
    pub violations: Vec<String>,
}

/// Shared by all clients of a run and by the run itself.
#[derive(Debug, Default)]
pub struct History {
    records: Mutex<Records>,
    /// The feature level with which the cluster is formed.
    pub initial_level: u32,
    /// The [upgrade](crate::upgrade) from that level is known to be finalized.
    pub is_finalized: AtomicBool,
    /// A datanode's disk was full, so writes may have failed for lack of space.
    pub disk_full: AtomicBool,
    /// Clients may have lost bytes that they had not synced: fewer than two datanodes worked at some time, or as many as
    /// a chain has have lost their memory, one after the other.
    pub chains_at_risk: AtomicBool,
    /// Number of faults that may have cost bytes that were published and not synced.
    pub memory_losses: AtomicU64,
    /// Clients start no new operations.
    pub stop: AtomicBool,
    /// Number of operations that were started.
    pub started: AtomicU64,
    /// Number of operations with a known outcome.
    pub known: AtomicU64,
    /// Number of operations with an unknown outcome.
    pub unknown: AtomicU64,
}

impl History {
    /// Creates an empty history.
    pub fn new(initial_level: u32) -> Arc<History> {
        Arc::new(History { initial_level, ..History::default() })
    }

    /// Returns whether the cluster is known to have a feature level by now.
    pub fn has_level(&self, level: u32) -> bool {
        self.initial_level >= level || self.is_finalized.load(Ordering::Relaxed)
    }

    /// The records.
    pub fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock()
    }

    /// Records a violation of an invariant.
    pub fn violation(&self, description: impl Into<String>) {
        let description = description.into();
        crate::event!("VIOLATION: {description}");
        self.records().violations.push(description);
    }

    /// Returns whether a client may have found no datanode for its bytes, or lost them with the datanodes. Then
    /// later changes go on without them.
    pub fn may_lack_datanodes(&self) -> bool {
        [&self.disk_full, &self.chains_at_risk].iter().any(|flag| flag.load(Ordering::Relaxed))
    }

    /// Returns whether clients should stop.
    pub fn stopping(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}
