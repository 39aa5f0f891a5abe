//! The names that the kernel has got lately. A system call may still be using one of them when it is lost.
//!
//! That matters in three cases:
//!
//! - A rename has looked up its old name, and finds the same inode under the new one. A file then gets an alias.
//!   The lookup of a directory fails with `ESTALE`, and the kernel *restarts* the call.
//! - An open has followed a cached name, because `entry_ttl` is long or the kernel has applied a reply late. It fails
//!   with `ESTALE`, and the kernel repeats it with fresh lookups. Each thread fails once for a name: its second attempt
//!   has come by another name, or by a descriptor.
//! - The kernel repeats a system call only once. So a name whose inode was gone is *contested*: what it leads to is
//!   kept alive for a while, however often the name is given to another file.
//!
//! Threads of another PID namespace all count as one. Only needless aliases and attempts depend on that.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{LOAN, LOAN_LAPSE};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::device::Node;

/// Interval of [`Dentries::tick`]. Ticks measure the age of a name, because they stand still with the process.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// Longest time in the kernel's cache that is covered. A longer one is meant for names that no other client changes.
const MAX_TTL: Duration = Duration::from_secs(5);
/// Maximum number of inodes in a generation, of which there are two.
const MAX_INODES: usize = 128 << 10;
/// Maximum number of names recorded for one inode.
const MAX_LINKS: usize = 16;
/// Maximum number of directories above a file whose names are checked. Outdated names may form a circle.
pub(crate) const MAX_DEPTH: usize = 64;

/// A directory and a name in it.
pub(crate) type Name<'a> = (Node, &'a [u8]);

/// A name that the kernel has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dentry {
    pub parent: Node,
    pub name: Bytes,
    pub node: Node,
    /// The inode's version at that time. Every link, rename and unlink makes a new one.
    pub version: u64,
    /// The kernel may use the name without a lookup.
    pub is_cached: bool,
    /// The only thread that may be using the name, if that is known.
    pub thread: Option<NonZeroU32>,
    pub sent: Instant,
}

impl Dentry {
    /// Whether a call of this thread may be using the name.
    pub(crate) fn may_serve(&self, thread: u32) -> bool {
        thread == 0 || self.thread.is_none_or(|only| only.get() == thread)
    }
}

#[derive(Default)]
struct Generation {
    by_inode: HashMap<u64, Vec<Dentry>>,
    /// The inode that got each name last. This and the following know names by their hashes.
    by_name: HashMap<u64, u64>,
    contested: HashSet<u64>,
    /// The threads whose open has failed, by node and name.
    rejected: HashMap<(Node, u64), Vec<u32>>,
    /// When a lookup in a directory has last restarted the call of a thread.
    restarts: HashMap<(Node, u32), Instant>,
    /// Lookups that began in this generation have clones of it.
    lookups: Arc<()>,
}

#[derive(Default)]
struct State {
    /// The young one first.
    generations: [Generation; 2],
    /// When the young one began, and the number of ticks since.
    began: Option<Instant>,
    age_in_ticks: u32,
}

/// The names that the kernel of one mount has got lately.
pub(crate) struct Dentries {
    state: Mutex<State>,
    hash: RandomState,
    ticks_per_generation: u32,
    /// Time after which the kernel no longer uses a cached name.
    cached_for: Duration,
}

impl Dentries {
    /// `entry_ttl` is the time for which the kernel caches a name.
    pub(crate) fn new(entry_ttl: Duration) -> Dentries {
        let ticks_per_generation = (2 * entry_ttl.min(MAX_TTL)).div_duration_f32(TICK) as u32 + 1;
        let cached_for = entry_ttl.min(MAX_TTL) + (LOAN_LAPSE - LOAN);
        Dentries { state: Mutex::default(), hash: RandomState::new(), ticks_per_generation, cached_for }
    }

    /// Lets the names age, and drops the old ones.
    pub(crate) fn tick(&self) {
        let mut state = self.state.lock();
        state.age_in_ticks += 1;
        let dropped = if state.age_in_ticks >= self.ticks_per_generation { state.rotate() } else { None };
        // Other requests need not wait while the memory is freed.
        drop(state);
        drop(dropped);
    }

    /// Keeps the latest names for a lookup, until the result is dropped. They are in the old generation, too, while
    /// the young one has just begun.
    pub(crate) fn begin_lookup(&self) -> (Arc<()>, Option<Arc<()>>) {
        let state = self.state.lock();
        let [young, old] = &state.generations;
        (
            young.lookups.clone(),
            (state.began.is_none_or(|at| at.elapsed() < TICK / 2)).then(|| old.lookups.clone()),
        )
    }

