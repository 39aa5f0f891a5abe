//! Lists one state of a tree, whole or where the leader's hints lead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_proto::fs::answer::Result as Answered;
use cairn_proto::fs::query::Op as Ask;
use cairn_proto::limits::MAX_LIST_PAGE;
use cairn_proto::{Error, Result, fs, path, snapshot};
use futures::future::try_join_all;

use super::{LISTINGS_IN_FLIGHT, TreeEntry, TreeState};
use crate::Cluster;
use crate::types::messages::{by_number, extract, malformed};
use crate::types::metadata::Metadata;

/// The directories to list, each with the inodes whose names are wanted; `None`: all names.
pub(super) type Hints = BTreeMap<u64, Option<BTreeSet<u64>>>;

/// Entries by the inode of their directory and their name.
pub(super) type Names = BTreeMap<(u64, Vec<u8>), TreeEntry>;

/// Entries with their names, and where the listing goes on.
type Page = (Vec<(Vec<u8>, TreeEntry)>, Option<Place>);

/// One state of a tree.
pub(super) struct Tree {
    pub cluster: Cluster,
    pub cred: fs::Cred,
    pub directory: u64,
    pub state: TreeState,
}

/// Where a listing begins.
pub(super) struct Place {
    pub directory: u64,
    path: Vec<u8>,
    after: Bytes,
}

impl Place {
    pub fn of(directory: &TreeEntry) -> Place {
        Place { directory: directory.metadata.inode, path: directory.path.clone(), after: Bytes::new() }
    }
}

impl Tree {
    fn seq(&self) -> Option<u64> {
        match self.state {
            TreeState::Snapshot(seq) => Some(seq),
            TreeState::Nothing | TreeState::Present => None,
        }
    }

    fn node(&self, inode: u64) -> fs::NodeRef {
        by_number(self.seq().map_or(inode, |seq| snapshot::number(seq, inode)))
    }

    /// Adds the leader's hints at the differences from another snapshot or, if there are any, at the names of `inodes`.
    pub async fn add_hints(&self, other: &Tree, inodes: &[u64], hints: &mut Hints) -> Result<()> {
        let mut ask = fs::ListChanged {
            at: Some(by_number(self.directory)),
            from: self.seq().unwrap_or(0),
            to: other.seq().unwrap_or(0),
            after: Bytes::new(),
            inodes: inodes.to_vec(),
        };
        loop {
            let answer = self.cluster.query(&self.cred, Ask::ListChanged(ask.clone())).await?;
            let page = extract!(answer, Answered::Changed, "list changed")?;
            for found in page.directories {
                let wanted = hints.entry(found.directory).or_insert_with(|| Some(BTreeSet::new()));
                wanted.iter_mut().for_each(|wanted| wanted.extend(&found.inodes));
                wanted.take_if(|wanted| found.all || wanted.len() > MAX_LIST_PAGE as usize);
            }
            if page.next.is_empty() {
                return Ok(());
            }
            ask.after = page.next;
        }
    }

    /// Returns the compared directory itself.
    pub async fn top(&self) -> Result<Names> {
        if self.state == TreeState::Nothing {
            return Ok(Names::new());
        }
        let mut top = self.cluster.stat(&self.cred, self.node(self.directory), false).await?;
        self.recall(&mut top).await?;
        Ok(Names::from([((0, Vec::new()), TreeEntry { path: Vec::new(), metadata: Metadata::from(&top) })]))
    }

    /// Brings the attributes of a delegated directory up to date: only its listing makes a mount send what it delays.
    async fn recall(&self, attr: &mut fs::Attr) -> Result<()> {
        if attr.delegated {
            let listing = self.cluster.list(&self.cred, by_number(attr.inode), Bytes::new(), 1).await?;
            *attr = listing.directory.unwrap_or(*attr);
        }
        Ok(())
    }

    /// Returns all names of a directory, if there is one.
    pub async fn list(&self, mut next: Option<Place>) -> Result<Names> {
        let mut names = Names::new();
        while let Some(place) = next {
            let (entries, rest) = self.page(&place, None).await?;
            names.extend(entries.into_iter().map(|(name, entry)| ((place.directory, name), entry)));
            next = rest;
        }
        Ok(names)
    }

    /// Returns the top, and the names that the hints lead to.
    pub async fn walk(&self, hints: &Hints) -> Result<Names> {
        let is_listed =
            |entry: &TreeEntry| entry.metadata.is_dir() && hints.contains_key(&entry.metadata.inode);
        let mut names = self.top().await?;
        let mut places: Vec<Place> = names.values().filter(|top| is_listed(top)).map(Place::of).collect();
        while !places.is_empty() {
            let listed = places.split_off(places.len().saturating_sub(LISTINGS_IN_FLIGHT));
            let only = |place: &Place| hints.get(&place.directory)?.as_ref();
            let pages: Vec<_> = listed.iter().map(|place| self.page(place, only(place))).collect();
            let pages = try_join_all(pages).await?;
            for (place, (entries, rest)) in listed.iter().zip(pages) {
                places.extend(rest);
                for (name, entry) in entries {
                    places.extend(is_listed(&entry).then(|| Place::of(&entry)));
                    names.insert((place.directory, name), entry);
                }
            }
        }
        Ok(names)
    }

    /// Returns one page of a directory; with `only`, of the names that lead to these inodes.
    pub async fn page(&self, place: &Place, only: Option<&BTreeSet<u64>>) -> Result<Page> {
        let list = fs::ListDirectory {
            at: Some(self.node(place.directory)),
            after: place.after.clone(),
            limit: 0,
            details: false,
        };
        let ask = match only {
            Some(only) => {
                Ask::ListInodes(fs::ListInodes { list: Some(list), inodes: only.iter().copied().collect() })
            }
            None => Ask::List(list),
        };
        let with_path = |error: Error| match place.path.is_empty() {
            true => error,
            false => Error { detail: format!("{}: {}", path::shown(&place.path), error.detail), ..error },
        };
        let answer = self.cluster.query(&self.cred, ask).await.map_err(with_path)?;
        let mut listing = extract!(answer, Answered::Listing, "list")?;
        for attr in listing.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()) {
            self.recall(attr).await.map_err(with_path)?;
        }
        let rest = match listing.entries.last() {
            _ if listing.end => None,
            Some(last) => {
                Some(Place { directory: place.directory, path: place.path.clone(), after: last.name.clone() })
            }
            None => return malformed("list"),
        };
        let separator: &[u8] = if place.path.is_empty() { b"" } else { b"/" };
        let entries = listing.entries.into_iter().filter_map(|found| {
            let metadata = Metadata::from(&found.attr?);
            let path = [&place.path, separator, &found.name].concat();
            let is_wanted = only.is_none_or(|only| only.contains(&metadata.inode));
            is_wanted.then(|| (found.name.to_vec(), TreeEntry { path, metadata }))
        });
        Ok((entries.collect(), rest))
    }
}
