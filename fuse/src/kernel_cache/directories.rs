//! Where the kernel has its directories.
//!
//! The kernel has one name for a directory, however old. If a lookup finds the directory under another parent, the kernel moves
//! that name, for which it needs the lock that a rename between two directories holds. So during such a rename it *refuses* the
//! reply: the call fails with `ESTALE`, and is repeated once, with the same result.
//!
//! The kernel does not report a refusal. But a reply that may be refused is not cached, so a thread that has accepted it asks for
//! the attributes next, and one that has refused it looks the name up again. That thread gets a *substitute*: an alias, which has
//! no name to be moved. It serves until its rename arrives. Then lookups give the first node again, and the kernel moves it with
//! the working directories, locks and mounts that are tied to it.
//!
//! A notification cannot replace this. It waits for the lock of the old parent, which the rename may hold, and does not free a
//! name that is in use.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;

use super::dentries::Name;
use crate::device::Node;

/// Number of records at which all are dropped. A directory is recorded again at its next lookup.
const MAX_DIRECTORIES: usize = 200_000;
/// Maximum number of threads that are recorded for one directory.
const MAX_THREADS: usize = 64;

/// Whether the kernel has a directory under the name that it has got last.
#[derive(Debug, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Certain,
    /// It may still be under an earlier parent. These threads have looked it up since.
    InDoubt(Vec<u32>),
    /// It is a substitute for this node, and only one lookup has got it.
    SubstituteFor(Node),
}

#[derive(Default)]
struct Record {
    /// The parent, and the hash of the name. A directory that is known from a file handle has none.
    name: Option<(Node, u64)>,
    references: u64,
    place: Place,
}

#[derive(Default)]
struct State {
    by_node: HashMap<Node, Record>,
    by_name: HashMap<u64, Node>,
}

/// The directories that the kernel of one mount has not forgotten.
#[derive(Default)]
pub(crate) struct Directories {
    state: Mutex<State>,
    hash: RandomState,
}

impl Directories {
    /// Counts a reply that gives the kernel the node.
    pub(crate) fn reference(&self, node: Node) {
        let mut state = self.state.lock();
        if state.by_node.len() >= MAX_DIRECTORIES {
            *state = State::default();
        }
        state.by_node.entry(node).or_default().references += 1;
    }

    /// Records that the kernel has dropped so many references to a node of any kind.
    pub(crate) fn forget(&self, node: Node, count: u64) {
        let mut state = self.state.lock();
        let Some(record) = state.by_node.get_mut(&node) else { return };
        record.references = record.references.saturating_sub(count);
        if record.references > 0 {
            return;
        }

        state.drop_name_of(node);
        if let Some(Record { place: Place::SubstituteFor(first), .. }) = state.by_node.remove(&node)
            && let Some(first) = state.by_node.get_mut(&first)
        {
            // The kernel returns a substitute at once if it has the first node under that name.
            first.place = Place::Certain;
        }
    }

    /// Records that a reply has this name for the node.
    pub(crate) fn add(&self, name: Name<'_>, node: Node) {
        let mut state = self.state.lock();
        let Some(record) = state.by_node.get_mut(&node) else { return };
        if record.name.is_some_and(|(parent, _)| parent != name.0) {
            record.place = Place::InDoubt(Vec::new());
        } else if matches!(record.place, Place::SubstituteFor(_)) {
            // A program may be working in it by now.
            record.place = Place::Certain;
        }
        state.set_name(node, name.0, self.hash.hash_one(name));
    }

    /// Records that a name leads to `found`, or to no directory. Returns whether the kernel has another directory there. It then
    /// only drops that one, and looks the name up again.
    pub(crate) fn displace(&self, name: Name<'_>, found: Option<Node>) -> bool {
        let key = self.hash.hash_one(name);
        let mut state = self.state.lock();
        state.by_name.get(&key).is_some_and(|node| Some(*node) != found)
            && state.by_name.remove(&key).is_some()
    }

    /// Records that this mount has renamed an inode of any kind.
    pub(crate) fn moved(&self, from: Name<'_>, to: Name<'_>) {
        let mut state = self.state.lock();
        state.by_name.remove(&self.hash.hash_one(to));
        if let Some(node) = state.by_name.remove(&self.hash.hash_one(from)) {
            state.set_name(node, to.0, self.hash.hash_one(to));
        }
    }

    /// Records that this mount has exchanged two names.
    pub(crate) fn exchanged(&self, one: Name<'_>, other: Name<'_>) {
        let mut state = self.state.lock();
        let [first, second] = [one, other].map(|name| state.by_name.remove(&self.hash.hash_one(name)));
        for (node, to) in [(first, other), (second, one)] {
            if let Some(node) = node {
                state.set_name(node, to.0, self.hash.hash_one(to));
            }
        }
    }

    /// Records that a thread's lookup gets the node. Returns whether the kernel may refuse it.
    pub(crate) fn offer(&self, node: Node, thread: u32) -> bool {
        let mut state = self.state.lock();
        let Some(Record { place: Place::InDoubt(threads), .. }) = state.by_node.get_mut(&node) else {
            return false;
        };
        if threads.len() >= MAX_THREADS {
            threads.remove(0);
        }
        threads.push(thread);
        true
    }

