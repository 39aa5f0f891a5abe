//! Files and directories.
//!
//! [`Disk`] and [`DiskFile`] have the disk operations that CairnFS needs and no more: positional reads and
//! writes, syncs, and a few operations on names. [`RealDisk`] is the operating system's disk; tests have
//! one in memory that loses unsynced data (`cairn-simulated-disk`). Callers may rely on the guarantees of POSIX:
//!
//! - bytes are durable once a `sync_*` of their file has returned, a name (created, changed or removed) once
//!   a [`Disk::sync_dir`] of its directory has;
//! - a rename is atomic, also in a crash;
//! - after a failed sync the content of the disk is unknown, even if a later sync succeeds.

mod aio;
mod devices;
mod direct;
mod dm_crypt;
mod footprint;
mod real;
mod rotational;

use std::ffi::OsString;
use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

pub use direct::MIN_DIRECT_BYTES;
pub use real::RealDisk;

/// A disk that the parts of a process share.
pub type SharedDisk = Arc<dyn Disk>;

/// An open file; clones refer to the same one.
pub type Handle = Arc<dyn DiskFile>;

/// Returns the machine's own disk.
pub fn real() -> SharedDisk {
    Arc::new(RealDisk)
}

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Opens an existing file for reading only.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates an empty file, or truncates an existing one.
    Create,
}

/// Type of the entry at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileType {
    /// A directory, or another entry that is not a file.
    Directory,
    /// A file.
    File {
        /// Size of the file in bytes.
        length: u64,
    },
}

/// Space of a file system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// Number of bytes that an ordinary user can fill, used ones included.
    pub total: u64,
    /// Number of bytes that an ordinary user may still write.
    pub available: u64,
    /// Number of inodes, used ones included; 0 if the file system has no fixed number.
    pub inodes: u64,
    /// Number of files that an ordinary user may still create.
    pub free_inodes: u64,
    /// Id of the file system: paths with the same number share its space.
    pub device: u64,
}

/// Result of [`DiskFile::read_cached_at`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CachedRead {
    /// The buffer is filled.
    Hit,
    /// Only an ordinary read can fill the buffer, or tell why that is impossible.
    Miss,
    /// The kernel or the file system does not tell what it has cached.
    Unsupported,
}

/// Holds a lock until it is dropped.
pub trait DiskLock: Debug + Send + Sync {}

/// Operations on names. All block until they are done.
pub trait Disk: Debug + Send + Sync {
    /// Whether calls may wait for a device. If they do not, callers run disk work in place instead of on a
    /// separate thread, in the order of the requests.
    fn blocks(&self) -> bool;

    /// Opens a file.
    fn open(&self, path: &Path, access: Access) -> io::Result<Handle>;

    /// As [`Access::Create`], for a file whose large writes to preallocated space may bypass the page cache. These may
    /// extend it with zeros within that space. Other handles see them after [`DiskFile::finish_writes`] or a sync.
    fn create_direct(&self, path: &Path) -> io::Result<Handle> {
        self.open(path, Access::Create)
    }

    /// Returns the type of the entry at `path`, or `None` if there is none.
    fn look(&self, path: &Path) -> io::Result<Option<FileType>>;

    /// Renames a file and replaces any file at `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory in an existing one. Succeeds if the directory exists already.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Removes a directory with everything in it.
    fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns the names in a directory, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>>;

    /// Makes the names in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// Locks the file at `path` against other processes, and creates it if necessary. Fails with `WouldBlock`
    /// if another process has the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;

    /// Returns the space of the file system that holds `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;

    /// Returns whether the file system that holds `path` has a hard disk; `None` if that is unknown.
    fn is_rotational(&self, _path: &Path) -> Option<bool> {
        None
    }

    /// Returns whether dm-crypt encrypts all disks of the file system that holds `path`.
    fn is_encrypted(&self, _path: &Path) -> bool {
        false
    }

    /// Returns the most bytes that all files on the file system of `path` take after compression, also those that are not
    /// written back yet; `None` if it cannot compress, or does not tell.
    fn footprint(&self, _path: &Path) -> Option<u64> {
        None
    }

