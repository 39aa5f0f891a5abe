//! The states that a killed or fenced mount may leave, and that a snapshot may have.

use crate::call::Path;
use crate::program::Mount;
use crate::tree::{Entry, Tree, differences};

/// The states of the tree since the cluster last had all of it, while one mount has changed it in a known order.
#[derive(Clone)]
pub struct Window {
    writer: Option<Mount>,
    /// Each with the content of all files, and with the files for which that is not flushed.
    states: Vec<(Tree, Vec<u64>)>,
    /// The index of the first state that has all that was synced.
    synced: usize,
}

impl Window {
    pub fn new(settled: Tree) -> Window {
        Window { writer: None, states: vec![(settled, Vec::new())], synced: 0 }
    }

    /// Records the state after a call of `mount`, which is `None` for a call in no known order. Returns whether the
    /// allowed states are still known.
    pub fn record(&mut self, mount: Option<Mount>, tree: Tree, unflushed: Vec<u64>) -> bool {
        let (last, last_unflushed) = &self.states[self.states.len() - 1];
        if *last == tree && *last_unflushed == unflushed {
            return true;
        }
        if mount.is_none() || self.writer.is_some_and(|writer| Some(writer) != mount) {
            return false;
        }
        // A call that creates and writes a file can be cut between the two.
        let mut between = tree.clone();
        let is_new = |entry: &Entry| last.values().all(|old| old.inode != entry.inode);
        if let Some(created) = between.values_mut().find(|entry| entry.attributes.is_file() && is_new(entry))
        {
            created.content = Some(Vec::new());
            self.states.push((between, unflushed.clone()));
        }
        self.writer = mount;
        self.states.push((tree, unflushed));
        true
    }

    /// Records that `mount` has synced a file's names and content, or the entries of a directory.
    pub fn record_sync(&mut self, mount: Mount, inode: u64) {
        if self.writer != Some(mount) {
            return;
        }
        let covered = |(tree, _): &(Tree, Vec<u64>)| -> Vec<(String, u64, Option<Vec<u8>>)> {
            let is_child = |path: &Path| tree.get(&path.parent()).is_some_and(|parent| parent.inode == inode);
            let entries = tree.iter().filter(|(path, entry)| entry.inode == inode || is_child(path));
            let content = |entry: &Entry| entry.content.clone().filter(|_| entry.inode == inode);
            entries.map(|(path, entry)| (path.name().to_owned(), entry.inode, content(entry))).collect()
        };
        let now = covered(&self.states[self.states.len() - 1]);
        let since = self.states.iter().rposition(|state| covered(state) != now).map_or(0, |last| last + 1);
        self.states[since..].iter_mut().for_each(|(_, unflushed)| unflushed.retain(|&file| file != inode));
        self.synced = self.synced.max(since);
    }

    /// Returns the window for the end of one mount, which must lose nothing that another one has written.
    pub fn for_end_of(mut self, mount: Mount) -> Window {
        if self.writer != Some(mount) {
            self.synced = self.states.len() - 1;
        }
        self
    }

    /// Returns the regular files with the content that `mount` has acknowledged, or that another has flushed.
    pub fn acknowledged_on(&self, mount: Mount) -> Vec<(Path, Vec<u8>)> {
        let (tree, unflushed) = &self.states[self.states.len() - 1];
        let is_known = |file: &Entry| self.writer == Some(mount) || !unflushed.contains(&file.inode);
        let files = tree.iter().filter(|(_, entry)| entry.attributes.is_file() && is_known(entry));
        files.filter_map(|(path, file)| Some((path.clone(), file.content.clone()?))).collect()
    }

