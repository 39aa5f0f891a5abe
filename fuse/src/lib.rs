//! The FUSE mount: a cluster as a directory of this host.
//!
//! [`mount()`] serves the kernel's requests from a [`cairn_engine::Cluster`]. The engine buffers writes, holds leases and talks
//! to the servers. This crate stands between it and a kernel that has caches of its own, and tells little about them.
//!
//! # What it assumes of the kernel
//!
//! - **It caches without telling.** Names, attributes and pages stay until their time is over or a notification drops them, and a
//!   call that they serve never arrives here. So the mount records what it has sent, and infers what the kernel may have.
//! - **Requests overlap.** Several threads read them, and of two replies in flight the kernel applies the first, whichever is
//!   newer. It reports the last close of a file only after `close` has returned.
//! - **A changed page of a mapping comes back whole**, at any time and through any handle, when its program can no longer be told
//!   of an error.
//! - **A notification about pages can wait for a request.** So no thread that reads requests sends one.
//! - **It checks permissions**, unless `default_permissions` is off. It knows the caller's groups, and the mount does not.
//! - **A request names a thread, and not what its program means.** The mount never looks at a caller's system call or memory.
//!   What it guesses about particular programs is in `quirks`, with the cost of each wrong guess.
//!
//! # What it promises
//!
//! - **Close-to-open.** An open sees what any client has closed or synced before. The next holder of a lock sees what was written
//!   under it.
//! - **No silent loss.** What `fsync` has acknowledged is on the datanodes' disks. If other acknowledged changes are lost, programs
//!   get errors, and not the older bytes, until the file is replaced or the loss is accepted.
//! - **No late change.** A call that was aborted makes no further change. Neither does a program that has lost an exclusive lock,
//!   unless it is a file server.
//! - **The mount can outlive its process.** A successor that gets the device and the ledger goes on with the open files and locks.
//!
//! # Where things are
//!
//! The folders are layers, and ARCHITECTURE.md has their table. A request is decoded in `device`, begun in `mount::requests`, and
//! executed by one family of `operations`, which holds only the parts that it needs. The mechanisms and their limits are in
//! `docs/internals/protocols/mount.md`.

mod callers;
mod device;
mod handles;
mod kernel_cache;
#[cfg(test)]
mod layers;
mod ledger;
mod locks;
mod losses;
mod mount;
mod operations;
mod options;
mod quirks;

/// Limits of a mount, as `docs/limits.md` lists them.
pub mod limits {
    pub use crate::handles::directory::MAX_TRAIL;
    pub use crate::kernel_cache::atime::MAX_PENDING_ATIMES;
}

pub use device::abandon::fail_requests;
pub use device::kernel::Kernel;
pub use device::request_timeout::max_request_duration;
pub use mount::mount_point::{
    MountFault, Unmounting, is_dead_soon, probe_fault, real_path, unmount, unmount_as, users_may_allow_other,
};
pub use mount::polled::PolledMount;
pub use mount::succession::KEPT_FILES;
pub use mount::succession::leave::Leaving;
pub use mount::succession::resume::{Claim, Inheritance};
pub use mount::waits::{Wait, Waits};
pub use mount::{MountHandle, mount};
pub use options::{Atime, AttrOverride, MountOptions};
