//! Answers repeated questions about a path from inode leases (`docs/internals/decisions/0023-inode-leases.md`).
//!
//! Leasing a path takes a query for each of its names, and delays their next change. So only paths are leased that are asked for
//! again and again, and by a connection of their own: the gateway's other queries take no lease.

use std::collections::HashMap;
use std::time::Duration;

use cairn_engine::{Cluster, Config};
use cairn_proto::fs::{Attr, Cred, FileKind, NodeRef};
use cairn_proto::snapshot::{SNAPSHOT_DIR_NAME, is_inside};
use cairn_proto::{ErrorCode, ROOT_INODE};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::paths;
use crate::protocol::files::is_atime_due;
use crate::protocol::permission::{EXECUTE, mode_permissions};

/// Number of paths at which all are forgotten.
const MAX_PATHS: usize = 64 << 10;
/// Number of questions after which a path is leased. It doubles each time that this was in vain.
const FIRST_THRESHOLD: u32 = 8;
const MAX_DOUBLINGS: u32 = 7;
/// Time after which the question is left to an ordinary query, which reports what is wrong.
const WALK_TIMEOUT: Duration = Duration::from_secs(1);

/// The paths that were asked for lately.
pub struct LeasedPaths {
    config: Config,
    cluster: OnceCell<Cluster>,
    paths: Mutex<HashMap<blake3::Hash, Asked>>,
}

#[derive(Clone, Copy, Default)]
struct Asked {
    times: u32,
    doublings: u32,
    /// The hash of the inodes and versions that the last walk has met.
    versions: Option<blake3::Hash>,
}

impl LeasedPaths {
    /// `client`: the settings of the gateway's own connection.
    pub fn new(client: &Config) -> LeasedPaths {
        let mut config = client.clone();
        config.leases = true;
        // Program and version, without the addresses by which commands find a gateway.
        config.name = Vec::from_iter(client.name.split(' ').take(2).chain(["leases"])).join(" ");
        LeasedPaths { config, cluster: OnceCell::new(), paths: Mutex::default() }
    }

    /// Returns the file at a valid path, or that nothing is there. `None`: the leader has to be asked.
    pub async fn find(&self, cred: &Cred, path: &str) -> Option<Option<Attr>> {
        let key = blake3::hash(path.as_bytes());
        let before = self.update(key, |asked| asked.times = asked.times.saturating_add(1));
        if before.times < FIRST_THRESHOLD << before.doublings {
            return None;
        }
        let walked = Box::pin(tokio::time::timeout(WALK_TIMEOUT, self.walk(cred, path))).await.ok().flatten();
        let next = match walked {
            // A walk is not atomic. But what has the versions of an earlier one was all true when this one began.
            Some((versions, found)) if before.versions == Some(versions) => return Some(found),
            Some((versions, _)) if before.versions.is_none() => Asked { versions: Some(versions), ..before },
            _ => Asked { doublings: (before.doublings + 1).min(MAX_DOUBLINGS), ..Asked::default() },
        };
        self.update(key, |asked| *asked = next);
        None
    }

    fn update(&self, key: blake3::Hash, change: impl FnOnce(&mut Asked)) -> Asked {
        let mut paths = self.paths.lock();
        if paths.len() >= MAX_PATHS {
            paths.clear();
        }
        let asked = paths.entry(key).or_default();
        change(asked);
        *asked
    }

    /// Looks up the names of a path one by one. Leaves links, snapshots, access control lists and refusals to the leader.
    async fn walk(&self, cred: &Cred, path: &str) -> Option<(blake3::Hash, Option<Attr>)> {
        let cluster = self.cluster.get_or_try_init(|| Cluster::connect(self.config.clone())).await.ok()?;
        let (root, mut versions) = (Cred::root(), blake3::Hasher::new());
        let mut note = |attr: &Attr| {
            _ = versions.update([attr.inode, attr.version].map(u64::to_le_bytes).as_flattened())
        };
        let mut attr = cluster.stat(&root, paths::by_inode(ROOT_INODE), false).await.ok()?;
        for name in paths::components(path) {
            let is_plain = attr.kind() == FileKind::Directory && !attr.acl && !attr.delegated;
            if !is_plain
                || mode_permissions(cred, &attr) & EXECUTE == 0
                || name.as_bytes() == SNAPSHOT_DIR_NAME
            {
                return None;
            }
            note(&attr);
            let at = NodeRef { inode: attr.inode, path: name.to_owned().into() };
            attr = match cluster.stat(&root, at, false).await {
                Err(error) if error.code == ErrorCode::NotFound => return Some((versions.finalize(), None)),
                found => found.ok().filter(|attr| !is_inside(attr.inode))?,
            };
        }
        note(&attr);
        // No lease covers whether a directory has snapshots, the length of a tail, or the time of the next read.
        let is_covered = attr.kind() == FileKind::File && !attr.has_tail && !is_atime_due(&attr);
        is_covered.then(|| (versions.finalize(), Some(attr)))
    }

    /// Returns the connection, if a path was leased.
    pub fn connection(&self) -> Option<&Cluster> {
        self.cluster.get()
    }
}
