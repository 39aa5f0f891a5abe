//! The changes between two snapshots, as HDFS reports them.
//!
//! In both directions, HDFS names everything by its path in the earlier snapshot, and what is new by the earlier path of its
//! directory. Only the target of a rename has its later path. `distcp` relies on that.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use cairn_engine::{Change, Metadata, TreeEntry, TreeState};
use cairn_proto::fs::Cred;
use cairn_proto::sort::SharedSort;
use cairn_proto::{ROOT_INODE, snapshot};

use super::path_in;
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::proto::{
    SnapshotDiffReport, SnapshotDiffReportCursor, SnapshotDiffReportEntry, SnapshotDiffReportListing,
    SnapshotDiffReportListingEntry,
};
use crate::protocol::Hdfs;

/// Size at which a page of a listing ends, in bytes. Pages are large, because each costs a whole comparison.
const PAGE_BYTES: usize = 16 << 20;
/// Bytes of an entry besides its paths, at most.
const ENTRY_BYTES: usize = 40;

/// Changes from the earlier state to the later one, each with its path in the report, and in the order of these paths.
struct Report {
    changes: Vec<(Bytes, Change)>,
    is_from_earlier: bool,
}

impl Hdfs<'_> {
    /// Returns what changed in a directory between two snapshots. An empty name stands for the present.
    pub async fn diff(self, path: &str, from: &str, to: &str) -> Result<SnapshotDiffReport> {
        let diff_report_entries = self.compare(path, from, to).await?.entries();
        let [snapshot_root, from_snapshot, to_snapshot] = [path, from, to].map(str::to_owned);
        Ok(SnapshotDiffReport { snapshot_root, from_snapshot, to_snapshot, diff_report_entries })
    }

    /// As [`Hdfs::diff`], in pages that the client puts together. The last one has told where this one starts.
    pub async fn diff_page(
        self,
        path: &str,
        from: &str,
        to: &str,
        start: &[u8],
    ) -> Result<SnapshotDiffReportListing> {
        self.compare(path, from, to).await?.page(start, PAGE_BYTES)
    }

    async fn compare(self, path: &str, from: &str, to: &str) -> Result<Report> {
        let top = Metadata::from(&self.directory(path).await?);
        let (from, to) = tokio::try_join!(self.state(path, &top, from), self.state(path, &top, to))?;
        if from == to {
            return Ok(Report::new(Vec::new(), false));
        }
        let is_shown = |entry: &TreeEntry| {
            paths::is_listable(&entry.path, &(&entry.metadata).into())
                && !(top.inode == ROOT_INODE && paths::is_hidden(&entry.path))
        };
        let states = [from.min(to), from.max(to)]
            .map(|seq| if seq == u64::MAX { TreeState::Present } else { TreeState::Snapshot(seq) });
        Ok(Report::new(self.files().changes(&top, states, is_shown).await.at(path)?, from < to))
    }

    /// Returns the number of a snapshot of the directory, or of the nearest one above that has a snapshot with this name.
    /// The present has the highest number.
    async fn state(self, path: &str, top: &Metadata, name: &str) -> Result<u64> {
        if name.is_empty() {
            return Ok(u64::MAX);
        }
        let parts: Vec<&str> = paths::components(path).collect();
        for depth in (0..=parts.len()).rev() {
            let snapshot = path_in(&format!("/{}", parts[..depth].join("/")), name);
            let Some(root) = self.find(&snapshot).await? else { continue };
            // An inode number has only the snapshot's slot.
            let directory = snapshot::parts(root.inode).map_or(root.inode, |(_, directory)| directory);
            let all =
                self.cluster.snapshots(&Cred::root(), Some(paths::by_inode(directory))).await.at(path)?;
            let Some(found) = all.iter().find(|found| found.inode == root.inode) else { continue };
            let then = self.find(&paths::join(&snapshot, &parts[depth..].join("/"))).await?;
            return match then.and_then(|then| snapshot::parts(then.inode)) {
                Some((_, inode)) if inode == top.inode => Ok(found.seq),
                _ => Err(Exception::snapshot(format!(
                    "{snapshot} does not have the directory {path} at this path"
                ))),
            };
        }
        Err(Exception::snapshot(format!("Cannot find the snapshot of directory {path} with name {name}")))
    }
}

impl Report {
    fn new(changes: Vec<Change>, is_from_earlier: bool) -> Report {
        let with_path = |change: Change| match &change {
            Change::Created(new, directory) => (new.path_in(directory).into(), change),
            Change::Deleted(old) | Change::Renamed(old, _) | Change::Modified(old, _) => {
                (old.path.clone().into(), change)
            }
        };
        let mut changes: Vec<(Bytes, Change)> = changes.into_iter().map(with_path).collect();
        changes.shared_sort_by_key(|(path, change)| (path.clone(), !matches!(change, Change::Modified(..))));
        Report { changes, is_from_earlier }
    }

    fn entries(self) -> Vec<SnapshotDiffReportEntry> {
        let entry = |(path, change)| {
            let (label, fullpath, target_path) = match (change, self.is_from_earlier) {
                (Change::Modified(..), _) => ("M", path, None),
                (Change::Created(..), true) | (Change::Deleted(_), false) => ("+", path, None),
                (Change::Created(..), false) | (Change::Deleted(_), true) => ("-", path, None),
                (Change::Renamed(_, new), true) => ("R", path, Some(new.path.into())),
                (Change::Renamed(_, new), false) => ("R", new.path.into(), Some(path)),
            };
            SnapshotDiffReportEntry { fullpath, modification_label: label.to_owned(), target_path }
        };
        self.changes.into_iter().map(entry).collect()
    }

