//! The copier of `put`, `get`, `cp`, `sync` and `snapshot restore`, between trees on this machine and in clusters,
//! and the comparison of `verify`.
//!
//! Other programs may change both trees meanwhile. A listing therefore only proposes work: `source` reads one version of a
//! file, `draft` writes it under a name that this process owns, `removal` looks again before it deletes, and `attempts`
//! repeats what a change has spoiled.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

pub mod arrivals;
mod attempts;
mod case_folding;
mod compare;
pub mod content;
mod copier;
mod dialect;
mod directory;
mod draft;
mod file;
mod file_list;
mod job;
mod layers;
mod listing;
pub mod local;
mod nfs4_acl;
pub mod overlap;
pub mod pattern;
mod pieces;
mod progress;
mod removal;
mod revisit;
mod side;
mod sorted_names;
mod source;
mod throttle;
pub mod tree;
pub mod verify;

use cairn_engine::Policy;

pub use self::copier::Copier;
pub use self::dialect::{Dialect, Extras};
pub use self::file_list::FileList;
pub use self::job::Job;
pub use self::layers::{Layer, Origin};
pub use self::listing::{Listing, joined};
pub use self::side::{Item, Side};
use crate::pattern::Excluded;

/// Maximum size in bytes of a file that is stored in one mutation, whole or not at all.
pub const MAX_INLINE_FILE: usize = 8 << 20;
/// Size in bytes of the pieces in which larger files are copied.
pub const PIECE_BYTES: usize = 1 << 20;
/// Default number of files in flight.
pub const DEFAULT_JOBS: u16 = 16;

/// How a copy treats what the target has already.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// It merges directories, and replaces files and links if it may.
    #[default]
    Copy,
    /// It replaces what differs in size or time. Removed names go to the trash.
    Sync,
    /// It replaces what is not the very version of the source, which is a snapshot.
    Restore,
}

/// What a command asks of the copier.
#[derive(Default)]
pub struct Options {
    /// See there.
    pub mode: Mode,
    /// Keep rights, times, extended attributes, hard links and policies.
    pub keeps: bool,
    /// Replace existing files.
    pub overwrite: bool,
    /// Remove what the source lacks.
    pub delete: bool,
    /// Do that only after all files are copied.
    pub deletes_last: bool,
    /// Maximum number of names that are removed.
    pub max_delete: Option<u64>,
    /// Leave files alone that are newer than their sources.
    pub update: bool,
    /// Leave files alone that an earlier run has copied.
    pub resume: bool,
    /// Remove each local source once it is copied.
    pub moves: bool,
    /// Maximum number of bytes that are read in a second; 0: no limit.
    pub bytes_per_second: u64,
    /// The only paths that are copied.
    pub only: Option<FileList>,
    /// See there.
    pub dialect: Dialect,
    /// The only local file system on which `delete` removes anything.
    pub target_device: Option<u64>,
    /// Leave what exceeds a quota to another run, without an error ([`Copier::has_deferred`]).
    pub defers_quota: bool,
    /// Change nothing.
    pub dry_run: bool,
    /// Compare contents.
    pub checksum: bool,
    /// Print each change.
    pub verbose: bool,
    /// Show no progress.
    pub quiet: bool,
    /// Wait until the data is on the disks of all replicas.
    pub sync: bool,
    /// Files in flight.
    pub jobs: u16,
    /// What is left out.
    pub excluded: Excluded,
    /// The policy of the files, and of new directories.
    pub policy: Option<Policy>,
    /// The replicas of the files, which keep the rest of the policy that they would get.
    pub replication: Option<u32>,
}

impl Options {
    /// Returns the options of a command that keeps attributes and replaces files.
    pub fn keeping() -> Options {
        Options { keeps: true, overwrite: true, jobs: DEFAULT_JOBS, ..Options::default() }
    }
}
