//! The judge of the rule: a restore returns files that stood together at one moment, and as many as it can.
//!
//! The model knows nothing of the trash. It has the tree after each call, and what each command has removed.

use std::collections::BTreeMap;

use cairn_proto::fs::{ExpireRemoved, FreeTrash};
use proptest::prelude::*;
use proptest::sample::Index;

use super::expiry::{expire_once, pass};
use super::*;
use crate::trash::expiry::MetadataSpace;
use crate::trash::selection::Loss;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// What each call takes.
const TICK: i64 = SECOND / 200;

/// A file or directory at a path.
#[derive(Debug, Clone, Copy)]
struct Node {
    /// 0 for a directory.
    inode: u64,
    is_empty: bool,
    created_ns: i64,
    /// When a rename or a link has last brought it to this path.
    moved_ns: i64,
}

/// By path; that of a directory ends with a slash.
type Tree = BTreeMap<String, Node>;

/// What one command has removed.
#[derive(Debug)]
struct Removed {
    began_ns: i64,
    ended_ns: i64,
    is_item: bool,
    nodes: Tree,
}

impl Removed {
    fn has_content(&self) -> bool {
        self.is_item || self.nodes.values().any(|node| !node.is_empty)
    }

    fn has_old(&self) -> bool {
        self.is_item || self.nodes.values().any(|node| self.began_ns - node.created_ns > MINUTE + SECOND)
    }
}

#[derive(Debug, Clone, Copy)]
enum Door {
    Mount,
    /// It does not tell its process.
    S3,
    Command,
}

#[derive(Debug, Clone, Copy)]
enum Part {
    Whole,
    /// As `rm -r DIR/*`.
    Contents,
    /// As `find -type f -delete`.
    Files,
    /// As an `rm -r` that fails.
    Half,
}

#[derive(Debug, Clone)]
enum Work {
    Mkdir,
    Create { bytes: u64 },
    Write,
    Link(Index),
    Rename(Index),
    Remove(Door, Part),
    Wait(i64),
    DatanodesFull,
    NamenodeFull,
    NameLimit(u64),
}

/// Work, with a choice of its path and of a name.
type Call = (Work, Index, Index);

fn changes() -> impl Strategy<Value = Work> {
    prop_oneof![
        4 => Just(Work::Mkdir),
        8 => (0..4u64).prop_map(|bytes| Work::Create { bytes }),
        1 => Just(Work::Write),
        1 => any::<Index>().prop_map(Work::Link),
        1 => any::<Index>().prop_map(Work::Rename),
    ]
}

fn doors() -> impl Strategy<Value = Door> {
    prop::sample::select(vec![Door::Mount, Door::Mount, Door::S3, Door::Command])
}

fn removals() -> impl Strategy<Value = Work> {
    let parts = prop::sample::select(vec![Part::Whole, Part::Contents, Part::Files, Part::Half]);
    (doors(), parts).prop_map(|(door, part)| Work::Remove(door, part))
}

fn waits() -> impl Strategy<Value = Work> {
    prop::sample::select(vec![2 * SECOND, 20 * SECOND, 2 * MINUTE, 6 * MINUTE, 11 * MINUTE])
        .prop_map(Work::Wait)
}

fn shortages() -> impl Strategy<Value = Work> {
    prop_oneof![4 => Just(Work::DatanodesFull), 1 => Just(Work::NamenodeFull), 1 => (1..12u64).prop_map(Work::NameLimit)]
}

fn calls(work: impl Strategy<Value = Work>, most: usize) -> impl Strategy<Value = Vec<Call>> {
    prop::collection::vec((work, any::<Index>(), any::<Index>()), 0..most)
}

struct World {
    cluster: TestCluster,
    tree: Tree,
    /// The tree from each time on.
    history: Vec<(i64, Tree)>,
    removed: Vec<Removed>,
    /// When something other than a deletion has last happened.
    changed_ns: i64,
    /// When a file has last lost one of several names. That changes its ctime, which counts in an item.
    unlinked_ns: i64,
    was_short: bool,
}

