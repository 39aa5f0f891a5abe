//! `cairn cluster`: a whole cluster of real processes on this machine.

mod arguments;
pub mod certificates;
mod current;
mod files;
mod gateways;
mod list;
pub mod local;
pub mod mounts;
mod place;
pub mod ports;
pub mod process;
pub mod ready;
mod removal;
mod show;
mod spec;
mod up;
mod verbs;
mod wipe;

pub use current::{local_config, select_instead};
pub use local::LocalCluster;
pub use spec::{ClusterSize, ClusterSpec};
pub use up::{hints, start_nodes};
pub use verbs::{Verb, run};

/// Prints a remark on stderr.
fn note(what: impl std::fmt::Display) {
    crate::exit::print_stderr(format_args!("cairn: cluster: {what}"));
}
