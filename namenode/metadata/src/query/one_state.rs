//! Answers queries about one state of the namespace: the current one, or that of a snapshot.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_proto::fs::query::Op;
use cairn_proto::fs::{
    Attr, CallStatus, ClusterStatus, Cred, DirectoryEntry, FileKind, FsStats, GetLayout, GetXattr, Layout,
    ListDirectory, ListInodes, Listing, NodeRef, OpenFile, Query, UserLimitList, XattrNames, answer,
};
use cairn_proto::inode_rules::check_xattr_name;
use cairn_proto::limits::{MAX_LAYOUT_PAGE, MAX_LIST_PAGE};
use cairn_proto::store::Dentry;
use cairn_proto::{ErrorCode, path};
use prost::Message;

use crate::accounting::{limits, quota};
use crate::check::fsck;
use crate::data::{chunk, datanode, extents, overwrite_mark};
use crate::error::ApplyResult;
use crate::namespace::permission::{READ, SEARCH, require, require_at};
use crate::namespace::resolve::resolve;
use crate::namespace::xattr;
use crate::query::{details, policy_progress, with_xattr};
use crate::records::{self, InodeRef};
use crate::sessions::{delegation, lock, repeated_call, session};
use crate::snapshot::lookup::LookupScope;
use crate::snapshot::{lookup, mirror};
use crate::store::{StoreError, Table, View};
use crate::{events, key, owners, schedule, settings, snapshot, trash, user_limits};

/// Maximum number of extents in the answer to an open.
const OPENED_EXTENTS: u32 = 64;
/// Maximum number of names that one page of a listing examines.
const MAX_EXAMINED_NAMES: usize = 65_536;
/// Size of the chunks' descriptions at which a page of a layout ends, in bytes. The leader adds capabilities to them.
const MAX_LAYOUT_CHUNK_BYTES: usize = 1 << 20;

