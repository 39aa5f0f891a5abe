//! Reads what is stored, as a client that has taken no part in the outage.

use bytes::Bytes;
use cairn_engine::{ErrorCode, fs};

use super::model::stored::{Found, State, Stored};
use super::model::tree::{Kind, join};
use crate::client::{at, root};
use crate::scenarios::Outcome;
use crate::scenarios::actor::Actor;
use crate::scenarios::mounts::calls::XATTR;

/// Returns all that is in and below a directory.
pub async fn read_tree(witness: &Actor, top: &str) -> Outcome<Found> {
    let (mut found, mut directories) = (Found::new(), vec![String::new()]);
    while let Some(directory) = directories.pop() {
        let listing = witness.list(&root(), at(&join(top, &directory)), Bytes::new(), 0).await?;
        let attr = listing.directory.expect("a listing has its directory");
        found.insert(directory.clone(), stored(attr, Kind::Directory));

        for entry in listing.entries {
            let path = join(&directory, &String::from_utf8_lossy(&entry.name));
            let attr = entry.attr.expect("root gets attributes");
            match attr.kind() {
                fs::FileKind::Directory => directories.push(path),
                fs::FileKind::Symlink => _ = found.insert(path, stored(attr, Kind::Symlink)),
                _ => _ = found.insert(path, read_file(witness, attr).await?),
            }
        }
    }
    Ok(found)
}

async fn read_file(witness: &Actor, listed: fs::Attr) -> Outcome<Stored> {
    let file = fs::NodeRef { inode: listed.inode, path: Bytes::new() };
    // A listing does not wait for the delegation of a single file.
    let attr = if listed.has_tail { witness.stat(&root(), file.clone(), false).await? } else { listed };
    let mut stored = stored(attr, Kind::File);

    let content = witness.open(&root(), attr).read_at(0, attr.size as usize).await?;
    stored.state.content = String::from_utf8_lossy(&content).into_owned();

    let name = Bytes::from_static(&XATTR[..XATTR.len() - 1]);
    stored.state.tag = match witness.get_xattr(&root(), file, name).await {
        Err(error) if error.code == ErrorCode::NoAttribute => 0,
        value => value?[0],
    };
    Ok(stored)
}

fn stored(attr: fs::Attr, kind: Kind) -> Stored {
    let names = if kind == Kind::Directory { 1 } else { attr.nlink as usize };
    let state = State { kind, mode: attr.mode, tag: 0, names, content: String::new() };
    Stored { state, mtime_ns: attr.mtime_ns, ctime_ns: attr.ctime_ns }
}
