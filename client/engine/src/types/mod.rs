//! Settings, counters and plain values that every layer uses. No I/O.

pub(crate) mod backoff;
pub(crate) mod config;
pub(crate) mod messages;
pub(crate) mod metadata;
pub(crate) mod metrics;
pub mod object_record;
pub(crate) mod patience;
pub(crate) mod recent_error;
pub(crate) mod temporary_name;
