//! Rules for Samba.

pub(crate) mod snapshot_times;
pub(crate) mod streams;
