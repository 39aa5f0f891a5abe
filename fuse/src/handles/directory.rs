//! One open directory: maps the kernel's offsets to names.
//!
//! The namenode lists by name ("entries after this one"); the kernel reads by number. An offset here counts
//! entries: 0 is before `.`, 1 before `..`, and `2 + k` before the k-th entry. The current page serves the
//! usual case, the kernel going back a little because the reader's buffer was full. The names of earlier
//! pages are kept for a while, so going further back is exact too. Beyond that, one name in
//! [`CHECKPOINT_STRIDE`] is kept, and entries are counted from there. Whatever is created or removed
//! meanwhile, an entry that stays is listed exactly once by one pass forward.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use bytes::Bytes;
use cairn_proto::fs::{Attr, DirectoryEntry, Listing};

/// Offsets before the first entry: `.` and `..`.
pub(crate) const DOTS: u64 = 2;
/// Maximum number of names of earlier pages that an open directory keeps for going back.
pub const MAX_TRAIL: usize = 8192;
/// Of the names that fall out of the trail, one in this many is kept.
const CHECKPOINT_STRIDE: u64 = 1024;
/// Number of names from before a seek at which the older ones are dropped.
const MAX_FORMER: usize = 2 * MAX_TRAIL;

/// A page that must be listed before an offset can be served.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fetch {
    /// List the names after this one; empty: from the start.
    pub after: Bytes,
    /// Number of the first entry on the page.
    pub start: u64,
}

/// When a page was requested.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageRequest {
    pub at: Instant,
    /// Number of changes made through this mount by then.
    pub changes: u64,
}

/// The state of one open directory. It sends no requests itself.
#[derive(Default)]
pub(crate) struct DirectoryStream {
    /// The request for the current page.
    pub request: Option<PageRequest>,
    attr: Option<Attr>,
    loaded: bool,
    page: Vec<DirectoryEntry>,
    page_start: u64,
    ended: bool,
    trail: VecDeque<Bytes>,
    checkpoints: Vec<(u64, Bytes)>,
    /// The names that were known before a seek, each with the offset after it. The reader may return to them.
    former: BTreeSet<(u64, Bytes)>,
}

impl DirectoryStream {
    /// Returns a stream that goes on at a [`DirectoryStream::position`] of another.
    pub(crate) fn after(end: u64, names: &[Bytes]) -> DirectoryStream {
        if names.is_empty() || end < names.len() as u64 {
            return DirectoryStream::default();
        }
        DirectoryStream {
            loaded: true,
            page_start: end,
            trail: names.iter().cloned().collect(),
            ..DirectoryStream::default()
        }
    }

    /// Returns the names after which the offsets from `from` to `to` go on, and the number of entries up to the last.
    pub(crate) fn position(&self, from: u64, to: u64) -> (u64, Vec<Bytes>) {
        let trail_start = self.page_start - self.trail.len() as u64;
        let end = to.saturating_sub(DOTS).min(self.page_start + self.page.len() as u64);
        let name = |entry: u64| match entry.checked_sub(self.page_start) {
            Some(at) => self.page[at as usize].name.clone(),
            None => self.trail[(entry - trail_start) as usize].clone(),
        };
        (end, (from.saturating_sub(DOTS + 1).max(trail_start)..end).map(name).collect())
    }

    /// Returns the page that has to be listed to serve `offset`, or `None` if the offset can be served.
    ///
    /// To be called again after [`DirectoryStream::store_page`]: going far back takes several pages.
    pub(crate) fn next_fetch(&self, offset: u64) -> Option<Fetch> {
        let entry = offset.saturating_sub(DOTS);
        if !self.loaded {
            return Some(Fetch { after: Bytes::new(), start: 0 });
        }
        let page_end = self.page_start + self.page.len() as u64;
        if entry >= page_end {
            return match self.page.last() {
                _ if self.ended => None,
                Some(last) => Some(Fetch { after: last.name.clone(), start: page_end }),
                None => Some(self.fetch_before(page_end)),
            };
        }
        if entry >= self.page_start {
            return None;
        }
        Some(self.fetch_before(entry))
    }

    fn fetch_before(&self, entry: u64) -> Fetch {
        let from_start = Fetch { after: Bytes::new(), start: 0 };
        let Some(before) = entry.checked_sub(1) else { return from_start };
        let trail_start = self.page_start - self.trail.len() as u64;
        if before >= trail_start
            && let Some(name) = self.trail.get((before - trail_start) as usize)
        {
            return Fetch { after: name.clone(), start: entry };
        }
        let older = self.checkpoints.partition_point(|(number, _)| *number <= before);
        match older.checked_sub(1).and_then(|at| self.checkpoints.get(at)) {
            Some((number, name)) => Fetch { after: name.clone(), start: number + 1 },
            None => from_start,
        }
    }

