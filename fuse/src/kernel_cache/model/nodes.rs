//! The nodes by which the kernel knows an inode.
//!
//! # Aliases
//!
//! For a rename the kernel looks up both names. If they lead to one node, they are hard links of one file to it, and
//! POSIX has it return success and do nothing (`vfs_rename`). But when another mount renames `job` to `taken` between
//! the two lookups, both lead to one inode, too: the rename would succeed for both programs, and both would take the job.
//!
//! So a file that has just lost a name ([`crate::kernel_cache::dentries`]) gets an *alias*: another node, which stands for the same
//! inode and shows the same number. The kernel sees two files and sends the rename, and the namenode decides. All other
//! nodes are the cluster's inode numbers, and an alias contains the number, so no request needs a table.
//!
//! # Nodes that are removed while in use
//!
//! The namenodes keep only regular files, and the kernel reports neither a working directory nor the open of a pipe. So the
//! mount remembers what it last told the kernel about such a node, until the kernel forgets the node.

use cairn_proto::snapshot::is_inside;

use super::Inode;
use super::events::Effect;
use crate::device::Node;
use crate::device::reply::Stat;

/// Inode numbers are far below 2 to this power. The highest bit marks those in snapshots, which need no alias.
const INODE_BITS: u32 = 50;
pub(super) const MAX_ALIAS: u64 = (1 << (63 - INODE_BITS)) - 1;

impl Node {
    /// Returns the inode that the node stands for.
    pub(crate) fn inode(self) -> u64 {
        if is_inside(self.0) { self.0 } else { self.0 % (1 << INODE_BITS) }
    }

    pub(crate) fn alias(inode: u64, serial: u64) -> Node {
        Node((serial % MAX_ALIAS + 1) << INODE_BITS | inode)
    }

    /// Returns the serial number that follows that of this alias.
    pub(crate) fn next_serial(self) -> u64 {
        self.0 >> INODE_BITS
    }
}

#[derive(Default)]
pub(crate) struct Nodes {
    /// The newest last, each with the number of references that the kernel has.
    aliases: Vec<(Node, u64)>,
    /// Empty for a regular file.
    shown: Vec<Shown>,
}

/// The latest attributes of a node.
struct Shown {
    node: Node,
    stat: Stat,
    /// A successor may not find it in the cluster, so it is in the ledger.
    is_removed: bool,
}

impl Nodes {
    pub(crate) fn last_stat(&self, node: Node) -> Option<Stat> {
        self.shown.iter().find(|it| it.node == node).map(|it| it.stat)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.aliases.is_empty() && self.shown.is_empty()
    }

    pub(super) fn reference(&mut self, node: Node, count: u64, effects: &mut Vec<Effect>) {
        if node.0 == node.inode() {
            return;
        }
        let mut total = count;
        match self.aliases.iter_mut().find(|(alias, _)| *alias == node) {
            Some((_, references)) => {
                total += *references;
                *references = total;
            }
            None => self.aliases.push((node, count)),
        }
        effects.push(Effect::RecordAlias(node, Some(total)));
    }

    pub(super) fn forget(&mut self, node: Node, count: u64, effects: &mut Vec<Effect>) {
        if let Some((_, references)) = self.aliases.iter_mut().find(|(alias, _)| *alias == node) {
            *references = references.saturating_sub(count);
            effects.push(Effect::RecordAlias(node, (*references > 0).then_some(*references)));
        }
        self.aliases.retain(|(_, references)| *references > 0);

        if self.take_shown(node).is_some_and(|it| it.is_removed) {
            effects.push(Effect::RecordRemoved(node, None));
        }
    }

    pub(super) fn show(&mut self, node: Node, stat: &Stat, effects: &mut Vec<Effect>) {
        let is_removed = self.take_shown(node).is_some_and(|it| it.is_removed) || stat.nlink == 0;
        // There is hardly ever a second one.
        self.shown.reserve_exact(1);
        self.shown.push(Shown { node, stat: *stat, is_removed });
        if is_removed {
            effects.push(Effect::RecordRemoved(node, Some(*stat)));
        }
    }

    pub(super) fn unlink(&mut self, effects: &mut Vec<Effect>) {
        for shown in self.shown.iter_mut().filter(|it| !it.is_removed) {
            shown.is_removed = true;
            effects.push(Effect::RecordRemoved(shown.node, Some(shown.stat)));
        }
    }

    /// Keeps only what the ledger has. A node that is in use is recorded again at its next request.
    pub(super) fn trim(&mut self) {
        self.shown.retain(|it| it.is_removed);
    }

    fn take_shown(&mut self, node: Node) -> Option<Shown> {
        let index = self.shown.iter().position(|it| it.node == node)?;
        Some(self.shown.swap_remove(index))
    }
}

impl Inode {
    /// Whether the kernel may have several sets of pages and attributes.
    pub(crate) fn has_aliases(&self) -> bool {
        !self.nodes.aliases.is_empty()
    }

    /// Returns the node that names of the inode lead to.
    pub(crate) fn current_node(&self) -> Node {
        self.nodes.aliases.last().map_or(Node(self.number), |(node, _)| *node)
    }

    pub(crate) fn all_nodes(&self) -> Vec<Node> {
        self.nodes.aliases.iter().map(|(node, _)| *node).chain([Node(self.number)]).collect()
    }
}
