//! What the kernel may have cached: it decides which data a program sees, and which system calls get here.
//!
//! The kernel does not report its caches, so the mount infers them from requests and replies:
//!
//! - [`model`] has one record for each inode, and the rules. An [`Event`] goes in, and a [`Decision`] comes out.
//! - [`KernelCache`] is its shell, with the lock and the clock. Request handlers call `tell`, `decide` and `get`.
//! - [`dentries`] has the names that the kernel has got lately, and [`directories`] the one name that it keeps for each directory.
//!
//! Three parts act on that record:
//!
//! - [`KnownAttrs`] fetches the attributes that replies are made of.
//! - [`PageCache`] carries out the decisions that have to wait for the kernel, by [`notifications`] and [`own_calls`].
//! - [`Replies`] says for how long the kernel may cache a name and attributes.

pub(crate) mod atime;
pub(crate) mod dentries;
mod directories;
mod known_attrs;
pub(crate) mod last_paths;
mod model;
pub(crate) mod node_refs;
mod notifications;
mod own_calls;
mod replies;
mod shell;

pub(crate) use known_attrs::KnownAttrs;
pub(crate) use model::Inode;
pub(crate) use model::events::{Decision, Event, Keep};
pub(crate) use model::pages::ALL;
pub(crate) use notifications::PageCache;
pub(crate) use own_calls::RootLock;
pub(crate) use replies::Replies;
pub(crate) use shell::{KernelCache, Pending};
