//! The processes of a cluster, as the simulation starts them.

pub mod datanode;
pub mod fiber;
pub mod namenode;
pub mod platform;
