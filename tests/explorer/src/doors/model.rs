//! What every door has to answer. Where the doors differ by design, a step has no defined result.

use std::collections::BTreeMap;

use super::program::{Caller, Door, Operation, Step};
use crate::call::Path;

/// Limit of the directory `quota`, in bytes.
pub const QUOTA_BYTES: usize = 90_000;
/// The directories with which a program begins, with their replication and their limit of bytes. All have mode 777.
pub const START: [(&str, u32, Option<usize>); 3] =
    [(".", 2, None), ("quota", 2, Some(QUOTA_BYTES)), ("single", 1, None)];

const READ: u32 = 4;
const WRITE: u32 = 2;
const SEARCH: u32 = 1;
/// The bit with which a directory hands its group down.
pub const SET_GROUP: u32 = 0o2000;

/// What an operation returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Done,
    Bytes(Vec<u8>),
    Names(Vec<String>),
    /// Mode, owner and group, and the size and replication of a file.
    Attributes(u32, (u32, u32), Option<(u64, u32)>),
}

/// Why an operation fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    Denied,
    Missing,
    Quota,
    Other(String),
}

pub type Outcome = Result<Value, Refusal>;

#[derive(Clone, Default)]
struct Node {
    /// `None`: a directory.
    content: Option<Vec<u8>>,
    mode: u32,
    uid: u32,
    gid: u32,
    /// The user that its access control list names, and the bits. The list gives the group nothing.
    named: Option<(u32, u32)>,
    /// What the names of a file that has ever had several have in common. The trash may keep one.
    inode: Option<usize>,
    /// The name in the same directory to which a symbolic link leads.
    target: Option<String>,
    replication: u32,
    max_bytes: Option<usize>,
}

impl Node {
    /// Each user is alone in a group with the same number.
    fn permits(&self, uid: u32, wanted: u32) -> bool {
        let bits = match self.named {
            _ if uid == 0 => 7,
            _ if uid == self.uid => self.mode >> 6,
            Some((user, bits)) if uid == user => bits & self.mode >> 3,
            Some(_) if uid == self.gid => 0,
            None if uid == self.gid => self.mode >> 3,
            _ => self.mode,
        };
        bits & wanted == wanted
    }

    fn lets_remove(&self, uid: u32, entry: &Node) -> bool {
        self.permits(uid, WRITE) && (self.mode & 0o1000 == 0 || [0, self.uid, entry.uid].contains(&uid))
    }
}

/// A tree, by the paths in it; the top is `.`.
#[derive(Clone)]
pub struct Model(BTreeMap<Path, Node>);

fn is_top(path: &Path) -> bool {
    path.0 == "."
}

fn ancestors(path: &Path) -> impl Iterator<Item = Path> {
    std::iter::successors(Some(path.clone()), |path| (!is_top(path)).then(|| path.parent())).skip(1)
}

impl Model {
    pub fn new() -> Model {
        let directory = |(path, replication, max_bytes): (&str, _, _)| {
            (Path(path.into()), Node { mode: 0o777, replication, max_bytes, ..Node::default() })
        };
        Model(START.into_iter().map(directory).collect())
    }

    /// Returns the paths of all directories, or of all files.
    pub fn paths(&self, is_dir: bool) -> Vec<Path> {
        self.0
            .iter()
            .filter(|(_, node)| node.content.is_none() == is_dir)
            .map(|(path, _)| path.clone())
            .collect()
    }

    /// Whether a path has an access control list.
    pub fn has_list(&self, path: &Path) -> bool {
        self.0.get(path).is_some_and(|node| node.named.is_some())
    }

    /// Returns the other paths that lead to the same file.
    pub fn aliases(&self, path: &Path) -> Vec<Path> {
        let inode = self.0.get(path).and_then(|node| node.inode);
        let is_alias = |other: &&Path| {
            *other != path
                && (inode.is_some() && self.0[*other].inode == inode || self.followed(other) == Some(path))
        };
        self.0.keys().filter(is_alias).cloned().collect()
    }

