//! Files that are being read, with what is known about their layout.
//!
//! RPC clients do not say when they close a file. It stays open for a while after each read, so that a reader reaches its end
//! even if it is replaced or deleted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_engine::{Cluster, Handle};
use cairn_proto::Result;
use cairn_proto::fs::{Attr, Cred};
use parking_lot::Mutex;

use crate::paths;

/// Time for which a file's length and version are used without asking the leader, as mounts do.
const ATTR_TTL: Duration = Duration::from_secs(1);
/// Time without a read after which a file is closed. Until then, a deleted file keeps its space.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Number of files at which the half is removed that was read longest ago.
const MAX_FILES: usize = 4096;

/// The files by inode. Programs read many ranges of one file, each by an operation of its own.
#[derive(Default)]
pub struct OpenFiles(Mutex<HashMap<u64, OpenFile>>);

struct OpenFile {
    attr: Attr,
    /// Keeps the file and its layout. Each transfer has a clone.
    handle: Arc<Handle>,
    asked: Instant,
    used: Instant,
}

impl OpenFiles {
    /// Opens a file of which at least `end` bytes are needed, at `version` or a later one.
    pub async fn open(
        &self,
        cluster: &Cluster,
        inode: u64,
        version: u64,
        end: u64,
    ) -> Result<(Attr, Arc<Handle>)> {
        let now = Instant::now();
        if let Some(open) = self.0.lock().get_mut(&inode)
            && now.duration_since(open.asked) < ATTR_TTL
            && version <= open.attr.version
            && end <= open.attr.size
        {
            open.used = now;
            return Ok((open.attr, Arc::clone(&open.handle)));
        }
        // The token is the permission to read the file.
        let attr = cluster.stat(&Cred::root(), paths::by_inode(inode), false).await?;
        let handle = cluster.open_handle_with(attr.inode, Some(attr)).await?;
        Ok((attr, self.insert(attr, handle)))
    }

    /// Keeps a file open, with attributes that the leader has just returned.
    pub fn insert(&self, attr: Attr, handle: Handle) -> Arc<Handle> {
        let (now, handle) = (Instant::now(), Arc::new(handle));
        let mut files = self.0.lock();
        if files.len() >= MAX_FILES {
            let mut times: Vec<Instant> = files.values().map(|open| open.used).collect();
            let median = *times.select_nth_unstable(MAX_FILES / 2).1;
            files.retain(|_, open| open.used > median);
        }
        let new = OpenFile { attr, handle, asked: now, used: now };
        let open = files.entry(attr.inode).or_insert(new);
        (open.attr, open.asked, open.used) = (attr, now, now);
        Arc::clone(&open.handle)
    }

    /// Closes idle files, for as long as the future is polled.
    pub async fn close_idle(&self) {
        loop {
            tokio::time::sleep(IDLE_TIME / 12).await;
            self.0.lock().retain(|_, open| {
                if Arc::strong_count(&open.handle) > 1 {
                    open.used = Instant::now();
                }
                open.used.elapsed() < IDLE_TIME
            });
        }
    }
}
