//! The client's implementation: sessions, caches, delegations, and the read and write paths.
//!
//! The mount, the gateways, the commands and the simulation use this crate. Its interface changes without notice; other
//! programs use `cairn-client`.

mod cluster;
mod connection;
mod data_path;
mod delegation;
#[cfg(test)]
mod fake;
pub mod filesystem;
#[cfg(test)]
mod layers;
mod metadata_cache;
mod open_files;
mod quota;
mod tools;
mod types;
pub mod write_back;

pub use cairn_proto::policy::Policy;
pub use cairn_proto::protection::Protection;
pub use cairn_proto::{Cause, Error, ErrorCode, Result, control, data, fs};
pub use cluster::handle::Handle;
pub use cluster::locks::{Coverage, Locked};
pub use cluster::succession::{Replay, Succession};
pub use cluster::version;
pub use cluster::{Cluster, NamespaceSync};
pub use connection::channel::{LeaseCursor, WaitCause};
pub use connection::probe::Probe;
pub use connection::traffic::for_user;
pub use connection::{certificates, replacement};
pub use filesystem::{FileSystem, OpenOptions};
pub use metadata_cache::loans::{LOAN, LOAN_LAPSE};
pub use open_files::file::content_mark::ContentMark;
pub use open_files::file::{Author, File, Writer};
pub use tools::admin::Admin;
pub use tools::compare::{Change, Comparison, Difference, TreeEntry, TreeState};
pub use tools::{admin, mirror};
pub use types::config::Config;
pub use types::metadata::{FileType, Metadata, User};
pub use types::metrics::Metrics;
pub use types::object_record;
pub use types::patience::Recovery;