    /// Records a name. Returns false if there is no room for it, so that the kernel must not cache the name.
    pub(crate) fn add(&self, dentry: Dentry) -> bool {
        let key = self.hash.hash_one((dentry.parent, &dentry.name[..]));
        let mut state = self.state.lock();
        let is_full =
            state.generations[0].by_inode.len().max(state.generations[0].by_name.len()) >= MAX_INODES;
        if is_full && (self.ticks_per_generation > 1 || state.rotate().is_none()) {
            return false;
        }
        state.add(key, dentry)
    }

    /// Records that this mount has renamed a file or, without `to`, removed it. The kernel does the same in its cache.
    pub(crate) fn moved(&self, from: Name<'_>, to: Option<Name<'_>>) {
        let mut state = self.state.lock();
        let moved = state.remove(self.hash.hash_one(from), from);
        if let Some(to) = to {
            state.remove(self.hash.hash_one(to), to);
            self.add_under(&mut state, moved, to);
        }
    }

    /// Records that this mount has exchanged two names.
    pub(crate) fn exchanged(&self, one: Name<'_>, other: Name<'_>) {
        let mut state = self.state.lock();
        let [first, second] = [one, other].map(|name| state.remove(self.hash.hash_one(name), name));
        self.add_under(&mut state, first, other);
        self.add_under(&mut state, second, one);
    }

    fn add_under(&self, state: &mut State, dentry: Option<Dentry>, to: Name<'_>) {
        if let Some(dentry) = dentry.filter(|_| state.generations[0].by_name.len() < MAX_INODES) {
            let dentry = Dentry { parent: to.0, name: Bytes::copy_from_slice(to.1), ..dentry };
            state.add(self.hash.hash_one(to), dentry);
        }
    }

    /// Returns the inode that got a name last.
    pub(crate) fn inode_at(&self, name: Name<'_>) -> Option<u64> {
        let key = self.hash.hash_one(name);
        self.state.lock().generations.iter().find_map(|generation| generation.by_name.get(&key)).copied()
    }

    /// Returns the names of a node that pass `filter`.
    pub(crate) fn of(&self, node: Node, filter: impl Fn(&Dentry) -> bool) -> Vec<Dentry> {
        let state = self.state.lock();
        let all = state.generations.iter().filter_map(|generation| generation.by_inode.get(&node.inode()));
        all.flatten().filter(|dentry| dentry.node == node && filter(dentry)).cloned().collect()
    }

    /// Returns the other name in the same parent by which the thread's call may have reached a directory.
    pub(crate) fn old_name_beside(&self, node: Node, name: Name<'_>, thread: u32) -> Option<Dentry> {
        // With a newer name, the kernel has replaced the older ones.
        let is_beside = |old: &&Dentry| old.parent == name.0 && old.name != name.1 && old.may_serve(thread);
        let old = self.state.lock().newest(node).filter(is_beside).cloned()?;
        (!self.has_restarted_since(&old, node, thread)).then_some(old)
    }

    /// Returns the time from which no call can begin to use a name.
    pub(crate) fn lapse_of(&self, dentry: &Dentry) -> Instant {
        if dentry.is_cached { dentry.sent + self.cached_for } else { dentry.sent }
    }

    /// Records that a thread's lookup in the directory fails with `ESTALE`.
    pub(crate) fn restart(&self, directory: Node, thread: u32) {
        self.state.lock().generations[0].restarts.insert((directory, thread), Instant::now());
    }

    /// Whether the thread was restarted on its way to `node` after a name had lapsed, so that it cannot be using that name.
    pub(crate) fn has_restarted_since(&self, dentry: &Dentry, node: Node, thread: u32) -> bool {
        let state = self.state.lock();
        let parent_of = |node: &Node| state.newest(*node).map(|dentry| dentry.parent);
        std::iter::successors(parent_of(&node), parent_of).take(MAX_DEPTH).any(|directory| {
            let mut restarts =
                state.generations.iter().filter_map(|it| it.restarts.get(&(directory, thread)));
            restarts.any(|at| *at >= self.lapse_of(dentry))
        })
    }

    /// Records that a request about the node fails with `ESTALE`.
    pub(crate) fn contest(&self, node: Node) {
        self.of(node, |_| true).iter().for_each(|dentry| self.contest_name((dentry.parent, &dentry.name)));
    }

