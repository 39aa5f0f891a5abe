//! Decides whether what a reader gets is one version of a file. Commands, gateways, mounts and mirrors all ask here.
//!
//! A *version* is the content that the writer's own client showed when no overwrite was in progress, with any prefix of what
//! was appended since. Committed content without the mark of an overwrite is always one. With the mark, it may have some of
//! the writes and lack others, in any order.

use std::time::Duration;

use cairn_proto::fs::{Attr, Cred};
use cairn_proto::{ErrorCode, Result, snapshot};
use futures::future::BoxFuture;

use crate::Cluster;
use crate::types::messages::by_number;

/// The waits for a mark to end, in milliseconds. The kernel reports the last close of a file only after it has returned.
const WAITS_MS: [u64; 3] = [10, 40, 150];

/// Why content may mix old and new bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mixed {
    /// An overwrite is in progress, or has changed the content since.
    InOverwrite,
    /// It is in a snapshot that was taken during an overwrite, so it is what a crash would have left.
    InSnapshot,
}

impl Mixed {
    /// Returns the cause and the next step, to follow the name of the file.
    pub fn text(self) -> &'static str {
        match self {
            Mixed::InOverwrite => {
                "a program is rewriting it; try again once it has closed or synced the file"
            }
            Mixed::InSnapshot => {
                "the snapshot was taken while a program was rewriting it, so it may mix old and new bytes, as after a crash"
            }
        }
    }
}

/// Whether a file with the attributes `now` still has all bytes that it had `then`.
pub fn is_intact(then: &Attr, now: &Attr) -> bool {
    now.version <= then.version || now.overwrites == then.overwrites && now.size >= then.size
}

impl Cluster {
    /// Returns why the content with these attributes may be no version. Only a marked file costs requests.
    pub fn check_version<'a>(
        &'a self,
        cred: &'a Cred,
        file: &'a Attr,
    ) -> BoxFuture<'a, Result<Option<Mixed>>> {
        Box::pin(async move {
            if !file.in_rewrite {
                return Ok(None);
            }
            let (inode, mixed) = match snapshot::parts(file.inode) {
                Some((_, inode)) => (inode, Mixed::InSnapshot),
                None => (file.inode, Mixed::InOverwrite),
            };
            // The content is a version after all if the overwrite, or its session, has ended without a further change.
            let mut waits = WAITS_MS.into_iter();
            loop {
                let now = match self.stat(cred, by_number(inode), false).await {
                    Err(error) if matches!(error.code, ErrorCode::NotFound | ErrorCode::Stale) => break,
                    now => now?,
                };
                match waits.next() {
                    _ if (now.overwrites, now.size) != (file.overwrites, file.size) => break,
                    _ if !now.in_rewrite => return Ok(None),
                    Some(wait_ms) => tokio::time::sleep(Duration::from_millis(wait_ms)).await,
                    None => break,
                }
            }
            Ok(Some(mixed))
        })
    }
}