    /// Returns the regular file to which a symbolic link leads.
    fn followed(&self, link: &Path) -> Option<&Path> {
        let target = self.0[link].target.as_ref()?;
        let is_it = |(path, node): &(&Path, &Node)| {
            path.parent() == link.parent()
                && path.name() == target
                && node.content.is_some()
                && node.target.is_none()
        };
        self.0.iter().find(is_it).map(|(path, _)| path)
    }

    /// Whether all symbolic links lead to files, as gateways list no others, and no link counts for a quota.
    fn has_plain_links(&self) -> bool {
        let mut links = self.0.iter().filter(|(_, node)| node.inode.is_some() || node.target.is_some());
        links.all(|(path, node)| {
            (node.target.is_none() || self.followed(path).is_some())
                && ancestors(path).all(|above| self.0[&above].max_bytes.is_none())
        })
    }

    /// Returns the outcome of a step, and makes its change. `None`: the step is left out.
    pub fn apply(&mut self, step: &Step) -> Option<Outcome> {
        let mut after = self.clone();
        let outcome =
            after.attempt(step).filter(|_| step.door.has(&step.operation) && after.has_plain_links())?;
        // Whether a file that is replaced counts twice for a moment, and what a refused write keeps, is the door's affair.
        let (replaced, is_in_place) = match &step.operation {
            Operation::Put(path, _) => (self.0.get(path).map(|_| path), self.0.contains_key(path)),
            operation => (None, matches!(operation, Operation::Append(..))),
        };
        for (path, max_bytes) in after.0.iter().filter_map(|(path, node)| Some((path, node.max_bytes?))) {
            let twice =
                replaced.filter(|replaced| replaced.starts_with(path)).map_or(0, |path| self.bytes(path));
            if after.bytes(path) + twice > max_bytes {
                return (!is_in_place).then_some(Err(Refusal::Quota));
            }
        }
        *self = after;
        Some(outcome)
    }

