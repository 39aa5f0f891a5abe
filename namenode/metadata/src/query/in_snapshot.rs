//! Answers queries whose path leads into a snapshot.

use bytes::Bytes;
use cairn_proto::fs::query::Op;
use cairn_proto::fs::{
    Attr, AttrWithXattr, Cred, DirectoryEntry, ListDirectory, ListWithXattr, Listing, ListingWithXattr,
    NodeRef, Query, XattrNames, answer,
};
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::snapshot::number;
use cairn_proto::{ErrorCode, path};

use crate::error::ApplyResult;
use crate::namespace::permission::{READ, SEARCH, require};
use crate::namespace::resolve::reach;
use crate::query::one_state;
use crate::snapshot::index::names;
use crate::snapshot::lookup::{LookupScope, ScopedInode, attr, attr_in_snapshot, in_snapshot};
use crate::snapshot::view::SnapshotView;
use crate::store::View;

/// Answers a query whose path leads into a snapshot.
pub(crate) fn answer(view: &dyn View, cred: &Cred, query: &Query) -> ApplyResult<answer::Result> {
    let mut query = query.clone();
    let Some((at, follow)) = query.op.as_mut().and_then(place) else {
        return Err(ErrorCode::ReadOnly.because("a snapshot").into());
    };
    let scoped = reach(view, cred, at, follow)?;
    *at = Some(NodeRef { inode: scoped.found.id, path: Default::default() });
    let op = query.op.as_ref().ok_or(ErrorCode::Malformed)?;
    if matches!(op, Op::Usage(_) | Op::ListSnapshots(_)) {
        return Err(ErrorCode::NotSupported.because("not supported inside a snapshot").into());
    }
    match scoped.scope {
        LookupScope::Present => Err(ErrorCode::ReadOnly.because("a snapshot").into()),
        LookupScope::SnapshotDir => answer_snapshot_dir(view, cred, &scoped, op),
        LookupScope::Snapshot(seq) | LookupScope::Mirror(seq) => {
            let kept_number = (scoped.scope == LookupScope::Mirror(seq)).then_some(scoped.found.id);
            let mut result = one_state::answer(&SnapshotView::new(view, seq), cred, &query)?;
            renumber(&mut result, seq, kept_number);
            Ok(result)
        }
    }
}

/// Returns the path of a query, and whether a symbolic link at its end is followed.
fn place(op: &mut Op) -> Option<(&mut Option<NodeRef>, bool)> {
    Some(match op {
        Op::Stat(request) => (&mut request.at, request.follow),
        Op::Access(request) => (&mut request.at, request.follow),
        Op::Layout(request) => (&mut request.at, request.follow),
        Op::List(request) => (&mut request.at, true),
        Op::Usage(request) => (&mut request.at, true),
        Op::ListSnapshots(request) => (&mut request.at, true),
        Op::ReadLink(request) => (&mut request.at, false),
        Op::GetXattr(request) => (&mut request.at, false),
        Op::ListXattr(request) => (&mut request.at, false),
        Op::PolicyProgress(request) => (&mut request.at, true),
        Op::FsckFile(request) => (&mut request.at, false),
        Op::AccessWithXattr(request) => {
            let access = request.access.as_mut()?;
            (&mut access.at, access.follow)
        }
        Op::ListInodes(request) => (&mut request.list.as_mut()?.at, true),
        Op::ListWithXattr(request) => (&mut request.list.as_mut()?.at, true),
        _ => return None,
    })
}

fn answer_snapshot_dir(
    view: &dyn View,
    cred: &Cred,
    dir: &ScopedInode,
    op: &Op,
) -> ApplyResult<answer::Result> {
    match op {
        Op::Stat(_) => Ok(answer::Result::Attr(attr(dir))),
        Op::Access(request) => {
            require(
                cred,
                &dir.found.inode,
                request.mask & 0o7,
                "the mode or ACL does not allow this access",
            )?;
            Ok(answer::Result::Attr(attr(dir)))
        }
        Op::List(request) => Ok(answer::Result::Listing(list_snapshot_dir(view, cred, dir, request)?)),
        Op::AccessWithXattr(request) => {
            let mask = request.access.as_ref().map_or(0, |access| access.mask);
            require(cred, &dir.found.inode, mask & 0o7, "the mode or ACL does not allow this access")?;
            Ok(answer::Result::AttrWithXattr(AttrWithXattr { attr: Some(attr(dir)), value: None }))
        }
        Op::ListWithXattr(ListWithXattr { list: Some(request), .. }) => {
            let listing = list_snapshot_dir(view, cred, dir, request)?;
            let values = vec![Bytes::new(); listing.entries.len()];
            Ok(answer::Result::ListingWithXattr(ListingWithXattr {
                listing: Some(listing),
                values,
                extras: Vec::new(),
            }))
        }
        Op::ListXattr(_) => Ok(answer::Result::Names(XattrNames::default())),
        Op::GetXattr(request) => Err(ErrorCode::NoAttribute.because(path::shown(&request.name)).into()),
        Op::Layout(_) => Err(ErrorCode::IsDirectory.into()),
        _ => Err(ErrorCode::Invalid.because("not of a directory").into()),
    }
}

fn list_snapshot_dir(
    view: &dyn View,
    cred: &Cred,
    dir: &ScopedInode,
    request: &ListDirectory,
) -> ApplyResult<Listing> {
    require(cred, &dir.found.inode, READ | SEARCH, "no read permission in the directory")?;
    let limit = if request.limit == 0 { MAX_LIST_PAGE } else { request.limit.min(MAX_LIST_PAGE) } as usize;
    let (names, end) = names(view, dir.found.id, &request.after, limit)?;
    let mut entries = Vec::with_capacity(names.len());
    for (name, seq) in names {
        if let Some(top) = in_snapshot(view, seq, dir.found.id)? {
            entries.push(DirectoryEntry { name: name.into(), attr: Some(attr(&top)) });
        }
    }
    Ok(Listing { entries, end, directory: Some(attr(dir)), ..Listing::default() })
}

/// Replaces the inode numbers in an answer by those of the snapshot, all but that of a mirror's directory.
fn renumber(result: &mut answer::Result, seq: u64, kept_number: Option<u64>) {
    let change = |attr: &mut Attr| {
        if Some(attr.inode) != kept_number {
            *attr = attr_in_snapshot(seq, *attr);
        }
    };
    let change_all = |listing: &mut Listing| {
        listing.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()).for_each(change);
        listing.directory.iter_mut().for_each(change);
        listing.details.iter_mut().for_each(|details| details.inode = number(seq, details.inode));
    };
    match result {
        answer::Result::Attr(attr) => change(attr),
        answer::Result::AttrWithXattr(found) => found.attr.iter_mut().for_each(change),
        answer::Result::Listing(listing) => change_all(listing),
        answer::Result::ListingWithXattr(page) => page.listing.iter_mut().for_each(change_all),
        answer::Result::Layout(layout) => layout.attr.iter_mut().for_each(change),
        answer::Result::FileCheck(check) => check.attr.iter_mut().for_each(change),
        _ => {}
    }
}
