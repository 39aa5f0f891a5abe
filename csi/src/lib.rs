//! The driver for Kubernetes, by the Container Storage Interface (CSI). Decision 43 has the reasons for its design.
//!
//! It is three processes. The [`controller`] makes volumes and snapshots, and keeps all that it knows in the cluster. On each
//! node, [`mounts`] keeps the processes of the mounts, and [`node`] answers the kubelet; what that one knows is in the
//! kernel's table of mounts.

mod arguments;
mod authority;
pub mod controller;
mod identity;
mod lease;
mod mount_table;
pub mod mounts;
pub mod node;
mod socket;
mod turns;

use std::sync::Arc;

use cairn_engine::{Error, ErrorCode};
use parking_lot::Mutex;
use tonic::{Code, Response, Status};

/// The messages and services of the interface.
#[allow(missing_docs, clippy::all)]
pub mod spec {
    tonic::include_proto!("csi.v1");
}

/// The messages and the service by which a kubelet finds the driver.
#[allow(missing_docs, clippy::all)]
pub mod registration {
    tonic::include_proto!("pluginregistration");
}

/// The name by which storage classes and volumes refer to the driver.
pub const DRIVER_NAME: &str = "csi.cairnfs";

/// The parser of the program that mounts: returns why these options cannot be used.
pub type CheckOptions = fn(&[String]) -> Result<(), String>;

type Result<T, E = Status> = std::result::Result<T, E>;
type Answer<T> = Result<Response<T>>;

/// Whether a process is ready, or why not. Clones share that.
#[derive(Clone)]
pub struct Readiness(Arc<Mutex<Result<(), String>>>);

impl Default for Readiness {
    fn default() -> Readiness {
        Readiness(Arc::new(Mutex::new(Err("it is starting".into()))))
    }
}

impl Readiness {
    /// Returns the state.
    pub fn get(&self) -> Result<(), String> {
        self.0.lock().clone()
    }

    /// Changes the state.
    pub fn set(&self, state: Result<(), String>) {
        *self.0.lock() = state;
    }
}

/// Returns the answer for an error of the cluster. After `Unavailable` and `Aborted`, callers assume that a call may have had an
/// effect, and repeat it.
fn status_of(error: Error) -> Status {
    let code = match error.code {
        ErrorCode::NoSpace | ErrorCode::QuotaExceeded | ErrorCode::TooLarge => Code::ResourceExhausted,
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted => Code::PermissionDenied,
        ErrorCode::Busy | ErrorCode::NotSupported | ErrorCode::NotDirectory => Code::FailedPrecondition,
        ErrorCode::Invalid | ErrorCode::NameTooLong => Code::InvalidArgument,
        // Somebody else has changed what the call had just looked at.
        ErrorCode::NotFound | ErrorCode::Exists | ErrorCode::Stale | ErrorCode::NotEmpty => Code::Aborted,
        _ => Code::Unavailable,
    };
    Status::new(code, error.to_string())
}
