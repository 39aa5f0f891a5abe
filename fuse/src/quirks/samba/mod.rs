//! The rules for Samba. The evidence is below `source3/`.
//!
//! No option is named after Samba. `cairn share` mounts for it with `snapshot_times`, and a rule then applies to all programs on
//! that mount. [`streams`] applies on the mount of any file server.

pub(crate) mod names;
pub(crate) mod snapshot_times;
pub(crate) mod streams;
