//! Accounting: how many names and bytes each directory has, and how many it may have.

pub(crate) mod accounting_dir;
pub(crate) mod claims;
pub(crate) mod dir_usage;
pub(crate) mod limits;
pub(crate) mod migrate;
pub(crate) mod portion;
pub(crate) mod quota;
pub mod removed_files;
pub(crate) mod reservation;
pub(crate) mod usage;