/// Answers a query about one state of the namespace.
pub(crate) fn answer(view: &dyn View, cred: &Cred, query: &Query) -> ApplyResult<answer::Result> {
    match query.op.as_ref().ok_or_else(|| ErrorCode::Malformed.because("the query is empty"))? {
        Op::Stat(request) => {
            let found = resolve(view, cred, &request.at, request.follow)?;
            // A snapshot keeps the mark: the end of a session does not complete its content.
            let in_rewrite = match view.snapshot() {
                Some(_) => !found.inode.rewriters.is_empty(),
                None => !overwrite_mark::sessions(view, &found.inode)?.is_empty(),
            };
            Ok(answer::Result::Attr(Attr { in_rewrite, ..records::attr(found.id, &found.inode) }))
        }
        Op::Access(request) => {
            let found = resolve(view, cred, &request.at, request.follow)?;
            require(cred, &found.inode, request.mask & 0o7, "the mode or ACL does not allow this access")?;
            let has_snapshots = found.inode.kind() == FileKind::Directory
                && view.snapshot().is_none()
                && records::tree(view, found.id)?.is_some_and(|tree| tree.snapshot != 0);
            Ok(answer::Result::Attr(Attr { has_snapshots, ..records::attr(found.id, &found.inode) }))
        }
        Op::ReadLink(request) => read_link(view, cred, &request.at),
        Op::List(request) => Ok(answer::Result::Listing(list(view, cred, request, None)?)),
        Op::AccessWithXattr(request) => with_xattr::access(view, cred, request),
        Op::ListWithXattr(request) => {
            with_xattr::check_name(request)?;
            let page = request.list.as_ref().ok_or_else(|| with_xattr::missing("list"))?;
            with_xattr::list(view, cred, request, list(view, cred, page, None)?)
        }
        Op::GetXattr(request) => get_xattr(view, cred, request),
        Op::ListXattr(request) => {
            let found = resolve(view, cred, &request.at, false)?;
            let names =
                xattr::all_names(view, &found)?.into_iter().filter(|name| xattr::is_visible(cred, name));
            Ok(answer::Result::Names(XattrNames { names: names.map(Into::into).collect() }))
        }
        Op::Layout(request) => layout(view, cred, request),
        Op::OpenFile(request) => open_file(view, cred, request),
        Op::Call(request) => {
            let done = repeated_call::find(view, request.call)?.is_some();
            Ok(answer::Result::Call(CallStatus { done }))
        }
        Op::Chunk(request) => {
            let record = records::chunk(view, request.chunk)?
                .ok_or_else(|| ErrorCode::ChunkNotFound.because(format!("chunk {}", request.chunk)))?;
            Ok(answer::Result::Chunk(chunk::info(view, request.chunk, &record)?))
        }
        Op::GetLock(request) => Ok(answer::Result::Lock(lock::conflict(view, request)?)),
        Op::StatFs(request) => {
            let limits = limits::above_inode(view, request.inode)?;
            Ok(answer::Result::Fs(FsStats { limits, ..stats(view)? }))
        }
        Op::Status(_) => status(view),
        Op::FsckFile(request) => fsck::file(view, cred, request),
        Op::PolicyProgress(request) => policy_progress::page(view, cred, request),
        Op::ListUserLimits(_) => {
            Ok(answer::Result::UserLimits(UserLimitList { limits: user_limits::all(view)? }))
        }
        Op::ListTraffic(_) => Err(ErrorCode::NotSupported.because("only the leader counts traffic").into()),
        Op::FsckChunks(request) => fsck::chunks(view, cred, request),
        Op::FsckNode(request) => fsck::node(view, cred, request),
        Op::FsckOwners(request) => fsck::owners(view, cred, request),
        Op::ListOwners(request) => owners::listing::list(view, cred, request),
        Op::Usage(request) => quota::usage(view, cred, request),
        Op::ListTrash(request) => trash::items::list(view, cred, request),
        Op::ListRemoved(request) => trash::names::list(view, cred, request),
        Op::ListQuotas(request) => quota::list(view, cred, request),
        Op::HashNames(request) => crate::sessions::name_hashes::page(view, cred, request),
        Op::ListSnapshots(request) => snapshot::list(view, cred, request),
        Op::ListChanged(request) => snapshot::changed::list(view, cred, request),
        Op::ListInodes(request) => list_inodes(view, cred, request),
        Op::ListEvents(request) => events::list(view, request),
        Op::ListSessions(request) => session::list(view, request),
        Op::ListSettings(request) => settings::list(view, request),
        Op::ListSchedules(_) => schedule::list(view, cred),
    }
}

fn read_link(view: &dyn View, cred: &Cred, at: &Option<NodeRef>) -> ApplyResult<answer::Result> {
    let found = resolve(view, cred, at, false)?;
    if found.inode.kind() != FileKind::Symlink {
        return Err(ErrorCode::Invalid.because("not a symbolic link").into());
    }
    Ok(answer::Result::Bytes(found.inode.target))
}

fn get_xattr(view: &dyn View, cred: &Cred, request: &GetXattr) -> ApplyResult<answer::Result> {
    check_xattr_name(&request.name)?;
    let found = resolve(view, cred, &request.at, false)?;
    if request.name.starts_with(b"user.") {
        require_at(cred, &found.inode, READ, &request.name)?;
    }
    let value = xattr::value(view, &found, &request.name)?
        .filter(|_| xattr::is_visible(cred, &request.name))
        .ok_or_else(|| ErrorCode::NoAttribute.because(path::shown(&request.name)))?;
    Ok(answer::Result::Bytes(value.into()))
}

fn list_inodes(view: &dyn View, cred: &Cred, request: &ListInodes) -> ApplyResult<answer::Result> {
    let page = request.list.as_ref().ok_or_else(|| with_xattr::missing("list"))?;
    if request.inodes.len() > MAX_LIST_PAGE as usize {
        return Err(ErrorCode::TooLarge.because(format!("{} inodes", request.inodes.len())).into());
    }
    let only = request.inodes.iter().copied().collect();
    Ok(answer::Result::Listing(list(view, cred, page, Some(&only))?))
}

