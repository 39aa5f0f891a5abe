//! Since when a file has had its key: the time from which lifecycle rules count.
//!
//! Creating, linking and renaming a file set its ctime, which no program can set back. Renaming a directory gives new keys
//! to all files below it, and sets only the directory's ctime, as every new entry does. So a directory has a note of its
//! path, and of the time since which it is known to be there. The namenodes mark the note of a
//! renamed directory with a final line feed. In doubt, the later time counts.

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, ExpectedInode};
use cairn_proto::{ErrorCode, Result};
use serde::{Deserialize, Serialize};

use crate::error::MAX_ATTEMPTS;
use crate::gateway::Gateway;
use crate::key_path::node;
use crate::wire::{set_xattr, unchanged, with_xattr};

/// The attribute of a directory with its note.
pub const ATTRIBUTE: &[u8] = b"user.cairn.s3.arrival";

#[derive(Serialize, Deserialize)]
struct Note {
    path: String,
    since_ns: i64,
    /// The version that the directory got with this note.
    version: u64,
}

impl Note {
    /// Whether the directory is where it was. Unless its last change was this note or one of its entries, it may have been
    /// away in between, for example in the trash.
    fn holds(&self, path: &str, attr: &Attr) -> bool {
        self.path == path && (attr.version == self.version || attr.ctime_ns == attr.mtime_ns)
    }

    fn store(&self) -> Op {
        set_xattr(node(&self.path), ATTRIBUTE, serde_json::to_vec(self).unwrap_or_default())
    }
}

/// Returns the change that notes the path of a new directory, which is older than any entry.
pub fn note_new(path: &str) -> Op {
    Note { path: path.into(), since_ns: 0, version: 0 }.store()
}

/// Returns the time since which a file has had its content and its name.
pub fn of_file(file: &Attr) -> i64 {
    file.mtime_ns.max(file.ctime_ns)
}

/// Returns the time since which a directory has had its name, and notes it for later rounds. `Stale`: it has lost it.
pub async fn of_directory(gateway: &Gateway, path: &str, inode: u64) -> Result<i64> {
    for attempt in 1..=MAX_ATTEMPTS {
        let (attr, value) = with_xattr(&gateway.root, node(path), false, 0, ATTRIBUTE).await?;
        if attr.inode != inode {
            break;
        }
        let value = value.filter(|value| !value.ends_with(b"\n"));
        let note = value.and_then(|value| serde_json::from_slice::<Note>(&value).ok());
        if let Some(note) = note.filter(|note| note.holds(path, &attr)) {
            return Ok(note.since_ns);
        }
        let note = Note { path: path.into(), since_ns: attr.ctime_ns, version: attr.version + 1 };
        // A busy directory never keeps its version for long enough.
        let version = if attempt == MAX_ATTEMPTS { 0 } else { attr.version };
        let expected = vec![ExpectedInode { version, ..unchanged(node(path), &attr) }];
        match gateway.cluster.transact(gateway.root.cred(), expected, vec![note.store()]).await {
            Err(error) if error.code == ErrorCode::Stale => {}
            stored => return stored.map(|_| note.since_ns),
        }
    }
    Err(ErrorCode::Stale.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_outlives_new_entries_and_no_rename() {
        let note = Note { path: "b/d".into(), since_ns: 1, version: 5 };
        let attr = |version, mtime_ns, ctime_ns| Attr { version, mtime_ns, ctime_ns, ..Attr::default() };
        assert!(note.holds("b/d", &attr(5, 1, 2)) && note.holds("b/d", &attr(6, 3, 3)));
        assert!(!note.holds("b/e", &attr(7, 3, 3)), "renamed, and written");
        assert!(!note.holds("b/d", &attr(7, 1, 3)), "moved away and back");
    }
}
