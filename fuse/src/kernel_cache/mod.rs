//! What the kernel may have cached: it decides which data a program sees, and which system calls get here.
//!
//! The kernel does not report its caches, so the mount infers them from requests and replies:
//!
//! - [`model`] has one record for each inode, and the rules. An [`Event`] goes in, and a [`Decision`] comes out.
//! - [`KernelCache`] is its shell, with the lock and the clock. Request handlers call `tell`, `decide` and `get`.
//! - [`notifications`] and [`own_calls`] carry out the decisions that have to wait for the kernel.
//! - [`ttl`] says for how long the kernel may cache a reply, and [`dentries`] has the names that it has got lately.
//! - [`directories`] has the one name that it keeps for each directory.

pub(crate) mod atime;
pub(crate) mod dentries;
mod directories;
pub(crate) mod last_paths;
mod model;
mod notifications;
mod own_calls;
mod shell;
mod ttl;

pub(crate) use model::Inode;
pub(crate) use model::events::{Decision, Event, Keep};
pub(crate) use model::pages::{ALL, PageDrop};
pub(crate) use own_calls::RootLock;
pub(crate) use shell::{KernelCache, Pending};
