//! Files that are being sent. While a client reads an object, others may replace or delete it: the cluster keeps the old file
//! until the gateway has closed it.

use std::sync::Arc;
use std::time::Duration;

use cairn_engine::{Cluster, File};
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::snapshot::is_inside;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

/// Time between two reports of files that are closed. Their space is freed that much later.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);

/// Files that clients have read, and that the cluster still keeps for this gateway.
#[derive(Debug, Default, Clone)]
pub struct OpenObjects(Arc<Mutex<Vec<u64>>>);

/// A file that the cluster keeps until this is dropped.
pub struct OpenObject {
    inode: u64,
    closed: OpenObjects,
    /// Keeps the known layout, so that readers of the file do not ask for it.
    _file: File,
}

impl Drop for OpenObject {
    fn drop(&mut self) {
        self.closed.0.lock().push(self.inode);
    }
}

impl OpenObjects {
    /// Opens a file. `Stale`: it was just deleted. A file in a snapshot stays without that.
    pub async fn open(&self, cluster: &Cluster, attr: &Attr) -> Result<Option<OpenObject>> {
        if is_inside(attr.inode) {
            return Ok(None);
        }
        let layout = cluster.open_file(attr.inode).await?;
        let layout =
            layout.ok_or_else(|| ErrorCode::Unavailable.because("the file cannot be opened by a query"))?;
        let file = cluster.open(&Cred::default(), *attr);
        file.learn_layout(layout);
        Ok(Some(OpenObject { inode: attr.inode, closed: self.clone(), _file: file }))
    }

    /// Reports closed files for as long as the future is polled. The end of the session closes the others.
    pub async fn close_regularly(&self, cluster: &Cluster) {
        loop {
            tokio::time::sleep(CLOSE_INTERVAL).await;
            let inodes = std::mem::take(&mut *self.0.lock());
            if let Err(error) = cluster.close_files(&inodes).await {
                tracing::debug!(%error, "files not reported as closed; the next call does that");
            }
        }
    }
}
