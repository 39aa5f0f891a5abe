//! The file that holds the database, with a checksum for every page.
//!
//! redb has checksums of its pages, but verifies them only during a repair: a bit that flips on the disk
//! later would cause a wrong answer, or spread with a snapshot. So a page with the CRC-32Cs of the next 1,020
//! pages precedes them, and reading a page that does not match is an error (`docs/internals/formats/store.md`).
//!
//! Checksums reach the disk with the sync that makes their pages durable. After a crash, pages written since
//! the last sync may be on the disk without their checksums. They are never read, since redb does not
//! overwrite a page that the last durable commit needs. Page 0 is the exception, which is written in place:
//! see [`super::page_zero`].
//!
//! A group's checksums are read when one of its pages is first used, so the time to open does not grow with the file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use cairn_host::disk::Handle;
use cairn_proto::checksum::crc32c;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use redb::{BackendError, StorageBackend};

use super::cache_note::TrustedGroups;
use super::page_zero::PageZero;
use super::store_file::{FileControl, StoreFile};
use super::{cached_view, misses};
use crate::raft_thread;

/// Size of a page in bytes.
const PAGE: u64 = 4096;
/// `"CRNPAGE" | version u8 | group u32 | durable slot of page 0 u32`, then the sums.
const HEAD: usize = 16;
/// Number of pages in a group, without the page that holds their checksums.
const GROUP: u64 = (PAGE - HEAD as u64) / 4;
const MAGIC: &[u8; 7] = b"CRNPAGE";
/// Version 1 stored page 0 without slots.
const VERSION: u8 = 2;
/// The kernel caches a file in pieces of up to this many bytes, and drops only whole ones.
const CACHE_UNIT: u64 = 2 << 20;

/// The checksums of a group's pages; 0 for a page that was never written.
#[derive(Debug)]
struct ChecksumGroup {
    sums: Vec<u32>,
    /// Whether there are changes that are not on the disk yet.
    changed: bool,
}

impl ChecksumGroup {
    fn new() -> ChecksumGroup {
        ChecksumGroup { sums: vec![0; GROUP as usize], changed: true }
    }
}

/// The part of the file that is kept in memory.
#[derive(Debug)]
struct PageCache {
    groups: Vec<OnceLock<ChecksumGroup>>,
    head: PageZero,
}

impl PageCache {
    /// Returns the place for a group of the file whose checksums are not read yet.
    fn lacks(&self, number: u64) -> Option<&OnceLock<ChecksumGroup>> {
        self.groups.get(number as usize).filter(|cell| cell.get().is_none())
    }
}

/// A file of pages with checksums.
#[derive(Debug)]
pub(super) struct ChecksummedFile {
    file: StoreFile,
    path: PathBuf,
    /// Number of the slot of page 0 with which the file was opened.
    opened_slot: u64,
    /// The groups that an earlier process has vouched for.
    inherited: TrustedGroups,
    /// Not held while a read waits for the disk: each write would wait for it, and all further reads for the write.
    /// The engine never writes a page that is being read.
    kept: RwLock<PageCache>,
}

impl ChecksummedFile {
    /// Wraps an empty file that will hold pages.
    pub fn fresh(file: Handle, path: &Path) -> ChecksummedFile {
        let kept = PageCache { groups: Vec::new(), head: PageZero::new() };
        let file = StoreFile::new(file);
        ChecksummedFile {
            file,
            path: path.to_owned(),
            opened_slot: 0,
            inherited: TrustedGroups::default(),
            kept: RwLock::new(kept),
        }
    }

    /// Opens a file that holds pages already, and trusts nothing in the kernel's cache.
    #[cfg(test)]
    pub fn open(file: Handle, path: &Path) -> io::Result<ChecksummedFile> {
        ChecksummedFile::open_trusting(file, path, TrustedGroups::default())
    }