impl World {
    fn new() -> World {
        let mut cluster = keeping();
        cluster.time_ns += 60 * MINUTE;
        cluster.run(setting(trash::MIN_AGE_SETTING, None)).unwrap();
        cluster.mkdir("t").unwrap();

        let top = Node { inode: 0, is_empty: true, created_ns: cluster.time_ns, moved_ns: 0 };
        let tree = Tree::from([("/t/".into(), top)]);
        World {
            cluster,
            tree,
            history: Vec::new(),
            removed: Vec::new(),
            changed_ns: 0,
            unlinked_ns: 0,
            was_short: false,
        }
    }

    fn below(&self, top: &str) -> Tree {
        let is_below = |path: &String| path == top || (top.ends_with('/') && path.starts_with(top));
        self.tree
            .iter()
            .filter(|(path, _)| is_below(path))
            .map(|(path, node)| (path.clone(), *node))
            .collect()
    }

    fn call(&mut self, (work, choice, name): &Call) {
        self.cluster.time_ns += TICK;
        let paths = Vec::from_iter(self.tree.keys().cloned());
        let directories = Vec::from_iter(paths.iter().filter(|path| path.ends_with('/')));
        let new = format!("{}{}", choice.get(&directories), name.get(&NAMES));

        match work {
            Work::Remove(door, part) => self.remove(choice.get::<String>(&paths), *door, *part),
            Work::Wait(time_ns) => pass(&mut self.cluster, *time_ns),
            Work::DatanodesFull | Work::NamenodeFull | Work::NameLimit(_) => self.suffer(work, *choice),
            Work::Write => self.change(work, choice.get::<String>(&paths), &new),
            Work::Link(from) | Work::Rename(from) => self.change(work, from.get::<String>(&paths), &new),
            Work::Mkdir | Work::Create { .. } => self.change(work, "", &new),
        }
    }

    /// A call that fails changes nothing.
    fn change(&mut self, work: &Work, from: &str, new: &str) {
        let cluster = &mut self.cluster;
        let now_ns = cluster.time_ns;
        let made = |inode, is_empty| Node { inode, is_empty, created_ns: now_ns, moved_ns: 0 };
        let is_file = !from.ends_with('/');

        match *work {
            Work::Mkdir if cluster.mkdir(new).is_ok() => {
                _ = self.tree.insert(format!("{new}/"), made(0, true))
            }
            Work::Create { bytes } if cluster.stat(new).is_err() => {
                let inode = if bytes == 0 {
                    cluster.create(new).unwrap().inode
                } else {
                    cluster.filled(new, bytes).unwrap()
                };
                self.tree.insert(new.into(), made(inode, bytes == 0));
            }
            Work::Write if is_file && !self.tree[from].is_empty => {
                let chunk = cluster.allocate();
                cluster.commit(self.tree[from].inode, vec![extent(0, chunk, 0, 1)]).unwrap();
            }
            Work::Link(_)
                if is_file && cluster.run(Op::Link(fs::Link { from: at(from), at: at(new) })).is_ok() =>
            {
                self.tree.insert(new.into(), Node { moved_ns: now_ns, ..self.tree[from] });
            }
            Work::Rename(_) if cluster.rename(from, new, fs::RenameMode::NoReplace).is_ok() => {
                for (path, node) in self.below(from) {
                    self.tree.remove(&path);
                    let rest = &path[from.trim_end_matches('/').len()..];
                    self.tree.insert(format!("{new}{rest}"), Node { moved_ns: now_ns, ..node });
                }
            }
            _ => return,
        }

        self.changed_ns = self.cluster.time_ns;
        self.history.push((self.cluster.time_ns, self.tree.clone()));
    }

