//! Sessions of clients, and what they hold: delegated directories and file locks.

pub mod commit_records;
pub(crate) mod delegated_file;
pub(crate) mod delegated_tree;
pub(crate) mod delegation;
pub(crate) mod lock;
pub(crate) mod name_hashes;
pub(crate) mod repeated_call;
pub(crate) mod revocation;
pub(crate) mod session;
