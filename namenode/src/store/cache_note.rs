//! The note by which a restart keeps the kernel's cache of the store (`docs/internals/formats/store.md`).
//!
//! After a failed write, the kernel's cache may show data that the disk lacks, and it tells no later process. So a process
//! drops each group of pages from that cache before its first use, and *trusts* it from then on. If it stops in order
//! and no call of the file has failed, it leaves a note of those groups. The note counts once, and only for the file as
//! that process has left it: programs that know no notes may write in between.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_host::disk::{self, Access, Disk, Handle};
use cairn_proto::checksum::crc32c;

const MAGIC: &[u8; 8] = b"CRNNOTE\x01";
/// Length of the start of a store that every commit changes: the first checksums, and page 0.
const HEAD_BYTES: usize = 8192;

/// The groups of a file whose cached pages are those on the disk, as one bit each.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TrustedGroups(Vec<u8>);

impl TrustedGroups {
    pub fn contains(&self, group: u64) -> bool {
        self.0.get((group / 8) as usize).is_some_and(|byte| byte & (1 << (group % 8)) != 0)
    }

    pub fn insert(&mut self, group: u64) {
        let at = (group / 8) as usize;
        self.0.resize(self.0.len().max(at + 1), 0);
        self.0[at] |= 1 << (group % 8);
    }
}

/// Writes the note for the store at `path`, whose `file` is synced and will not be written again. The note needs no sync:
/// what would lose it also empties the cache.
pub(super) fn leave(disk: &dyn Disk, path: &Path, file: &Handle, trusted: &TrustedGroups) -> io::Result<()> {
    let mut note = fingerprint(file)?;
    note.extend(&trusted.0);
    note.extend(crc32c(&note).to_le_bytes());
    disk.open(&note_path(path), Access::Create)?.write_at(&note, 0)
}

/// Removes the note of the store at `path`, and returns its groups; none, if there is any doubt.
pub(super) fn take(disk: &dyn Disk, path: &Path, file: &Handle) -> TrustedGroups {
    let read = || {
        file.as_file()?;
        let note = disk::read(disk, &note_path(path)).ok()?;
        disk.remove(&note_path(path)).ok()?;

        let (content, sum) = note.split_last_chunk()?;
        let groups = content.strip_prefix(&fingerprint(file).ok()?[..])?;
        (crc32c(content) == u32::from_le_bytes(*sum)).then(|| TrustedGroups(groups.to_vec()))
    };
    read().unwrap_or_default()
}

fn note_path(store: &Path) -> PathBuf {
    store.with_extension("cached")
}

/// Returns the start of a note, which changes with every write to the file, even one that never reaches the disk.
fn fingerprint(file: &Handle) -> io::Result<Vec<u8>> {
    let meta = file.as_file().ok_or(io::ErrorKind::Unsupported)?.metadata()?;
    // For file systems whose times are coarse.
    let mut head = vec![0; HEAD_BYTES];
    file.read_exact_at(&mut head, 0)?;

    let mut bytes = MAGIC.to_vec();
    for number in [meta.dev(), meta.ino(), meta.len(), meta.ctime() as u64, meta.ctime_nsec() as u64] {
        bytes.extend(number.to_le_bytes());
    }
    bytes.extend(blake3::hash(&head).as_bytes());
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_host::disk::{RealDisk, real};
    use cairn_metadata::store::{Durability, Store, Table};
    use redb::StorageBackend;

    use super::super::RedbStore;
    use super::super::checksummed_file::ChecksummedFile;
    use super::*;

    fn open(path: &Path) -> RedbStore {
        RedbStore::open(path, 1 << 20, real()).unwrap()
    }

    fn stop_in_order(store: RedbStore) {
        let mut closed = store.keep_cache_at_close().unwrap();
        drop(store);
        assert_eq!(closed.try_recv(), Ok(()));
    }

    /// Leaves a store of several groups with its note.
    fn make(path: &Path) {
        let store = open(path);
        let put =
            |key| store.write(Durability::Durable, &mut |txn| txn.put(Table::Inode, &[key], &[1; 1 << 20]));
        (0..12).try_for_each(put).unwrap();
        stop_in_order(store);
    }

    fn trusted(path: &Path) -> Vec<u64> {
        let groups = take(&RealDisk, path, &RealDisk.open(path, Access::Read).unwrap());
        (0..100).filter(|group| groups.contains(*group)).collect()
    }

    #[test]
    fn a_note_passes_on_the_trusted_groups_and_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        make(&path);
        stop_in_order(open(&path));
        let all = trusted(&path);
        assert!(all.starts_with(&[0, 1, 2, 3]), "{all:?}");
        assert!(trusted(&path).is_empty());

        // Without a note, only the groups that the process has used.
        stop_in_order(open(&path));
        let used = trusted(&path);
        assert!(used.contains(&0) && used.len() < all.len(), "{used:?} of {all:?}");
    }

    #[test]
    fn nothing_is_trusted_after_a_crash_or_a_program_that_knows_no_notes() {
        let events: [fn(&Path); 4] = [
            |path| drop(open(path)),
            |path| {
                let note = std::fs::read(note_path(path)).unwrap();
                drop(open(path));
                std::fs::write(note_path(path), note).unwrap();
            },
            |path| {
                let copy = path.with_extension("copy");
                std::fs::copy(path, &copy).and_then(|_| std::fs::rename(copy, path)).unwrap();
            },
            |path| {
                let mut note = std::fs::read(note_path(path)).unwrap();
                *note.iter_mut().nth_back(4).unwrap() ^= 0x80;
                std::fs::write(note_path(path), note).unwrap();
            },
        ];
        for (number, event) in events.into_iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("s");
            make(&path);
            event(&path);
            assert!(trusted(&path).is_empty(), "event {number}");
        }
    }

    #[test]
    fn a_file_with_a_failed_call_leaves_no_note() {
        for has_failed in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("s");
            make(&path);
            trusted(&path);

            // It cannot be written, but synced.
            let file = Arc::new(std::fs::File::open(&path).unwrap());
            let pages = ChecksummedFile::open(file, &path).unwrap();
            if has_failed {
                pages.write(4096, &[0; 4096]).unwrap_err();
            }
            drop(pages.control().keep_cache_at_close(real(), path.clone()));
            pages.close().unwrap();
            assert_eq!(trusted(&path).is_empty(), has_failed);
        }
    }
}
