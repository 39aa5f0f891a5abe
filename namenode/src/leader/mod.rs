//! What the leader keeps in memory about its clients. The log has none of it, so each leader begins anew.

pub mod capabilities;
pub mod client_version;
pub mod commit_barrier;
pub mod inode_leases;
pub mod lapses;
pub mod open_files;
pub mod open_recalls;
pub mod owner_quotas;
pub mod recalls;
pub mod revocation;
pub mod sessions;
pub mod users;
