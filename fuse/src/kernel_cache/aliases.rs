//! Second nodes for an inode, so that a rename which another mount won is not confirmed here.
//!
//! For a rename the kernel looks up both names. If they lead to one node, they are hard links of one file to it, and
//! POSIX has it return success and do nothing (`vfs_rename`). But when another mount renames `job` to `taken` between
//! the two lookups, both lead to one inode, too: the rename would succeed for both programs, and both would take the job.
//!
//! So a file that has just lost a name ([`super::dentries`]) gets an *alias*: another node, which stands for the same
//! inode and shows the same number. The kernel sees two files and sends the rename, and the namenode decides. All other
//! nodes are the cluster's inode numbers, and an alias contains the number, so no request needs a table.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::snapshot::is_inside;
use parking_lot::Mutex;

use crate::device::Node;
use crate::succession::entries::ALIAS;
use crate::succession::ledger::Ledger;

/// Inode numbers are far below 2 to this power. The highest bit marks those in snapshots, which need no alias.
const INODE_BITS: u32 = 50;
const MAX_ALIAS: u64 = (1 << (63 - INODE_BITS)) - 1;

impl Node {
    /// Returns the inode that the node stands for.
    pub(crate) fn inode(self) -> u64 {
        if is_inside(self.0) { self.0 } else { self.0 % (1 << INODE_BITS) }
    }
}

#[derive(Default)]
struct State {
    /// By inode, the newest last, each with the number of references that the kernel has.
    aliases: HashMap<u64, Vec<(Node, u64)>>,
    made: u64,
}

/// The aliases that the kernel of one mount knows.
pub(crate) struct Aliases(Mutex<State>, Arc<Ledger>);

impl Aliases {
    /// Returns an empty table, which keeps a copy in `ledger`.
    pub(crate) fn new(ledger: Arc<Ledger>) -> Aliases {
        Aliases(Mutex::default(), ledger)
    }

    /// Adds the aliases of a predecessor, the oldest first, each with the number of the kernel's references.
    pub(crate) fn restore(&self, aliases: impl Iterator<Item = (Node, u64)>) {
        let mut state = self.0.lock();
        for (node, references) in aliases {
            state.aliases.entry(node.inode()).or_default().push((node, references));
            state.made = state.made.max(node.0 >> INODE_BITS);
        }
    }

    fn record(&self, node: Node, references: u64) {
        match references {
            0 => self.1.remove([ALIAS, node.0, 0]),
            _ => self.1.put([ALIAS, node.0, 0], &references),
        }
    }

    /// Returns the node that names of the inode lead to.
    pub(crate) fn current(&self, inode: u64) -> Node {
        self.0.lock().aliases.get(&inode).and_then(|all| all.last()).map_or(Node(inode), |(node, _)| *node)
    }

    /// Returns all nodes that the kernel may have of the inode.
    pub(crate) fn all(&self, inode: u64) -> impl Iterator<Item = Node> + Send + use<> {
        let aliases = self.0.lock().aliases.get(&inode).cloned().unwrap_or_default();
        aliases.into_iter().map(|(node, _)| node).chain([Node(inode)])
    }

    /// Returns a new node for the inode. It is the current one once the kernel has a reference to it.
    pub(crate) fn create(&self, inode: u64) -> Node {
        let mut state = self.0.lock();
        state.made += 1;
        Node((state.made % MAX_ALIAS + 1) << INODE_BITS | inode)
    }

    /// Records that a reply gives the kernel a reference to the node.
    pub(crate) fn referenced(&self, node: Node) {
        if node.0 == node.inode() {
            return;
        }
        let mut state = self.0.lock();
        let all = state.aliases.entry(node.inode()).or_default();
        match all.iter_mut().find(|(alias, _)| *alias == node) {
            Some((_, references)) => {
                *references += 1;
                self.record(node, *references);
            }
            None => {
                all.push((node, 1));
                self.record(node, 1);
            }
        }
    }

    /// Records that the kernel has dropped references to nodes.
    pub(crate) fn forget(&self, nodes: &[(Node, u64)]) {
        let mut state = self.0.lock();
        for &(node, dropped) in nodes {
            let Some(all) = state.aliases.get_mut(&node.inode()) else { continue };
            all.retain_mut(|(alias, references)| {
                *references = references.saturating_sub(if *alias == node { dropped } else { 0 });
                self.record(*alias, *references);
                *references > 0
            });
            if all.is_empty() {
                state.aliases.remove(&node.inode());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::snapshot::{MAX_SNAPSHOTS, number};

    use super::*;

    #[test]
    fn an_alias_stands_for_its_inode_while_the_kernel_has_it() {
        let aliases = Aliases::new(Ledger::for_tests());
        let alias = aliases.create(7);
        assert!(alias != Node(7) && alias != aliases.create(7) && alias.inode() == 7);
        aliases.referenced(alias);
        aliases.referenced(alias);
        aliases.forget(&[(Node(7), 5), (alias, 1)]);
        assert_eq!((aliases.current(7), aliases.current(8)), (alias, Node(8)));
        assert_eq!(aliases.all(7).collect::<Vec<_>>(), [alias, Node(7)]);
        aliases.forget(&[(alias, 1)]);
        assert!(aliases.current(7) == Node(7) && aliases.0.lock().aliases.is_empty());
    }

    #[test]
    fn aliases_and_inodes_in_snapshots_stay_apart() {
        let aliases = Aliases::new(Ledger::for_tests());
        assert!((0..2 * MAX_ALIAS).map(|_| aliases.create(7)).all(|alias| alias.0 > 7 && alias.inode() == 7));
        let inside = number(MAX_SNAPSHOTS - 1, 7);
        assert_eq!(Node(inside).inode(), inside);
    }
}
