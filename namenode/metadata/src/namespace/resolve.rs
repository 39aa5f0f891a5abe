//! Resolves a starting inode and a path to an inode, or to a parent and a name.

use std::borrow::Cow;
use std::collections::VecDeque;

use cairn_proto::fs::{Cred, FileKind, NodeRef};
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use cairn_proto::{ErrorCode, ROOT_INODE, path};

use crate::accounting::dir_usage;
use crate::confinement::Way;
use crate::error::ApplyResult;
use crate::namespace::inode::{self, child};
use crate::namespace::permission::{SEARCH, require_at};
use crate::records::{self, InodeRef};
use crate::snapshot::lookup::{self, LookupScope, ScopedInode};
use crate::snapshot::mirror;
use crate::store::View;

/// Maximum number of symbolic links on one path (`MAXSYMLINKS`).
const MAX_LINKS: usize = 40;

/// A directory and a checked name in it.
#[derive(Clone)]
pub(crate) struct EntryRef {
    pub parent: InodeRef,
    pub name: Vec<u8>,
}

pub(crate) fn node_ref(at: &Option<NodeRef>) -> ApplyResult<&NodeRef> {
    Ok(at.as_ref().ok_or_else(|| ErrorCode::Malformed.because("the request names no inode"))?)
}

/// Returns the inode at `at`; a symbolic link at the end is followed if `follow`. `ReadOnly` if it is in a
/// snapshot: only queries get there, through [`reach`].
pub(crate) fn resolve(
    view: &dyn View,
    cred: &Cred,
    at: &Option<NodeRef>,
    follow: bool,
) -> ApplyResult<InodeRef> {
    present(view, reach(view, cred, at, follow)?, at)
}

/// Like [`resolve`], but returns the present directory of a mirror, too: for what is not a part of its content, such as
/// its quota.
pub(crate) fn resolve_with_mirror(
    view: &dyn View,
    cred: &Cred,
    at: &Option<NodeRef>,
) -> ApplyResult<InodeRef> {
    let reached = reach(view, cred, at, true)?;
    match reached.scope {
        LookupScope::Mirror(_) => inode::load(view, reached.found.id),
        _ => present(view, reached, at),
    }
}

/// Like [`resolve`], but also enters snapshots, and accepts the path `..` from a directory known by its
/// number.
pub(crate) fn reach(
    view: &dyn View,
    cred: &Cred,
    at: &Option<NodeRef>,
    follow: bool,
) -> ApplyResult<ScopedInode> {
    let (reached, way) = walk_to(view, cred, at, follow)?;
    way.end().map(|()| reached)
}

/// Like [`resolve`], but a confined caller also gets the directories above its own, in which it may do nothing.
pub(crate) fn resolve_on_way(view: &dyn View, cred: &Cred, at: &Option<NodeRef>) -> ApplyResult<InodeRef> {
    present(view, walk_to(view, cred, at, true)?.0, at)
}

fn walk_to<'a>(
    view: &'a dyn View,
    cred: &Cred,
    at: &Option<NodeRef>,
    follow: bool,
) -> ApplyResult<(ScopedInode, Way<'a>)> {
    let at = node_ref(at)?;
    let parts = match &at.path[..] {
        above @ b".." => vec![above],
        path => path::components(path)?,
    };
    walk(view, cred, at.inode, &parts, follow, &at.path)
}

fn present(view: &dyn View, reached: ScopedInode, at: &Option<NodeRef>) -> ApplyResult<InodeRef> {
    if reached.scope == LookupScope::Present {
        return Ok(reached.found);
    }
    mirror::check_writable(view, &reached.found.inode)?;
    Err(ErrorCode::ReadOnly.because(path::shown(&node_ref(at)?.path)).into())
}

