//! A disk for tests, on which the kernel seems to cache nothing of a store, and reads wait for as long as a test likes.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::disk::{Access, CachedRead, Disk, DiskFile, DiskLock, FileType, Handle, RealDisk, Space};
use parking_lot::{Condvar, Mutex};

/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Clones share their state.
#[derive(Debug, Clone)]
pub struct SlowDisk {
    cached_read: CachedRead,
    reads: Arc<(Mutex<Reads>, Condvar)>,
}

#[derive(Debug, Default)]
struct Reads {
    begun: usize,
    waiting: usize,
    is_held: bool,
}

/// Keeps reads waiting until it is dropped.
pub struct Hold(SlowDisk);

impl SlowDisk {
    /// `cached_read` is the result of all reads that must not wait.
    pub fn new(cached_read: CachedRead) -> SlowDisk {
        SlowDisk { cached_read, reads: Arc::default() }
    }

    /// Returns the number of ordinary reads so far.
    pub fn reads(&self) -> usize {
        self.reads.0.lock().begun
    }

    pub fn hold(&self) -> Hold {
        self.reads.0.lock().is_held = true;
        Hold(self.clone())
    }

    /// Waits until at least `count` reads are held.
    pub fn until_waiting(&self, count: usize) {
        let (mut reads, changed) = (self.reads.0.lock(), &self.reads.1);
        changed.wait_while_for(&mut reads, |reads| reads.waiting < count, TIMEOUT);
        assert!(reads.waiting >= count, "{} reads wait, not {count}", reads.waiting);
    }

    fn begin_read(&self) {
        let (mut reads, changed) = (self.reads.0.lock(), &self.reads.1);
        reads.begun += 1;
        reads.waiting += 1;
        changed.notify_all();
        changed.wait_while(&mut reads, |reads| reads.is_held);
        reads.waiting -= 1;
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.reads.0.lock().is_held = false;
        self.0.reads.1.notify_all();
    }
}

impl Disk for SlowDisk {
    fn open(&self, path: &Path, access: Access) -> io::Result<Handle> {
        let file = RealDisk.open(path, access)?;
        if path.file_stem().is_some_and(|stem| stem == "store") {
            return Ok(Arc::new(SlowFile { file, disk: self.clone() }));
        }
        Ok(file)
    }

    fn blocks(&self) -> bool {
        true
    }

    fn look(&self, path: &Path) -> io::Result<Option<FileType>> {
        RealDisk.look(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        RealDisk.list(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealDisk.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        RealDisk.space(path)
    }
}

#[derive(Debug)]
struct SlowFile {
    file: Handle,
    disk: SlowDisk,
}

impl DiskFile for SlowFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.disk.begin_read();
        self.file.read_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<CachedRead> {
        if self.disk.cached_read == CachedRead::Hit {
            self.file.read_exact_at(buffer, offset)?;
        }
        Ok(self.disk.cached_read)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_at(bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.file.set_length(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn reread(&self) -> io::Result<()> {
        self.file.reread()
    }

    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.file.preallocate(offset, length)
    }

    fn start_writeback(&self, _offset: u64, _length: u64) {}

    fn as_file(&self) -> Option<&std::fs::File> {
        None
    }
}
