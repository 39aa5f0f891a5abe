//! The keys of a bucket in order, read from directories page by page.
//!
//! Keys are ordered by their bytes, slashes among them, and names in a directory by theirs. The two orders differ: the
//! directory `a` comes before the file `a.txt`, but the key `a/b` after `a.txt`, because a slash is greater than a dot. So
//! a directory waits until the names that come before its slash are through. There are few of them at any time.

use std::collections::{BTreeMap, VecDeque};

use cairn_proto::fs::FileKind;
use cairn_proto::limits::MAX_NAME;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;

use crate::error::Result;
use crate::object_record::ObjectRecord;
use crate::wire::{Entry, Page};

/// Reads directories. Paths are relative to the bucket, and end with a slash unless they are empty.
pub trait DirectoryReader: Sync {
    /// Returns the files and directories with names greater than `after`. A directory that does not exist is empty.
    fn page(&self, directory: &str, after: &[u8]) -> impl Future<Output = Result<Page>> + Send;

    /// Returns the entry of a directory by its name, if it is a directory.
    fn subdirectory(&self, directory: &str, name: &str)
    -> impl Future<Output = Result<Option<Entry>>> + Send;
}

/// The next thing in a listing.
pub struct Item {
    /// The key, or the prefix of a directory that is not entered.
    pub key: String,
    /// The object, or the directory of a key with a slash at its end; `None` for a prefix.
    pub entry: Option<Entry>,
}

/// A walk through the keys of a bucket.
pub struct Walk<'a, R> {
    reader: &'a R,
    /// The directories from the first one to the current one.
    frames: Vec<Frame>,
}

/// A directory that is being read.
#[derive(Default)]
struct Frame {
    /// Its path.
    path: String,
    /// Its own entry; unknown of the first one.
    entry: Option<Entry>,
    /// Beginning of the names that are wanted.
    name_prefix: String,
    /// Keys up to this one, relative to the directory, are left out.
    start: Option<String>,
    /// Whether directories are entered.
    enters: bool,
    after: Vec<u8>,
    ended: bool,
    /// Whether a page was read.
    has_begun: bool,
    /// Whether the directory has no names.
    is_empty: bool,
    entries: VecDeque<Entry>,
    /// Directories by their names with a slash, until their turn comes.
    waiting: BTreeMap<String, Entry>,
}

impl Frame {
    fn new(path: String, name_prefix: &str, start: Option<String>, enters: bool) -> Frame {
        // A start before the wanted names changes nothing.
        let start = start.filter(|start| start.as_str() >= name_prefix || start.is_empty());
        let after = just_before(start.as_deref().map_or("", first_name).max(name_prefix));
        Frame { path, name_prefix: name_prefix.into(), start, enters, after, ..Frame::default() }
    }

    /// Reads the first page. Returns the directory's own key, which precedes all others in it, if that is listed: a client
    /// has put it, or nothing else would show it.
    async fn begin(&mut self, reader: &impl DirectoryReader) -> Result<Option<Item>> {
        self.has_begun = true;
        self.add_earlier_directories(reader).await?;
        self.read(reader).await?;
        if self.start.is_some() || !self.name_prefix.is_empty() || self.path.is_empty() {
            return Ok(None);
        }

        let entry = match self.entry.take() {
            Some(entry) => Some(entry),
            // The directory of the prefix itself.
            None => {
                let path = self.path.trim_end_matches('/');
                let (parent, name) = path.split_at(path.rfind('/').map_or(0, |slash| slash + 1));
                reader.subdirectory(parent, name).await?
            }
        };
        let listed = entry.filter(|entry| self.is_empty || ObjectRecord::is_directory_key(&entry.value));
        Ok(listed.map(|entry| Item { key: self.path.clone(), entry: Some(entry) }))
    }

    /// Returns the next entry in the order of keys.
    async fn next(&mut self, reader: &impl DirectoryReader) -> Result<Option<Entry>> {
        loop {
            if self.entries.is_empty() && !self.ended {
                self.read(reader).await?;
                continue;
            }
            let next = self.entries.front();
            let turn = self.waiting.first_key_value();
            if turn.is_some_and(|(key, _)| next.is_none_or(|next| key.as_str() < next.name.as_str())) {
                return Ok(self.waiting.pop_first().map(|(_, entry)| entry));
            }
            let Some(entry) = self.entries.pop_front() else { return Ok(None) };
            let is_directory = entry.attr.kind() == FileKind::Directory;
            let key = if is_directory { format!("{}/", entry.name) } else { entry.name.clone() };
            match self.is_before_start(&key) {
                true => {}
                false if is_directory => _ = self.waiting.insert(key, entry),
                false => return Ok(Some(entry)),
            }
        }
    }

