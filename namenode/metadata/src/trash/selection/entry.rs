//! One thing in the trash, in whichever form it is stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::fs::{FileKind, GapCause, Removal, RemovedEntry, RemovedState, TrashItem};

use super::DELAY_NS;
use crate::trash::REACH_NS;

/// Precedes the number of removed names in JSON, and wherever an item may have the same number.
const NAMES_PREFIX: char = '@';

/// How the cluster keeps an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stored {
    /// In `/.trash`, where a command or an HDFS gateway has moved it.
    Item {
        /// What is left of it is protected from its user, and does not expire.
        is_kept: bool,
    },
    /// As one removed name, or as a sum of those that a process has removed.
    Names {
        /// The lowest number.
        first: u64,
        /// As in `Unlink`; version 0.4.0 has stored none.
        remover: Option<u64>,
    },
}

/// What a selection needs to know of the tree in an item.
#[derive(Debug, Clone, Default)]
pub struct Contents {
    /// No file in it was created or written after this date.
    changed_ns: i64,
    /// Nor a directory changed after this one.
    directory_mtime_ns: i64,
    /// The former paths of its directories, and of its other entries.
    directories: BTreeSet<Bytes>,
    files: BTreeSet<Bytes>,
}

impl Contents {
    /// Adds a directory.
    pub fn add_directory(&mut self, former: &[u8], mtime_ns: i64) {
        self.directories.insert(Bytes::copy_from_slice(former));
        self.directory_mtime_ns = self.directory_mtime_ns.max(mtime_ns);
    }

    /// Adds any other entry. Clients see no time of creation, but the ctime is no earlier.
    pub fn add_file(&mut self, former: &[u8], mtime_ns: i64, ctime_ns: i64) {
        self.files.insert(Bytes::copy_from_slice(former));
        self.changed_ns = self.changed_ns.max(mtime_ns).max(ctime_ns);
    }

    /// Notes that a part of an item cannot be read. That counts as written until the removal.
    pub fn add_unreadable(&mut self, item: &Entry) {
        self.changed_ns = self.changed_ns.max(item.time_ns);
    }

    /// Whether it has the path of an entry, or a file where that needs a directory.
    pub(super) fn displaces(&self, entry: &Entry) -> bool {
        let mut way = entry.ancestors().chain([&entry.path[..]]);
        self.directories.contains(&entry.path) || way.any(|path| self.files.contains(path))
    }
}

/// What removals have taken from a directory before its own.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Taken {
    /// Number of entries that its own remover has taken, and when that began.
    pub count: u64,
    pub since_ns: i64,
    /// Any process has just taken some.
    pub was_emptied: bool,
    /// Why some may not be found.
    pub cause: GapCause,
}

/// An item, a removed name, or a sum of such names. All times are dates.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Its form.
    pub stored: Stored,
    /// The number that selects it.
    pub number: u64,
    /// Where it was.
    pub path: Bytes,
    /// Whether it was a directory.
    pub is_directory: bool,
    /// Who has removed an item, or owns a name.
    pub uid: u32,
    /// When its removal began.
    pub began_ns: i64,
    /// When that ended.
    pub time_ns: i64,
    /// Number of its files and directories.
    pub names: u64,
    /// The bytes of its files.
    pub bytes: u64,
    /// A restore would not bring back all that was removed.
    pub is_incomplete: bool,

    /// Its position in the catalog.
    pub(super) rank: usize,
    pub(super) state: RemovedState,
    /// It has more than directories and empty files.
    pub(super) has_content: bool,
    /// It had just been created.
    pub(super) is_new: bool,
    /// It is new, was removed alone, and expires early.
    pub(super) is_young: bool,
    /// The same process has gone on to remove a directory above it.
    pub(super) is_in_tree: bool,
    /// It existed from this date on, at the latest.
    pub(super) created_ns: i64,
    /// When a file of it was last created or written. `None`: it has no files, or they are yet to be read.
    pub(super) changed_ns: Option<i64>,
    /// The mtime that its directory had before.
    pub(super) parent_mtime_ns: Option<i64>,
    /// The latest one of the directories that it has.
    pub(super) directory_mtime_ns: Option<i64>,
    pub(super) taken: Taken,
    /// Of an item that has been read.
    pub(super) contents: Option<Arc<Contents>>,
}

impl Entry {
    /// Returns the entry of an item. It never counts as new: somebody has chosen to remove it, and it is kept in full.
    pub fn of_item(item: &TrashItem) -> Entry {
        let is_directory = item.kind() == FileKind::Directory;
        let changed_ns = (!is_directory).then(|| item.changed_ns.unwrap_or(item.time_ns));
        Entry {
            stored: Stored::Item { is_kept: item.is_kept },
            number: item.item,
            path: item.path.clone(),
            is_directory,
            uid: item.uid,
            began_ns: item.time_ns,
            time_ns: item.time_ns,
            names: item.names,
            bytes: item.bytes,
            is_incomplete: item.is_incomplete || item.is_kept,
            rank: 0,
            state: RemovedState::Kept,
            has_content: true,
            is_new: false,
            is_young: false,
            is_in_tree: false,
            created_ns: changed_ns.unwrap_or(item.time_ns),
            changed_ns,
            parent_mtime_ns: None,
            directory_mtime_ns: None,
            contents: None,
            taken: Taken::default(),
        }
    }

