//! The FUSE mount: a cluster as a directory of this host.
//!
//! [`mount`] serves the kernel's requests from a [`cairn_engine::Cluster`]. Its mechanisms (where
//! permissions are checked, what is cached for how long) are in `docs/internals/protocols/mount.md`.
//!
//! A request comes from the `device`, arrives in `requests`, and is executed by one of `operations`, which share the
//! `mount_state`. A part of that state is a record of what the kernel has cached (`kernel_cache`). With `succession`, another
//! process goes on with the mount.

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