    fn below<'a>(&'a self, top: &'a Path) -> impl Iterator<Item = (&'a Path, &'a Node)> {
        self.0.iter().filter(move |(path, _)| path.starts_with(top))
    }

    fn bytes(&self, top: &Path) -> usize {
        self.below(top).filter_map(|(_, node)| node.content.as_ref()).map(Vec::len).sum()
    }

    /// Returns whether a user can look a path up. `None`: a directory on it is missing.
    fn reaches(&self, uid: u32, path: &Path) -> Option<bool> {
        let directory = |above| self.0.get(&above).filter(|node| node.content.is_none());
        ancestors(path)
            .map(directory)
            .try_fold(true, |reaches, node| Some(node?.permits(uid, SEARCH) && reaches))
    }

    /// Returns whether a user can create a name. `None`: it is taken, or has no directory.
    fn can_create(&self, uid: u32, path: &Path) -> Option<bool> {
        let reaches = self.reaches(uid, path).filter(|_| !self.0.contains_key(path))?;
        Some(reaches && self.0[&path.parent()].permits(uid, WRITE))
    }

    /// Returns the group of what a step creates at `path`, and whether a new directory hands it down, as all do in HDFS.
    fn new_group(&self, step: &Step, path: &Path) -> (u32, bool) {
        let parent = &self.0[&path.parent()];
        let inherits = parent.mode & SET_GROUP != 0 || matches!(step.door, Door::Web(_));
        (if inherits { parent.gid } else { step.caller.id() }, inherits)
    }

    fn create(&mut self, step: &Step, path: &Path, node: Node) -> Option<Outcome> {
        let uid = step.caller.id();
        if !self.can_create(uid, path)? {
            return Some(Err(Refusal::Denied));
        }
        let ((gid, inherits), replication) = (self.new_group(step, path), self.0[&path.parent()].replication);
        let mode = match node.content {
            Some(_) => 0o644,
            None if inherits => SET_GROUP | 0o755,
            None => 0o755,
        };
        let (mut new, parent) = (Node { mode, uid, gid, replication, ..node }, &self.0[&path.parent()]);
        // A prefix is shared as its parent is.
        if new.content.is_none()
            && matches!(step.door, Door::S3(_))
            && parent.mode & 0o022 != 0
            && parent.named.is_none()
        {
            (new.mode, new.gid) = (parent.mode | 0o755, parent.gid);
        }
        self.0.insert(path.clone(), new);
        Some(Ok(Value::Done))
    }

    /// Whether a file is as a new one of this user at `path` would be, so that it does not matter which of the two a door
    /// keeps.
    fn is_like_new(&self, uid: u32, file: &Node, path: &Path) -> bool {
        let replication = self.0.get(&path.parent()).map(|parent| parent.replication);
        (file.uid, file.mode, Some(file.replication)) == (uid, 0o644, replication) && file.named.is_none()
    }

    fn attempt(&mut self, step: &Step) -> Option<Outcome> {
        use Operation::{
            Acl, Append, Chgrp, Chmod, Copy, Get, Link, List, Mkdir, Put, RemoveTree, Rename, Share, Stat,
            Symlink, Truncate, Unlink,
        };
        let Step { door, caller, operation } = step;
        let file = |content| Node { content: Some(content), ..Node::default() };
        let (uid, denied) = (caller.id(), Some(Err(Refusal::Denied)));
        let (Put(path, _)
        | Append(path, _)
        | Truncate(path, _)
        | Mkdir(path)
        | Rename(path, _)
        | Copy(path, _)
        | Unlink(path)
        | RemoveTree(path)
        | Chmod(path, _)
        | Chgrp(path, _)
        | Share(path, ..)
        | Link(path, _)
        | Symlink(path, _)
        | Acl(path)
        | Get(path)
        | List(path)
        | Stat(path)) = operation;
        let reaches = self.reaches(uid, path)?;
        let Some(mut node) = self.0.get(path).cloned() else {
            return match operation {
                Put(_, data) => self.create(step, path, file(data.bytes())),
                Mkdir(_) => self.create(step, path, Node::default()),
                Get(_) | Stat(_) => {
                    if reaches {
                        Some(Err(Refusal::Missing))
                    } else {
                        denied
                    }
                }
                _ => None,
            };
        };
        let parent = self.0[&path.parent()].clone();
        match operation {
            // Linux follows only some links in a sticky directory.
            Get(_) if node.target.is_some() && parent.mode & 0o1000 == 0 => {
                node = self.0[self.followed(path)?].clone()
            }
            Unlink(_) => {}
            _ if node.target.is_some() => return None,
            _ => {}
        }
        let is_owner = reaches && [0, node.uid].contains(&uid);
        let may = |wanted| reaches && node.permits(uid, wanted);
        let (may_read, may_write, may_remove) =
            (may(READ), may(WRITE), reaches && parent.lets_remove(uid, &node));
        match (operation, &mut node.content) {
            (Stat(_) | Acl(_), _) if !reaches => return denied,
            (Acl(_), _) => {
                return Some(Ok(Value::Names(Vec::from_iter(
                    node.named.map(|(uid, bits)| Caller::entry(uid, bits)),
                ))));
            }
            (Stat(_), content) => {
                let file = content.as_ref().map(|content| (content.len() as u64, node.replication));
                return Some(Ok(Value::Attributes(node.mode, (node.uid, node.gid), file)));
            }
            (Get(_), Some(content)) => {
                return if may_read { Some(Ok(Value::Bytes(content.clone()))) } else { denied };
            }
            // S3 lists what a user may see, and refuses nothing below the bucket.
            (List(_), None) if !may_read => return denied.filter(|_| !matches!(door, Door::S3(_))),
            (List(_), None) => {
                let entries = self.0.keys().filter(|entry| !is_top(entry) && entry.parent() == *path);
                return Some(Ok(Value::Names(entries.map(|entry| entry.name().to_owned()).collect())));
            }
            _ if is_top(path) => return None,
            // Some doors write the file, others replace its name.
            (Put(..), Some(_)) if !may_write && !may_remove => return denied,
            (Put(_, data), Some(_)) if may_write && may_remove => {
                node.content = Some(data.bytes());
                let has_group = node.gid == self.new_group(step, path).0;
                (self.is_like_new(uid, &node, path) && has_group && node.inode.is_none()).then_some(())?;
            }
            (Append(_, data), Some(_)) if data.length == 0 => return None,
            (Truncate(_, size), Some(content)) if *size >= content.len() => return None,
            (Append(..) | Truncate(..), Some(_)) if !may_write => return denied,
            (Append(_, data), Some(content)) => content.extend(data.bytes()),
            (Truncate(_, size), Some(content)) => content.truncate(*size),
            (Chmod(_, mode), _) if mode.0 == node.mode & !SET_GROUP => return None,
            (Chgrp(_, group), _) if group.id() == node.gid => return None,
            (Share(_, user, bits), _) if node.named == Some((user.id(), bits.0)) => return None,
            (Chmod(..) | Chgrp(..) | Share(..), _) if !is_owner => return denied,
            // HDFS does not know the bit, and Linux takes it from an owner who is not in the group.
            (Chmod(..), _) if node.mode & SET_GROUP != 0 && matches!(door, Door::Web(_)) => return None,
            (Share(..), _) if node.mode & SET_GROUP != 0 && ![0, node.gid].contains(&uid) => return None,
            (Chmod(_, mode), _) => node.mode = mode.0,
            (Chgrp(_, group), _) if ![0, group.id()].contains(&uid) => return denied,
            (Chgrp(_, group), _) => node.gid = group.id(),
            (Share(_, user, bits), _) => {
                (node.mode, node.named) =
                    (node.mode & !0o777 | 0o700 | bits.0 << 3, Some((user.id(), bits.0)))
            }
            // Linux may refuse a link to the file of another user.
            (Link(_, to), Some(_)) if is_owner => {
                if !self.can_create(uid, to)? {
                    return denied;
                }
                let last = self.0.values().filter_map(|node| node.inode).max();
                node.inode.get_or_insert(last.unwrap_or(0) + 1);
                self.0.insert(to.clone(), node.clone());
            }
            (Symlink(_, to), Some(_)) if to.parent() == path.parent() => {
                return self.create(step, to, Node { target: Some(path.name().into()), ..file(Vec::new()) });
            }
            (Copy(_, to), Some(_)) if !may_read => return self.can_create(uid, to).and(denied),
            (Copy(_, to), Some(_)) => {
                // S3 gives the copy no reader that its source lacks.
                let is_public = self.reaches(u32::MAX, path)?
                    && !ancestors(path).any(|above| self.has_list(&above))
                    && self.is_like_new(node.uid, &node, to);
                return self.create(step, to, file(node.content.filter(|_| is_public)?));
            }
            (Unlink(_), Some(_)) if !may_remove => return denied,
            (Unlink(_), Some(_)) => return self.0.remove(path).map(|_| Ok(Value::Done)),
            (RemoveTree(_), None) => {
                // Some doors remove a part of what they cannot remove whole.
                let is_open = |(below, entry): (&Path, &Node)| {
                    self.0[&below.parent()].lets_remove(uid, entry)
                        && (entry.content.is_some() || entry.permits(uid, 7))
                };
                (reaches && self.below(path).all(is_open)).then_some(())?;
                self.0.retain(|below, _| !below.starts_with(path));
                return Some(Ok(Value::Done));
            }
            (Rename(_, to), content) => {
                let is_allowed = self.can_create(uid, to).filter(|_| !to.starts_with(path))? && may_remove;
                if !is_allowed {
                    return denied;
                }
                // HDFS needs no permission on a directory that it moves.
                (content.is_some() || may_write).then_some(())?;
                let renamed = |(old, node): (Path, Node)| match old.starts_with(path) {
                    true => (Path(format!("{to}{}", &old.0[path.0.len()..])), node),
                    false => (old, node),
                };
                self.0 = std::mem::take(&mut self.0).into_iter().map(renamed).collect();
                return Some(Ok(Value::Done));
            }
            _ => return None,
        }
        for name in self.0.values_mut().filter(|name| name.inode.is_some() && name.inode == node.inode) {
            *name = node.clone();
        }
        self.0.insert(path.clone(), node);
        Some(Ok(Value::Done))
    }
}
