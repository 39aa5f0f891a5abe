//! The HDFS gateway: Hadoop's unmodified clients use a CairnFS cluster as if it were an HDFS.
//!
//! To a client, one gateway is a whole HDFS: a namenode with its RPC port (`rpc`) and WebHDFS (`webhdfs`), and the
//! datanodes with their data port (`data`). The first two translate their requests for `protocol`, which does what
//! HDFS's namenode does. A file's blocks are slices of equal size (`blocks`); CairnFS stores the bytes in its own
//! chunks. A gateway keeps nothing that another one lacks, except for the files that are being written through it
//! (`writers`). With a keytab, all ports authenticate their clients (`auth`).

mod auth;
mod blocks;
mod data;
mod exception;
#[doc(hidden)]
pub mod fuzz;
mod gateway;
mod idle_changes;
mod leased_paths;
mod locate;
mod md5_of_crcs;
mod method;
mod metrics;
mod open_files;
mod paths;
mod protocol;
mod readers;
mod rpc;
mod run;
mod users;
mod webhdfs;
mod writable;
mod writers;

/// Messages of Hadoop's protocols (`proto/`). Public for the clients of the tests.
#[doc(hidden)]
#[allow(missing_docs, clippy::all, clippy::pedantic)]
pub mod proto {
    include!(concat!(env!("OUT_DIR"), "/hadoop.rs"));
}

use cairn_gateway::config::hdfs as config;
pub use config::Config;
pub use run::run;