    /// Records that a request about the name fails with `ESTALE`.
    pub(crate) fn contest_name(&self, name: Name<'_>) {
        self.state.lock().generations[0].contested.insert(self.hash.hash_one(name));
    }

    /// Whether the name has led to an inode that was gone.
    pub(crate) fn is_contested(&self, name: Name<'_>) -> bool {
        let has =
            |contested: &HashSet<u64>| !contested.is_empty() && contested.contains(&self.hash.hash_one(name));
        self.state.lock().generations.iter().any(|generation| has(&generation.contested))
    }

    /// Whether an open by this thread is to fail because the node has lost the name: true the first time.
    pub(crate) fn reject(&self, node: Node, name: Name<'_>, thread: u32) -> bool {
        let key = (node, self.hash.hash_one(name));
        let mut state = self.state.lock();
        let mut rejected = state.generations.iter().filter_map(|generation| generation.rejected.get(&key));
        let is_first = !rejected.any(|threads| threads.contains(&thread));
        let threads = state.generations[0].rejected.entry(key).or_default();
        if is_first {
            threads.push(thread);
        }
        is_first
    }

    /// Lets [`Dentries::reject`] fail each thread once more, because the node has got the name back.
    pub(crate) fn forget_rejections(&self, node: Node, name: Name<'_>) {
        let key = (node, self.hash.hash_one(name));
        self.state.lock().generations.iter_mut().for_each(|generation| _ = generation.rejected.remove(&key));
    }
}

impl State {
    /// Begins a new generation and returns the old one, unless a lookup needs that.
    fn rotate(&mut self) -> Option<Generation> {
        if Arc::strong_count(&self.generations[1].lookups) > 1 {
            return None;
        }
        (self.began, self.age_in_ticks) = (Some(Instant::now()), 0);
        self.generations.swap(0, 1);
        Some(std::mem::take(&mut self.generations[0]))
    }

    fn newest(&self, node: Node) -> Option<&Dentry> {
        let all = self.generations.iter().filter_map(|generation| generation.by_inode.get(&node.inode()));
        all.flatten().filter(|dentry| dentry.node == node).max_by_key(|dentry| (dentry.version, dentry.sent))
    }

    fn add(&mut self, key: u64, mut dentry: Dentry) -> bool {
        let inode = dentry.node.inode();
        if let Some(earlier) = self.take(inode, (dentry.parent, &dentry.name), Some(dentry.node))
            && earlier.thread != dentry.thread
        {
            dentry.thread = None;
        }
        let young = &mut self.generations[0];
        let names = young.by_inode.entry(inode).or_insert_with(|| Vec::with_capacity(1));
        let has_room = names.len() < MAX_LINKS;
        if has_room {
            names.push(dentry);
            young.by_name.insert(key, inode);
        }
        has_room
    }

    /// Removes the dentry that got a name last.
    fn remove(&mut self, key: u64, name: Name<'_>) -> Option<Dentry> {
        let inode = *self.generations.iter().find_map(|generation| generation.by_name.get(&key))?;
        self.take(inode, name, None)
    }

