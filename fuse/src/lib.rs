//! The FUSE mount: a cluster as a directory of this host.
//!
//! [`mount`] serves the kernel's requests from a [`cairn_engine::Cluster`]. Its mechanisms (where
//! permissions are checked, what is cached for how long) are in `docs/internals/protocols/mount.md`.
//!
//! A request comes from the `device`, arrives in `requests`, and is executed by one of `operations`, which share the
//! `mount_state`. A part of that state is a record of what the kernel has cached (`kernel_cache`). With `succession`, another
//! process goes on with the mount.

mod atime;
mod attr;
mod attr_override;
mod bind_mounts;
mod blocked_users;
mod credentials;
mod device;
mod directory;
mod directory_passes;
mod export_handles;
mod file_server;
mod groups;
mod handles;
mod housekeeping;
mod http_status;
mod interrupts;
mod kernel_cache;
mod last_paths;
mod locks;
mod losses;
mod mount;
mod mount_point;
mod mount_state;
mod op_metrics;
mod operations;
mod options;
mod polled;
mod proc;
mod programs;
mod remover;
mod request_timeout;
mod requests;
mod root_path;
mod snapshot_times;
mod sparse;
mod succession;
mod waits;

/// Limits of a mount, as `docs/limits.md` lists them.
pub mod limits {
    pub use crate::atime::MAX_PENDING_ATIMES;
    pub use crate::directory::MAX_TRAIL;
}

pub use attr_override::AttrOverride;
pub use device::abandon::fail_requests;
pub use device::kernel::Kernel;
pub use mount::{MountHandle, mount};
pub use mount_point::{
    MountFault, Unmounting, is_dead_soon, probe_fault, real_path, unmount, unmount_as, users_may_allow_other,
};
pub use options::{Atime, MountOptions};
pub use polled::PolledMount;
pub use request_timeout::max_request_duration;
pub use succession::KEPT_FILES;
pub use succession::leave::Leaving;
pub use succession::resume::{Claim, Inheritance};
pub use waits::{Wait, Waits};
