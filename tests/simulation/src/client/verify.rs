//! Reads a client's directory and compares it with its possible states.

use bytes::Bytes;
use cairn_engine::{Cluster, Result};

use super::{MAX_SIZE, at, root};
use crate::event;
use crate::model::{Content, DirectoryState};

/// A file as it was read.
struct ObservedFile {
    inode: u64,
    content: Result<Bytes>,
}

/// Describes how the content read differs from the expected one.
pub fn difference(name: &str, content: &Content, found: &[u8]) -> String {
    let expected = content.with_all_edits();
    let first = expected.iter().zip(found).position(|(one, other)| one != other);
    format!(
        "{name} has {} bytes, {} expected ({} edits uncertain); the first difference is at {first:?}",
        found.len(),
        content.base.len(),
        content.possible_edits.len()
    )
}

/// Returns the one of `states` that the directory is in, with uncertain content replaced by the content read.
pub async fn observe(
    cluster: &Cluster,
    directory: &str,
    states: &[&DirectoryState],
) -> Result<Option<DirectoryState>> {
    let listing = cluster.list(&root(), at(directory), Bytes::new(), 1000).await?;
    let mut found = std::collections::BTreeMap::new();
    for entry in listing.entries {
        let name = String::from_utf8_lossy(&entry.name).into_owned();
        let attr = cluster.stat(&root(), at(&format!("{directory}/{name}")), false).await?;
        let content = cluster.open(&root(), attr).read_at(0, MAX_SIZE as usize * 4).await;
        found.insert(name, ObservedFile { inode: attr.inode, content });
    }
    let mut unreadable = None;
    'states: for state in states {
        if !state.names.keys().eq(found.keys()) {
            continue;
        }
        let mut known = (*state).clone();
        for (name, file) in &state.names {
            let Some(content) = known.files.get_mut(file) else { continue 'states };
            match &found[name].content {
                Ok(bytes) if content.allows(bytes) => {
                    content.base = bytes.to_vec();
                    content.possible_edits.clear();
                }
                Ok(bytes) => {
                    event!("{}", difference(name, content, bytes));
                    continue 'states;
                }
                Err(error) => {
                    unreadable = Some(error.clone());
                    continue 'states;
                }
            }
        }
        for (one, file) in &state.names {
            for (other, another) in &state.names {
                if (file == another) != (found[one].inode == found[other].inode) {
                    event!("{one} and {other}: one file instead of two, or two instead of one");
                    continue 'states;
                }
            }
        }
        return Ok(Some(known));
    }
    event!("found {:?}", found.keys());
    unreadable.map_or(Ok(None), Err)
}
