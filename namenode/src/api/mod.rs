//! Calls of clients, datanodes and other namenodes: connections, authentication, validation and the services.

pub mod audit;
pub mod auth;
pub mod client_stream;
pub mod connection_limit;
mod full_disk;
mod held_replies;
mod lease_renewals;
mod leaving;
mod mutations;
pub mod narrowed;
mod over_quota;
mod policies;
pub mod queries;
pub mod query_pool;
pub mod redaction;
pub mod reply_queue;
mod reply_sender;
pub mod rights;
mod self_service;
pub mod service;
pub mod validate;
