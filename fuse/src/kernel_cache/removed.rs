//! Attributes for directories, pipes and other nodes that are removed while a program has them open.
//!
//! The namenodes keep only regular files, and the kernel reports neither a working directory nor the open of a pipe. So the
//! mount remembers what it last told the kernel about such a node, until the kernel forgets the node.

use std::collections::HashMap;

use cairn_host::clock::{Clock, RealClock};
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::Mutex;

use crate::device::Node;
use crate::device::reply::{Reply, Stat};
use crate::device::request::{Change, Time};
use crate::mount_state::MountState;

/// Maximum number of nodes, of about 100 bytes each. A node that is in use is recorded again at its next request.
const MAX_NODES: usize = 100_000;

/// The latest attributes of the kernel's nodes that are no regular files.
#[derive(Default)]
pub(crate) struct LastAttrs(Mutex<HashMap<Node, Stat>>);

impl LastAttrs {
    /// Records the attributes in the reply to a request about `node`.
    pub(crate) fn record(&self, node: Node, reply: &Reply) {
        let (node, stat) = match reply {
            Reply::Entry(entry) => (entry.node, entry.stat),
            Reply::Attr(stat, _) => (node, *stat),
            _ => return,
        };
        if stat.mode & libc::S_IFMT != libc::S_IFREG {
            let mut all = self.0.lock();
            if all.len() >= MAX_NODES {
                *all = all.drain().filter(|(_, stat)| stat.nlink == 0).take(MAX_NODES / 2).collect();
            }
            all.insert(node, stat);
        }
    }

    /// Drops the nodes that the kernel has evicted.
    pub(crate) fn forget(&self, nodes: &[(Node, u64)]) {
        let mut all = self.0.lock();
        nodes.iter().for_each(|(node, _)| _ = all.remove(node));
    }
}

impl MountState {
    /// Whether `error` says that a node is removed which a program still uses.
    pub(crate) fn is_removed(&self, node: Node, error: &Error) -> bool {
        error.code == ErrorCode::Stale && self.attr_of_removed(node, Change::default(), error.clone()).is_ok()
    }

    /// Returns the attributes of a node after `change`, if `error` says that it is removed; else the error.
    pub(crate) fn attr_of_removed(&self, node: Node, change: Change, error: Error) -> Result<Stat> {
        // If the caller may have come by a cached name, `ESTALE` makes the kernel look it up again.
        let is_unnamed = error.code == ErrorCode::Stale
            && node.0 != self.device.root()
            && self.entry_ttl.is_exact()
            && self.dentries.of(node, |_| true).is_empty();
        let last = self.last_attrs.0.lock().get(&node).copied();
        let last = last.filter(|_| is_unnamed && self.options.default_permissions).ok_or(error)?;
        let time = |time| match time {
            Time::Now => RealClock.now_ns(),
            Time::At(time_ns) => time_ns,
        };
        Ok(Stat {
            nlink: 0,
            mode: change.mode.map_or(last.mode, |mode| last.mode & libc::S_IFMT | mode & 0o7777),
            uid: change.uid.unwrap_or(last.uid),
            gid: change.gid.unwrap_or(last.gid),
            atime_ns: change.atime.map_or(last.atime_ns, time),
            mtime_ns: change.mtime.map_or(last.mtime_ns, time),
            ..last
        })
    }
}