    /// Whether the thread has got the node, and has not used it.
    pub(crate) fn is_refused(&self, node: Node, thread: u32) -> bool {
        self.state.lock().by_node.get(&node).is_some_and(|record| record.is_offered_to(thread))
    }

    /// Records a thread's request about a node of any kind.
    pub(crate) fn note_use(&self, node: Node, thread: u32) {
        let mut state = self.state.lock();
        if let Some(record) = state.by_node.get_mut(&node).filter(|record| record.is_offered_to(thread)) {
            record.place = Place::Certain;
        }
    }

    /// Records that a reply has `alias` instead of `first`.
    pub(crate) fn substitute(&self, alias: Node, first: Node) {
        let mut state = self.state.lock();
        for (node, place) in [(alias, Place::SubstituteFor(first)), (first, Place::InDoubt(Vec::new()))] {
            state.by_node.entry(node).and_modify(|record| record.place = place);
        }
    }

    /// Whether the node is a substitute that the kernel may be about to return.
    pub(crate) fn is_substitute(&self, node: Node) -> bool {
        matches!(self.state.lock().by_node.get(&node), Some(Record { place: Place::SubstituteFor(_), .. }))
    }

    /// Records that the kernel has sent a rename with this name. Returns the substitute that has served for it.
    pub(crate) fn note_rename(&self, name: Name<'_>) -> Option<Node> {
        let mut state = self.state.lock();
        let node = *state.by_name.get(&self.hash.hash_one(name))?;
        let place = std::mem::take(&mut state.by_node.get_mut(&node)?.place);
        matches!(place, Place::SubstituteFor(_)).then_some(node)
    }
}

impl Record {
    fn is_offered_to(&self, thread: u32) -> bool {
        matches!(&self.place, Place::InDoubt(threads) if threads.contains(&thread))
    }
}

impl State {
    fn set_name(&mut self, node: Node, parent: Node, key: u64) {
        self.drop_name_of(node);
        if let Some(record) = self.by_node.get_mut(&node) {
            record.name = Some((parent, key));
            self.by_name.insert(key, node);
        }
    }

    fn drop_name_of(&mut self, node: Node) {
        if let Some((_, key)) = self.by_node.get(&node).and_then(|record| record.name)
            && self.by_name.get(&key) == Some(&node)
        {
            self.by_name.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: Node = Node(7);
    const ALIAS: Node = Node(1 << 50 | 7);
    const NEW: Name<'_> = (Node(2), b"job");
    const BUSY: Name<'_> = (Node(3), b"job");
    const DONE: Name<'_> = (Node(4), b"job");

    /// Returns whether the kernel may refuse the reply.
    fn look_up(directories: &Directories, name: Name<'_>, node: Node, thread: u32) -> bool {
        directories.reference(node);
        directories.add(name, node);
        directories.offer(node, thread)
    }

    fn with_substitute() -> Directories {
        let directories = Directories::default();
        assert!(!look_up(&directories, NEW, JOB, 5) && look_up(&directories, BUSY, JOB, 5));
        assert!(directories.is_refused(JOB, 5) && !directories.is_refused(JOB, 6));
        look_up(&directories, BUSY, ALIAS, 5);
        directories.substitute(ALIAS, JOB);
        directories
    }

    #[test]
    fn only_a_thread_that_has_got_the_new_name_shows_that_the_kernel_has_moved_a_directory() {
        let directories = Directories::default();
        look_up(&directories, NEW, JOB, 5);
        look_up(&directories, BUSY, JOB, 5);
        directories.note_use(JOB, 6);
        assert!(directories.is_refused(JOB, 5), "the other one may have it as its working directory");

        directories.note_use(JOB, 5);
        assert!(!directories.is_refused(JOB, 5) && !look_up(&directories, BUSY, JOB, 5));
    }

    #[test]
    fn a_substitute_ends_with_its_rename_and_the_first_node_is_still_to_be_moved() {
        let directories = with_substitute();
        assert_eq!(directories.note_rename(BUSY), Some(ALIAS));
        directories.moved(BUSY, DONE);

        assert!(directories.displace(DONE, Some(JOB)) && !directories.displace(DONE, Some(JOB)));
        directories.forget(ALIAS, 1);
        assert!(!directories.is_refused(JOB, 5) && look_up(&directories, DONE, JOB, 5));
    }

    #[test]
    fn a_substitute_that_is_looked_up_again_outlasts_a_rename() {
        let directories = with_substitute();
        look_up(&directories, BUSY, ALIAS, 5);
        assert_eq!(directories.note_rename(BUSY), None);
    }

    #[test]
    fn a_returned_substitute_is_not_given_again() {
        let directories = with_substitute();
        directories.forget(ALIAS, 1);
        assert!(!directories.displace(BUSY, Some(JOB)) && !look_up(&directories, BUSY, JOB, 5));
    }

    #[test]
    fn a_directory_is_recorded_until_its_last_reference_is_dropped() {
        let directories = Directories::default();
        (0..2).for_each(|_| assert!(!look_up(&directories, NEW, JOB, 5)));
        directories.forget(JOB, 1);
        directories.exchanged(NEW, BUSY);
        assert!(!directories.displace(NEW, None) && directories.displace(BUSY, None));

        directories.forget(JOB, 1);
        assert!(!look_up(&directories, DONE, JOB, 5), "the kernel has no name to move");
    }
}
