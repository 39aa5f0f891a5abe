//! Mounts that crash, restart, or lose their cluster.

mod cut_mounts;
mod startup_files;
pub mod succession;
mod synced_writes;
mod waiting_mounts;
