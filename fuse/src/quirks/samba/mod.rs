//! The rules for Samba. The evidence is below `source3/`.

pub(crate) mod names;
pub(crate) mod snapshot_times;
pub(crate) mod streams;
