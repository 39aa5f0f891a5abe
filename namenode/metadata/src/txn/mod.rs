//! The transaction that commands work on.
//!
//! [`batch::Batch`] collects changes and takes them back. It knows records and not what they mean: the other
//! files here hold plain data that an area of the namespace notes while a batch is applied.

pub(crate) mod batch;
pub(crate) mod client_assigned;
pub(crate) mod coverage_cache;
pub(crate) mod last_change;
mod recent_inodes;
pub(crate) mod usage_deltas;
