//! The files that a warning is about.
//!
//! The leader knows the chunks, the index of chunks leads to their inodes, and the directory of an inode has its name. Each
//! step is bounded, so the cost does not grow with the namespace. `cairn fsck` finds what is left out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cairn_metadata::store::{StoreError, Table, View};
use cairn_metadata::{key, records};
use cairn_ops::health_code::HealthCode;
use cairn_proto::ROOT_INODE;
use cairn_proto::fs::{Cred, ListDirectory, ListInodes, Listing, NodeRef, Query, answer, query};
use serde_json::{Value, json};

use super::api::{ApiResponse, at, unreadable};
use super::listing::encoded_path;
use crate::membership::member::Member;
use crate::replication::ChunkTrouble;

/// Maximum number of chunks that are examined.
const MAX_CHUNKS: usize = 1024;
/// Maximum number of their extents that are examined.
const MAX_EXTENTS: usize = 4096;
/// Maximum number of directories whose permissions are checked.
const MAX_DIRECTORIES: usize = 2048;
/// Number of directory entries after which no further directory is searched.
const MAX_ENTRIES: u64 = 65_536;
/// Maximum number of files in an answer.
const MAX_FILES: usize = 100;

#[derive(Debug, Default)]
struct Search {
    /// The size of each file, by path.
    files: BTreeMap<Vec<u8>, u64>,
    /// The datanodes on which the records place the chunks.
    datanodes: BTreeSet<u32>,
    /// Whether there may be other files: beyond a limit, hidden from the viewer, or in snapshots.
    is_partial: bool,
    checked_directories: usize,
    examined_entries: u64,
}

/// Answers with the files of a health code that `cred` could find by listing directories.
pub fn files(member: &Member, cred: &Cred, code: &str) -> Result<Value, ApiResponse> {
    let trouble = match HealthCode::named(code) {
        Some(HealthCode::ChunksMissing) => ChunkTrouble::Missing,
        Some(HealthCode::ChunksUnderReplicated) => ChunkTrouble::UnderReplicated,
        Some(HealthCode::ChunksMisplaced) => ChunkTrouble::Misplaced,
        _ => {
            let known = "CHUNKS_MISSING, CHUNKS_UNDER_REPLICATED or CHUNKS_MISPLACED";
            return Err(ApiResponse::refusal(400, format!("no files for the code {code:?}; give {known}")));
        }
    };
    let (chunks, total) = member.replication.chunks_in(trouble, MAX_CHUNKS).ok_or_else(unreadable)?;

    let search = member.view(|view| {
        let mut search = Search { is_partial: (chunks.len() as u64) < total, ..Search::default() };
        for (directory, inodes) in search.inodes_by_directory(view, &chunks)? {
            search.add_names(view, cred, directory, &inodes)?;
        }
        Ok(search)
    });
    let search = search.map_err(|_| unreadable())?;

    let files = search.files.iter().map(|(path, size)| {
        json!({ "name": String::from_utf8_lossy(path), "path": encoded_path(path), "size": size })
    });
    Ok(json!({ "files": Vec::from_iter(files), "datanodes": search.datanodes, "partial": search.is_partial }))
}

impl Search {
    /// Returns the inodes that have bytes in these chunks.
    fn inodes_by_directory(
        &mut self,
        view: &dyn View,
        chunks: &[u64],
    ) -> Result<BTreeMap<u64, Vec<u64>>, StoreError> {
        let mut inodes = BTreeSet::<u64>::new();
        let mut extents = 0;
        for &chunk in chunks {
            let Some(record) = records::chunk(view, chunk)? else { continue };
            self.datanodes.extend(&record.replicas);
            self.is_partial |= record.kept_bytes > 0;
            view.scan(Table::ChunkRef, &key::one(chunk), &key::after(chunk), &mut |reference, _| {
                extents += 1;
                if extents > MAX_EXTENTS {
                    return ControlFlow::Break(());
                }
                inodes.extend(key::number(reference, 2));
                ControlFlow::Continue(())
            })?;
        }
        self.is_partial |= extents > MAX_EXTENTS;

        // Deleted files have no record, or no parent while they are open.
        let mut directories = BTreeMap::<u64, Vec<u64>>::new();
        for id in inodes {
            let Some(inode) = records::inode(view, id)?.filter(|inode| inode.parent != 0) else { continue };
            let parents = cairn_metadata::parents(&inode);
            self.is_partial |= parents.is_none();
            for &parent in parents.unwrap_or(&[inode.parent]) {
                directories.entry(parent).or_default().push(id);
            }
        }
        Ok(directories)
    }

    /// Adds the names that these inodes have in a directory.
    fn add_names(
        &mut self,
        view: &dyn View,
        cred: &Cred,
        directory: u64,
        inodes: &[u64],
    ) -> Result<(), StoreError> {
        let room = MAX_FILES.saturating_sub(self.files.len());
        let may_search = room > 0 && self.examined_entries < MAX_ENTRIES;
        let path = if may_search { self.visible_path(view, cred, directory)? } else { None };
        let Some(path) = path else {
            self.is_partial = true;
            return Ok(());
        };

        // By path and as the viewer, so that all rules of a listing apply.
        let page = ListDirectory { at: at(&path), limit: room as u32, ..ListDirectory::default() };
        let request = ListInodes { list: Some(page), inodes: inodes.to_vec() };
        let mut found = listing(view, cred, query::Op::ListInodes(request))?.unwrap_or_default();
        self.examined_entries += records::inode(view, directory)?.map_or(0, |inode| inode.entries);
        if !found.end {
            // Such a page may end with the name of any other file.
            found.entries.pop_if(|last| last.attr.is_none_or(|attr| !inodes.contains(&attr.inode)));
        }

        self.is_partial |= !found.end || found.entries.len() < inodes.len();
        for entry in found.entries {
            let size = entry.attr.map_or(0, |attr| attr.size);
            self.files.insert([&path[..], &entry.name[..]].join(&b'/'), size);
        }
        Ok(())
    }

    /// Returns the path of a directory, empty for the root, if `cred` may list all directories above it. Search permission
    /// is not enough: it keeps names secret.
    fn visible_path(
        &mut self,
        view: &dyn View,
        cred: &Cred,
        mut directory: u64,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut path = Vec::<u8>::new();
        while directory != ROOT_INODE {
            self.checked_directories += 1;
            if self.checked_directories > MAX_DIRECTORIES {
                return Ok(None);
            }
            let Some(tree) = records::tree(view, directory)? else { return Ok(None) };
            let parent = NodeRef { inode: tree.parent, ..NodeRef::default() };
            let page = ListDirectory { at: Some(parent), limit: 1, ..ListDirectory::default() };
            if cred.uid != 0 && listing(view, cred, query::Op::List(page))?.is_none() {
                return Ok(None);
            }
            path = [&b"/"[..], &tree.name[..], &path[..]].concat();
            directory = tree.parent;
        }
        Ok(Some(path))
    }
}

/// Returns `None` if the query is refused.
fn listing(view: &dyn View, cred: &Cred, op: query::Op) -> Result<Option<Listing>, StoreError> {
    match cairn_metadata::answer(view, cred, &Query { op: Some(op) })?.result {
        Some(answer::Result::Listing(listing)) => Ok(Some(listing)),
        _ => Ok(None),
    }
}
