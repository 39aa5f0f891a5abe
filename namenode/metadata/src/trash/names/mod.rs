//! Removed names: what the trash keeps after `Unlink` and `Rmdir` (`docs/internals/decisions/0049-removed-names.md`).
//!
//! The removal itself is the usual one. It leaves a record under the former path, outside of the namespace. That of a
//! directory has all its attributes. Any other leads to its inode, which is *retained* instead of deleted.

mod capture;
pub(super) mod gaps;
mod listing;
pub(super) mod restoration;
pub(super) mod rights;
pub(super) mod table;

pub(crate) use capture::{Remover, Site, creation_ms, inherit_age, keep};
pub(crate) use gaps::went_with_directory;
pub(crate) use listing::list;
pub(crate) use restoration::restore;
pub(crate) use table::{check, first_after, young_after};

/// Age below which a file is young, unless the cluster has another setting.
pub const DEFAULT_MIN_AGE_MS: u64 = 60_000;
/// Maximum number of removed names, unless the cluster has another setting.
pub const DEFAULT_MAX_NAMES: u64 = 1_000_000;
