//! Lookups in snapshots, by path and by inode number.
//!
//! A path enters a snapshot where it goes through `.snapshot` of a directory that has snapshots; the next
//! component is the name of one. From there on, everything is read through a [`SnapshotView`] and cannot be
//! changed. The inodes in an answer are numbered as [`cairn_proto::snapshot`] says.
//!
//! A path also enters a snapshot at the directory of a [`mirror`], unless it is that of the mirror's own session.
//!
//! A client may invent a number. So a record that does not fit the snapshot counts as missing, not as damage.

use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, Cred, FileKind};
use cairn_proto::snapshot::{SNAPSHOT_DIR_NAME, number, parts};
use cairn_proto::store::Inode;

use crate::error::ApplyResult;
use crate::namespace::inode;
use crate::namespace::permission::{READ, require_content};
use crate::records::{self, InodeRef};
use crate::snapshot::index::named;
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{mirror, slots};
use crate::store::View;

/// State of the namespace in which an inode was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupScope {
    /// The current state.
    Present,
    /// The virtual directory `.snapshot` of the inode.
    SnapshotDir,
    /// The state when this snapshot was created.
    Snapshot(u64),
    /// The directory of a mirror that shows this snapshot. It keeps its number from round to round, so that it can be
    /// mounted, and be a working directory.
    Mirror(u64),
}

/// An inode, and where it was found.
pub(crate) struct ScopedInode {
    pub found: InodeRef,
    pub scope: LookupScope,
}

/// Returns the inode with a number that a client knows.
pub(crate) fn start(view: &dyn View, known: u64) -> ApplyResult<ScopedInode> {
    match parts(known) {
        None => visible(view, inode::load(view, known)?),
        Some((0, id)) => {
            let stale = || ErrorCode::Stale.because(format!("inode {id} has no snapshots"));
            Ok(snapshot_dir(view, id)?.ok_or_else(stale)?)
        }
        Some((slot, id)) => {
            let seq = slots::seq_of(view, slot)?;
            let stale = || ErrorCode::Stale.because(format!("inode {id} in snapshot {seq}"));
            Ok(in_snapshot(view, seq, id)?.ok_or_else(stale)?)
        }
    }
}

/// Returns an inode of the present as the caller sees it.
pub(crate) fn visible(view: &dyn View, found: InodeRef) -> ApplyResult<ScopedInode> {
    let Some(mirror) = mirror::hiding(view, &found.inode)? else {
        return Ok(ScopedInode { found, scope: LookupScope::Present });
    };
    let stale = || ErrorCode::Stale.because(format!("inode {} in a mirror", found.id));
    let shown = in_snapshot(view, mirror.shown, found.id)?.ok_or_else(stale)?;
    let scope = if found.id == mirror.directory { LookupScope::Mirror(mirror.shown) } else { shown.scope };
    Ok(ScopedInode { scope, ..shown })
}

/// Returns the inode under a name in a directory.
pub(crate) fn child(view: &dyn View, at: &ScopedInode, name: &[u8]) -> ApplyResult<Option<ScopedInode>> {
    let id = at.found.id;
    match at.scope {
        LookupScope::Present => match inode::child(view, id, name)? {
            Some(found) => visible(view, found).map(Some),
            None if name == SNAPSHOT_DIR_NAME => snapshot_dir(view, id),
            None => Ok(None),
        },
        LookupScope::SnapshotDir => match named(view, id, name)? {
            Some((seq, _)) => in_snapshot(view, seq, id),
            None => Ok(None),
        },
        LookupScope::Snapshot(seq) | LookupScope::Mirror(seq) => {
            match records::dentry(&SnapshotView::new(view, seq), id, name)? {
                Some(dentry) => in_snapshot(view, seq, dentry.inode),
                None => Ok(None),
            }
        }
    }
}

/// Returns the directory above.
pub(crate) fn parent(view: &dyn View, at: &ScopedInode) -> ApplyResult<ScopedInode> {
    match at.scope {
        LookupScope::Present | LookupScope::Mirror(_) => start(view, at.found.inode.parent),
        LookupScope::SnapshotDir => start(view, at.found.id),
        LookupScope::Snapshot(seq) => {
            let top = records::snapshot(view, seq)?.map(|snapshot| snapshot.directory);
            let mirror = mirror::hiding(view, &at.found.inode)?.map(|mirror| mirror.directory);
            if top == mirror && top == Some(at.found.inode.parent) {
                return start(view, at.found.inode.parent);
            }
            let above =
                if top == Some(at.found.id) { (0, at.found.id) } else { (seq, at.found.inode.parent) };
            start(view, number(above.0, above.1))
        }
    }
}

/// Returns `.snapshot` of a directory, if it has snapshots.
fn snapshot_dir(view: &dyn View, id: u64) -> ApplyResult<Option<ScopedInode>> {
    if view.snapshot().is_some() {
        return Ok(None);
    }
    let Some(tree) = records::tree(view, id)?.filter(|tree| tree.snapshot != 0) else { return Ok(None) };
    let directory = inode::load(view, id)?.inode;
    let time_ns = records::snapshot(view, tree.snapshot)?.map_or(directory.ctime_ns, |newest| newest.time_ns);
    let inode = Inode {
        kind: FileKind::Directory.into(),
        mode: directory.mode & 0o555,
        uid: directory.uid,
        gid: directory.gid,
        access_acl: directory.access_acl,
        nlink: 2,
        atime_ns: time_ns,
        mtime_ns: time_ns,
        ctime_ns: time_ns,
        version: records::meta(view)?.unwrap_or_default().snapshot_changes,
        parent: id,
        ..Inode::default()
    };
    Ok(Some(ScopedInode { found: InodeRef { id, inode }, scope: LookupScope::SnapshotDir }))
}

/// Returns an inode as it was in a snapshot, unless the snapshot was removed.
pub(crate) fn in_snapshot(view: &dyn View, seq: u64, id: u64) -> ApplyResult<Option<ScopedInode>> {
    let snapshot = records::snapshot(view, seq)?.filter(|snapshot| !snapshot.deleting);
    if snapshot.is_none_or(|snapshot| id >= snapshot.next_inode) {
        return Ok(None);
    }
    let inode = records::inode(&SnapshotView::new(view, seq), id)?;
    Ok(inode.map(|inode| ScopedInode { found: InodeRef { id, inode }, scope: LookupScope::Snapshot(seq) }))
}

/// Returns the attributes that a client sees.
pub(crate) fn attr(scoped: &ScopedInode) -> Attr {
    let attr = records::attr(scoped.found.id, &scoped.found.inode);
    match scoped.scope {
        LookupScope::Present | LookupScope::Mirror(_) => attr,
        LookupScope::SnapshotDir => Attr { inode: number(0, attr.inode), acl: false, ..attr },
        LookupScope::Snapshot(seq) => attr_in_snapshot(seq, attr),
    }
}

pub(crate) fn attr_in_snapshot(seq: u64, attr: Attr) -> Attr {
    // A delegation or a tail at the time of the snapshot has no effect now.
    Attr { inode: number(seq, attr.inode), delegated: false, has_tail: false, ..attr }
}

/// Returns a regular file of a snapshot, if `cred` may read it.
pub(crate) fn content_of(view: &dyn View, cred: &Cred, known: u64) -> ApplyResult<Inode> {
    let inode = start(view, known)?.found.inode;
    require_content(cred, known, &inode, READ)?;
    Ok(inode)
}