    /// Returns the name after which `offset` goes on, if it is still known.
    pub(crate) fn name_before(&self, offset: u64) -> Option<&Bytes> {
        let entry = offset.checked_sub(DOTS + 1)?;
        let trail_start = self.page_start - self.trail.len() as u64;
        match (entry.checked_sub(self.page_start), entry.checked_sub(trail_start)) {
            (Some(at), _) => Some(&self.page.get(at as usize)?.name),
            (None, Some(at)) => self.trail.get(at as usize),
            (None, None) => {
                self.checkpoints.iter().find(|(number, _)| *number == entry).map(|(_, name)| name)
            }
        }
    }

    /// Returns the names after which `offset` goes on, or went on before a seek.
    pub(crate) fn names_before(&self, offset: u64) -> impl Iterator<Item = &Bytes> {
        let former = self.former.range((offset, Bytes::new())..(offset + 1, Bytes::new()));
        self.name_before(offset).into_iter().chain(former.map(|(_, name)| name))
    }

    /// Goes back to the start, as `rewinddir` demands: the next page is listed anew.
    pub(crate) fn rewind(&mut self) {
        self.seek(0, &[]);
    }

    /// Goes on as [`DirectoryStream::after`] does.
    pub(crate) fn seek(&mut self, end: u64, names: &[Bytes]) {
        self.keep_names();
        *self = DirectoryStream {
            former: std::mem::take(&mut self.former),
            ..DirectoryStream::after(end, names)
        };
    }

    fn keep_names(&mut self) {
        if self.former.len() >= MAX_FORMER {
            self.former.clear();
        }
        let first = self.page_start - self.trail.len() as u64 + DOTS + 1;
        let names = self.trail.iter().chain(self.page.iter().map(|entry| &entry.name));
        self.former.extend((first..).zip(names.cloned()));
    }

    /// Stores the page that `fetch` requested.
    pub(crate) fn store_page(&mut self, fetch: &Fetch, listing: Listing) {
        let page_end = self.page_start + self.page.len() as u64;
        if self.loaded && fetch.start == page_end {
            self.trail.extend(self.page.drain(..).map(|entry| entry.name));
        } else {
            self.keep_names();
            let trail_start = self.page_start - self.trail.len() as u64;
            self.trail.truncate(fetch.start.saturating_sub(trail_start) as usize);
            if fetch.start < trail_start {
                self.trail.clear();
            }
            self.checkpoints.retain(|(number, _)| *number < fetch.start);
        }
        self.loaded = true;
        // A page without entries would be requested again forever.
        self.ended = listing.end || listing.entries.is_empty();
        self.page = listing.entries;
        self.page_start = fetch.start;
        self.attr = listing.directory.or(self.attr.take());
        self.shorten_trail();
    }

    fn shorten_trail(&mut self) {
        while self.trail.len() > MAX_TRAIL {
            let number = self.page_start - self.trail.len() as u64;
            let Some(name) = self.trail.pop_front() else { return };
            if number % CHECKPOINT_STRIDE == CHECKPOINT_STRIDE - 1 {
                self.checkpoints.push((number, name));
            }
        }
    }

    /// The entries of the current page from `offset` on, each with the offset that follows it.
    pub(crate) fn entries(&self, offset: u64) -> impl Iterator<Item = (u64, &DirectoryEntry)> {
        let entry = offset.saturating_sub(DOTS);
        let skip = entry.saturating_sub(self.page_start).min(self.page.len() as u64) as usize;
        let first = self.page_start + skip as u64 + DOTS + 1;
        self.page[skip..].iter().enumerate().map(move |(at, entry)| (first + at as u64, entry))
    }

