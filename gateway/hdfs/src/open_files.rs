//! Files that are being read, with what is known about their layout.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cairn_engine::{Cluster, File};
use cairn_proto::Result;
use cairn_proto::fs::{Attr, Cred};
use parking_lot::Mutex;

use crate::paths;

/// Time for which a file's length and version are used without asking the leader, as mounts do.
const ATTR_TTL: Duration = Duration::from_secs(1);
/// Number of files at which the half is removed that was read longest ago.
const MAX_FILES: usize = 4096;

/// The files by inode. Programs read many ranges of one file, each by an operation of its own.
#[derive(Default)]
pub struct OpenFiles(Mutex<HashMap<u64, OpenFile>>);

struct OpenFile {
    attr: Attr,
    /// Keeps the layout, which all files of one inode share.
    _file: File,
    asked: Instant,
    used: Instant,
}

impl OpenFiles {
    /// Returns the attributes of a file of which at least `end` bytes are needed, at `version` or a later one.
    pub async fn open(&self, cluster: &Cluster, inode: u64, version: u64, end: u64) -> Result<Attr> {
        let now = Instant::now();
        if let Some(open) = self.0.lock().get_mut(&inode)
            && now.duration_since(open.asked) < ATTR_TTL
            && version <= open.attr.version
            && end <= open.attr.size
        {
            open.used = now;
            return Ok(open.attr);
        }
        // The token is the permission to read the file.
        let attr = cluster.stat(&Cred::default(), paths::by_inode(inode), false).await?;
        self.insert(cluster, attr);
        Ok(attr)
    }

    /// Opens a file by attributes that the leader has just returned.
    pub fn insert(&self, cluster: &Cluster, attr: Attr) {
        let (file, now) = (cluster.open(&Cred::default(), attr), Instant::now());
        let mut files = self.0.lock();
        if files.len() >= MAX_FILES {
            let mut times: Vec<Instant> = files.values().map(|open| open.used).collect();
            let median = *times.select_nth_unstable(MAX_FILES / 2).1;
            files.retain(|_, open| open.used > median);
        }
        files.insert(attr.inode, OpenFile { attr, _file: file, asked: now, used: now });
    }
}
