//! The client library of CairnFS.
//!
//! [`FileSystem`] has the files of a cluster for one user, with the names of `tokio::fs`; [`Admin`] has the cluster
//! itself. Both stand on a [`Cluster`], the connection, whose own functions take the messages of the wire protocol.
//! `docs/library.md` is the guide.
//!
//! ```no_run
#![doc = include_str!("../examples/hello.rs")]
//! ```

pub use cairn_engine::*;
