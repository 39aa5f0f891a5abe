//! Keeps directories of certificates up to date, if the cluster keeps its authority.
//!
//! Every connection with TLS starts the renewal of its directory; namenodes and datanodes call [`keep`]. The simulation
//! has no TLS, so this module uses the real network, disk and clock.

pub mod calls;
mod renewal;
mod renewer;

pub use renewal::{RefreshError, install, is_kept, known_namenodes, refresh};
pub use renewer::keep;
pub(crate) use renewer::keep_for_client;
