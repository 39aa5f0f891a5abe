//! Queries that return an extended attribute together with other attributes, of the same moment.

use cairn_proto::fs::{
    AccessWithXattr, AttrWithXattr, Cred, EntryExtras, FileKind, ListWithXattr, ListedXattr, Listing,
    ListingWithXattr, answer,
};
use cairn_proto::inode_rules::check_xattr_name;
use cairn_proto::{ErrorCode, Result};
use prost::Message;

use crate::error::ApplyResult;
use crate::namespace::permission::{READ, permits, require};
use crate::namespace::resolve::resolve;
use crate::namespace::xattr;
use crate::records::{self, InodeRef};
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{lookup, mirror};
use crate::store::{StoreError, View};

/// Maximum size of the extras in one page, in bytes.
const MAX_EXTRAS_BYTES: usize = 2 << 20;
/// Size of the values at which a page ends, in bytes.
const MAX_VALUES_BYTES: usize = 1 << 20;

/// Answers like `Access`.
pub(super) fn access(view: &dyn View, cred: &Cred, request: &AccessWithXattr) -> ApplyResult<answer::Result> {
    check_xattr_name(&request.name)?;
    let access = request.access.as_ref().ok_or_else(|| missing("access"))?;
    let found = resolve(view, cred, &access.at, access.follow)?;
    require(cred, &found.inode, access.mask & 0o7, "the mode or ACL does not allow this access")?;
    let value = readable_value(view, cred, &found, &request.name)?.map(Into::into);
    let attr = Some(records::attr(found.id, &found.inode));
    Ok(answer::Result::AttrWithXattr(AttrWithXattr { attr, value }))
}

/// Adds the values of an attribute to a page of a directory, and shortens the page if they are large.
pub(super) fn list(
    view: &dyn View,
    cred: &Cred,
    request: &ListWithXattr,
    mut listing: Listing,
) -> ApplyResult<answer::Result> {
    let mut values = Vec::with_capacity(listing.entries.len());
    let (mut extras, mut room) = (Vec::new(), request.all.then_some(MAX_EXTRAS_BYTES));
    let mut values_bytes = 0;
    for entry in &listing.entries {
        if values_bytes >= MAX_VALUES_BYTES {
            listing.end = false;
            break;
        }
        let id = entry.attr.unwrap_or_default().inode;
        let Some(inode) = records::inode(view, id)? else {
            values.push(Default::default());
            room = None;
            continue;
        };
        let mirror = mirror::hiding(view, &inode)?.map(|mirror| SnapshotView::new(view, mirror.shown));
        let found = InodeRef { id, inode };
        let (view, found): (&dyn View, _) = match &mirror {
            Some(shown) => (shown, lookup::visible(view, found)?.found),
            None => (view, found),
        };
        let value = match found.inode.kind() {
            FileKind::File | FileKind::Directory => readable_value(view, cred, &found, &request.name)?,
            _ => None,
        };
        values_bytes += value.as_ref().map_or(0, Vec::len);
        values.push(value.unwrap_or_default().into());
        if let Some(left) = room {
            let of_entry = extras_of(view, cred, &found)?;
            room = left.checked_sub(of_entry.encoded_len());
            extras.extend(room.map(|_| of_entry));
        }
    }
    listing.entries.truncate(values.len());
    Ok(answer::Result::ListingWithXattr(ListingWithXattr { listing: Some(listing), values, extras }))
}

fn extras_of(view: &dyn View, cred: &Cred, found: &InodeRef) -> ApplyResult<EntryExtras> {
    let mut xattrs = Vec::new();
    for name in xattr::all_names(view, found)?.into_iter().filter(|name| xattr::is_visible(cred, name)) {
        let value = readable_value(view, cred, found, &name)?.map(Into::into);
        xattrs.push(ListedXattr { name: name.into(), value });
    }
    Ok(EntryExtras { xattrs, link_target: found.inode.target.clone() })
}

/// Returns the error for a query without one of its parts.
pub(super) fn missing(what: &str) -> cairn_proto::Error {
    ErrorCode::Malformed.because(format!("the query has no {what}"))
}

/// Checks the name of the attribute that a listing is to have.
pub(super) fn check_name(request: &ListWithXattr) -> Result<()> {
    check_xattr_name(&request.name)
}

/// Returns the value of an attribute, if the inode has it and the user may read it.
fn readable_value(
    view: &dyn View,
    cred: &Cred,
    found: &InodeRef,
    name: &[u8],
) -> std::result::Result<Option<Vec<u8>>, StoreError> {
    let may_read = !name.starts_with(b"user.") || permits(cred, &found.inode, READ);
    if !may_read || !xattr::is_visible(cred, name) {
        return Ok(None);
    }
    xattr::value(view, found, name)
}
