//! Paths as HDFS's clients send them.

use cairn_engine::filesystem::is_draft_name;
use cairn_proto::fs::{Attr, FileKind, NodeRef};
pub use cairn_proto::path::by_inode;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;
use cairn_proto::{ErrorCode, ROOT_INODE};

use crate::exception::{Exception, Result};

/// Name in the root directory that HDFS keeps for itself.
const RESERVED: &str = ".reserved";
/// Name in the root directory of the directory with the delegation tokens.
pub const TOKENS: &str = cairn_gateway::delegation_tokens::DIRECTORY;

/// Whether a path from the root lies in the trash or among the tokens. HDFS's clients do not see these: they would count
/// and copy them.
pub fn is_hidden(path: &[u8]) -> bool {
    let top = path.split(|byte| *byte == b'/').find(|name| !name.is_empty());
    top.is_some_and(|top| top == b".trash" || top == TOKENS.as_bytes())
}

/// Returns the place of an absolute path. HDFS allows neither `.` and `..` nor `:` in it.
pub fn node(path: &str) -> Result<NodeRef> {
    let is_valid = |part: &str| !matches!(part, "." | "..") && !part.contains([':', '\0']);
    if !path.starts_with('/') || !components(path).all(is_valid) {
        return Err(Exception::invalid_path(format!("Invalid path name {path}")));
    }
    let relative = components(path).collect::<Vec<&str>>().join("/");
    Ok(NodeRef { inode: ROOT_INODE, path: relative.into() })
}

/// Returns the place of something new. HDFS keeps some names for itself.
pub fn new_node(path: &str) -> Result<NodeRef> {
    let name = name(path);
    if name.as_bytes() == SNAPSHOT_DIR_NAME
        || is_draft_name(name.as_bytes())
        || matches!(components(path).next(), Some(RESERVED | TOKENS))
    {
        return Err(Exception::illegal_argument(format!("\"{name}\" is a reserved name.")));
    }
    node(path)
}

/// Returns the names in a path. Empty ones do not count.
pub fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty())
}

/// Returns the last name of a path; the root has none.
pub fn name(path: &str) -> &str {
    components(path).last().unwrap_or_default()
}

/// Returns the path of the directory that a path lies in; the root's is the root.
pub fn parent(path: &str) -> &str {
    let path = path.trim_end_matches('/');
    match path.rfind('/') {
        Some(end) if end > 0 => path[..end].trim_end_matches('/'),
        _ => "/",
    }
}

/// Returns the path of a name in a directory.
pub fn join(directory: &str, name: &str) -> String {
    format!("{}/{name}", directory.trim_end_matches('/'))
}

/// Whether a question about a path was answered with "there is no such thing".
pub fn is_missing(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NotFound | ErrorCode::NotDirectory | ErrorCode::NameTooLong | ErrorCode::Stale)
}

/// Whether a name, or the last one of a path, is that of an unfinished copy.
pub fn is_draft(path: &[u8], attr: &Attr) -> bool {
    attr.kind() != FileKind::Directory && path.rsplit(|byte| *byte == b'/').next().is_some_and(is_draft_name)
}

/// Whether Hadoop's clients can work with an entry of a directory: of a name that is not UTF-8 they cannot speak, one with
/// a colon makes them fail on the whole directory, and pipes, sockets and devices cannot be read.
pub fn is_listable(name: &[u8], attr: &Attr) -> bool {
    matches!(attr.kind(), FileKind::File | FileKind::Directory | FileKind::Symlink)
        && std::str::from_utf8(name).is_ok_and(|name| !name.contains(':'))
        && !is_draft(name, attr)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_hdfs_does_not_allow_are_rejected() {
        let path = |text| node(text).map(|at| at.path);
        assert_eq!(path("/").unwrap(), "");
        assert_eq!(path("/a/b/").unwrap(), "a/b");
        assert_eq!(path("/a//b").unwrap(), "a/b");
        assert_eq!(path("/ä b").unwrap(), "ä b".as_bytes());
        for bad in ["", "a", "/a/../b", "/.", "/a:b", "/a\0"] {
            assert_eq!(path(bad).unwrap_err().class, "org.apache.hadoop.fs.InvalidPathException", "{bad:?}");
        }
        assert!(new_node("/a/.snapshot").is_err() && new_node("/.reserved/x").is_err());
        assert!(new_node("/a/.reserved").is_ok());
    }

    #[test]
    fn paths_are_taken_apart_and_put_together() {
        assert_eq!((parent("/"), name("/")), ("/", ""));
        assert_eq!((parent("/a"), name("/a/")), ("/", "a"));
        assert_eq!((parent("/a//b/"), name("/a//b/")), ("/a", "b"));
        assert_eq!((join("/", "a"), join("/a/", "b")), ("/a".to_owned(), "/a/b".to_owned()));
    }

    #[test]
    fn entries_that_clients_cannot_bear_are_not_listable() {
        let listable = |name: &'static [u8], kind: FileKind| {
            let attr = Attr { kind: kind.into(), ..Attr::default() };
            is_listable(name, &attr)
        };
        assert!(listable(b"a b", FileKind::File) && listable(b"l", FileKind::Symlink));
        assert!(!listable(b"a:b", FileKind::File) && !listable(b"\xff", FileKind::Directory));
        assert!(!listable(b"pipe", FileKind::Fifo));
        assert!(!listable(b"d/.f.cairn-put-0123456789ab", FileKind::File));
        assert!(new_node("/d/.f.cairn-put-0123456789ab").is_err());
    }
}
