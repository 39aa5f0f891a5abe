//! Extended attributes.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, RemoveXattr, SetXattr, outcome};
use cairn_proto::inode_rules::{can_have_xattr, check_xattr_mode, check_xattr_name, no_attribute};
use cairn_proto::limits::MAX_XATTR_VALUE;
use cairn_proto::trash::OPT_OUT_XATTR;
use cairn_proto::{ErrorCode, path};

use crate::error::{ApplyResult, NOTHING};
use crate::key;
use crate::levels::{LEVEL_0_3, LEVEL_0_4};
use crate::namespace::acl::{self, List};
use crate::namespace::permission::{WRITE, require_at, require_owner};
use crate::namespace::resolve::resolve;
use crate::namespace::system_dirs;
use crate::records::InodeRef;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

/// Maximum number of attributes of one inode.
const MAX_ATTRIBUTES: usize = 256;
/// The attribute in which S3 gateways describe a file's content, in JSON.
const OBJECT_RECORD: &[u8] = b"user.cairn.s3";
/// The attribute in which they note since when a directory has had its name, in JSON.
const ARRIVAL_NOTE: &[u8] = b"user.cairn.s3.arrival";

pub(crate) fn set(batch: &mut Batch, cred: &Cred, request: &SetXattr) -> ApplyResult<outcome::Result> {
    let found = writable(batch, cred, resolve(batch, cred, &request.at, false)?, &request.name)?;
    if let Some(list) = List::named(&request.name) {
        return acl::set(batch, cred, found, list, request);
    }
    if request.value.len() > MAX_XATTR_VALUE {
        return Err(ErrorCode::TooLarge.because(format!("a value of {} bytes", request.value.len())).into());
    }

    let at = key::named(found.id, &request.name);
    let old_value = batch.get(Table::Xattr, &at)?;
    check_xattr_mode(request, old_value.as_deref())?;
    if old_value.is_none() && names(batch, found.id)?.len() >= MAX_ATTRIBUTES {
        return Err(ErrorCode::NoSpace.because("the inode has too many attributes").into());
    }

    batch.set(Table::Xattr, &at, request.value.to_vec());
    mark(batch, found);
    Ok(NOTHING)
}

pub(crate) fn remove(batch: &mut Batch, cred: &Cred, request: &RemoveXattr) -> ApplyResult<outcome::Result> {
    let found = writable(batch, cred, resolve(batch, cred, &request.at, false)?, &request.name)?;
    if let Some(list) = List::named(&request.name) {
        return acl::remove(batch, found, list);
    }
    let at = key::named(found.id, &request.name);
    if batch.get(Table::Xattr, &at)?.is_none() {
        return Err(no_attribute(&request.name).into());
    }
    batch.remove(Table::Xattr, &at);
    mark(batch, found);
    Ok(NOTHING)
}

/// Marks the S3 record of a file as outdated, by a final line feed, which older gateways ignore. Unlike the number of
/// overwrites, the mark is copied with the file, and restored with its content.
pub(crate) fn outdate_object_record(batch: &mut Batch, id: u64) -> ApplyResult<()> {
    outdate(batch, id, OBJECT_RECORD)
}

/// Marks the note of a renamed directory in the same way. Its attributes cannot tell that it was moved away and back.
pub(crate) fn outdate_arrival_note(batch: &mut Batch, id: u64) -> ApplyResult<()> {
    outdate(batch, id, ARRIVAL_NOTE)
}

fn outdate(batch: &mut Batch, id: u64, name: &[u8]) -> ApplyResult<()> {
    let at = key::named(id, name);
    if batch.meta.feature_level >= LEVEL_0_3
        && let Some(mut value) = batch.get(Table::Xattr, &at)?
        && value.ends_with(b"}")
        && value.len() < MAX_XATTR_VALUE
    {
        value.push(b'\n');
        batch.set(Table::Xattr, &at, value);
    }
    Ok(())
}

fn mark(batch: &mut Batch, mut found: InodeRef) {
    batch.touch(&mut found.inode);
    batch.set_inode(found.id, &found.inode);
}

fn writable(batch: &Batch, cred: &Cred, found: InodeRef, name: &[u8]) -> ApplyResult<InodeRef> {
    check_xattr_name(name)?;
    if name == system_dirs::UPLOAD_RECORD && found.inode.kind() == FileKind::Directory {
        system_dirs::check_addition(batch, found.id)?;
    }

    // It holds for the files of all users below.
    if name == OPT_OUT_XATTR.as_bytes() && batch.meta.feature_level >= LEVEL_0_4 {
        require_owner(cred, &found.inode)?;
    }

    if !can_have_xattr(found.inode.kind(), name) {
        return Err(ErrorCode::NotPermitted.because(path::shown(name)).into());
    }

    // User attributes belong to those who may write, trusted ones to root, and others to the owner.
    if name.starts_with(b"user.") {
        require_at(cred, &found.inode, WRITE, name)?;
    } else if name.starts_with(b"trusted.") && cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because(path::shown(name)).into());
    } else {
        require_owner(cred, &found.inode)?;
    }
    Ok(found)
}

/// Whether a user may know of an attribute: trusted ones exist only for root, as on Linux.
pub(crate) fn is_visible(cred: &Cred, name: &[u8]) -> bool {
    cred.uid == 0 || !name.starts_with(b"trusted.")
}

/// Returns the value of an inode's attribute.
pub(crate) fn value(view: &dyn View, found: &InodeRef, name: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
    match List::named(name) {
        Some(list) => Ok(list.of(&found.inode)),
        None => view.get(Table::Xattr, &key::named(found.id, name)),
    }
}

/// Returns the names of all attributes of an inode, its access control lists first.
pub(crate) fn all_names(view: &dyn View, found: &InodeRef) -> Result<Vec<Vec<u8>>, StoreError> {
    let lists = List::ALL.into_iter().filter(|list| list.of(&found.inode).is_some());
    let mut all: Vec<Vec<u8>> = lists.map(|list| list.name().to_vec()).collect();
    all.extend(names(view, found.id)?);
    Ok(all)
}

/// Returns the names of the attributes in the table, in byte order.
fn names(view: &dyn View, id: u64) -> Result<Vec<Vec<u8>>, StoreError> {
    let mut found = Vec::new();
    view.scan(Table::Xattr, &key::one(id), &key::after(id), &mut |at, _| {
        found.push(at[8..].to_vec());
        ControlFlow::Continue(())
    })?;
    Ok(found)
}