/// Returns a page of a directory; with `only`, of the names that lead to these inodes.
fn list(
    view: &dyn View,
    cred: &Cred,
    request: &ListDirectory,
    only: Option<&BTreeSet<u64>>,
) -> ApplyResult<Listing> {
    let directory = resolve(view, cred, &request.at, true)?;
    if directory.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.into());
    }
    require(cred, &directory.inode, READ | SEARCH, "no read permission in the directory")?;
    let limit = if request.limit == 0 { MAX_LIST_PAGE } else { request.limit.min(MAX_LIST_PAGE) } as usize;
    let start = key::after_name(directory.id, &request.after);
    let mut rows: Vec<(Vec<u8>, Result<Dentry, StoreError>)> = Vec::new();
    let (mut end, mut examined) = (true, 0);
    view.scan(Table::Dentry, &start, &key::after(directory.id), &mut |at, value| {
        if rows.len() >= limit || examined >= MAX_EXAMINED_NAMES {
            end = false;
            return ControlFlow::Break(());
        }
        examined += 1;
        let dentry = records::decode::<Dentry>(Table::Dentry, value);
        let is_other =
            only.zip(dentry.as_ref().ok()).is_some_and(|(only, found)| !only.contains(&found.inode));
        // The last name that is examined tells where the next page begins.
        if !is_other || examined == MAX_EXAMINED_NAMES {
            rows.push((at[8..].to_vec(), dentry));
        }
        ControlFlow::Continue(())
    })?;
    let (mut entries, mut detailed) = (Vec::with_capacity(rows.len()), Vec::new());
    for (name, dentry) in rows {
        let dentry = dentry?;
        let inode = match records::inode(view, dentry.inode)? {
            Some(inode) => inode,
            // The client named a directory that the snapshot never had.
            None if view.snapshot().is_some() => continue,
            None => {
                let detail = format!("a name leads to missing inode {}", dentry.inode);
                return Err(StoreError::Damaged(detail).into());
            }
        };
        let shown = lookup::visible(view, InodeRef { id: dentry.inode, inode })?;
        let mut attr = lookup::attr(&shown);
        // A listing recalls no file, or one dead writer would block the directory. With this flag, it is not leased, and a
        // client of any version that needs the size asks for it.
        if let Some(caller) = view.caller_session().filter(|_| attr.kind() == FileKind::File) {
            attr.has_tail |= delegation::is_held_by_other(view, caller, &shown.found.inode)?;
        }
        entries.push(DirectoryEntry { name: name.into(), attr: Some(attr) });
        if request.details && shown.scope == LookupScope::Present {
            detailed.push(shown.found);
        }
    }
    let attr = records::attr(directory.id, &directory.inode);
    let (details, chunks) = details::of(view, cred, detailed)?;
    Ok(Listing { entries, end, directory: Some(attr), details, chunks })
}

