//! Buckets and keys as paths of the cluster.
//!
//! A bucket is a directory, a key the path of a file below it. A key with a slash at its end is a directory. Not every key
//! is a path: `docs/reference/s3.md` has a table of those that are not.

use cairn_engine::filesystem::is_draft_name;
use cairn_proto::fs::NodeRef;
use cairn_proto::limits::MAX_NAME;
use cairn_proto::{ErrorCode, ROOT_INODE};

use crate::error::{Error, Result, bail, custom, s3_error};

/// The beginning of the messages about keys that cannot be written.
pub const PATHS: &str = "Keys are paths of files here";

/// The place of an object, or of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectPath {
    /// The path from the cluster's root, without slashes at its ends.
    pub path: String,
    /// Length of the path of its bucket.
    bucket_length: usize,
    /// Whether the key ends with a slash, which names a directory.
    pub is_directory: bool,
}

/// The directory of all buckets, by its path.
#[derive(Debug, Clone)]
pub struct BucketDirectory(pub String);

impl BucketDirectory {
    /// Creates it from an absolute path.
    pub fn new(path: &str) -> BucketDirectory {
        let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
        BucketDirectory(names.join("/"))
    }

    /// Returns the path of a bucket.
    pub fn bucket(&self, name: &str) -> String {
        join(&self.0, name)
    }

    /// Returns the place of a key, or why it is no path.
    pub fn object(&self, bucket: &str, key: &str) -> Result<ObjectPath> {
        let is_directory = key.ends_with('/');
        let names = key.strip_suffix('/').unwrap_or(key);
        for name in names.split('/') {
            match name {
                "" => bail!(InvalidArgument, "{PATHS}: the key begins with a slash, or has two in a row."),
                "." | ".." => {
                    bail!(InvalidArgument, "{PATHS}, so no part between slashes may be `.` or `..`.")
                }
                _ if name.len() > MAX_NAME => {
                    bail!(KeyTooLongError, "{PATHS}, so a part between slashes has at most 255 bytes.")
                }
                _ if name.contains('\0') => bail!(InvalidArgument, "The key has a NUL character."),
                _ => {}
            }
        }
        if key.rsplit('/').next().is_some_and(|name| is_draft_name(name.as_bytes())) {
            bail!(InvalidArgument, "{PATHS}, and this name is reserved for unfinished copies.");
        }
        let bucket = self.bucket(bucket);
        Ok(ObjectPath { path: join(&bucket, names), bucket_length: bucket.len(), is_directory })
    }
}

impl ObjectPath {
    /// Returns the place of a name in one of the gateways' own directories, which is never created for it.
    pub fn in_hidden_directory(directory: &str, name: &str) -> ObjectPath {
        ObjectPath { path: join(directory, name), bucket_length: directory.len(), is_directory: false }
    }

    /// Returns its place.
    pub fn node(&self) -> NodeRef {
        node(&self.path)
    }

    /// Returns the path of its bucket.
    pub fn bucket(&self) -> &str {
        &self.path[..self.bucket_length]
    }

    /// Returns its path below its bucket.
    pub fn in_bucket(&self) -> &str {
        self.path[self.bucket_length..].trim_start_matches('/')
    }

    /// Returns the path of the directory that it lies in.
    pub fn directory(&self) -> &str {
        self.path.rfind('/').map_or("", |end| &self.path[..end])
    }

    /// Returns the paths of the directories that it lies in, the nearest first, up to the bucket, which is left out.
    pub fn parents(&self) -> impl Iterator<Item = &str> {
        let slashes = self.path[self.bucket_length..].rmatch_indices('/');
        slashes
            .map(|(at, _)| &self.path[..self.bucket_length + at])
            .take_while(|path| path.len() > self.bucket_length)
    }

    /// Returns a new name in the same directory.
    pub fn beside(&self, name: &str) -> String {
        join(self.directory(), name)
    }
}

/// Returns the place of a path from the cluster's root.
pub fn node(path: &str) -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: path.as_bytes().to_vec().into() }
}

/// Returns the path of a name in a directory.
pub fn join(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

/// Whether a directory of this name can be a bucket. Names that begin with a dot are the cluster's own.
pub fn is_bucket_name(name: &str) -> bool {
    (1..=MAX_NAME).contains(&name.len())
        && !name.starts_with('.')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

/// Returns the error for a key whose path is taken by something else.
pub fn of_parent(error: cairn_proto::Error) -> Error {
    let conflict = |cause| custom("KeyConflict", http::StatusCode::CONFLICT, format!("{PATHS}: {cause}"));
    match error.code {
        ErrorCode::NotDirectory | ErrorCode::Exists => {
            conflict("a part of this key before a slash is the key of another object.")
        }
        ErrorCode::IsDirectory | ErrorCode::NotEmpty => {
            conflict("there are keys that begin with this one and a slash, so it is a directory.")
        }
        ErrorCode::NotFound => s3_error!(ServiceUnavailable, "The directory was just removed; retry."),
        _ => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_paths_below_their_bucket() {
        let buckets = BucketDirectory::new("/data/s3/");
        let object = buckets.object("b", "x/y.txt").unwrap();
        assert_eq!((object.path.as_str(), object.is_directory), ("data/s3/b/x/y.txt", false));
        assert_eq!(object.beside("new"), "data/s3/b/x/new");
        assert_eq!(object.parents().collect::<Vec<_>>(), ["data/s3/b/x"]);
        let root = BucketDirectory::new("/");
        let directory = root.object("b", "x/y/").unwrap();
        assert_eq!((directory.path.as_str(), directory.is_directory), ("b/x/y", true));
        assert_eq!(root.object("b", "x").unwrap().parents().count(), 0);
        assert_eq!(root.object("b", "x/y/z").unwrap().parents().collect::<Vec<_>>(), ["b/x/y", "b/x"]);
    }

    #[test]
    fn keys_that_are_no_paths_are_rejected() {
        let error = |key: &str| BucketDirectory::new("/").object("b", key).unwrap_err();
        for key in ["", "/", "/a", "a//b", "a//"] {
            assert!(error(key).0.message().unwrap().contains("two in a row"), "{key:?}");
        }
        for key in [".", "..", "a/../b", "./a", "a/.", "../"] {
            assert!(error(key).0.message().unwrap().contains("`..`"), "{key:?}");
            assert_eq!(error(key).code(), "InvalidArgument");
        }
        assert_eq!(error(&"x".repeat(256)).code(), "KeyTooLongError");
        assert_eq!(error("a\0").code(), "InvalidArgument");
        assert!(BucketDirectory::new("/").object("b", "...").is_ok());
    }

    #[test]
    fn the_clusters_own_directories_are_no_buckets() {
        assert!(is_bucket_name("data") && is_bucket_name("My_Data.2"));
        for name in ["", ".trash", ".s3", "a b", "ä", "a/b", ".."] {
            assert!(!is_bucket_name(name), "{name:?}");
        }
    }
}
