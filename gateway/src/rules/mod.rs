//! The rules of HDFS that the gateway and `cairn dfs` share. Those for new files are in the engine's
//! `filesystem::inheritance`.

pub mod concat;
pub mod lease;
pub mod replication;
