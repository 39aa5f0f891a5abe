//! What is checked before a pod gets a volume, while it has it, and before it leaves.

use std::path::Path;

use tonic::Status;

use super::Mounts;
use super::staging::{find_directory, in_time};
use super::wire::{Mount, Reply, Staging};
use crate::arguments::quoted;
use crate::mount_table::{self, Mounted};
use crate::{Result, lease};

/// The outcome of a request to commit what was written to a mount.
pub enum Committed {
    /// Everything is in the cluster.
    All,
    /// The mount's process cannot be reached from here.
    Unreached,
    /// Not yet, for this reason.
    Pending(String),
    /// Some writes are lost, for this reason. A loss is reported once.
    Lost(String),
}

impl Mounts {
    /// Returns the inode of a volume's directory, unless another node's lease conflicts with this use.
    pub(super) fn admit(&self, staging: &Staging) -> Result<u64> {
        self.runtime.block_on(async {
            let directory = find_directory(&self.files, &staging.path).await?;
            let leases = in_time(lease::list(self.files.cluster(), directory)).await??;
            let mut others = leases.iter().filter(|lease| lease.node != self.program.node());
            match others.find(|lease| lease.is_exclusive || staging.is_exclusive) {
                None => Ok(directory),
                Some(lease) => Err(Status::failed_precondition(format!(
                    "volume {} is for one node, and is in use on {}; stop its pods there, or if that node is gone, wait \
                     until session {} expires",
                    staging.volume,
                    quoted(&lease.node),
                    lease.session
                ))),
            }
        })
    }

    /// Checks that a mount shows the directory that its path names now, and that this node may use it as `wanted`.
    pub(super) fn check_current(&self, mount: &Mount, wanted: &Staging) -> Result<()> {
        match lease::directory_of(&mount.label) == Some(self.admit(wanted)?) {
            true => Ok(()),
            false => Err(Status::failed_precondition(format!(
                "volume {} shows a directory that was removed or moved: {} is another one now; delete its pods on this node",
                wanted.volume,
                quoted(&wanted.path)
            ))),
        }
    }

    pub(super) fn check(&self, volume: &str) -> Result<Reply> {
        let table = self.table.lock();
        let mount =
            table.kept.values().map(|kept| &kept.mount).find(|it| it.staging.volume == volume).cloned();
        drop(table);
        let Some(mount) = mount else { return Ok(Reply::NotHere) };
        self.check_current(&mount, &mount.staging).map(|()| Reply::Done)
    }

    pub(super) fn commit(&self, volume: &str, dir: &Path) -> Result<Reply> {
        let Mounted::Volume(mount) = mount_table::at(dir, volume)? else { return Ok(Reply::NotHere) };
        match self.runtime.block_on(self.program.commit(mount)) {
            Committed::All => Ok(Reply::Done),
            Committed::Unreached => Ok(Reply::NotHere),
            Committed::Pending(why) => Err(Status::unavailable(format!(
                "writes to volume {volume} are not committed yet: {why}; keep the node running, and see `cairn status`"
            ))),
            Committed::Lost(why) => Err(Status::data_loss(format!(
                "writes to volume {volume} are lost: {why}; check its latest files"
            ))),
        }
    }
}
