//! What is compared of a file, and of a whole tree.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::fs;
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt;

use crate::call::Path;
use crate::sys;

/// The attributes that are equal on all file systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attributes {
    pub mode: u32,
    pub group: u32,
    /// 0 for a directory.
    pub links: u64,
    /// 0 for a directory.
    pub size: u64,
    /// The modification time, if a program has set it.
    pub touched: Option<u16>,
}

impl From<libc::stat> for Attributes {
    fn from(stat: libc::stat) -> Attributes {
        let (links, size) = match stat.st_mode & libc::S_IFMT {
            libc::S_IFDIR => (0, 0),
            _ => (stat.st_nlink as _, stat.st_size as u64),
        };
        Attributes {
            mode: stat.st_mode,
            group: stat.st_gid,
            links,
            size,
            touched: stat.st_mtime.try_into().ok(),
        }
    }
}

impl Attributes {
    pub fn is_file(&self) -> bool {
        self.mode & libc::S_IFMT == libc::S_IFREG
    }
}

impl Display for Attributes {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        write!(out, "mode {:o}, group {}, {} links, size {}", self.mode, self.group, self.links, self.size)?;
        self.touched.map_or(Ok(()), |seconds| write!(out, ", time {seconds}"))
    }
}

/// Returns a short description that tells contents apart.
pub fn describe(bytes: &[u8]) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    let zeros = bytes.iter().filter(|&&byte| byte == 0).count();
    format!("{} bytes ({zeros} zeros, hash {:04x})", bytes.len(), hasher.finish() as u16)
}

/// A name in a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Means something only within one file system.
    pub inode: u64,
    pub attributes: Attributes,
    pub xattrs: Vec<(String, Vec<u8>)>,
    /// The bytes of a file, or the target of a link. `None`: a mount has not flushed them, so they can be anything.
    pub content: Option<Vec<u8>>,
}

impl Entry {
    /// Returns whether the entries are equal in all that does not change with the content.
    pub fn has_metadata_of(&self, other: &Entry) -> bool {
        let metadata = |entry: &Entry| (entry.attributes.mode, entry.attributes.links);
        metadata(self) == metadata(other) && self.xattrs == other.xattrs
    }

    /// Returns whether `found` has the content that is expected here.
    pub fn allows_content_of(&self, found: &Entry) -> bool {
        self.content.is_none() || self.content == found.content
    }

    /// Returns whether `found` is what is expected here.
    pub fn allows(&self, found: &Entry) -> bool {
        self.has_metadata_of(found)
            && self.allows_content_of(found)
            && (self.content.is_none() || self.attributes == found.attributes)
    }
}

impl Display for Entry {
    fn fmt(&self, out: &mut Formatter) -> fmt::Result {
        let content = self.content.as_deref().map_or("any content".into(), describe);
        write!(out, "{}, {} xattrs, {content}", self.attributes, self.xattrs.len())
    }
}

/// All names below a directory.
pub type Tree = BTreeMap<Path, Entry>;

/// Reads the tree below `top`. An error comes with the path that has caused it.
pub fn read(top: &std::path::Path) -> Result<Tree, (String, io::Error)> {
    let (mut tree, mut directories) = (Tree::new(), vec![String::new()]);
    while let Some(directory) = directories.pop() {
        let listing = fs::read_dir(top.join(&directory)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        for child in listing.map_err(|error| (format!("{directory}."), error))? {
            let path = format!("{directory}{}", child.file_name().display());
            let entry = read_entry(&child.path()).map_err(|error| (path.clone(), error))?;
            if entry.attributes.mode & libc::S_IFMT == libc::S_IFDIR {
                directories.push(format!("{path}/"));
            }
            tree.insert(Path(path), entry);
        }
    }
    Ok(tree)
}

fn read_entry(path: &std::path::Path) -> io::Result<Entry> {
    let mut stat = sys::lstat(path)?;
    let (mut content, mut xattrs) = (Vec::new(), Vec::new());
    match stat.st_mode & libc::S_IFMT {
        libc::S_IFLNK => content = fs::read_link(path)?.into_os_string().into_vec(),
        libc::S_IFDIR => xattrs = sys::xattrs(path)?,
        _ => {
            let mut file = sys::open(path, libc::O_RDONLY)?;
            stat = sys::fstat(&file)?;
            file.read_to_end(&mut content)?;
            xattrs = sys::xattrs(path)?;
        }
    }
    Ok(Entry { inode: stat.st_ino, attributes: stat.into(), xattrs, content: Some(content) })
}

/// Describes each name for which `allows` rejects what was found, or that only one tree has.
pub fn differences(expected: &Tree, found: &Tree, allows: impl Fn(&Entry, &Entry) -> bool) -> Vec<String> {
    let wrong = expected.iter().filter_map(|(path, expected)| match found.get(path) {
        None => Some(format!("{path} is missing")),
        Some(found) => (!allows(expected, found)).then(|| format!("{path} has {found}, expected {expected}")),
    });
    let extra = found.keys().filter(|path| !expected.contains_key(path));
    wrong.chain(extra.map(|path| format!("{path} should not exist"))).collect()
}
