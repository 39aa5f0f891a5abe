//! The tree that a generated program has to see.

use std::collections::BTreeMap;

use cairn_explorer::call::{Base, Call, Data, Path};

/// Maximum length of a write, in bytes: chunks are small here.
const MAX_BYTES: usize = 3_000;

/// Returns the bytes that the simulation writes for a call's data.
pub fn bytes(data: Data) -> Vec<u8> {
    Data { length: data.length % MAX_BYTES, ..data }.bytes()
}

/// Returns the size that the simulation truncates to.
pub fn size(size: u64) -> u64 {
    size % MAX_BYTES as u64
}

/// Returns the mode for a call's rights.
pub fn mode(rights: u8) -> u32 {
    0o700 | (u32::from(rights & 7) * 0o11)
}

/// A file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Tells it apart from others that had its name.
    pub serial: u64,
    /// The permissions.
    pub mode: u32,
    /// `None` for a directory.
    pub content: Option<Vec<u8>>,
}

/// The files and directories, by their path. The top is `.`.
#[derive(Clone)]
pub struct Model {
    pub nodes: BTreeMap<String, Node>,
    serial: u64,
}

/// Returns the directory of a path, and the name in it.
pub fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or((".", path))
}

/// Returns the text of a path that starts at the top; the others are left out.
pub fn text(path: &Path) -> &str {
    path.split().1
}

impl Model {
    pub fn new() -> Model {
        Model { nodes: [(".".into(), Node { serial: 0, mode: 0o755, content: None })].into(), serial: 0 }
    }

    /// Returns the names in a directory.
    pub fn names(&self, directory: &str) -> Vec<&str> {
        let paths = self.nodes.keys().filter(|path| *path != ".").map(|path| split(path));
        paths.filter(|(parent, _)| *parent == directory).map(|(_, name)| name).collect()
    }

    /// Applies a change. Returns `None`, and changes nothing, if it would fail or the simulation has no such call.
    pub fn apply(&mut self, call: &Call) -> Option<()> {
        if call.paths().iter().any(|path| path.split().0 != Base::Top) {
            return None;
        }
        match call {
            Call::Mkdir(path) => self.insert(text(path), 0o755, None)?,
            Call::Create(path, data) => self.insert(text(path), 0o644, Some(bytes(*data)))?,
            Call::Put(path, data) | Call::Add(path, data) if !self.nodes.contains_key(text(path)) => {
                self.insert(text(path), 0o644, Some(bytes(*data)))?
            }
            Call::Put(path, data) => *self.content(path)? = bytes(*data),
            Call::Add(path, data) => self.content(path)?.extend(bytes(*data)),
            Call::Truncate(path, length) => self.content(path)?.resize(size(*length) as usize, 0),
            Call::Sync(path) => _ = self.content(path)?,
            Call::Chmod(path, rights) => self.nodes.get_mut(text(path))?.mode = mode(*rights),
            Call::Unlink(path) => {
                self.content(path)?;
                self.nodes.remove(text(path));
            }
            Call::Rmdir(path) if self.is_directory(text(path)) && self.names(text(path)).is_empty() => {
                self.nodes.remove(text(path));
            }
            Call::Rename(from, to) if !to.starts_with(from) => self.rename(text(from), text(to))?,
            _ => return None,
        }
        Some(())
    }

    fn is_directory(&self, path: &str) -> bool {
        self.nodes.get(path).is_some_and(|node| node.content.is_none())
    }

    fn content(&mut self, path: &Path) -> Option<&mut Vec<u8>> {
        self.nodes.get_mut(text(path))?.content.as_mut()
    }

    fn insert(&mut self, path: &str, mode: u32, content: Option<Vec<u8>>) -> Option<()> {
        (self.is_directory(split(path).0) && !self.nodes.contains_key(path)).then(|| {
            self.serial += 1;
            self.nodes.insert(path.into(), Node { serial: self.serial, mode, content });
        })
    }

    fn rename(&mut self, from: &str, to: &str) -> Option<()> {
        let is_file = self.nodes.get(from)?.content.is_some();
        let is_free = self.nodes.get(to).is_none_or(|old| is_file && old.content.is_some());
        (is_free && self.is_directory(split(to).0)).then(|| {
            let is_moved = |path: &String, _: &mut Node| {
                path.strip_prefix(from).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            };
            let moved: Vec<(String, Node)> = self.nodes.extract_if(.., is_moved).collect();
            self.nodes
                .extend(moved.into_iter().map(|(path, node)| (format!("{to}{}", &path[from.len()..]), node)));
        })
    }
}
