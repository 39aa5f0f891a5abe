//! Jobs that free space: purges, compaction and erasure coding.

pub mod compaction;
pub mod dissolution;
pub mod fragment_search;
pub mod garbage_count;
pub mod pending_deletes;
pub mod purges;
pub mod reclaim;
pub mod stripe_run;
pub mod stripes;