    /// Opens a file that holds pages already. The kernel's cache of the `inherited` groups is kept.
    pub fn open_trusting(file: Handle, path: &Path, inherited: TrustedGroups) -> io::Result<ChecksummedFile> {
        let pages = file.length()? / PAGE;
        if pages < 2 {
            return Err(damaged(path, "is too short"));
        }
        let mut page = vec![0; PAGE as usize];
        file.read_exact_at(&mut page, place(0))?;
        let head = PageZero::decode(&page).ok_or_else(|| damaged(path, "is damaged in page 0"))?;
        let (opened_slot, count) = (head.number(), pages.div_ceil(GROUP + 1));
        let groups = (0..count).map(|_| OnceLock::new()).collect();
        let kept = RwLock::new(PageCache { groups, head });
        let opened = ChecksummedFile {
            file: StoreFile::new(file),
            path: path.to_owned(),
            opened_slot,
            inherited,
            kept,
        };
        // If a slot is broken, any group may hold the proof that it was the one that counts.
        for number in 0..if PageZero::has_both_slots(&page) { 1 } else { count } {
            opened.load_group(number)?;
        }
        Ok(opened)
    }

    /// As `DiskFile::reread`, before the file is opened. Dropping a large file from the kernel's cache takes
    /// seconds, so only its start is dropped here, and each group before its first use.
    pub fn reread(file: &Handle) -> io::Result<()> {
        if file.as_file().is_none() {
            return file.reread();
        }
        file.sync_all()?;
        let mut head = [0; 16];
        drop_cached(file, 0)?;
        file.read_at(&mut head, 0)?;
        // A file without checksums is read as a whole.
        if ChecksummedFile::is_plain(&head) { file.reread() } else { Ok(()) }
    }

    /// Whether `head`, the start of a file, is that of a database without checksums, as in store version 2.
    pub fn is_plain(head: &[u8]) -> bool {
        head.starts_with(b"redb\x1a\x0a")
    }

    /// Copies a database without checksums into this file.
    pub fn copy_plain(&self, plain: &Handle) -> io::Result<()> {
        let length = plain.length()?.next_multiple_of(PAGE);
        self.set_len(length)?;
        let mut buffer = vec![0; (GROUP * PAGE) as usize];
        for at in (0..length).step_by(buffer.len()) {
            let bytes = &mut buffer[..((length - at) as usize).min((GROUP * PAGE) as usize)];
            plain.read_exact_at(bytes, at)?;
            self.write(at, bytes)?;
        }
        Ok(self.sync_data()?)
    }

    /// Returns what the store keeps of the file.
    pub fn control(&self) -> FileControl {
        self.file.control().clone()
    }

