//! Queries that return an extended attribute together with other attributes, of the same moment.

use cairn_proto::fs::{
    AccessWithXattr, AttrWithXattr, Cred, FileKind, ListWithXattr, Listing, ListingWithXattr, answer,
};
use cairn_proto::{ErrorCode, Result};

use crate::error::ApplyResult;
use crate::namespace::permission::{READ, permits, require};
use crate::namespace::resolve::resolve;
use crate::namespace::xattr;
use crate::records::{self, InodeRef};
use crate::snapshot::view::SnapshotView;
use crate::snapshot::{lookup, mirror};
use crate::store::{StoreError, View};

/// Answers like `Access`.
pub(super) fn access(view: &dyn View, cred: &Cred, request: &AccessWithXattr) -> ApplyResult<answer::Result> {
    xattr::check_name(&request.name)?;
    let access = request.access.as_ref().ok_or_else(|| missing("access"))?;
    let found = resolve(view, cred, &access.at, access.follow)?;
    require(cred, &found.inode, access.mask & 0o7, "not for this user")?;
    let value = readable_value(view, cred, &found, &request.name)?.map(Into::into);
    let attr = Some(records::attr(found.id, &found.inode));
    Ok(answer::Result::AttrWithXattr(AttrWithXattr { attr, value }))
}

/// Adds the values of an attribute to a page of a directory.
pub(super) fn list(
    view: &dyn View,
    cred: &Cred,
    request: &ListWithXattr,
    listing: Listing,
) -> ApplyResult<answer::Result> {
    let mut values = Vec::with_capacity(listing.entries.len());
    for entry in &listing.entries {
        let attr = entry
            .attr
            .as_ref()
            .filter(|attr| attr.kind() == FileKind::File || attr.kind() == FileKind::Directory);
        let value = match attr.map(|attr| records::inode(view, attr.inode)).transpose()?.flatten() {
            Some(inode) => {
                let found = InodeRef { id: attr.map_or(0, |attr| attr.inode), inode };
                match mirror::hiding(view, &found.inode)? {
                    Some(mirror) => {
                        let shown = lookup::visible(view, found)?.found;
                        readable_value(&SnapshotView::new(view, mirror.shown), cred, &shown, &request.name)?
                    }
                    None => readable_value(view, cred, &found, &request.name)?,
                }
            }
            None => None,
        };
        values.push(value.unwrap_or_default().into());
    }
    Ok(answer::Result::ListingWithXattr(ListingWithXattr { listing: Some(listing), values }))
}

/// Returns the error for a query without one of its parts.
pub(super) fn missing(what: &str) -> cairn_proto::Error {
    ErrorCode::Malformed.because(format!("the query has no {what}"))
}

/// Checks the name of the attribute that a listing is to have.
pub(super) fn check_name(request: &ListWithXattr) -> Result<()> {
    xattr::check_name(&request.name)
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
