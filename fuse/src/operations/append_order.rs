//! Keeps the parts of one append in order.
//!
//! The kernel sends all parts of a large asynchronous write at once, and several threads read them. An append goes to the
//! end of the file, so its offset only tells its place among the parts.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;

use crate::callers::Requests;
use crate::callers::activity::Activity;
use crate::device::Device;
use crate::device::request::Write;
use crate::kernel_cache::KernelCache;
use crate::operations::Parts;

/// Gives each append its turn.
pub(super) struct AppendOrder {
    /// Those that are being executed, by inode and offset.
    appends: watch::Sender<BTreeSet<(u64, u64)>>,

    device: Arc<Device>,
    requests: Arc<Requests>,
    activity: Arc<Activity>,
    cache: Arc<KernelCache>,
}

/// One append, until it is dropped.
pub(super) struct Turn<'a>(&'a AppendOrder, (u64, u64));

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.appends.send_if_modified(|appends| appends.remove(&self.1));
    }
}

impl AppendOrder {
    pub(super) fn new(parts: &Parts) -> AppendOrder {
        AppendOrder {
            appends: watch::Sender::default(),
            device: parts.device.clone(),
            requests: parts.requests.clone(),
            activity: parts.activity.clone(),
            cache: parts.cache.clone(),
        }
    }

    /// Waits for the earlier parts of an append. The request must not have waited for anything before.
    pub(super) async fn turn_to_append(
        &self,
        inode: u64,
        Write { offset, is_resent, .. }: Write,
    ) -> Turn<'_> {
        self.appends.send_if_modified(|appends| appends.insert((inode, offset)));
        let turn = Turn(self, (inode, offset));
        // After a crash, the kernel repeats requests in any order, but before all new ones.
        while is_resent
            && !self.activity.has_new_requests.load(Ordering::Relaxed)
            && self.device.kernel.has_requests()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // A first part begins at the kernel's size, and each completed part raises the known size.
        if is_resent || offset > self.cache.get(inode, |it| it.size.least) {
            self.requests.readers.catch_up().await;
            let is_first =
                |appends: &BTreeSet<_>| appends.range((inode, 0)..(inode, offset)).next().is_none();
            let _ = self.appends.subscribe().wait_for(is_first).await;
        }
        turn
    }
}
