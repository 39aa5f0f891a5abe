//! A mount without threads and without a mount point, as the simulation runs it.

use std::fs::File;
use std::io;
use std::sync::Arc;

use cairn_engine::Cluster;
use tokio::runtime::Handle;

use crate::device::{Device, Received};
use crate::mount::requests::dispatch;
use crate::mount::state::MountState;
use crate::mount::{find_root, initialize, terms};
use crate::{Claim, Inheritance, Kernel, Leaving, MountOptions};

/// Size of the replay log. It is small, because a simulated crash copies it.
const LOG_BYTES: u64 = 512 << 10;

/// A mount whose owner has it read requests. Its [`Kernel::receive`] must not block.
pub struct PolledMount(Arc<MountState>);

impl PolledMount {
    /// As [`crate::mount()`]. The kernel has its first request ready.
    pub async fn new(
        cluster: Cluster,
        options: MountOptions,
        kernel: impl Kernel + 'static,
    ) -> io::Result<PolledMount> {
        let root = find_root(&cluster, &options.subdir).await.map_err(io::Error::other)?;
        let terms = terms(&cluster, &options);
        initialize(cluster, options, Device::new(kernel, root), terms, Some(LOG_BYTES)).map(PolledMount)
    }

    /// As [`Inheritance::resume`].
    pub fn resume(
        inheritance: Inheritance,
        cluster: Cluster,
        options: MountOptions,
        claim: Claim,
    ) -> PolledMount {
        PolledMount(inheritance.restore(cluster, options, claim, Some(LOG_BYTES)))
    }

    /// Begins the next request. False: there is none, or the mount is leaving.
    pub fn poll(&self, buffer: &mut [u8]) -> io::Result<bool> {
        if !self.0.parts.requests.readers.is_paused()
            && let Received::Request(message) = self.0.parts.device.receive(buffer)?
        {
            return dispatch::accept(&self.0, &Handle::current(), message).map(|()| true);
        }
        Ok(false)
    }

    /// Returns the ledger, for [`Inheritance::new`].
    pub fn ledger(&self) -> io::Result<File> {
        Ok(self.0.parts.ledger.file().try_clone_to_owned()?.into())
    }

    /// As [`crate::MountHandle::leave`].
    pub async fn leave(&self) -> cairn_proto::Result<Leaving> {
        self.0.leave().await
    }
}