    fn remove(&mut self, top: &str, door: Door, part: Part) {
        let mut paths = Vec::from_iter(self.below(top).into_keys().rev());
        match (door, part) {
            // The top of the test goes only at the end.
            (Door::Command, _) if top == "/t/" => return,
            (Door::Command, _) => {}
            (_, Part::Files) => paths.retain(|path| !path.ends_with('/')),
            (_, Part::Half) => paths.truncate(paths.len() / 2),
            (_, Part::Contents) => paths.retain(|path| path != top),
            (_, Part::Whole) => paths.retain(|path| path != "/t/"),
        }
        self.take(&paths, door);
    }

    /// Removes paths, of which the last is the top.
    fn take(&mut self, paths: &[String], door: Door) {
        let Some(top) = paths.last() else { return };
        // Without a pause, two deletions through S3 would be one.
        pass(&mut self.cluster, if matches!(door, Door::S3) { 11 * SECOND } else { TICK });

        let began_ns = self.cluster.time_ns;
        let paths = Vec::from_iter(paths.iter().rev().map(String::as_str));
        match door {
            Door::Mount => remove_as(&mut self.cluster, self.removed.len() as u64 + 1_000_000, &paths),
            Door::S3 => remove_as(&mut self.cluster, 0, &paths),
            Door::Command => discard(&mut self.cluster, top),
        }

        let nodes: Tree = paths.iter().map(|path| self.tree.remove_entry(*path).unwrap()).collect();
        if nodes
            .values()
            .any(|node| node.inode != 0 && self.tree.values().any(|other| other.inode == node.inode))
        {
            self.unlinked_ns = self.cluster.time_ns;
        }
        let (ended_ns, is_item) = (self.cluster.time_ns, matches!(door, Door::Command));
        self.removed.push(Removed { began_ns, ended_ns, is_item, nodes });
        self.history.push((ended_ns, self.tree.clone()));
    }

    fn suffer(&mut self, shortage: &Work, choice: Index) {
        self.was_short = true;
        let cluster = &mut self.cluster;
        match shortage {
            Work::NamenodeFull => _ = expire_once(cluster, MetadataSpace::Full),
            Work::NameLimit(most) => _ = cluster.run(setting(trash::MAX_NAMES_SETTING, Some(*most))).unwrap(),
            _ => {
                let catalog = catalog(cluster, "/");
                let victims =
                    Vec::from_iter(catalog.listed(b"/").into_iter().filter(|entry| entry.bytes > 0));
                let Some(victim) = (!victims.is_empty()).then(|| choice.get(&victims)) else { return };

                let numbers = vec![victim.number];
                let op = match victim.is_item() {
                    true => Op::FreeTrash(FreeTrash { items: numbers, for_space: true, leftovers: false }),
                    false => Op::ExpireRemoved(ExpireRemoved { numbers, ..Default::default() }),
                };
                while matches!(cluster.leader(op.clone()).unwrap(), outcome::Result::TrashPurged(step) if !step.end)
                {
                }
            }
        }
    }

    /// Returns the removals that a restore owes: the last one with content, and those before it since the last other change.
    fn owed(&self) -> Vec<&Removed> {
        let Some(last) = self.removed.iter().rposition(Removed::has_content) else { return Vec::new() };
        let (main, end) = (&self.removed[last], &self.removed[self.removed.len() - 1]);

        // New files that went alone expire, and so in the end does everything.
        let is_fresh = self.cluster.time_ns - main.began_ns < 9 * MINUTE;
        let is_followed_soon = end.began_ns - main.ended_ns < 9 * MINUTE && !self.tree.contains_key("/t/");
        let is_owed = match self.was_short {
            true => is_followed_soon || (is_fresh && std::ptr::eq(main, end)),
            false => {
                is_fresh
                    || is_followed_soon
                    || main
                        .nodes
                        .values()
                        .any(|node| !node.is_empty && main.began_ns - node.created_ns > 2 * MINUTE)
            }
        };
        if !is_owed {
            return Vec::new();
        }

        let mut owed = vec![main];
        for earlier in self.removed[..last].iter().rev().filter(|earlier| earlier.has_old()) {
            let pause_ns = owed[owed.len() - 1].began_ns - earlier.ended_ns;
            let has_items = owed.iter().any(|removed| removed.is_item);
            let changed_ns = self.changed_ns.max(if has_items { self.unlinked_ns } else { 0 });
            if pause_ns > 9 * MINUTE || changed_ns > earlier.began_ns - 2 * SECOND {
                break;
            }
            owed.push(earlier);
        }
        owed
    }