fn layout(view: &dyn View, cred: &Cred, request: &GetLayout) -> ApplyResult<answer::Result> {
    let InodeRef { id, inode } = resolve(view, cred, &request.at, request.follow)?;
    match inode.kind() {
        FileKind::File => {}
        FileKind::Directory => return Err(ErrorCode::IsDirectory.into()),
        _ => return Err(ErrorCode::Invalid.because("not a regular file").into()),
    }
    if cred.uid != inode.uid
        && let Err(error) = require(cred, &inode, READ, "no read permission")
        && crate::namespace::open::rights_of_open(view, id)? & READ == 0
    {
        return Err(error.into());
    }
    let limit =
        if request.limit == 0 { MAX_LAYOUT_PAGE } else { request.limit.min(MAX_LAYOUT_PAGE) } as usize;
    let range = (request.offset, request.offset.saturating_add(request.length));
    let mut found = extents::touching(view, id, &inode, range, limit + 1)?;

    // The page ends by the number of extents, or by the size of their chunks' descriptions.
    let (mut chunks, mut chunk_bytes, mut listed) = (BTreeMap::new(), 0, 0);
    for chunk_id in found.iter().take(limit).map(|extent| extent.chunk) {
        if let Entry::Vacant(place) = chunks.entry(chunk_id) {
            if chunk_bytes >= MAX_LAYOUT_CHUNK_BYTES {
                break;
            }
            let record = records::chunk(view, chunk_id)?
                .ok_or_else(|| StoreError::Damaged(format!("an extent leads to missing chunk {chunk_id}")))?;
            let info = chunk::info(view, chunk_id, &record)?;
            chunk_bytes += info.encoded_len();
            place.insert(info);
        }
        listed += 1;
    }
    let end = listed == found.len();
    found.truncate(listed);

    let chunks = chunks.into_values().collect();
    let attr = records::attr(id, &inode);
    Ok(answer::Result::Layout(Layout { attr: Some(attr), extents: found, chunks, end }))
}

/// Returns the layout of a file's beginning, or only its attributes if `cred` may not read it.
fn open_file(view: &dyn View, cred: &Cred, request: &OpenFile) -> ApplyResult<answer::Result> {
    let at = Some(NodeRef { inode: request.inode, ..NodeRef::default() });
    let InodeRef { id, inode } = resolve(view, cred, &at, false)?;
    if crate::confinement::guest_rights(view, &inode) != 0 {
        // Clients of all versions then have the open recorded, which keeps their permission to commit.
        return Err(ErrorCode::NotSupported.because("this open has to be recorded in the log").into());
    }
    let may_read = cred.uid == inode.uid || require(cred, &inode, READ, "no read permission").is_ok();
    if inode.kind() != FileKind::File || !may_read {
        let attr = Some(records::attr(id, &inode));
        return Ok(answer::Result::Layout(Layout { attr, ..Layout::default() }));
    }
    layout(
        view,
        cred,
        &GetLayout { at, length: request.length, limit: OPENED_EXTENTS, ..GetLayout::default() },
    )
}

/// Returns the totals of the namespace; the leader adds the space.
pub fn stats(view: &dyn View) -> Result<FsStats, StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let removed = meta.removed.unwrap_or_default();
    Ok(FsStats {
        inodes: meta.files + meta.directories,
        chunks: meta.open_chunks + meta.sealed_chunks,
        live_bytes: meta.live_bytes,
        snapshots: meta.snapshots,
        kept_bytes: meta.kept_bytes,
        trash_bytes: trash::bytes(view)?,
        removed_names: removed.names - removed.tombstones,
        removed_bytes: removed.bytes,
        safe_mode: settings::value(&meta, settings::SAFE_MODE) == Some(1),
        require_encryption: settings::requires_encryption(&meta),
        default_replication: meta.default_replication,
        chunk_size: meta.chunk_size,
        cluster_id: meta.cluster_id,
        feature_level: meta.feature_level,
        ..FsStats::default()
    })
}

fn status(view: &dyn View) -> ApplyResult<answer::Result> {
    let meta = records::meta(view)?.unwrap_or_default();
    let log = events::log(view)?;
    Ok(answer::Result::Status(ClusterStatus {
        fs: Some(stats(view)?),
        datanodes: datanode::list(view, &log)?,
        events: events::recent(&log),
        mirrors: mirror::list(view)?,
        snapshot_locks: crate::snapshot::lock::totals(view, &meta)?,
        open_chunks: meta.open_chunks,
        sealed_chunks: meta.sealed_chunks,
        sessions: meta.sessions,
        files: meta.files,
        directories: meta.directories,
        ..ClusterStatus::default()
    }))
}