    /// Returns the changes from the path `start` on. A page ends between two paths.
    fn page(&self, start: &[u8], page_bytes: usize) -> Result<SnapshotDiffReportListing> {
        let directories = self.changes.iter().filter_map(|(path, change)| match change {
            Change::Modified(old, _) if old.metadata.is_dir() => Some((&path[..], old.metadata.inode)),
            _ => None,
        });
        let directories: HashMap<&[u8], u64> = directories.collect();
        let mut page =
            SnapshotDiffReportListing { is_from_earlier: self.is_from_earlier, ..Default::default() };
        let (mut bytes, mut last, mut start_path) = (0, start, Bytes::new());
        for (path, change) in self.changes.iter().filter(|(path, _)| path[..] >= *start) {
            if bytes >= page_bytes && path != last {
                start_path = path.clone();
                break;
            }
            let (list, of, target) = match change {
                Change::Modified(old, _) => (&mut page.modified_entries, &old.metadata, None),
                Change::Created(new, _) => (&mut page.created_entries, &new.metadata, None),
                Change::Deleted(old) => (&mut page.deleted_entries, &old.metadata, None),
                Change::Renamed(old, new) => (&mut page.deleted_entries, &old.metadata, Some(new)),
            };
            let is_modified = matches!(change, Change::Modified(..));
            // What was moved out of a deleted directory stands under the nearest one that is left.
            let mut above = (0..path.len()).rev().filter(|end| *end == 0 || path[*end] == b'/');
            let dir_id = if is_modified {
                Some(of.inode)
            } else {
                above.find_map(|end| directories.get(&path[..end]).copied())
            };
            // Clients pair entries by this number, and know no file with several names.
            let is_linked = !of.is_dir() && of.nlink.max(target.map_or(0, |new| new.metadata.nlink)) > 1;
            let own_number = || BuildHasherDefault::<DefaultHasher>::default().hash_one((path, of.inode));
            list.push(SnapshotDiffReportListingEntry {
                fullpath: path.clone(),
                dir_id: dir_id.ok_or_else(|| {
                    Exception::retriable("the directory changed while it was compared; retry")
                })?,
                is_reference: if is_modified { of.is_dir() } else { target.is_some() },
                target_path: target.map(|new| new.path.clone().into()),
                file_id: Some(if is_linked { own_number() } else { of.inode }),
            });
            (bytes, last) = (bytes + ENTRY_BYTES + path.len() + target.map_or(0, |new| new.path.len()), path);
        }
        Ok(SnapshotDiffReportListing {
            cursor: Some(SnapshotDiffReportCursor { start_path, index: -1 }),
            ..page
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::FileType;

    use super::*;

    /// `x` becomes `y`, and loses `f` and gains `g`; `d/h` becomes `h`, and `d` goes.
    fn report(is_from_earlier: bool) -> Report {
        let entry = |path: &str, inode| {
            let mut metadata = Metadata::default();
            (metadata.inode, metadata.file_type) =
                (inode, if inode < 10 { FileType::Directory } else { FileType::File });
            TreeEntry { path: path.into(), metadata }
        };
        let changes = vec![
            Change::Renamed(entry("x", 2), entry("y", 2)),
            Change::Deleted(entry("x/f", 10)),
            Change::Created(entry("y/g", 11), "x".into()),
            Change::Renamed(entry("d/h", 12), entry("h", 12)),
            Change::Deleted(entry("d", 3)),
            Change::Modified(entry("x", 2), entry("y", 2)),
            Change::Modified(entry("", 1), entry("", 1)),
        ];
        Report::new(changes, is_from_earlier)
    }

    #[test]
    fn both_directions_have_the_paths_of_the_earlier_snapshot() {
        let lines = |is_from_earlier| {
            let line = |entry: SnapshotDiffReportEntry| {
                let paths = [&entry.fullpath[..], entry.target_path()].join(&b' ');
                format!("{}{}", entry.modification_label, String::from_utf8_lossy(&paths).trim())
            };
            report(is_from_earlier).entries().into_iter().map(line).collect::<Vec<String>>()
        };
        assert_eq!(lines(true), ["M", "-d", "Rd/h h", "Mx", "Rx y", "-x/f", "+x/g"]);
        assert_eq!(lines(false), ["M", "+d", "Rh d/h", "Mx", "Ry x", "+x/f", "-x/g"]);
    }

    #[test]
    fn pages_have_each_change_once_under_a_modified_directory() {
        let (report, mut start, mut pages) = (report(true), Bytes::new(), Vec::new());
        while pages.is_empty() || !start.is_empty() {
            let page = report.page(&start, 1).unwrap();
            let entries =
                page.modified_entries.iter().chain(&page.created_entries).chain(&page.deleted_entries);
            pages.push(
                entries.map(|entry| (entry.file_id(), entry.dir_id, entry.is_reference)).collect::<Vec<_>>(),
            );
            start = page.cursor.unwrap().start_path;
        }
        let expected: [&[_]; 6] = [
            &[(1, 1, true)],
            &[(3, 1, false)],
            &[(12, 1, true)],
            &[(2, 2, true), (2, 1, true)],
            &[(10, 2, false)],
            &[(11, 2, false)],
        ];
        assert_eq!(pages, expected);
    }
}
