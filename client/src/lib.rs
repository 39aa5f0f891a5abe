//! The client library of CairnFS.
//!
//! [`FileSystem`] gives one user access to the files of a cluster, with the function names of `tokio::fs`. [`Admin`]
//! inspects and manages the cluster itself. Any number of both can share one connection, a [`Cluster`].
//! `docs/library.md` is the guide.
//!
//! ```no_run
#![doc = include_str!("../examples/hello.rs")]
//! ```
//!
//! The interface is stable: a program that compiles with one release, and uses nothing deprecated, also compiles
//! with the next.

pub mod admin;
mod cluster;
mod compare;
mod config;
mod convert;
mod error;
pub mod filesystem;
mod metadata;
pub mod mirror;
mod protection;
mod storage_policy;
#[cfg(test)]
mod tests;

#[doc(inline)]
pub use admin::Admin;
pub use cairn_host::Env;
pub use cairn_host::tls::Tls;
pub use cairn_proto::coding::Coding;
pub use cluster::{Cluster, Metrics, for_user};
pub use compare::{Change, Difference, TreeEntry, TreeState};
pub use config::Config;
pub use error::{Error, ErrorCode, Result};
#[doc(inline)]
pub use filesystem::{FileSystem, OpenOptions};
pub use metadata::{FileType, Metadata, User};
pub use protection::Protection;
pub use storage_policy::StoragePolicy;
