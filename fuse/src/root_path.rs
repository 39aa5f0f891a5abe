//! Keeps the mount of a subdirectory from writing into the trash.
//!
//! A mount stays with its directory wherever that is moved, and `cairn rm` is a move. So before a change, the mount checks that
//! the directory's last known path still leads to it. Under leases that takes no message.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::fs::NodeRef;
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, ROOT_INODE, Result};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::credentials::ROOT;
use crate::mount_state::{MountState, node};

/// Time for which a path is trusted if no lease covers it.
pub(crate) const ROOT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the mounted directory is.
#[derive(Default)]
pub(crate) struct RootPath(Mutex<Known>);

#[derive(Clone, Default)]
struct Known {
    /// Empty if the namenodes do not tell.
    path: Bytes,
    asked: Option<Instant>,
}

impl Known {
    fn is_in_trash(&self) -> bool {
        self.path.starts_with(b"/.trash/")
    }
}

impl RootPath {
    /// Whether this process has looked, and the directory was not in the trash at the last look.
    pub(crate) fn is_outside_trash(&self) -> bool {
        let known = self.0.lock();
        known.asked.is_some() && !known.is_in_trash()
    }

    /// Fails if the directory was in the trash at the last look.
    pub(crate) fn check(&self) -> Result<()> {
        match self.0.lock().is_in_trash() {
            true => Err(ErrorCode::Stale.because("the mounted directory is in the trash")),
            false => Ok(()),
        }
    }
}

impl MountState {
    /// Whether the mounted directory can be moved at all.
    pub(crate) fn has_movable_root(&self) -> bool {
        self.device.root() != ROOT_INODE && !is_inside(self.device.root())
    }

    /// Fails if the mounted directory is in the trash.
    pub(crate) async fn check_root(&self) -> Result<()> {
        let known = self.root_path.0.lock().clone();
        let is_recent = known.asked.is_some_and(|asked| asked.elapsed() < ROOT_CHECK_INTERVAL);
        let is_current = match known.path.is_empty() || (is_recent && !self.cluster.uses_leases()) {
            true => is_recent,
            false => match self.follow(&known.path).await {
                Ok(inode) => inode == self.device.root(),
                Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::NotDirectory) => false,
                // The certificate may not allow a look at the directories above.
                Err(error) if error.code.is_final() => is_recent,
                Err(error) => return Err(error),
            },
        };
        if !is_current {
            self.locate_root().await?;
        } else if !is_recent {
            self.root_path.0.lock().asked = Some(Instant::now());
        }
        self.root_path.check()
    }

    /// Leases cover only single names.
    async fn follow(&self, path: &Bytes) -> Result<u64> {
        let mut inode = ROOT_INODE;
        for name in path.split(|&byte| byte == b'/').skip(1) {
            inode =
                self.cluster.stat(&ROOT, NodeRef { inode, path: path.slice_ref(name) }, false).await?.inode;
        }
        Ok(inode)
    }

    async fn locate_root(&self) -> Result<()> {
        let path = match self.cluster.usage(&ROOT, node(self.device.root())).await {
            Ok(usage) => usage.tree.unwrap_or_default().path,
            // It is deleted or out of the certificate's reach, so the namenodes refuse changes themselves.
            Err(error) if error.code.is_final() => Bytes::new(),
            Err(error) => return Err(error),
        };
        let (found, mut known) = (Known { path, asked: Some(Instant::now()) }, self.root_path.0.lock());
        if found.is_in_trash() && !known.is_in_trash() {
            tracing::warn!(
                "changes refused: the mounted directory is in the trash; run `cairn trash restore`, or mount again"
            );
        }
        *known = found;
        Ok(())
    }
}
