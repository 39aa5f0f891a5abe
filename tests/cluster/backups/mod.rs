//! Ways back to an earlier state: snapshots, the trash, mirrors, and backups of the metadata.

mod metadata_backup;
mod mirror;
mod snapshot_locks;
mod snapshot_reads;
pub mod snapshots;
mod trash;
