//! The parts of an inode's state. They do no I/O, and know neither the inode nor its client.

pub(super) mod appends;
pub(super) mod claim;
pub(super) mod conditions;
pub(super) mod durability;
pub(super) mod in_flight;
pub(super) mod last_write;
pub(super) mod overlay;
pub(super) mod overwrite_mark;
pub(super) mod places;
pub(super) mod quota_lookup;
mod range_set;
pub(super) mod tail;
pub(super) mod write_pattern;
pub(super) mod write_run;