    fn take(&mut self, inode: u64, name: Name<'_>, node: Option<Node>) -> Option<Dentry> {
        let is_it = |dentry: &Dentry| {
            (dentry.parent, &dentry.name[..]) == name && node.is_none_or(|node| node == dentry.node)
        };
        let mut all =
            self.generations.iter_mut().filter_map(|generation| generation.by_inode.get_mut(&inode));
        all.find_map(|names| Some(names.remove(names.iter().rposition(is_it)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: Name<'_> = (Node(1), b"job");
    const TAKEN: Name<'_> = (Node(1), b"taken");

    fn dentry(inode: u64, (parent, name): Name<'_>, thread: u32) -> Dentry {
        let name = Bytes::copy_from_slice(name);
        Dentry {
            parent,
            name,
            node: Node(inode),
            version: 1,
            is_cached: false,
            thread: NonZeroU32::new(thread),
            sent: Instant::now(),
        }
    }

    fn names(dentries: &Dentries, inode: u64) -> Vec<Bytes> {
        dentries.of(Node(inode), |_| true).into_iter().map(|dentry| dentry.name).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_that_two_threads_have_asked_for_belongs_to_none() {
        let dentries = Dentries::new(Duration::ZERO);
        assert!(dentries.add(dentry(7, JOB, 5)) && dentries.add(dentry(7, JOB, 5)));
        assert_eq!(dentries.of(Node(7), |_| true), [dentry(7, JOB, 5)]);
        dentries.tick();
        dentries.add(dentry(7, JOB, 6));
        assert_eq!(dentries.of(Node(7), |_| true), [dentry(7, JOB, 0)]);
    }

    #[test]
    fn own_renames_and_removals_are_followed() {
        let dentries = Dentries::new(Duration::ZERO);
        dentries.add(dentry(7, JOB, 0));
        dentries.add(dentry(9, TAKEN, 0));
        dentries.tick();
        dentries.moved(JOB, Some(TAKEN));
        assert!(names(&dentries, 7) == ["taken"] && names(&dentries, 9).is_empty());
        dentries.add(dentry(8, JOB, 0));
        dentries.exchanged(JOB, TAKEN);
        assert!(names(&dentries, 7) == ["job"] && names(&dentries, 8) == ["taken"]);
        dentries.moved(JOB, None);
        assert!(names(&dentries, 7).is_empty());
    }

    #[test]
    fn a_name_is_remembered_while_a_lookup_may_need_it() {
        let dentries = Dentries::new(2 * TICK);
        dentries.add(dentry(7, JOB, 0));
        let lookup = dentries.begin_lookup();
        (0..50).for_each(|_| dentries.tick());
        assert_eq!(names(&dentries, 7), ["job"]);
        drop(lookup);
        (0..dentries.ticks_per_generation).for_each(|_| dentries.tick());
        assert_eq!(names(&dentries, 7), ["job"], "the kernel may have it cached");
        dentries.tick();
        assert!(names(&dentries, 7).is_empty());
    }

    #[test]
    fn each_thread_is_rejected_once_and_the_name_is_contested_for_a_while() {
        let dentries = Dentries::new(Duration::ZERO);
        dentries.add(dentry(7, JOB, 0));
        assert!(dentries.reject(Node(7), JOB, 5) && dentries.reject(Node(7), JOB, 6));
        dentries.contest(Node(7));
        dentries.tick();
        assert!(!dentries.reject(Node(7), JOB, 5) && dentries.reject(Node(8), JOB, 5));
        assert!(dentries.is_contested(JOB) && !dentries.is_contested(TAKEN));
        dentries.tick();
        assert!(!dentries.is_contested(JOB));
    }

    #[tokio::test(start_paused = true)]
    async fn one_restart_covers_the_lapsed_names_on_a_path() {
        let dentries = Dentries::new(LOAN);
        let (part, whole): (Name<'_>, Name<'_>) = ((Node(7), b"part"), (Node(7), b"whole"));
        dentries.add(dentry(7, JOB, 5));
        dentries.add(Dentry { is_cached: true, ..dentry(8, part, 0) });
        let is_restarted =
            |inode, name, thread| dentries.old_name_beside(Node(inode), name, thread).is_some();
        assert!(is_restarted(7, TAKEN, 5) && !is_restarted(7, TAKEN, 6) && !is_restarted(7, JOB, 5));

        dentries.restart(JOB.0, 5);
        assert!(!is_restarted(7, TAKEN, 5));
        assert!(is_restarted(8, whole, 5), "its next call may find the old name in the cache");

        tokio::time::advance(LOAN_LAPSE).await;
        dentries.restart(JOB.0, 5);
        assert!(!is_restarted(8, whole, 5) && is_restarted(8, whole, 6));

        dentries.add(Dentry { version: 2, ..dentry(8, whole, 5) });
        assert!(!is_restarted(8, whole, 6), "the kernel has moved it");
    }

    #[test]
    fn the_recorded_names_are_bounded() {
        let add = |dentries: &Dentries, inode: u64| dentries.add(dentry(inode, (Node(inode), b"x"), 0));
        let dentries = Dentries::new(MAX_TTL);
        assert!((0..MAX_INODES as u64).all(|inode| add(&dentries, inode)));
        assert!(!add(&dentries, 1 << 40), "the kernel must not cache it");
        let dentries = Dentries::new(Duration::ZERO);
        assert!(
            (0..=2 * MAX_INODES as u64).all(|inode| add(&dentries, inode)),
            "short times need no old names"
        );
        assert!(names(&dentries, 0).is_empty());
        let links = (0..100u8).filter(|&link| dentries.add(dentry(1 << 40, (Node(1), &[link]), 0)));
        assert_eq!(links.count(), MAX_LINKS);
    }
}
