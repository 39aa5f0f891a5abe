//! Administration, comparison and mirroring, built on the file system.

pub mod admin;
pub(crate) mod compare;
pub mod mirror;