    /// Returns a number that only processes on this machine share, since its last start. Together with a `device`, it
    /// identifies a file system among those of all machines. `None` if it is unknown.
    fn machine(&self) -> Option<u64> {
        None
    }
}

/// An open file.
pub trait DiskFile: Debug + Send + Sync {
    /// Reads some bytes at `offset`; returns 0 at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;

    /// Fills `buffer` from `offset` on, if that needs no wait for the disk.
    fn read_cached_at(&self, _buffer: &mut [u8], _offset: u64) -> io::Result<CachedRead> {
        Ok(CachedRead::Unsupported)
    }

    /// Writes all of `bytes` at `offset`. After an error some of them may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// As [`DiskFile::write_at`]. The file may keep a reference to the bytes instead of a copy.
    fn write_shared_at(&self, bytes: &Bytes, offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)
    }

    /// Waits until other handles of the file see all writes so far. Does not make them durable.
    fn finish_writes(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns the size of the file in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Truncates the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Makes the content and the length of the file durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Makes the content and all metadata of the file durable.
    fn sync_all(&self) -> io::Result<()>;

    /// Makes the content durable and drops it from the cache, so that later reads return what the disk holds.
    /// An earlier process may have failed to write data that is still cached, and a sync would not report
    /// that error again.
    fn reread(&self) -> io::Result<()>;

    /// Allocates the blocks of a range, so that writing it needs no more space. Does not change the length; setting the
    /// length frees the blocks beyond it. Fails with `Unsupported` if the file system cannot do that.
    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()>;

    /// Whether the file system is copy-on-write, and so breaks the promises of [`DiskFile::preallocate`]: Btrfs frees
    /// no part of an extent while another part is in use, and ZFS reports success without allocating.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// Hint to start writing a range to the disk, so that the next sync does not find it all in memory. Does not wait.
    /// A `length` of 0 reaches to the end of the file.
    fn start_writeback(&self, offset: u64, length: u64);

    /// Hint to start reading a range into the cache. Does not wait for the bytes.
    fn start_read_ahead(&self, _offset: u64, _length: u64) {}

    /// Returns the operating system's file, if there is one.
    fn as_file(&self) -> Option<&File>;

    /// Fills `buffer` from `offset` on. Fails with `UnexpectedEof` if the file ends before.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let mut at = 0;
        while at < buffer.len() {
            match self.read_at(&mut buffer[at..], offset + at as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(read) => at += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Reads a whole file.
pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Access::Read)?;
    let mut bytes = vec![0; file.length()? as usize];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}

/// Replaces the file at `path` by one with the content `bytes`, atomically and durably. A crash may leave an
/// unfinished file at the same path with the suffix `.tmp`.
pub fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut fresh = path.as_os_str().to_owned();
    fresh.push(".tmp");
    let fresh = Path::new(&fresh);
    let file = disk.open(fresh, Access::Create)?;
    file.write_at(bytes, 0)?;
    file.sync_all()?;
    disk.rename(fresh, path)?;
    disk.sync_dir(parent(path))
}

/// Creates a directory and its missing parents, durably.
pub fn create_dirs(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    if disk.look(path)?.is_none()
        && let Some(above) = path.parent().filter(|above| !above.as_os_str().is_empty())
    {
        create_dirs(disk, above)?;
    }
    // Also for an existing directory: the process that created it may have stopped before the sync.
    disk.create_dir(path)?;
    match disk.sync_dir(parent(path)) {
        // A process that may use a directory need not have the right to read its parent.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        other => other,
    }
}

/// Returns the directory that contains the last name of a path.
fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => path,
    }
}

/// Reads a file from its start to its end.
#[derive(Debug)]
pub struct Reader {
    file: Handle,
    at: u64,
}

impl Reader {
    /// Returns a reader that starts at the first byte.
    pub fn new(file: Handle) -> Reader {
        Reader { file, at: 0 }
    }
}

impl io::Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}