/// Returns the directory and name that `at` ends in. The name need not exist. `ReadOnly` if it is in a
/// snapshot, or is `.snapshot` itself.
pub(crate) fn resolve_place(view: &dyn View, cred: &Cred, place: &Option<NodeRef>) -> ApplyResult<EntryRef> {
    let at = node_ref(place)?;
    let mut parts = path::components(&at.path)?;
    let name = parts.pop().ok_or_else(|| ErrorCode::Invalid.because("the request names no entry"))?;
    let (reached, way) = walk(view, cred, at.inode, &parts, true, &at.path)?;
    way.end()?;
    let parent = present(view, reached, place)?;
    if parent.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.because(path::shown(&at.path)).into());
    }
    if parent.inode.nlink == 0 {
        return Err(ErrorCode::NotFound.because("the directory was removed").into());
    }
    require_at(cred, &parent.inode, SEARCH, &at.path)?;
    if name == SNAPSHOT_DIR_NAME
        && records::tree(view, parent.id)?.is_some_and(|tree| tree.snapshot != 0)
        && records::dentry(view, parent.id, name)?.is_none()
    {
        return Err(ErrorCode::ReadOnly.because(path::shown(&at.path)).into());
    }
    Ok(EntryRef { parent, name: name.to_vec() })
}

/// Returns the inode under the name of an entry, which must exist.
pub(crate) fn existing(view: &dyn View, place: &EntryRef) -> ApplyResult<InodeRef> {
    child(view, place.parent.id, &place.name)?
        .ok_or_else(|| ErrorCode::NotFound.because(path::shown(&place.name)).into())
}

fn walk<'a>(
    view: &'a dyn View,
    cred: &Cred,
    start: u64,
    parts: &[&[u8]],
    follow: bool,
    whole: &[u8],
) -> ApplyResult<(ScopedInode, Way<'a>)> {
    let mut rest: VecDeque<Cow<[u8]>> = parts.iter().copied().map(Cow::Borrowed).collect();
    let mut way = Way::new(view);
    let mut at = way.start(start)?;
    let mut links = 0;
    let shown = || path::shown(whole);
    while let Some(name) = rest.pop_front() {
        if at.found.inode.kind() != FileKind::Directory {
            return Err(ErrorCode::NotDirectory.because(shown()).into());
        }
        require_at(cred, &at.found.inode, SEARCH, whole)?;
        if *name == *b".." {
            at = lookup::parent(view, &at)?;
            way.jump(&at)?;
            continue;
        }
        way.allow(&name)?;
        let next = lookup::child(view, &at, &name)?.ok_or_else(|| ErrorCode::NotFound.because(shown()))?;
        way.descend(&next)?;
        if next.found.inode.kind() != FileKind::Symlink || (rest.is_empty() && !follow) {
            at = next;
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            return Err(ErrorCode::Loop.because(shown()).into());
        }
        if next.found.inode.target.starts_with(b"/") {
            at = way.start(ROOT_INODE)?;
        }
        let target = next.found.inode.target;
        for part in target.split(|&b| b == b'/').rev().filter(|part| !part.is_empty() && *part != b".") {
            rest.push_front(Cow::Owned(part.to_vec()));
        }
    }
    Ok((at, way))
}

/// Returns the path that a reference stands for, as text for people. Of a file that is referred to by its number, only the
/// directory is known.
pub fn path_of(view: &dyn View, at: &NodeRef) -> String {
    let directory = |inode| dir_usage::path_of(view, inode).ok();
    let base = match records::inode(view, at.inode) {
        Ok(Some(inode)) if inode.kind() != FileKind::Directory => {
            directory(inode.parent).map(|path| join(path, format!("(inode {})", at.inode).as_bytes()))
        }
        Ok(Some(_)) => directory(at.inode),
        _ => None,
    };
    let base = base.unwrap_or_else(|| format!("(inode {})", at.inode).into_bytes());
    let path = if at.path.is_empty() { base } else { join(base, at.path.trim_ascii_start()) };
    String::from_utf8_lossy(&path).into_owned()
}

fn join(mut base: Vec<u8>, name: &[u8]) -> Vec<u8> {
    if !base.ends_with(b"/") {
        base.push(b'/');
    }
    base.extend_from_slice(name.strip_prefix(b"/").unwrap_or(name));
    base
}
