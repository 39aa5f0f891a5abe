use std::collections::BTreeSet;

use cairn_proto::fs::Attr;
use futures::executor::block_on;

use super::*;

/// A bucket with these keys; those with a slash at their ends are directories. Pages have two names.
struct Tree(BTreeSet<&'static str>);

impl Tree {
    fn names(&self, directory: &str) -> BTreeSet<(String, bool)> {
        let below = self.0.iter().filter_map(|key| key.strip_prefix(directory)).filter(|key| !key.is_empty());
        below.map(|key| (first_name(key).to_owned(), key.contains('/'))).collect()
    }

    /// An empty directory has no record, as if a mount had made it. Others have that of a put key or of a deleted one.
    fn entry(&self, directory: &str, (name, is_directory): (String, bool)) -> Entry {
        let kind = if is_directory { FileKind::Directory } else { FileKind::File };
        let key = format!("{directory}{name}/");
        let etag = if self.0.contains(key.as_str()) { "tag" } else { "" };
        let record = ObjectRecord { etag: etag.into(), ..ObjectRecord::default() };
        let value = if self.names(&key).is_empty() { Vec::new() } else { record.encode() };
        Entry { name, attr: Attr { kind: kind.into(), ..Attr::default() }, value: value.into() }
    }
}

impl DirectoryReader for Tree {
    async fn page(&self, directory: &str, after: &[u8]) -> Result<Page> {
        let names = self.names(directory);
        let rest: Vec<_> = names.iter().filter(|(name, _)| name.as_bytes() > after).cloned().collect();
        let entries: Vec<Entry> =
            rest.iter().take(2).cloned().map(|found| self.entry(directory, found)).collect();
        let next = entries.last().filter(|_| rest.len() > 2).map(|last| last.name.clone().into_bytes());
        let exists = directory.is_empty() || self.0.iter().any(|key| key.starts_with(directory));
        Ok(Page { entries, next, omitted: 0, is_empty: names.is_empty() && exists })
    }

    async fn subdirectory(&self, directory: &str, name: &str) -> Result<Option<Entry>> {
        cairn_proto::path::check_name(name.as_bytes()).expect("the namenode would reject it");
        Ok(self
            .names(directory)
            .into_iter()
            .find(|(found, is_directory)| found == name && *is_directory)
            .map(|found| self.entry(directory, found)))
    }
}

fn tree() -> Tree {
    Tree(BTreeSet::from([
        ".#lock", "...-/x", "..data", "a", "a-b", "a.txt", "b!/", "b-1/x", "b-1/y", "b/c", "b/c.d/e",
        "b/d/f/g", "b0", "c/d", "e e/x", "e/", "z--/1", "z-/2", "z/3", "ä/x", "ä/y/z", "b/", "b/d/f/", "z-/",
    ]))
}

fn listed(tree: &Tree, prefix: &str, after: Option<&str>, enters: bool) -> Vec<String> {
    block_on(async {
        let mut walk = Walk::new(tree, prefix, after, enters);
        let mut keys = Vec::new();
        while let Some(item) = walk.next().await.unwrap() {
            keys.push(item.key);
        }
        keys
    })
}

/// Returns what S3 lists: sorted keys, with those that have a slash after the prefix put together.
fn expected(tree: &Tree, prefix: &str, after: Option<&str>, enters: bool) -> Vec<String> {
    let keys = tree.0.iter().filter(|key| key.starts_with(prefix));
    let shown = keys.map(|key| match key[prefix.len()..].find('/') {
        Some(slash) if !enters => key[..prefix.len() + slash + 1].to_owned(),
        _ => (*key).to_owned(),
    });
    let all: BTreeSet<String> = shown.collect();
    all.into_iter().filter(|key| after.is_none_or(|after| key.as_str() > after)).collect()
}

#[test]
fn keys_come_in_the_order_of_their_bytes() {
    let tree = tree();
    let all = listed(&tree, "", None, true);
    assert_eq!(all, tree.0.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>());
    assert_eq!(listed(&tree, "", None, false), expected(&tree, "", None, false));
}

#[test]
fn every_page_goes_on_after_the_last_one() {
    let tree = tree();
    let prefixes = [
        "", "a", "b", "b/", "b/c", "b/c.d/", "b-", "e", "e/", "c/", "z", "z-", "ä/", "none", "none/",
        "b/none",
    ];
    for (prefix, enters) in prefixes.into_iter().flat_map(|prefix| [(prefix, true), (prefix, false)]) {
        let all = expected(&tree, prefix, None, enters);
        assert_eq!(listed(&tree, prefix, None, enters), all, "{prefix:?} {enters}");
        for after in &all {
            let rest = listed(&tree, prefix, Some(after), enters);
            assert_eq!(
                rest,
                expected(&tree, prefix, Some(after), enters),
                "{prefix:?} {enters} after {after:?}"
            );
        }
    }
}

#[test]
fn a_start_may_be_any_text() {
    let tree = tree();
    for after in [
        "0",
        "a.",
        "a/",
        "b",
        "b-",
        "b-1/",
        "b-1/x/y",
        "b/c.",
        "b/c.d",
        "b/d/f",
        "b/d/f/g/h",
        "e ",
        "y",
        "zz",
        "\u{ffff}",
    ] {
        assert_eq!(listed(&tree, "", Some(after), true), expected(&tree, "", Some(after), true), "{after:?}");
        assert_eq!(
            listed(&tree, "b/", Some(after), true),
            expected(&tree, "b/", Some(after), true),
            "{after:?}"
        );
    }
}

#[test]
fn few_directories_wait_for_their_turn() {
    let names: Vec<&'static str> = (0..500).map(|number| &*format!("d{number:03}/x").leak()).collect();
    let tree = Tree(names.into_iter().collect());
    block_on(async {
        let mut walk = Walk::new(&tree, "", None, false);
        while walk.next().await.unwrap().is_some() {
            assert!(walk.frames.iter().all(|frame| frame.waiting.len() <= 1 && frame.entries.len() <= 2));
        }
    });
}