    /// The directory's own attributes, as of the latest page.
    pub(crate) fn attr(&self) -> Option<&Attr> {
        self.attr.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// A namenode's directory, listed in pages.
    struct Names(BTreeSet<Bytes>, usize);

    impl Names {
        fn of(count: u64, page: usize) -> Names {
            Names((0..count).map(name).collect(), page)
        }

        fn list(&self, after: &Bytes) -> Listing {
            let rest: Vec<_> = self.0.iter().filter(|name| *name > after).collect();
            let entries = rest.iter().take(self.1).map(|name| DirectoryEntry {
                name: (*name).clone(),
                attr: Some(Attr { inode: 7, ..Attr::default() }),
            });
            Listing { entries: entries.collect(), end: rest.len() <= self.1, ..Listing::default() }
        }
    }

    fn name(number: u64) -> Bytes {
        Bytes::from(format!("{number:08}"))
    }

    /// Up to `count` names from `offset`, and the offset that follows them.
    fn read(stream: &mut DirectoryStream, names: &Names, offset: u64, count: usize) -> (Vec<Bytes>, u64) {
        while let Some(fetch) = stream.next_fetch(offset) {
            let listing = names.list(&fetch.after);
            stream.store_page(&fetch, listing);
        }
        let got: Vec<_> =
            stream.entries(offset).take(count).map(|(next, entry)| (next, entry.name.clone())).collect();
        let next = got.last().map_or(offset, |(next, _)| *next);
        (got.into_iter().map(|(_, name)| name).collect(), next)
    }

    fn read_all(stream: &mut DirectoryStream, names: &Names, mut offset: u64, step: usize) -> Vec<Bytes> {
        let mut all = Vec::new();
        loop {
            let (some, next) = read(stream, names, offset, step);
            if some.is_empty() {
                return all;
            }
            all.extend(some);
            offset = next;
        }
    }

    #[test]
    fn every_entry_comes_once_whatever_the_reader_s_buffer() {
        for (count, page, step) in [(0, 4, 3), (1, 4, 1), (8, 4, 3), (9, 4, 100), (1000, 7, 5)] {
            let names = Names::of(count, page);
            let mut stream = DirectoryStream::default();
            let expected: Vec<_> = (0..count).map(name).collect();
            assert_eq!(read_all(&mut stream, &names, DOTS, step), expected, "{count} {page} {step}");
        }
    }

    #[test]
    fn removing_listed_entries_skips_no_others() {
        let mut names = Names::of(1000, 16);
        let mut stream = DirectoryStream::default();
        let mut offset = DOTS;
        let mut seen = 0;
        loop {
            let (some, next) = read(&mut stream, &names, offset, 5);
            if some.is_empty() {
                break;
            }
            for gone in &some {
                names.0.remove(gone);
            }
            seen += some.len();
            offset = next;
        }
        assert_eq!((seen, names.0.len()), (1000, 0));
    }

    #[test]
    fn a_successor_goes_on_anywhere_in_the_last_reply_although_the_listed_entries_are_removed() {
        for (page, step, taken) in [(16, 5, 5), (16, 5, 2), (4, 100, 3), (7, 1, 1)] {
            let mut names = Names::of(100, page);
            let (mut stream, mut offset, mut seen) = (DirectoryStream::default(), DOTS, Vec::new());
            while let (mut some, next) = read(&mut stream, &names, offset, step)
                && !some.is_empty()
            {
                let (end, last) = stream.position(offset, next);
                stream = DirectoryStream::after(end, &last);
                // The reply was lost, and the request comes again.
                assert_eq!(read(&mut DirectoryStream::after(end, &last), &names, offset, 1).0, some[..1]);
                some.truncate(taken);
                offset += some.len() as u64;
                some.iter().for_each(|gone| _ = names.0.remove(gone));
                seen.extend(some);
            }
            assert_eq!(seen, (0..100).map(name).collect::<Vec<_>>(), "{page} {step} {taken}");
        }
    }

    #[test]
    fn the_kernel_may_go_back_to_an_earlier_offset() {
        let mut names = Names::of(100, 10);
        let mut stream = DirectoryStream::default();
        read_all(&mut stream, &names, DOTS, 10);
        // Names 0 to 19 go; the position after name 29 still leads to name 30.
        for number in 0..20 {
            names.0.remove(&name(number));
        }
        let (some, _) = read(&mut stream, &names, DOTS + 30, 2);
        assert_eq!(some, vec![name(30), name(31)]);
        // A position among the removed names leads to the next name that is left.
        let (some, _) = read(&mut stream, &names, DOTS + 5, 1);
        assert_eq!(some, vec![name(20)]);
    }

    #[test]
    fn an_early_offset_is_found_by_counting_from_a_checkpoint() {
        let count = 3 * MAX_TRAIL as u64;
        let names = Names::of(count, 512);
        let mut stream = DirectoryStream::default();
        assert_eq!(read_all(&mut stream, &names, DOTS, 512).len() as u64, count);
        assert!(stream.trail.len() <= MAX_TRAIL && !stream.checkpoints.is_empty());
        for number in [count - 3, 9000, 1024, 1023, 1, 5000] {
            let (some, _) = read(&mut stream, &names, DOTS + number, 1);
            assert_eq!(some, vec![name(number)]);
        }
    }

    #[test]
    fn an_offset_past_the_end_is_the_end() {
        let names = Names::of(3, 10);
        let mut stream = DirectoryStream::default();
        assert!(read(&mut stream, &names, 4711, 10).0.is_empty());
    }

    #[test]
    fn rewinding_lists_new_entries() {
        let mut names = Names::of(3, 10);
        let mut stream = DirectoryStream::default();
        assert_eq!(read_all(&mut stream, &names, DOTS, 10).len(), 3);
        names.0.insert(name(77));
        stream.rewind();
        assert_eq!(read_all(&mut stream, &names, DOTS, 10).len(), 4);
    }

    #[test]
    fn an_empty_page_ends_the_listing() {
        let mut stream = DirectoryStream::default();
        let fetch = stream.next_fetch(DOTS).unwrap();
        stream.store_page(&fetch, Listing { end: false, ..Listing::default() });
        assert_eq!(stream.next_fetch(DOTS), None);
    }
}