    fn shared(&self) -> RwLockReadGuard<'_, PageCache> {
        self.kept.try_read().unwrap_or_else(|| {
            // The writer may be waiting for the disk.
            raft_thread::leave();
            self.kept.read()
        })
    }

    fn exclusive(&self) -> RwLockWriteGuard<'_, PageCache> {
        self.kept.write()
    }

    /// Reads the checksums of a group, unless they are known or the file ends before it.
    fn load_group(&self, number: u64) -> io::Result<()> {
        if self.shared().lacks(number).is_none() {
            return Ok(());
        }

        if self.file.handle().as_file().is_some() && !self.inherited.contains(number) {
            self.file.miss(|file| drop_cached(file, number))?;
        }
        let mut page = vec![0; PAGE as usize];
        self.file.read_exact_at(&mut page, number * (GROUP + 1) * PAGE)?;

        // If another thread was faster, the page may have been written since.
        let kept = self.shared();
        let Some(cell) = kept.lacks(number) else { return Ok(()) };
        let (group, durable) = decode(&page, number, &self.path)?;
        if u64::from(durable) > self.opened_slot {
            return Err(damaged(&self.path, "is damaged in page 0"));
        }
        cell.get_or_init(|| group);
        Ok(())
    }

    /// Reads the checksums of the groups with these bytes, before the bytes are read or written.
    fn load(&self, offset: u64, length: usize) -> io::Result<()> {
        let mut numbers = offset / (GROUP * PAGE)..(offset + length as u64).div_ceil(GROUP * PAGE);
        numbers.try_for_each(|number| self.load_group(number))
    }

    fn write_pages(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.load(offset, data.len())?;
        let mut kept = self.exclusive();
        let mut data = data;
        let mut offset = offset;
        if offset < PAGE {
            let (of_head, rest) = data.split_at(data.len().min((PAGE - offset) as usize));
            if !kept.head.write(offset as usize, of_head) {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "page 0 has no room for this"));
            }
            (data, offset) = (rest, PAGE);
        }
        let mut done = 0;
        for (place, bytes) in runs(offset, data.len()) {
            self.file.write_at(&data[done..done + bytes], place)?;
            done += bytes;
        }
        let mut done = 0;
        for (number, _, bytes) in parts(offset, data.len()) {
            let page = &data[done..done + bytes];
            done += bytes;
            let sum = if bytes as u64 == PAGE {
                sum_of(page, number)
            } else {
                let mut page = vec![0; PAGE as usize];
                self.file.read_exact_at(&mut page, place(number))?;
                sum_of(&page, number)
            };
            let outside =
                || io::Error::new(io::ErrorKind::InvalidInput, format!("page {number} is past the end"));
            let group = kept
                .groups
                .get_mut((number / GROUP) as usize)
                .and_then(OnceLock::get_mut)
                .ok_or_else(outside)?;
            group.sums[(number % GROUP) as usize] = sum;
            group.changed = true;
        }

        // A flush writes page after page, and would keep all readers out until its end.
        RwLockWriteGuard::unlock_fair(kept);
        Ok(())
    }

    /// Verifies a page of a group that is loaded.
    fn check(&self, number: u64, page: &[u8]) -> io::Result<()> {
        let kept = self.shared();
        let group = kept.groups.get((number / GROUP) as usize).and_then(OnceLock::get);
        let sum = group.map_or(0, |group| group.sums[(number % GROUP) as usize]);
        if sum != 0 && sum != sum_of(page, number) {
            return Err(damaged(&self.path, &format!("is damaged in page {number}")));
        }
        Ok(())
    }
}

/// Drops a group from the kernel's cache, which may show data that an earlier process failed to write.
fn drop_cached(file: &Handle, group: u64) -> io::Result<()> {
    let Some(file) = file.as_file() else { return Ok(()) };
    let start = group * (GROUP + 1) * PAGE / CACHE_UNIT * CACHE_UNIT;
    let length = ((group + 1) * (GROUP + 1) * PAGE).next_multiple_of(CACHE_UNIT) - start;
    Ok(rustix::fs::fadvise(file, start, std::num::NonZero::new(length), rustix::fs::Advice::DontNeed)?)
}

/// Returns the offset of a page in the file.
fn place(number: u64) -> u64 {
    (number / GROUP * (GROUP + 1) + 1 + number % GROUP) * PAGE
}

/// Returns the checksum of a page and its number: a page at a wrong place in the file does not match.
fn sum_of(page: &[u8], number: u64) -> u32 {
    (crc32c(page) ^ (number as u32).wrapping_mul(0x9e37_79b9)).max(1)
}

fn damaged(path: &Path, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} {what}", path.display()))
}

/// Encodes the page with a group's checksums. `durable` is that of [`PageZero::durable`]; a number of more
/// than 32 bits is stored as the highest one, which every later slot reaches.
fn encode(group: &ChecksumGroup, number: u64, durable: u64) -> Vec<u8> {
    let mut page = MAGIC.to_vec();
    page.push(VERSION);
    page.extend((number as u32).to_le_bytes());
    page.extend(u32::try_from(durable).unwrap_or(u32::MAX).to_le_bytes());
    group.sums.iter().for_each(|sum| page.extend(sum.to_le_bytes()));
    page
}

