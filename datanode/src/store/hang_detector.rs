//! Detection of disks that hang. A disk that fails returns errors; one that hangs blocks the threads that use
//! it, and would block more and more of them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_host::disk::{Access, CachedRead, Disk, DiskFile, DiskLock, FileType, Handle, SharedDisk, Space};
use parking_lot::Mutex;

/// Number of consecutive checks that find a disk busy with the same request after which no answer is expected
/// any more. Counted, not measured: time in which this process was stopped is one check.
pub(super) const MAX_TICKS: u32 = 30;

/// Requests that one disk has not answered yet, in the order in which they were sent.
#[derive(Debug, Default)]
pub(super) struct HangDetector(Mutex<PendingIo>);

#[derive(Debug, Default)]
struct PendingIo {
    next: u64,
    unanswered: BTreeMap<u64, &'static str>,
    /// The oldest request at the last check, and the number of checks that have found it.
    oldest: (u64, u32),
}

/// One request; dropping the guard marks it as answered.
pub(super) struct IoGuard<'a> {
    detector: &'a HangDetector,
    number: u64,
}

impl HangDetector {
    pub(super) fn begin(&self, what: &'static str) -> IoGuard<'_> {
        let mut pending = self.0.lock();
        let number = pending.next;
        pending.next += 1;
        pending.unanswered.insert(number, what);
        IoGuard { detector: self, number }
    }

    /// Runs one check, a second after the last one. Returns the request that has been the oldest for more
    /// than [`MAX_TICKS`] checks.
    pub(super) fn check(&self) -> Option<&'static str> {
        let mut pending = self.0.lock();
        let (number, what) = pending.unanswered.first_key_value().map(|(number, what)| (*number, *what))?;
        let checks = if pending.oldest.0 == number { pending.oldest.1.saturating_add(1) } else { 1 };
        pending.oldest = (number, checks);
        (checks > MAX_TICKS).then_some(what)
    }
}

impl Drop for IoGuard<'_> {
    fn drop(&mut self) {
        self.detector.0.lock().unanswered.remove(&self.number);
    }
}

/// A disk whose unanswered requests are tracked.
#[derive(Debug)]
pub(super) struct WatchedDisk {
    disk: SharedDisk,
    detector: Arc<HangDetector>,
}

#[derive(Debug)]
struct WatchedFile {
    file: Handle,
    detector: Arc<HangDetector>,
}

impl WatchedDisk {
    pub(super) fn new(disk: SharedDisk, detector: Arc<HangDetector>) -> WatchedDisk {
        WatchedDisk { disk, detector }
    }
}

