//! The HDFS gateway, as Hadoop's clients use it: by its RPC port, its data port and WebHDFS.

mod client;
mod data;
mod kerberos;
mod names;
mod refusals;
mod rpc;
pub mod web;