    /// Returns the inodes of the files in `/out`, by their former paths.
    fn restored(&self, path: &str, files: &mut BTreeMap<String, u64>) {
        match self.cluster.stat(&format!("/out{path}")) {
            Ok(attr) if attr.kind() == fs::FileKind::Directory => {
                NAMES.iter().for_each(|name| self.restored(&format!("{path}/{name}"), files));
            }
            Ok(attr) => _ = files.insert(format!("/t{path}"), attr.inode),
            Err(_) => {}
        }
    }

    fn judge(&mut self) -> Result<(), TestCaseError> {
        let Some(selection) = select(&self.cluster, "/t") else {
            prop_assert!(self.was_short || self.owed().is_empty(), "nothing is selected");
            return Ok(());
        };
        put_back(&mut self.cluster, &selection, "/out");
        let mut files = BTreeMap::new();
        self.restored("", &mut files);

        let then = self
            .history
            .iter()
            .rev()
            .find(|(time_ns, _)| *time_ns < selection.moment_ns)
            .map(|(_, tree)| tree);
        for (path, inode) in &files {
            let stood = then.and_then(|tree| tree.get(path)).is_some_and(|node| node.inode == *inode);
            let mut removed = self.removed.iter().filter_map(|removed| removed.nodes.get(path));
            let was_moved = removed.any(|node| node.inode == *inode && node.moved_ns > selection.moment_ns);
            prop_assert!(stood || was_moved, "{} was not there at the moment of {:#?}", path, selection);
        }

        let is_named = |path: &str| {
            selection.losses.iter().any(|loss| match loss {
                Loss::Entries { directory, .. } => path.as_bytes().starts_with(directory) || self.was_short,
                Loss::Possible => true,
            })
        };
        for (path, node) in
            self.owed().iter().flat_map(|removed| &removed.nodes).filter(|(_, node)| node.inode != 0)
        {
            prop_assert!(
                files.get(path) == Some(&node.inode) || is_named(path),
                "{} is missing from {:#?}",
                path,
                selection
            );
        }

        let is_all_kept = !self.was_short && self.cluster.time_ns - self.removed[0].began_ns < 9 * MINUTE;
        prop_assert!(!is_all_kept || selection.losses.is_empty(), "a false alarm: {:#?}", selection);
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn a_restore_returns_one_moment_or_names_what_is_missing(
        past in calls(prop_oneof![10 => changes(), 2 => removals(), 2 => waits()], 40),
        recent in calls(changes(), 4),
        accident in calls(prop_oneof![12 => removals(), 4 => waits(), 2 => shortages(), 1 => changes()], 8),
        last_door in prop::option::weighted(0.7, doors()),
        afterwards in calls(prop_oneof![2 => waits(), 1 => shortages()], 3),
    ) {
        let mut world = World::new();
        past.iter().for_each(|call| world.call(call));
        pass(&mut world.cluster, 2 * MINUTE);
        recent.iter().for_each(|call| world.call(call));
        pass(&mut world.cluster, 3 * SECOND);

        accident.iter().for_each(|call| world.call(call));
        afterwards.iter().take(1).for_each(|call| world.call(call));
        if let Some(door) = last_door {
            world.take(&Vec::from_iter(world.tree.keys().rev().cloned()), door);
            world.tree.insert("/".into(), Node { inode: 0, is_empty: true, created_ns: 0, moved_ns: 0 });
        }
        afterwards.iter().skip(1).for_each(|call| world.call(call));
        world.judge()?;
    }
}
