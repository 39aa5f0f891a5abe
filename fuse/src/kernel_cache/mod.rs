//! What the kernel may have cached: it decides which data a program sees, and which system calls get here.
//!
//! The kernel gets names and attributes for as long as the client lends them ([`ttl`]), so that they are never older
//! than a change that has returned elsewhere. It does not report its caches, so a mount keeps a record of its replies:
//! the versions of attributes and pages ([`versions`]), and the names that system calls may be using ([`dentries`]).
//! Sizes and pages of open files are brought up to date by [`pages`].

pub(crate) mod aliases;
pub(crate) mod dentries;
pub(crate) mod file_ends;
mod holes;
mod kept_pages;
pub(crate) mod kernel_inode;
pub(crate) mod page_sessions;
pub(crate) mod page_sync;
pub(crate) mod pages;
pub(crate) mod removed;
pub(crate) mod retention;
pub(crate) mod ttl;
pub(crate) mod versions;