    /// Returns the entry of a name, or of a sum. A sum tells no times, so its files count as old, and as written until their removal.
    pub fn of_part(part: &Removal) -> Entry {
        let sum = Entry {
            stored: Stored::Names { first: part.first, remover: part.remover },
            number: part.last,
            path: part.path.clone(),
            is_directory: part.kind() == FileKind::Directory,
            uid: part.uid,
            began_ns: part.first_ns,
            time_ns: part.last_ns,
            names: part.names,
            bytes: part.bytes,
            is_incomplete: part.missing > 0,
            rank: 0,
            state: RemovedState::Kept,
            has_content: part.files > 0 || part.missing > 0,
            is_new: part.is_young,
            is_young: part.is_young,
            is_in_tree: false,
            created_ns: i64::MIN,
            changed_ns: (part.files > 0).then_some(part.last_ns),
            parent_mtime_ns: None,
            directory_mtime_ns: None,
            contents: None,
            taken: Taken {
                count: part.missing.try_into().unwrap_or(0),
                since_ns: i64::MAX,
                ..Taken::default()
            },
        };
        match &part.entry {
            Some(name) => Entry { has_content: part.files > 0, ..sum }.with_details(name),
            None => sum,
        }
    }

    fn with_details(self, name: &RemovedEntry) -> Entry {
        let is_directory = name.kind() == FileKind::Directory;
        let has_times_of_files = !is_directory || self.has_content;

        // An mtime in the future was set by a program, and tells of no write.
        let written_ns = Some(name.mtime_ns).filter(|mtime_ns| *mtime_ns <= self.time_ns + DELAY_NS);
        Entry {
            path: [&self.path[..], &name.rest[..]].concat().into(),
            is_directory,
            is_incomplete: false,
            state: name.state(),
            is_new: name.is_new,
            is_in_tree: !name.rest.is_empty(),
            created_ns: name.created_ns,
            changed_ns: has_times_of_files.then_some(name.created_ns.max(written_ns.unwrap_or(i64::MIN))),
            parent_mtime_ns: Some(name.parent_mtime_ns),
            directory_mtime_ns: is_directory.then_some(name.mtime_ns),
            taken: Taken {
                count: name.taken,
                since_ns: name.taken_since_ns,
                was_emptied: name.was_emptied,
                cause: name.cause(),
            },
            ..self
        }
    }

    pub(super) fn set_contents(&mut self, contents: Contents) {
        self.changed_ns = Some(contents.changed_ns);
        self.directory_mtime_ns = Some(contents.directory_mtime_ns);
        self.contents = Some(Arc::new(contents));
    }

    /// Whether it is an item.
    pub fn is_item(&self) -> bool {
        matches!(self.stored, Stored::Item { .. })
    }

    /// Returns the argument by which commands select it.
    pub fn id(&self) -> String {
        match self.stored {
            Stored::Names { remover: None, .. } => self.released_id(),
            _ => self.number.to_string(),
        }
    }

    /// Returns the form of [`Entry::id`] that JSON has, and that version 0.4.0 has printed.
    pub fn released_id(&self) -> String {
        if self.is_item() { self.number.to_string() } else { format!("{NAMES_PREFIX}{}", self.number) }
    }

    /// Returns the number in an argument that has the form of an ID.
    pub fn number_in(id: &str) -> Option<u64> {
        id.strip_prefix(NAMES_PREFIX).unwrap_or(id).parse().ok()
    }

    /// Returns the date at which it begins to expire, if it does. The trash keeps files for `keep_ns`.
    pub fn expires_ns(&self, keep_ns: i64) -> Option<i64> {
        let keep_ns = if self.is_young { keep_ns.min(REACH_NS) } else { keep_ns };
        (keep_ns > 0 && self.stored != Stored::Item { is_kept: true })
            .then(|| self.began_ns.saturating_add(keep_ns))
    }

    /// Whether it is no tombstone.
    pub(super) fn is_there(&self) -> bool {
        matches!(self.state, RemovedState::Kept | RemovedState::Journal)
    }

    pub(super) fn is_blank(&self) -> bool {
        !self.has_content
    }

    pub(super) fn is_unread(&self) -> bool {
        self.is_item() && self.changed_ns.is_none()
    }

    /// Returns the process that has removed a name; 0: it is not known.
    pub(super) fn remover(&self) -> Option<u64> {
        match self.stored {
            Stored::Names { remover, .. } => Some(remover.unwrap_or(0)),
            Stored::Item { .. } => None,
        }
    }

    /// Whether it is a new, empty directory such as S3 clients put in the place of one that they have emptied.
    pub(super) fn is_placeholder(&self) -> bool {
        self.is_directory
            && self.is_new
            && self.remover() == Some(0)
            && self.taken.count == 0
            && !self.taken.was_emptied
    }

    /// Returns the paths of the directories above it, from the bottom up, without the root.
    pub(super) fn ancestors(&self) -> impl Iterator<Item = &[u8]> {
        (1..self.path.len()).rev().filter(|&end| self.path[end] == b'/').map(|end| &self.path[..end])
    }
}
