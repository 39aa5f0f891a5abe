//! The entries of a directory of either side in the order of their names, with one page in memory.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::exit::io_text;
use cairn_cli::path_error::{At, Change, PathError};
use cairn_engine::filesystem::if_exists;
use cairn_engine::{Error, ErrorCode, fs};
use cairn_proto::acl::is_list;
use cairn_proto::path::by_inode;
use futures::future::BoxFuture;
use futures::future::try_join_all;
use tokio::task::block_in_place;

use super::attempts::uninterrupted;
use super::sorted_names::SortedNames;
use super::{Item, Side, local};

/// Number of entries in a page.
pub const PAGE: usize = 1024;
/// Number of entries that are looked up at once.
const LOOKUPS: usize = 64;

/// A directory that is being listed.
pub struct Listing {
    side: Side,
    /// The directory's id.
    id: (u64, u64),
    with_extended: bool,
    purpose: Purpose,
    page: VecDeque<Item>,
    rest: Rest,
    /// Those of the chosen names that do not exist.
    pub(super) missing: Vec<Vec<u8>>,
}

/// What the caller needs of the listed files.
#[derive(Clone, Copy)]
enum Purpose {
    Attributes,
    Content,
}

/// What follows the page.
enum Rest {
    All,
    After(Bytes),
    Local(SortedNames),
    Chosen(std::vec::IntoIter<Vec<u8>>),
    Nothing,
}

impl Listing {
    /// Begins to list the directory `item`, which is at `side`. Nothing is read yet.
    pub fn new(side: &Side, item: &Item, with_extended: bool) -> Listing {
        Listing { id: item.id(), with_extended, rest: Rest::All, ..Listing::empty(side) }
    }

    pub(super) fn empty(side: &Side) -> Listing {
        Listing {
            side: side.clone(),
            id: (0, 0),
            with_extended: false,
            purpose: Purpose::Attributes,
            page: VecDeque::new(),
            rest: Rest::Nothing,
            missing: Vec::new(),
        }
    }

    /// Declares that the files will be read, which then takes fewer requests in a snapshot.
    pub(super) fn for_reading(self) -> Listing {
        Listing { purpose: Purpose::Content, ..self }
    }

    /// Returns the listing of a directory that has only `item`.
    pub(super) fn of_one(side: &Side, item: Item) -> Listing {
        Listing { page: [item].into(), ..Listing::empty(side) }
    }

    /// Looks up these sorted names, if they are given, and no others.
    pub(super) fn only(self, names: Option<Vec<Vec<u8>>>) -> Listing {
        match names {
            Some(names) => Listing { rest: Rest::Chosen(names.into_iter()), ..self },
            None => self,
        }
    }

    /// Returns the next entry.
    pub async fn next(&mut self) -> Result<Option<Item>, PathError> {
        self.fill().await.map(|()| self.page.pop_front())
    }

    /// Returns the entries of this listing and of `other` for the next name that either has.
    pub async fn next_with(&mut self, other: &mut Listing) -> Result<Option<[Option<Item>; 2]>, PathError> {
        self.fill().await?;
        other.fill().await?;
        let (is_here, is_there) = match (self.page.front(), other.page.front()) {
            (None, None) => return Ok(None),
            (Some(one), Some(other)) => (one.name <= other.name, other.name <= one.name),
            _ => (true, true),
        };
        let take = |listing: &mut Listing, has: bool| if has { listing.page.pop_front() } else { None };
        Ok(Some([take(self, is_here), take(other, is_there)]))
    }

    /// Returns the name of the next entry in the page.
    pub(super) fn next_name(&self) -> Option<&[u8]> {
        self.page.front().map(|item| &item.name[..])
    }

    /// Returns the next entry in the page, if it has this name.
    pub(super) fn take(&mut self, name: &[u8]) -> Option<Item> {
        if self.next_name() == Some(name) { self.page.pop_front() } else { None }
    }

    /// Whether the page is used up, and more entries may follow.
    pub(super) fn needs_page(&self) -> bool {
        self.page.is_empty() && !matches!(self.rest, Rest::Nothing)
    }

