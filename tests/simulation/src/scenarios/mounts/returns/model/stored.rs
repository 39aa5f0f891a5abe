//! Compares what a new client finds with what the model expects.

use std::collections::{BTreeMap, BTreeSet};

use super::outage::Outage;
use super::tree::{Id, Kind, Time, Tree, join};
use super::{Invariant, Violation};

/// All paths of a case with their inodes.
pub type Found = BTreeMap<String, Stored>;

#[derive(Clone, Debug)]
pub struct Stored {
    pub state: State,
    pub mtime_ns: i64,
    pub ctime_ns: i64,
}

/// An inode without its times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    pub kind: Kind,
    pub mode: u32,
    pub tag: u8,
    /// Number of hard links; 1 for a directory.
    pub names: usize,
    pub content: String,
}

/// Returns the differences in all but times, each under the invariant that explains what is expected.
pub fn check_states(outage: &Outage, found: &Found) -> Vec<Violation> {
    let (tree, expected) = (&outage.tree, outage.tree.paths());
    let mut violations = Vec::new();
    for path in BTreeSet::from_iter(expected.keys().chain(found.keys())) {
        let id = expected.get(path).copied();
        let (wanted, stored) = (id.map(|id| state(tree, id)), found.get(path).map(|stored| &stored.state));
        if wanted.as_ref() == stored {
            continue;
        }

        let directory = tree.find(path.rsplit_once('/').map_or("", |(directory, _)| directory));
        let suspects = [id, directory.filter(|_| id.is_none() || stored.is_none())];
        let reason = suspects.iter().flatten().find_map(|id| outage.reasons.get(id)).copied();
        let what = format!("{} is {stored:?}, expected {wanted:?}", join(".", path));
        violations.push(reason.unwrap_or(Invariant::NothingElseLost).broken(what));
    }
    violations
}

fn state(tree: &Tree, id: Id) -> State {
    let inode = &tree.inodes[&id];
    let content = String::from_utf8_lossy(&inode.content).into_owned();
    State { kind: inode.kind, mode: inode.mode, tag: inode.tag, names: tree.names_of(id).max(1), content }
}

/// Invariant 5, for a tree that has the expected paths.
pub fn check_times(tree: &Tree, found: &Found, returned_ns: i64) -> Vec<Violation> {
    let (mut problems, mut arrivals) = (Vec::new(), Vec::new());
    for (path, id) in tree.paths() {
        let (inode, stored) = (&tree.inodes[&id], &found[&path]);
        for (field, time, time_ns) in
            [("mtime", inode.mtime, stored.mtime_ns), ("ctime", inode.ctime, stored.ctime_ns)]
        {
            let name = format!("the {field} of {}", join(".", &path));
            let is_right = match time {
                // The end of a delegation is no change, but may count as one of the inode.
                Time::BeforeReturn => time_ns <= returned_ns || field == "ctime",
                Time::Arrival(_) | Time::AfterReturn => time_ns >= returned_ns,
                Time::Unknown => true,
                Time::Set(set_ns) => time_ns == set_ns,
            };
            if !is_right {
                problems.push(format!(
                    "{name} is {} ns from the return, expected {time:?}",
                    time_ns - returned_ns
                ));
            } else if let Time::Arrival(position) = time {
                arrivals.push((position, time_ns, name));
            }
        }
    }

    arrivals.sort();
    for ((position, time_ns, name), (next_position, next_ns, next)) in
        arrivals.iter().zip(arrivals.iter().skip(1))
    {
        if position < next_position && time_ns >= next_ns {
            problems.push(format!("{name} is not before {next}, which has changed later"));
        }
    }
    problems.into_iter().map(|what| Invariant::Times.broken(what)).collect()
}
