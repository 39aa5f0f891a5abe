//! The namespace on disk: the metadata crate's store traits over redb, and the format of a sent store.
//!
//! A commit at `Durability::Applied` syncs only if the file grows: the Raft log holds its effects, and after a
//! crash the store returns to the last durable commit, from which the log is applied again. The applied log
//! id is written in the same transactions, so the store always contains its own position in the log.

mod blocking;
mod buffered;
mod cache_note;
mod cached_view;
mod checksummed_file;
#[cfg(test)]
mod crash_tests;
mod misses;
mod page_zero;
mod redb_store;
#[cfg(test)]
pub(crate) mod slow_disk;
pub mod snapshot_format;
mod store_file;
mod tables;
mod write_buffer;

pub(crate) use cached_view::if_cached;
pub(crate) use misses::{Demand, take_loaded_bytes};
pub use redb_store::RedbStore;

use std::fmt::Display;

use cairn_metadata::store::StoreError;

use crate::fatal::REMEDY;

/// Converts an error of the storage engine into a [`StoreError`].
fn engine(error: impl Into<redb::Error>) -> StoreError {
    match error.into() {
        redb::Error::Corrupted(what) => damaged(what),
        redb::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => damaged(error),
        other => StoreError::Engine(other.to_string()),
    }
}

/// Returns the error for a damaged store file.
fn damaged(what: impl Display) -> StoreError {
    StoreError::Damaged(format!("{what}; {REMEDY}"))
}