    async fn read(&mut self, reader: &impl DirectoryReader) -> Result<()> {
        let page = reader.page(&self.path, &self.after).await?;
        self.is_empty |= page.is_empty && self.after.is_empty();
        let wanted = page.entries.into_iter().filter(|entry| entry.name.starts_with(&self.name_prefix));
        self.entries = wanted.collect();
        match page.next {
            Some(next) if !is_past(&next, self.name_prefix.as_bytes()) => self.after = next,
            _ => self.ended = true,
        }
        Ok(())
    }

    /// Whether all keys that an entry stands for were listed before. A directory's key ends with a slash.
    fn is_before_start(&self, key: &str) -> bool {
        let Some(start) = &self.start else { return false };
        // In a directory that the start leads into, there may be more keys. One that is not entered was listed itself.
        let leads_into = key.ends_with('/') && start.starts_with(key) && (self.enters || start != key);
        !leads_into && key <= start.as_str()
    }

    /// Finds the directories whose names come before the first one that is read, and whose keys do not: `a` for a start at
    /// `a.txt`.
    async fn add_earlier_directories(&mut self, reader: &impl DirectoryReader) -> Result<()> {
        let Some(start) = self.start.clone() else { return Ok(()) };
        let first = first_name(&start);
        let names =
            first.char_indices().filter(|(at, next)| *at > 0 && *next < '/').map(|(at, _)| &first[..at]);
        // The beginning of a name need not be one: `.` of `..data`. No directory lists its snapshots.
        let is_name = |name: &str| {
            cairn_proto::path::check_name(name.as_bytes()).is_ok() && name.as_bytes() != SNAPSHOT_DIR_NAME
        };
        for name in names.filter(|name| name.starts_with(&self.name_prefix) && is_name(name)) {
            if let Some(entry) = reader.subdirectory(&self.path, name).await? {
                self.waiting.insert(format!("{name}/"), entry);
            }
        }
        Ok(())
    }

    /// Returns where to begin in a directory below.
    fn start_below(&self, name: &str) -> Option<String> {
        let below = self.start.as_deref()?.strip_prefix(name)?.strip_prefix('/')?;
        Some(below.to_owned())
    }
}

/// Returns the name at the beginning of a relative key.
fn first_name(key: &str) -> &str {
    key.split('/').next().unwrap_or_default()
}

/// Returns bytes that are smaller than a name, with no name between them.
fn just_before(name: &str) -> Vec<u8> {
    let Some((last, rest)) = name.as_bytes().split_last() else { return Vec::new() };
    let mut before = rest.to_vec();
    before.push(last.saturating_sub(1));
    before.resize(MAX_NAME.max(before.len()), 0xff);
    before
}

/// Whether no name after this one begins with a prefix.
fn is_past(name: &[u8], prefix: &[u8]) -> bool {
    name > prefix && !name.starts_with(prefix)
}

impl<'a, R: DirectoryReader> Walk<'a, R> {
    /// Begins with the first key that has this prefix and is greater than `after`. `enters`: lists the keys in directories,
    /// too.
    pub fn new(reader: &'a R, prefix: &str, after: Option<&str>, enters: bool) -> Walk<'a, R> {
        let (path, name_prefix) = prefix.split_at(prefix.rfind('/').map_or(0, |slash| slash + 1));
        let start = match after {
            Some(after) if after.starts_with(path) => Some(after[path.len()..].to_owned()),
            // All keys with the prefix come before.
            Some(after) if after > path => return Walk { reader, frames: Vec::new() },
            _ => None,
        };
        let first = Frame::new(path.to_owned(), name_prefix, start, enters);
        Walk { reader, frames: vec![first] }
    }

    /// Returns the next key, or the next directory that is not entered.
    pub async fn next(&mut self) -> Result<Option<Item>> {
        loop {
            let Some(frame) = self.frames.last_mut() else { return Ok(None) };
            if !frame.has_begun
                && let Some(item) = frame.begin(self.reader).await?
            {
                return Ok(Some(item));
            }
            let Some(entry) = frame.next(self.reader).await? else {
                self.frames.pop();
                continue;
            };
            let key = format!("{}{}", frame.path, entry.name);
            match entry.attr.kind() {
                FileKind::Directory if !frame.enters => {
                    return Ok(Some(Item { key: key + "/", entry: None }));
                }
                FileKind::Directory => {
                    let start = frame.start_below(&entry.name);
                    self.frames.push(Frame { entry: Some(entry), ..Frame::new(key + "/", "", start, true) });
                }
                _ => return Ok(Some(Item { key, entry: Some(entry) })),
            }
        }
    }
}

#[cfg(test)]
#[path = "walk_tests.rs"]
mod tests;
