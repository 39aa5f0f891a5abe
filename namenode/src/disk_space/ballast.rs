//! The part of a namenode's reserve that it holds in a file, where other programs cannot take it.
//!
//! A call that finds the disk full gets what it needs from that file, and is repeated. Space that was released any earlier
//! would go to the program that has filled the disk.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_host::disk::{Access, CachedRead, Disk, DiskFile, DiskLock, FileType, Handle, SharedDisk, Space};
use parking_lot::Mutex;

use crate::membership::member::LOG;

/// Name of the ballast in a namenode's directory.
const NAME: &str = "ballast";
/// Unit in which it shrinks and grows, in bytes.
const BLOCK: u64 = 4096;
/// It leaves this part of its size free when it grows, for calls that cannot be repeated.
const SLACK_PART: u64 = 48;

/// The ballast of a directory, and the disk on which the files of the store and the log draw on it. Clones share it.
#[derive(Debug, Clone)]
pub struct Ballast(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    disk: SharedDisk,
    dir: PathBuf,
    size: u64,
    /// Whether the file system can allocate. Locked while the length changes.
    can_allocate: Mutex<bool>,
}

impl Ballast {
    pub fn new(disk: SharedDisk, dir: &Path, size: u64) -> Ballast {
        Ballast(Arc::new(Shared { disk, dir: dir.into(), size, can_allocate: Mutex::new(true) }))
    }

    fn path(&self) -> PathBuf {
        self.0.dir.join(NAME)
    }

    /// Returns the bytes that it holds.
    pub fn held(&self) -> io::Result<u64> {
        match self.0.disk.look(&self.path())? {
            Some(FileType::File { length }) => Ok(length),
            _ => Ok(0),
        }
    }

    /// Grows towards its size, as far as the disk has space.
    pub fn refill(&self) -> io::Result<()> {
        let (Shared { disk, dir, size, .. }, mut can_allocate) = (&*self.0, self.0.can_allocate.lock());
        let held = self.held()?;
        if held >= *size || !*can_allocate {
            return Ok(());
        }
        let more =
            (size - held).min(disk.space(dir)?.available.saturating_sub(size / SLACK_PART) / BLOCK * BLOCK);
        if more == 0 {
            return Ok(());
        }
        let file = disk.open(&self.path(), if held == 0 { Access::Create } else { Access::Write })?;
        file.preallocate(held, more).and_then(|()| file.set_length(held + more)).or_else(|error| {
            *can_allocate = error.kind() != ErrorKind::Unsupported;
            self.shorten(held)
        })
    }

    /// Frees up to so many bytes, and with the last ones an inode. Returns false if it had none.
    pub fn release(&self, bytes: u64) -> io::Result<bool> {
        let _changing = self.0.can_allocate.lock();
        match self.held()? {
            0 => Ok(false),
            held => self.shorten(held.saturating_sub(bytes)).map(|()| true),
        }
    }

    fn shorten(&self, length: u64) -> io::Result<()> {
        match length {
            0 => self.0.disk.remove(&self.path()),
            _ => self.0.disk.open(&self.path(), Access::Write)?.set_length(length),
        }
    }

    /// Makes a call that may take so many bytes, and can be repeated.
    fn drawing<T>(&self, bytes: u64, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
        let is_full =
            |error: &io::Error| matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
        let mut step = bytes.max(1).next_multiple_of(BLOCK);
        loop {
            match call() {
                // The file system may need more than the bytes, or another program may be faster.
                Err(error) if is_full(&error) && self.release(step).unwrap_or(false) => {
                    step = step.saturating_mul(2)
                }
                result => return result,
            }
        }
    }

    /// Whether the namenode cannot go on without writing this file. It can without a backup.
    fn serves(&self, path: &Path) -> bool {
        path.parent().is_some_and(|parent| parent == self.0.dir || parent == self.0.dir.join(LOG))
    }
}

impl Disk for Ballast {
    fn open(&self, path: &Path, access: Access) -> io::Result<Handle> {
        let open = || self.0.disk.open(path, access);
        if !self.serves(path) {
            return open();
        }
        Ok(Arc::new(DrawingFile { file: self.drawing(0, open)?, ballast: self.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let rename = || self.0.disk.rename(from, to);
        if self.serves(to) { self.drawing(0, rename) } else { rename() }
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let create = || self.0.disk.create_dir(path);
        if self.serves(path) { self.drawing(0, create) } else { create() }
    }

    fn blocks(&self) -> bool {
        self.0.disk.blocks()
    }

    fn is_encrypted(&self, path: &Path) -> bool {
        self.0.disk.is_encrypted(path)
    }

    fn machine(&self) -> Option<u64> {
        self.0.disk.machine()
    }

    fn look(&self, path: &Path) -> io::Result<Option<FileType>> {
        self.0.disk.look(path)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.disk.remove_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<OsString>> {
        self.0.disk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.0.disk.lock(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.0.disk.space(path)
    }
}

/// A file whose writes draw on the ballast. A failed sync is never repeated: the second one would prove nothing.
#[derive(Debug)]
struct DrawingFile {
    file: Handle,
    ballast: Ballast,
}

impl DiskFile for DrawingFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.ballast.drawing(bytes.len() as u64, || self.file.write_at(bytes, offset))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.ballast.drawing(0, || self.file.set_length(length))
    }

    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        self.ballast.drawing(length, || self.file.preallocate(offset, length))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<CachedRead> {
        self.file.read_cached_at(buffer, offset)
    }

    fn start_writeback(&self, offset: u64, length: u64) {
        self.file.start_writeback(offset, length);
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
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

    fn as_file(&self) -> Option<&std::fs::File> {
        self.file.as_file()
    }
}