    /// Reads the next page, if the last one is used up.
    pub(super) fn fill(&mut self) -> BoxFuture<'_, Result<(), PathError>> {
        Box::pin(async move {
            while self.page.is_empty() {
                match (std::mem::replace(&mut self.rest, Rest::Nothing), self.side.clone()) {
                    (Rest::Nothing, _) => break,
                    (Rest::Chosen(names), _) => Box::pin(self.look_up(names)).await?,
                    (rest, Side::Local(path)) => block_in_place(|| self.read_local(&path, rest))?,
                    (rest, Side::Cluster(client, path)) => {
                        let after = if let Rest::After(name) = rest { name } else { Bytes::new() };
                        let read = || async { self.read_remote(&client, after.clone()).await.at(&path) };
                        (self.page, self.rest) = Box::pin(uninterrupted(&[&self.side], read)).await?;
                    }
                }
            }
            Ok(())
        })
    }

    async fn look_up(&mut self, mut rest: std::vec::IntoIter<Vec<u8>>) -> Result<(), PathError> {
        let names = Vec::from_iter(rest.by_ref().take(LOOKUPS));
        let sides = Vec::from_iter(names.iter().map(|name| self.side.below(name)));
        let look =
            || try_join_all(Vec::from_iter(sides.iter().map(|side| side.item(false, self.with_extended))));
        let found = uninterrupted(&[&self.side], look).await?;
        for (name, item) in names.into_iter().zip(found) {
            match item {
                Some(item) => self.page.push_back(Item { name, ..item }),
                None => self.missing.push(name),
            }
        }
        if rest.len() > 0 {
            self.rest = Rest::Chosen(rest);
        }
        Ok(())
    }

    fn read_local(&mut self, path: &Path, rest: Rest) -> Result<(), PathError> {
        let mut names = if let Rest::Local(names) = rest { names } else { SortedNames::of(path).at(path)? };
        while self.page.len() < PAGE
            && let Some(name) = names.next().at(path)?
        {
            let entry = path.join(OsStr::from_bytes(&name));
            let unknown = |error| Some(Item { failure: Some(io_text(&error)), ..Item::default() });
            let found = local::item(&entry, false, self.with_extended).unwrap_or_else(unknown);
            self.page.extend(found.map(|item| Item { name, ..item }));
        }
        // The entries of a directory that was renamed must not look removed.
        if local::plain(&path.metadata().at(path)?).id() != self.id {
            return Err(self.side.changed(Change::Modified));
        }
        if self.page.len() == PAGE {
            self.rest = Rest::Local(names);
        }
        Ok(())
    }

    async fn read_remote(&self, client: &Client, after: Bytes) -> Result<(VecDeque<Item>, Rest), Error> {
        let ask =
            fs::ListDirectory { at: Some(by_inode(self.id.1)), after, limit: PAGE as u32, details: false };
        let (listing, extras) = match self.purpose {
            Purpose::Attributes => client.cluster().list_with_extras(client.cred(), ask).await?,
            Purpose::Content => Box::pin(client.cluster().list_to_read(client.cred(), ask)).await?,
        };
        let last = listing.entries.last().filter(|_| !listing.end);
        let rest = last.map_or(Rest::Nothing, |last| Rest::After(last.name.clone()));
        let (mut items, mut unknown, mut extras) = (Vec::new(), Vec::new(), extras.into_iter());
        for entry in listing.entries {
            let attr = entry.attr.unwrap_or_default();
            let Some(extras) = extras.next().filter(|_| is_current(&attr)) else {
                unknown.push(entry);
                continue;
            };
            // Slices would keep the whole answer in memory.
            let own = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
            let mut item =
                Item { name: entry.name.to_vec(), link: own(extras.link_target), ..Item::plain(attr) };
            for xattr in extras.xattrs.into_iter().filter(|it| self.with_extended || is_list(&it.name)) {
                item.rights.insert(own(xattr.name), xattr.value.map(own))?;
            }
            items.push(item);
        }
        for entries in unknown.chunks(LOOKUPS) {
            let lookups = Vec::from_iter(entries.iter().map(|entry| self.describe(client, entry)));
            items.extend(try_join_all(lookups).await?.into_iter().flatten());
        }
        items.sort_by(|one, other| one.name.cmp(&other.name));
        Ok((items.into(), rest))
    }

    /// Asks for what the page lacks of an entry. If its inode is gone, another one may have the name.
    async fn describe(&self, client: &Client, entry: &fs::DirectoryEntry) -> Result<Option<Item>, Error> {
        let mut known = entry.attr.filter(is_current);
        loop {
            if known.is_none() {
                let at = fs::NodeRef { inode: self.id.1, path: entry.name.clone() };
                known = if_exists(client.cluster().stat(client.cred(), at, false).await)?;
            }
            let Some(attr) = known.take() else { return Ok(None) };
            match Item::remote(client, attr, self.with_extended).await {
                Err(error) if error.code == ErrorCode::Stale => {}
                item => return Ok(Some(Item { name: entry.name.to_vec(), ..item? })),
            }
        }
    }
}

/// Whether a listing has an inode's latest attributes. Only a lookup makes a writer hand in its changes.
fn is_current(attr: &fs::Attr) -> bool {
    !attr.has_tail && !attr.delegated
}

/// Returns the error of an entry that one of two directories has listed, but could not examine.
pub fn failure(directories: [&Side; 2], entries: [&Option<Item>; 2]) -> Option<PathError> {
    directories.into_iter().zip(entries).find_map(|(directory, entry)| {
        let Item { name, failure, .. } = entry.as_ref()?;
        failure.as_ref().map(|why| directory.below(name).says(why))
    })
}

/// Returns the path of `name` in the directory at `path` below a tree.
pub fn joined(path: &[u8], name: &[u8]) -> Vec<u8> {
    if path.is_empty() { name.to_vec() } else { [path, b"/", name].concat() }
}