/// Decodes a group, and the number of the slot of page 0 that was durable when the group was written.
fn decode(page: &[u8], number: u64, path: &Path) -> io::Result<(ChecksumGroup, u32)> {
    if page.iter().all(|byte| *byte == 0) {
        // The file grew, and the data written into the new part was not synced before a crash.
        return Ok((ChecksumGroup::new(), 0));
    }
    let group = u32::from_le_bytes([page[8], page[9], page[10], page[11]]);
    if &page[..7] != MAGIC || u64::from(group) != number {
        return Err(damaged(path, &format!("is damaged in the checksums of group {number}")));
    }
    if !(1..=VERSION).contains(&page[7]) {
        let what = format!("has pages of version {}; this program knows {VERSION} at most", page[7]);
        return Err(damaged(path, &what));
    }
    let mut numbers = page[12..].as_chunks().0.iter().copied().map(u32::from_le_bytes);
    let durable = numbers.next().unwrap_or_default();
    // A group of an older version is written again, so that an older program rejects the file at once.
    Ok((ChecksumGroup { sums: numbers.collect(), changed: page[7] != VERSION }, durable))
}

/// Splits `[offset, offset + length)` into parts that lie in one page each: `(page, start in it, bytes)`.
fn parts(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize, usize)> {
    let end = offset + length as u64;
    let mut at = offset;
    std::iter::from_fn(move || {
        let start = at % PAGE;
        let bytes = (PAGE - start).min(end - at);
        at += bytes;
        (bytes > 0).then_some(((at - bytes) / PAGE, start as usize, bytes as usize))
    })
}

/// Splits `[offset, offset + length)` into parts that are contiguous in the file: `(place, bytes)`.
fn runs(offset: u64, length: usize) -> impl Iterator<Item = (u64, usize)> {
    let end = offset + length as u64;
    let mut at = offset;
    std::iter::from_fn(move || {
        let from = at;
        at = end.min((at / (GROUP * PAGE) + 1) * GROUP * PAGE);
        (from < at).then(|| (place(from / PAGE) + from % PAGE, (at - from) as usize))
    })
}

impl StorageBackend for ChecksummedFile {
    fn len(&self) -> Result<u64, BackendError> {
        let pages = self.file.handle().length()? / PAGE;
        let rest = (pages % (GROUP + 1)).saturating_sub(1);
        Ok((pages / (GROUP + 1) * GROUP + rest) * PAGE)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.load(offset, out.len())?;
        let mut done = 0;
        for (place, bytes) in runs(offset, out.len()) {
            self.file.read_exact_at(&mut out[done..done + bytes], place)?;
            done += bytes;
        }
        let mut done = 0;
        for (number, start, bytes) in parts(offset, out.len()) {
            if number == 0 {
                self.shared().head.read(start, &mut out[done..done + bytes]);
            } else if bytes as u64 == PAGE {
                self.check(number, &out[done..done + bytes])?;
            } else {
                let mut page = vec![0; PAGE as usize];
                self.file.read_exact_at(&mut page, place(number))?;
                self.check(number, &page)?;
                out[done..done + bytes].copy_from_slice(&page[start..start + bytes]);
            }
            done += bytes;
        }
        misses::record_loaded(out.len());
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        if !length.is_multiple_of(PAGE) {
            let cause = format!("{length} bytes are not whole pages");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, cause).into());
        }
        let pages = length / PAGE;
        self.load_group(pages / GROUP)?;
        let groups = &mut self.exclusive().groups;
        self.file.set_length(if pages == 0 { 0 } else { place(pages - 1) + PAGE })?;
        groups.resize_with(pages.div_ceil(GROUP) as usize, || ChecksumGroup::new().into());
        let inside = pages % GROUP;
        if inside > 0
            && let Some(last) = groups.last_mut().and_then(OnceLock::get_mut)
        {
            last.sums[inside as usize..].fill(0);
            last.changed = true;
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let of_head = {
            let PageCache { groups, head } = &mut *self.exclusive();
            if let Some((at, slot)) = head.due() {
                self.file.write_at(&slot, place(0) + at as u64)?;
            }
            for (number, group) in (0..).zip(groups) {
                let Some(group) = group.get_mut().filter(|group| group.changed) else { continue };
                let page = encode(group, number, head.durable());
                self.file.write_at(&page, number * (GROUP + 1) * PAGE)?;
                group.changed = false;
            }
            head.number()
        };
        // redb also syncs in the middle of a transaction, when its file grows.
        self.file.sync_data()?;
        self.exclusive().head.synced(of_head);
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        let mut trusted = self.inherited.clone();
        let kept = self.shared();
        let loaded = (0..).zip(&kept.groups).filter(|(_, group)| group.get().is_some());
        loaded.for_each(|(number, _)| trusted.insert(number));
        self.file.close(&trusted);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        // The engine also writes during a read, to make room in its cache. It holds a lock then.
        raft_thread::leave();
        Ok(cached_view::without_giving_up(|| self.write_pages(offset, data))?)
    }
}

