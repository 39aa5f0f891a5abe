//! `cairn cluster`: a whole cluster of real processes on this machine; and the [`demo`], which runs on one.

// These macros panic if the reader is gone; `output` and `exit::print_stderr` handle that.
#![cfg_attr(not(test), warn(clippy::print_stdout, clippy::print_stderr))]

mod arguments;
mod certificates;
mod console;
mod control;
mod current;
mod dashboard;
pub mod demo;
mod files;
mod gateways;
mod kill;
mod list;
mod local;
mod mounts;
mod place;
mod ports;
mod process;
mod ready;
mod removal;
mod repair_rate;
mod show;
mod spec;
mod up;
mod verbs;
mod watch;
mod wipe;

pub use control::node_control;
pub use current::local_config;
use current::select_instead;
pub use dashboard::ClusterDashboard;
pub use list::stopped_nodes;
use local::LocalCluster;
use spec::ClusterSize;
pub use spec::ClusterSpec;
use up::{hints, start_nodes};
pub use verbs::{Verb, run};

/// Which commands this program has. The nodes of a cluster run the same program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    /// All of them.
    Full,
    /// Neither the gateways nor `top`: it was built with `--no-default-features`.
    Minimal,
}

/// Why a [`Build::Minimal`] starts no gateway, and what to do.
const NO_GATEWAYS: &str = "this build has no gateways; build the program without --no-default-features";

/// Prints a remark on stderr.
fn note(what: impl std::fmt::Display) {
    cairn_cli::exit::print_stderr(format_args!("cairn: cluster: {what}"));
}