    /// Returns the kind of finding and its detail, unless `found` is an allowed state.
    pub fn check(&self, found: &Tree) -> Result<(), (&'static str, String)> {
        let wrong_names = |(tree, _): &(Tree, Vec<u64>)| differences(tree, found, Entry::has_metadata_of);
        let wrong_content = |(tree, unflushed): &(Tree, Vec<u64>)| {
            differences(tree, found, |expected, found| {
                unflushed.contains(&expected.inode) || expected.allows_content_of(found)
            })
        };
        let named: Vec<_> =
            self.states.iter().enumerate().filter(|(_, state)| wrong_names(state).is_empty()).collect();
        let Some((_, (tree, _))) = named.last() else {
            let nearest = self.states.iter().map(wrong_names).min_by_key(Vec::len).unwrap_or_default();
            return Err((
                "name-order",
                format!("no prefix of the changes; in the nearest, {}", nearest.join("; ")),
            ));
        };
        match named.iter().rfind(|(_, state)| wrong_content(state).is_empty()) {
            Some((index, _)) if *index >= self.synced => return Ok(()),
            Some(_) => {
                let required = &self.states[self.synced];
                let lost = [wrong_names(required), wrong_content(required)]
                    .into_iter()
                    .find(|lost| !lost.is_empty());
                return Err(("lost-sync", lost.unwrap_or_default().join("; ")));
            }
            None => {}
        }
        let was_ever = |path: &Path, found: &Entry| {
            let is_version = |old: &Entry| old.content == found.content;
            self.states.iter().any(|(state, unflushed)| {
                let mut versions =
                    state.iter().filter(|(name, old)| *name == path || old.inode == tree[path].inode);
                versions.any(|(_, old)| unflushed.contains(&old.inode) || is_version(old))
            })
        };
        if let Some((path, entry)) = found.iter().find(|(path, entry)| !was_ever(path, entry)) {
            return Err(("torn-file", format!("{path} is neither old nor new: {entry}")));
        }
        let nearest =
            named.iter().map(|(_, state)| wrong_content(state)).min_by_key(Vec::len).unwrap_or_default();
        Err(("content-order", format!("a later change is there, but {}", nearest.join("; "))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Attributes;

    const WRITER: Mount = Mount(0);

    /// Makes a tree out of words such as `f=old`. A file's inode number is its letter.
    fn tree(files: &str) -> Tree {
        let file = |word: &str| {
            let (name, content) = word.split_once('=').unwrap();
            let attributes = Attributes { mode: libc::S_IFREG, group: 0, links: 1, size: 0, touched: None };
            let (inode, content) = (name.as_bytes()[0].into(), Some(content.into()));
            (Path(name.into()), Entry { inode, attributes, xattrs: Vec::new(), content })
        };
        files.split(' ').map(file).collect()
    }

    fn window() -> Window {
        let mut window = Window::new(tree("f=old"));
        for state in ["f=new", "f=new g=1", "f=new g=1 h=2"] {
            assert!(window.record(Some(WRITER), tree(state), Vec::new()));
        }
        window
    }

    fn kind(window: &Window, found: &str) -> Option<&'static str> {
        window.check(&tree(found)).err().map(|(kind, _)| kind)
    }

    #[test]
    fn only_prefixes_of_the_changes_are_allowed() {
        for found in ["f=old", "f=new", "f=new g=", "f=new g=1 h=2"] {
            assert_eq!(kind(&window(), found), None, "{found}");
        }
        assert_eq!(kind(&window(), "f="), Some("torn-file"));
        assert_eq!(kind(&window(), "f=new h=2"), Some("name-order"));
        assert_eq!(kind(&window(), "f=old g=1"), Some("content-order"));
        assert_eq!(kind(&window(), "f=new g= h=2"), Some("content-order"));
    }

    #[test]
    fn a_sync_requires_its_file_and_nothing_later() {
        let mut window = window();
        window.record_sync(WRITER, b'g'.into());
        assert_eq!(kind(&window, "f=new g="), Some("lost-sync"));
        assert_eq!(kind(&window, "f=new g=1"), None);
    }

    #[test]
    fn the_end_of_another_mount_loses_nothing() {
        assert_eq!(kind(&window().for_end_of(Mount(1)), "f=new g=1"), Some("lost-sync"));
    }

    #[test]
    fn a_second_writer_makes_the_states_unknown() {
        assert!(!window().record(Some(Mount(1)), tree("f=other"), Vec::new()));
    }
}
