//! The details of a listing, which save a client a query for each entry: small layouts, access control lists, and the
//! absence of other extended attributes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::{ChunkInfo, Cred, FileKind, InodeDetails};
use cairn_proto::store::Inode;
use prost::Message;

use crate::data::chunk;
use crate::key;
use crate::namespace::acl::List;
use crate::namespace::permission::{READ, permits};
use crate::records::{self, InodeRef};
use crate::store::{StoreError, Table, View};

/// Maximum size of a file whose layout is listed, in bytes. Beyond it, one more query matters little.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Number of chunks, and their size in the answer, from which a page names no further ones. Each costs reads of the store and a
/// signature, and a coded one takes kilobytes.
const MAX_CHUNKS: usize = 256;
const MAX_CHUNK_BYTES: usize = 256 << 10;
/// Maximum size of an access control list that is listed, in bytes: twelve entries. In a shared directory, each file has one.
const MAX_LIST_BYTES: usize = 100;

/// Returns the details of inodes of the state that `view` shows, and the chunks that they name.
pub(super) fn of(
    view: &dyn View,
    cred: &Cred,
    inodes: Vec<InodeRef>,
) -> Result<(Vec<InodeDetails>, Vec<ChunkInfo>), StoreError> {
    let with_xattrs = with_xattrs(view, &inodes.iter().map(|found| found.id).collect())?;
    let (mut details, mut chunks, mut chunk_bytes) = (Vec::new(), BTreeMap::new(), 0);
    for InodeRef { id, inode } in inodes {
        let has_room = chunks.len() < MAX_CHUNKS && chunk_bytes < MAX_CHUNK_BYTES;
        // The chunks come with capabilities.
        let is_listed = has_small_layout(&inode)
            && permits(cred, &inode, READ)
            && (has_room || inode.extents.iter().all(|extent| chunks.contains_key(&extent.chunk)));
        let [access_acl, default_acl] = List::ALL.map(|list| list.of(&inode).unwrap_or_default());
        // The mount of one user seldom needs lists: the kernel asks for none of that user's own inodes.
        let list_bytes = if cred.uid == 0 { MAX_LIST_BYTES } else { 0 };
        let no_xattrs = access_acl.len().max(default_acl.len()) <= list_bytes && !with_xattrs.contains(&id);
        let [access_acl, default_acl] =
            [access_acl, default_acl].map(|list| if no_xattrs { list.into() } else { Default::default() });
        let mut extents = if is_listed { inode.extents } else { Vec::new() };
        for chunk_id in extents.iter().map(|extent| extent.chunk).collect::<Vec<_>>() {
            if chunks.contains_key(&chunk_id) {
                continue;
            }
            let Some(record) = records::chunk(view, chunk_id)? else {
                // A read of the file reports the damage; its directory can still be listed.
                extents.clear();
                break;
            };
            let info = chunk::info(view, chunk_id, &record)?;
            chunk_bytes += info.encoded_len();
            chunks.insert(chunk_id, info);
        }
        if no_xattrs || !extents.is_empty() {
            details.push(InodeDetails {
                inode: id,
                version: inode.version,
                no_xattrs,
                extents,
                access_acl,
                default_acl,
            });
        }
    }
    Ok((details, chunks.into_values().collect()))
}

/// Returns whether the inode is a small file whose record has all of its content.
fn has_small_layout(inode: &Inode) -> bool {
    inode.kind() == FileKind::File
        && inode.size <= MAX_FILE_BYTES
        && !inode.spilled
        && inode.backlog.is_none()
        && inode.tail.is_none()
}

/// Returns those of the inodes that have extended attributes. Most have none, so each look at the table skips to the next
/// inode that has some.
fn with_xattrs(view: &dyn View, ids: &BTreeSet<u64>) -> Result<BTreeSet<u64>, StoreError> {
    let mut found = BTreeSet::new();
    let (mut from, end) = (ids.first(), key::after(ids.last().copied().unwrap_or_default()));
    while let Some(&id) = from {
        let mut next = None;
        view.scan(Table::Xattr, &key::one(id), &end, &mut |at, _| {
            next = key::number(at, 0);
            ControlFlow::Break(())
        })?;
        let Some(next) = next else { break };
        found.extend(ids.get(&next));
        from = next.checked_add(1).and_then(|after| ids.range(after..).next());
    }
    Ok(found)
}
