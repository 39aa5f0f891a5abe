//! The namespace as this client's operations see it: delegated directories here, all others at the namenode.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_host::clock::Clock;
use cairn_proto::fs;
use cairn_proto::fs::{FileKind, answer, query};

use super::{BufferedFiles, Delegations, return_delegation, sender};
use crate::connection::channel::Channel;
use crate::types::config::Config;
use crate::types::messages::by_number;

/// The delegated directories of a client, and its stream to the leader for everything else.
pub(crate) struct Namespace {
    pub(super) channel: Channel,
    /// Directories and inodes that no other client can see at the moment.
    pub(crate) delegations: Arc<Delegations>,
    pub(super) open_files: Arc<dyn BufferedFiles>,
    pub(super) clock: Arc<dyn Clock>,
    /// Whether names and attributes are kept for as long as the leader does not invalidate them.
    pub(super) leases: bool,
    /// Whether existing directories are requested, too.
    pub(super) delegates_existing: bool,
    /// Number of changes through this client.
    changes: AtomicU64,
}

impl Namespace {
    pub(crate) fn new(config: &Config, channel: Channel, open_files: Arc<dyn BufferedFiles>) -> Namespace {
        Namespace {
            delegations: Arc::new(Delegations::new(
                config.delegate,
                channel.patience().clone(),
                Arc::clone(&open_files),
                Arc::clone(channel.inodes()),
                Arc::clone(channel.write_back()),
            )),
            channel,
            open_files,
            clock: Arc::clone(&config.machine.clock),
            leases: config.leases,
            delegates_existing: config.delegate_existing,
            changes: AtomicU64::new(0),
        }
    }

    /// Starts to send delegated operations, and to return delegations that are not used.
    pub(crate) fn start(self: &Arc<Namespace>) {
        if !self.delegations.enabled {
            return;
        }
        cairn_host::spawn(sender::run(Arc::downgrade(self)));
        cairn_host::spawn(return_delegation::tidy(Arc::downgrade(self)));
    }

    /// Counts a change through this client.
    pub(crate) fn count_change(&self) {
        self.changes.fetch_add(1, Ordering::Release);
    }

    /// Returns the number of changes through this client.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Returns the namenode's attributes, or the local ones of a delegated inode with uncommitted writes.
    pub(super) fn latest_attr(&self, attr: fs::Attr) -> fs::Attr {
        self.open_files.find(attr.inode).and_then(|file| file.attr_if_ahead()).unwrap_or(attr)
    }

    /// Returns the attributes of a local inode, including uncommitted writes.
    pub(super) fn attr_with_writes(&self, attr: fs::Attr) -> fs::Attr {
        match self.open_files.find(attr.inode) {
            Some(file) if attr.kind() == FileKind::File => file.attr(),
            _ => attr,
        }
    }

    /// Fetches the time of change that the namenode gave a delegated inode, so that programs see it at once.
    pub(super) async fn update_ctime(&self, inode: u64) {
        let ask =
            query::Op::Stat(fs::Stat { at: Some(by_number(inode)), follow: false, skips_buffered: false });
        if let Ok(answer::Result::Attr(attr)) = self.channel.query(&fs::Cred::root(), ask).await {
            // The inode may be deleted, or its delegation returned, by now.
            _ = self.delegations.lock().tree.set_attr(inode, &fs::SetAttr::default(), attr.ctime_ns);
        }
    }
}
