//! Runs generated programs on several mounts of one cluster, and compares every result with a local disk.
//!
//! [`generate()`] turns a seed into a [`Program`]. The module `reference` runs it on a local disk, and decides what
//! the mounts have to answer. An [`Explorer`] runs it on the mounts, and shrinks it if there is a [`Finding`].
//! [`doors`] does the same for programs that also use the library, the commands and the gateways.
//! [`Copies`] runs copiers while a program changes their source.

pub mod call;
mod cluster;
mod copies;
pub mod doors;
mod explore;
mod finding;
mod generate;
mod mapping;
mod process;
pub mod program;
mod reference;
mod run;
mod shrink;
mod site;
mod sys;
mod tree;
mod workers;

pub use cluster::Settings;
pub use copies::{Copies, Origin};
pub use explore::{Explorer, Failure};
pub use finding::Finding;
pub use generate::{generate, idiom_names};
pub use program::Program;
