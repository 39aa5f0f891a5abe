//! `cairn demo`: starts and fills a cluster, kills nodes, and verifies the data.

mod demo_cluster;
mod failover;
mod repair;
mod run;
mod source;
mod verify;

pub use run::{Demo, run};
