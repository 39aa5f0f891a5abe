//! Calls of clients, datanodes and other namenodes: connections, authentication, validation and the services.

pub mod audit;
pub mod auth;
pub mod capabilities;
pub mod client_stream;
pub mod commit_barrier;
pub mod connection_limit;
pub mod inode_leases;
pub mod open_files;
mod open_recalls;
pub mod queries;
pub mod recalls;
pub mod reply_queue;
pub mod service;
pub mod sessions;
pub mod validate;
