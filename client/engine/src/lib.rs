//! The client's implementation: sessions, caches, delegations, and the read and write paths.
//!
//! The mount, the gateways, the commands and the simulation use this crate. Its interface changes without notice; other
//! programs use `cairn-client`.

pub mod admin;
mod backoff;
pub mod certificates;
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
#[cfg(test)]
mod fake;
mod file;
pub mod filesystem;
mod fsck;
mod handle;
mod inode_table;
mod layout_pages;
mod loans;
mod locks;
mod losses;
mod messages;
mod metadata;
mod metrics;
pub mod mirror;
mod namespace;
pub mod object_record;
mod open_files;
mod probe;
mod read;
mod read_ahead;
mod registrations;
mod released_chunks;
mod repeated_call;
pub mod replacement;
mod reservation;
mod response_timer;
mod session;
mod succession;
mod suspects;
mod traffic;
mod transaction;
pub mod version;
mod write;
pub mod write_back;

pub use admin::Admin;
pub use cairn_proto::protection::Protection;
pub use cairn_proto::{Cause, Error, ErrorCode, Result, control, data, fs};
pub use channel::LeaseCursor;
pub use cluster::{Cluster, NamespaceSync};
pub use compare::{Change, Comparison, Difference, TreeEntry, TreeState};
pub use config::Config;
pub use file::content_mark::ContentMark;
pub use file::{Author, File, Writer};
pub use filesystem::{FileSystem, OpenOptions};
pub use handle::Handle;
pub use loans::LOAN;
pub use locks::Locked;
pub use metadata::{FileType, Metadata, User};
pub use metrics::Metrics;
pub use probe::Probe;
pub use succession::{Replay, Succession};
pub use traffic::for_user;
