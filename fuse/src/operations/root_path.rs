//! Keeps the mount of a subdirectory from writing into the trash.
//!
//! A mount stays with its directory wherever that is moved, and `cairn rm` is a move. So before a change, the mount checks that
//! the directory's last known path still leads to it. Under leases that takes no message.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::Cluster;
use cairn_proto::fs::NodeRef;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, ROOT_INODE, Result};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::callers::credentials::ROOT;
use crate::device::Device;
use crate::device::request::Write;
use crate::kernel_cache::node_refs::node;
use crate::operations::Parts;
use crate::options::MountOptions;

/// Interval between two looks that no call depends on.
const ROOT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the mounted directory is.
#[derive(Clone, Default)]
struct Known {
    /// Empty if the namenodes do not tell.
    path: Bytes,
    asked: Option<Instant>,
    /// The certificate allows no look at the directories above.
    is_confined: bool,
}

impl Known {
    fn is_recent(&self) -> bool {
        self.asked.is_some_and(|asked| asked.elapsed() < ROOT_CHECK_INTERVAL)
    }

    fn is_in_trash(&self) -> bool {
        self.path.starts_with(b"/.trash/")
    }
}

/// Follows the mounted directory.
pub(crate) struct RootPath {
    known: Mutex<Known>,

    cluster: Cluster,
    options: Arc<MountOptions>,
    device: Arc<Device>,
}

impl RootPath {
    pub(super) fn new(parts: &Parts) -> RootPath {
        RootPath {
            known: Mutex::default(),
            cluster: parts.cluster.clone(),
            options: parts.options.clone(),
            device: parts.device.clone(),
        }
    }

    /// Whether the mounted directory can be moved at all.
    fn has_movable_root(&self) -> bool {
        self.device.root() != ROOT_INODE && !is_inside(self.device.root())
    }

    /// Whether leases cover the path of the mounted directory.
    pub(crate) fn is_root_leased(&self) -> bool {
        self.cluster.uses_leases() && !self.known.lock().is_confined
    }

    /// Fails if the mounted directory is in the trash.
    pub(crate) async fn check_root(&self) -> Result<()> {
        // Boxed, so that the requests of other mounts need less memory.
        match self.has_movable_root() && Box::pin(self.is_root_in_trash()).await? {
            true => Err(ErrorCode::Stale.because("the mounted directory is in the trash")),
            false => Ok(()),
        }
    }

    /// As [`RootPath::check_root`], before a write. Without leases, a buffered write leaves the message to its `close` or `fsync`.
    pub(crate) async fn check_root_for(&self, write: Write) -> Result<()> {
        let can_defer =
            !self.is_root_leased() && !write.is_append() && !write.is_sync() && !write.is_direct() && {
                let known = self.known.lock();
                known.is_recent() && !known.is_in_trash()
            };
        // The kernel would drop the pages of a mapping, which may have been changed before.
        if write.from_cache || can_defer { Ok(()) } else { self.check_root().await }
    }

    async fn is_root_in_trash(&self) -> Result<bool> {
        let known = self.known.lock().clone();
        if known.path.is_empty() {
            return if known.is_recent() { Ok(false) } else { self.locate_root().await };
        }
        match self.follow(&known.path).await {
            Ok(inode) if inode == self.device.root() => {
                self.known.lock().asked = Some(Instant::now());
                Ok(known.is_in_trash())
            }
            Err(error) if !error.code.is_final() => Err(error),
            Err(error) if error.code == ErrorCode::PermissionDenied => {
                self.known.lock().is_confined = true;
                self.locate_root().await
            }
            _ => self.locate_root().await,
        }
    }

    /// Leases cover only single names.
    async fn follow(&self, path: &Bytes) -> Result<u64> {
        let mut inode = ROOT_INODE;
        if !self.is_root_leased() {
            return Ok(self
                .cluster
                .stat(&ROOT, NodeRef { inode, path: path.slice(1..) }, false)
                .await?
                .inode);
        }
        for name in path.split(|&byte| byte == b'/').skip(1) {
            inode =
                self.cluster.stat(&ROOT, NodeRef { inode, path: path.slice_ref(name) }, false).await?.inode;
        }
        Ok(inode)
    }

    /// Returns whether the directory is in the trash.
    async fn locate_root(&self) -> Result<bool> {
        let path = match self.cluster.usage(&ROOT, node(self.device.root())).await {
            Ok(usage) => usage.tree.unwrap_or_default().path,
            // It has left the certificate's directory. Delegated changes would still be applied.
            Err(error)
                if error.code == ErrorCode::PermissionDenied
                    && self.options.delegates()
                    && self.cluster.uses_leases() =>
            {
                return Err(error);
            }
            // It is deleted or out of the certificate's reach, so the namenodes refuse changes themselves.
            Err(error) if error.code.is_final() => Bytes::new(),
            Err(error) => return Err(error),
        };
        let mut known = self.known.lock();
        let found = Known { path, asked: Some(Instant::now()), ..*known };
        if found.is_in_trash() && !known.is_in_trash() {
            tracing::warn!(
                "changes refused: the mounted directory is in the trash; run `cairn trash restore`, or mount again"
            );
        }
        *known = found;
        Ok(known.is_in_trash())
    }
}
