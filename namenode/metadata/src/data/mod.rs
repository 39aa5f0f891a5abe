//! File data: the extents of files, the chunks that hold their bytes, and the datanodes that hold replicas.

pub mod aging;
pub mod backlog;
pub(crate) mod chunk;
pub mod chunk_index;
pub mod classes;
pub(crate) mod commit;
pub(crate) mod compact;
pub(crate) mod datanode;
pub(crate) mod extents;
pub mod forgetting;
pub mod fragments;
pub mod live_pieces;
pub(crate) mod overwrite_mark;
pub(crate) mod policy;
pub(crate) mod ranges;
mod sharers;
pub(crate) mod spans;
pub mod stripe;
pub mod tail;
mod tier_review;
pub(crate) mod tiers;
