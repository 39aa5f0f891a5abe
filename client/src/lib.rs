//! The client of a CairnFS cluster: follows the leader, writes through chains, reads from the nearest replica.
//!
//! [`Cluster`] is the entry point; [`File`] is one file being read and written. Both are cheap to clone.
//!
//! ```no_run
#![doc = include_str!("../examples/hello.rs")]
//! ```

mod backoff;
mod channel;
mod client;
mod cluster;
mod compare;
mod config;
mod credentials;
mod data_connection;
mod delegation;
mod dirty_limit;
mod durable_chunks;
mod errseq;
#[cfg(test)]
mod fake;
mod file;
mod fsck;
mod handle;
mod inode_table;
mod layout_pages;
mod loans;
mod locks;
mod messages;
mod metadata;
mod metrics;
pub mod mirror;
mod namespace;
mod open_files;
mod probe;
mod read;
mod registrations;
mod released_chunks;
mod repeated_call;
mod response_timer;
mod session;
mod suspects;
mod transaction;
mod write;

pub use cairn_proto::{Error, ErrorCode, Result, control, data, fs};
pub use cluster::{Cluster, NamespaceSync};
pub use compare::{Comparison, Difference, TreeEntry, TreeState};
pub use config::Config;
pub use file::File;
pub use handle::Handle;
pub use loans::LOAN;
pub use locks::Locked;
pub use metadata::{FileType, Metadata, User};
pub use metrics::Metrics;
pub use probe::Probe;

/// The name of [`NamespaceSync`] in the first release.
#[deprecated(note = "renamed to `NamespaceSync`")]
pub type Names = NamespaceSync;