#[cfg(test)]
mod tests {
    use cairn_host::disk::{Access, Disk, RealDisk};
    use rand::rngs::StdRng;
    use rand::{Rng, RngExt, SeedableRng};

    use super::*;

    fn file(path: &Path, access: Access) -> Handle {
        RealDisk.open(path, access).unwrap()
    }

    #[test]
    fn checksummed_file_returns_written_bytes_and_its_length_in_pages() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let mut dice = StdRng::seed_from_u64(1);
        let mut model: Vec<u8> = Vec::new();
        let mut pages = ChecksummedFile::fresh(file(&path, Access::Create), &path);
        for round in 0..200 {
            match dice.random_range(0..10) {
                0 | 1 => {
                    let length = dice.random_range(0..3 * GROUP) * PAGE;
                    pages.set_len(length).unwrap();
                    model.resize(length as usize, 0);
                }
                2 => {
                    pages.sync_data().unwrap();
                    if model.is_empty() {
                        continue;
                    }
                    pages = ChecksummedFile::open(file(&path, Access::Write), &path).unwrap();
                }
                3..7 if !model.is_empty() => {
                    // Of page 0, redb uses the first 320 bytes.
                    let at = match dice.random_range(0..4) {
                        0 => dice.random_range(0..320),
                        _ => dice.random_range(0..model.len()).max(PAGE as usize).min(model.len()),
                    };
                    let most = if at < 320 { 320 - at } else { (model.len() - at).min(60_000) };
                    let bytes = dice.random_range(0..=most);
                    dice.fill_bytes(&mut model[at..at + bytes]);
                    pages.write(at as u64, &model[at..at + bytes]).unwrap();
                }
                _ if !model.is_empty() => {
                    let at = dice.random_range(0..model.len());
                    let mut out = vec![1; dice.random_range(0..=model.len() - at)];
                    pages.read(at as u64, &mut out).unwrap();
                    assert!(out == model[at..at + out.len()], "round {round}");
                }
                _ => {}
            }
            assert_eq!(pages.len().unwrap(), model.len() as u64, "round {round}");
        }
    }

    #[test]
    fn an_older_slot_of_page_0_counts_only_while_nothing_was_synced_after_the_newest() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let pages = ChecksummedFile::fresh(file(&path, Access::Create), &path);
        pages.set_len(20 * PAGE).unwrap();
        let commit = |round: u8| {
            pages.write(0, &[round; 300]).unwrap();
            pages.write(5 * PAGE, &[round; PAGE as usize]).unwrap();
            pages.sync_data().unwrap();
        };
        let open_without = |slot: u64| {
            let good = std::fs::read(&path).unwrap();
            let mut bad = good.clone();
            bad[(place(0) + slot % 2 * PAGE / 2) as usize + 100] ^= 1;
            std::fs::write(&path, &bad).unwrap();
            let opened = ChecksummedFile::open(file(&path, Access::Write), &path).and_then(|pages| {
                let mut first = [0];
                pages.read(0, &mut first)?;
                Ok(first[0])
            });
            std::fs::write(&path, &good).unwrap();
            opened.map_err(|error| error.kind())
        };
        (1..=3).for_each(commit);
        assert_eq!(open_without(2), Ok(3));
        assert_eq!(open_without(3), Ok(2));
        pages.write(6 * PAGE, &[4; PAGE as usize]).unwrap();
        assert_eq!(open_without(3), Ok(2));
        pages.sync_data().unwrap();
        assert_eq!(open_without(3), Err(io::ErrorKind::InvalidData));
        assert_eq!(open_without(2), Ok(3));

        // After opening, it is unknown whether the newest slot of the file was synced.
        drop(pages);
        let pages = ChecksummedFile::open(file(&path, Access::Write), &path).unwrap();
        assert_eq!((pages.shared().head.number(), pages.shared().head.durable()), (3, 2));
        pages.sync_data().unwrap();
        assert_eq!(pages.shared().head.durable(), 3);
    }

    #[test]
    fn only_the_checksums_of_groups_in_use_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let pages = ChecksummedFile::fresh(file(&path, Access::Create), &path);
        pages.set_len(50 * GROUP * PAGE).unwrap();
        let far = 30 * GROUP * PAGE;
        for round in 1..=2 {
            pages.write(0, &[round; 300]).unwrap();
            pages.write(far, &[round; PAGE as usize]).unwrap();
            pages.sync_data().unwrap();
        }
        let pages = ChecksummedFile::open(file(&path, Access::Write), &path).unwrap();
        let loaded = || pages.shared().groups.iter().filter(|group| group.get().is_some()).count();
        assert_eq!(loaded(), 1);
        pages.write(far + PAGE, &[3; PAGE as usize]).unwrap();
        pages.sync_data().unwrap();
        assert_eq!(loaded(), 2);
        // The sum of the page beside the written one is still there.
        file(&path, Access::Write).write_at(&[9], place(30 * GROUP)).unwrap();
        let pages = ChecksummedFile::open(file(&path, Access::Write), &path).unwrap();
        let error = io::Error::from(pages.read(far, &mut [0; 8]).unwrap_err());
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }

    #[test]
    fn any_flipped_bit_is_found_by_who_reads_the_page() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let pages = ChecksummedFile::fresh(file(&path, Access::Create), &path);
        let length = (GROUP + 10) * PAGE;
        pages.set_len(length).unwrap();
        let mut content = vec![0; length as usize];
        StdRng::seed_from_u64(2).fill_bytes(&mut content[PAGE as usize..]);
        pages.write(0, &content).unwrap();
        pages.sync_data().unwrap();
        let good = std::fs::read(&path).unwrap();
        let mut dice = StdRng::seed_from_u64(3);
        for _ in 0..200 {
            let mut bad = good.clone();
            // After page 0, which has two copies.
            let at = dice.random_range(2 * PAGE as usize..bad.len());
            bad[at] ^= 1 << dice.random_range(0..8);
            std::fs::write(&path, &bad).unwrap();
            let read = ChecksummedFile::open(file(&path, Access::Write), &path)
                .and_then(|pages| Ok(pages.read(PAGE, &mut vec![0; (length - PAGE) as usize])?));
            let in_the_unused = (GROUP + 1) * PAGE + HEAD as u64 + 10 * 4;
            let unused = in_the_unused..(GROUP + 2) * PAGE;
            let reserved = (GROUP + 1) * PAGE + 12..(GROUP + 1) * PAGE + 16;
            if unused.contains(&(at as u64)) || reserved.contains(&(at as u64)) {
                continue;
            }
            assert_eq!(read.unwrap_err().kind(), io::ErrorKind::InvalidData, "byte {at}");
        }
        // Two swapped pages.
        let mut bad = good;
        let (one, other) = (place(5) as usize, place(6) as usize);
        let page = bad[one..one + PAGE as usize].to_vec();
        bad.copy_within(other..other + PAGE as usize, one);
        bad[other..other + PAGE as usize].copy_from_slice(&page);
        std::fs::write(&path, &bad).unwrap();
        let pages = ChecksummedFile::open(file(&path, Access::Write), &path).unwrap();
        assert!(pages.read(5 * PAGE, &mut [0; PAGE as usize]).is_err());
        assert!(pages.read(7 * PAGE, &mut [0; PAGE as usize]).is_ok());
    }
}