impl Disk for WatchedDisk {
    fn blocks(&self) -> bool {
        self.disk.blocks()
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Handle> {
        let _guard = self.detector.begin("open");
        let file = self.disk.open(path, access)?;
        Ok(Arc::new(WatchedFile { file, detector: self.detector.clone() }))
    }

    fn create_direct(&self, path: &Path) -> io::Result<Handle> {
        let _guard = self.detector.begin("open");
        let file = self.disk.create_direct(path)?;
        Ok(Arc::new(WatchedFile { file, detector: self.detector.clone() }))
    }

    fn look(&self, path: &Path) -> io::Result<Option<FileType>> {
        let _guard = self.detector.begin("stat");
        self.disk.look(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _guard = self.detector.begin("rename");
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let _guard = self.detector.begin("unlink");
        self.disk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let _guard = self.detector.begin("mkdir");
        self.disk.create_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let _guard = self.detector.begin("rmdir");
        self.disk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let _guard = self.detector.begin("readdir");
        self.disk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let _guard = self.detector.begin("fsync of a directory");
        self.disk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let _guard = self.detector.begin("lock");
        self.disk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let _guard = self.detector.begin("statfs");
        self.disk.space(path)
    }

    fn is_rotational(&self, path: &Path) -> Option<bool> {
        let _guard = self.detector.begin("stat");
        self.disk.is_rotational(path)
    }

    fn is_encrypted(&self, path: &Path) -> bool {
        let _guard = self.detector.begin("stat");
        self.disk.is_encrypted(path)
    }

    fn footprint(&self, path: &Path) -> Option<u64> {
        let _guard = self.detector.begin("statfs");
        self.disk.footprint(path)
    }

    fn machine(&self) -> Option<u64> {
        self.disk.machine()
    }
}

impl DiskFile for WatchedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let _guard = self.detector.begin("read");
        self.file.read_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<CachedRead> {
        let _guard = self.detector.begin("read");
        self.file.read_cached_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let _guard = self.detector.begin("write");
        self.file.write_at(bytes, offset)
    }

    fn write_shared_at(&self, bytes: &Bytes, offset: u64) -> io::Result<()> {
        let _guard = self.detector.begin("write");
        self.file.write_shared_at(bytes, offset)
    }

    fn finish_writes(&self) -> io::Result<()> {
        let _guard = self.detector.begin("write");
        self.file.finish_writes()
    }

    fn length(&self) -> io::Result<u64> {
        let _guard = self.detector.begin("stat");
        self.file.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let _guard = self.detector.begin("truncate");
        self.file.set_length(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        let _guard = self.detector.begin("fdatasync");
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        let _guard = self.detector.begin("fsync");
        self.file.sync_all()
    }

    fn reread(&self) -> io::Result<()> {
        let _guard = self.detector.begin("fsync");
        self.file.reread()
    }

    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        let _guard = self.detector.begin("fallocate");
        self.file.preallocate(offset, length)
    }

    fn is_copy_on_write(&self) -> bool {
        let _guard = self.detector.begin("statfs");
        self.file.is_copy_on_write()
    }

    fn start_writeback(&self, offset: u64, length: u64) {
        let _guard = self.detector.begin("sync_file_range");
        self.file.start_writeback(offset, length);
    }

    fn start_read_ahead(&self, offset: u64, length: u64) {
        let _guard = self.detector.begin("fadvise");
        self.file.start_read_ahead(offset, length);
    }

    fn as_file(&self) -> Option<&File> {
        self.file.as_file()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use super::super::tests::{append, bytes, open, read, stream};
    use super::*;

    #[test]
    fn only_a_request_that_stays_unanswered_counts_as_a_hang() {
        let detector = HangDetector::default();
        for _ in 0..3 * MAX_TICKS {
            assert_eq!(detector.check(), None);
            // A slow disk answers some requests in between.
            let _guard = detector.begin("read");
            assert_eq!(detector.check(), None);
        }
        let write = detector.begin("write");
        let _sync = detector.begin("fdatasync");
        assert!((0..MAX_TICKS).all(|_| detector.check().is_none()));
        assert_eq!(detector.check(), Some("write"));
        assert_eq!(detector.check(), Some("write"));
        drop(write);
        // The next request has waited as long, but may be answered now, too.
        assert!((0..MAX_TICKS).all(|_| detector.check().is_none()));
        assert_eq!(detector.check(), Some("fdatasync"));
    }

    #[test]
    fn a_directory_whose_disk_hangs_is_left_alone_until_it_answers() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = open(&[one.path(), other.path()], None).unwrap();
        let (upstream, _other_end) = stream();
        let write = |chunk: u64| {
            let mut appender = store.open_appender(chunk, 0, &upstream)?;
            append(&mut appender, &bytes(chunk, 3000))
        };
        (1..=8).for_each(|chunk| write(chunk).unwrap());
        let hung = store.dirs()[0].clone();
        let held: Vec<u64> =
            (1..=8).filter(|&chunk| Arc::ptr_eq(store.get(chunk).unwrap().dir(), &hung)).collect();
        assert!(!held.is_empty() && held.len() < 8, "{held:?}");
        let guard = hung.hang_detector.begin("write");
        (0..=MAX_TICKS).for_each(|_| store.check_disks());
        assert_eq!(store.failed_directories()[0].cause, "the disk does not answer: write");
        assert_eq!(store.space().failed_dirs, 1);
        assert_eq!(store.inventory_page(0, 100).replicas.len(), 8 - held.len());
        for &chunk in &held {
            // Clients use other replicas, and no replica here is reported as bad.
            assert_eq!(store.get(chunk).unwrap_err().code, ErrorCode::Unavailable);
            // The namenode does not count the replica any more, and has it copied.
            assert_eq!(store.seal(chunk, 3000).unwrap_err().code, ErrorCode::DiskFailed);
            assert_eq!(store.delete(chunk).unwrap_err().code, ErrorCode::Unavailable);
            assert!(!store.reports().is_bad(chunk));
        }
        for chunk in 11..=14 {
            write(chunk).unwrap();
            assert!(!Arc::ptr_eq(store.get(chunk).unwrap().dir(), &hung));
        }
        drop(guard);
        store.check_disks();
        assert!(store.failed_directories().is_empty());
        assert_eq!(store.inventory_page(0, 100).replicas.len(), 12);
        for &chunk in &held {
            assert_eq!(read(&store.get(chunk).unwrap(), 0, 3000).unwrap(), bytes(chunk, 3000));
            store.seal(chunk, 3000).unwrap();
        }
    }

    #[test]
    fn a_copy_takes_the_place_of_a_replica_on_a_disk_that_hangs() {
        let (one, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = open(&[one.path(), other.path()], None).unwrap();
        let (upstream, _other_end) = stream();
        let data = bytes(1, 3000);
        let mut appender = store.open_appender(1, 0, &upstream).unwrap();
        append(&mut appender, &data).unwrap();
        drop(appender);
        let seal = store.seal(1, 3000).unwrap();
        let old = store.get(1).unwrap();
        let guard = old.dir().hang_detector.begin("read");
        (0..=MAX_TICKS).for_each(|_| store.check_disks());
        // A thread that waits for the disk may hold this lock.
        let held = old.lock();
        let mut incoming = store.incoming(1, 3000, &seal.blake3, true).unwrap().unwrap();
        incoming.write(&data).unwrap();
        assert_eq!(incoming.finish(&store, &seal.blake3).unwrap(), seal);
        drop(held);
        assert!(!Arc::ptr_eq(store.get(1).unwrap().dir(), old.dir()));
        assert_eq!(read(&store.get(1).unwrap(), 0, 3000).unwrap(), data);
        assert_eq!(store.delete(1).unwrap_err().code, ErrorCode::Unavailable, "all of it, or later");
        store.close();
        let marks = [one.path(), other.path()].map(|dir| dir.join("CLEAN").exists());
        assert_eq!(marks.iter().filter(|mark| **mark).count(), 1);
        assert!(!old.dir().path().join("CLEAN").exists());
        drop(guard);
        store.check_disks();
        store.delete(1).unwrap();
        for dir in [one.path(), other.path()] {
            assert_eq!(std::fs::read_dir(dir.join("chunks/01")).unwrap().count(), 0);
        }
        assert_eq!(store.space().used, 0);
    }
}
