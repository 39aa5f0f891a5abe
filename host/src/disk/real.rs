//! The operating system's files.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::num::NonZero;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags, StatVfs, fadvise, fallocate, fstatfs, statvfs};
use rustix::io::{Errno, retry_on_intr};

use super::{Access, CachedRead, Disk, DiskFile, DiskLock, FileType, Handle, Space, direct};

/// Length of one advice to read ahead. Linux ignores what exceeds both `max_sectors_kb` and `read_ahead_kb` of the device.
const ADVICE_BYTES: u64 = 512 << 10;

/// The types of copy-on-write file systems in statfs(2).
const COPY_ON_WRITE: [u32; 2] = [
    super::footprint::BTRFS,
    0x2fc1_2fc1, // ZFS
];

/// The machine's own file systems.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

/// A lock on an open file, which the system releases however the process ends.
#[derive(Debug)]
struct FileLock {
    _file: File,
}

impl DiskLock for FileLock {}

impl Disk for RealDisk {
    fn blocks(&self) -> bool {
        true
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Handle> {
        let writes = access != Access::Read;
        let makes = access == Access::Create;
        let file = OpenOptions::new().read(true).write(writes).create(makes).truncate(makes).open(path)?;
        Ok(Arc::new(file))
    }

    fn create_direct(&self, path: &Path) -> io::Result<Handle> {
        OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path).map(direct::wrap)
    }

    fn look(&self, path: &Path) -> io::Result<Option<FileType>> {
        match fs::metadata(path) {
            Ok(meta) if meta.is_file() => Ok(Some(FileType::File { length: meta.len() })),
            Ok(_) => Ok(Some(FileType::Directory)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        match fs::create_dir(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
            other => other,
        }
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::remove_dir_all(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(FileLock { _file: file })),
            Err(TryLockError::WouldBlock) => {
                Err(io::Error::new(io::ErrorKind::WouldBlock, "another process uses this directory"))
            }
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let device = fs::metadata(path)?.dev();
        let out = statvfs(path)?;
        let (unit, total) = (out.f_frsize, usable_blocks(&out));
        Ok(Space {
            total: total * unit,
            available: out.f_bavail * unit,
            inodes: out.f_files,
            free_inodes: out.f_favail,
            device,
        })
    }

    fn is_rotational(&self, path: &Path) -> Option<bool> {
        super::rotational::of_path(path)
    }

    fn is_encrypted(&self, path: &Path) -> bool {
        super::dm_crypt::covers_path(path)
    }

    fn footprint(&self, path: &Path) -> Option<u64> {
        super::footprint::of_path(path)
    }

    fn machine(&self) -> Option<u64> {
        // A random UUID, which containers on one machine share.
        let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let digits: String = id.chars().filter(char::is_ascii_hexdigit).collect();
        u64::from_str_radix(digits.get(..16)?, 16).ok()
    }
}

/// Returns the blocks that an ordinary user can fill, as df(1) counts them: without those reserved for root or
/// withheld by a quota, with which an empty disk would look short of space.
fn usable_blocks(file_system: &StatVfs) -> u64 {
    let withheld = file_system.f_bfree.saturating_sub(file_system.f_bavail);
    file_system.f_blocks.saturating_sub(withheld)
}

impl DiskFile for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, offset)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<CachedRead> {
        let part = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
        // Through the C library, as the ordinary read, so that a preloaded library sees both.
        // SAFETY: the descriptor is open, and the part is the buffer.
        let read = unsafe { libc::preadv2(self.as_raw_fd(), &part, 1, offset as i64, libc::RWF_NOWAIT) };
        if let Ok(read) = usize::try_from(read) {
            return Ok(if read == buffer.len() { CachedRead::Hit } else { CachedRead::Miss });
        }

        Ok(match io::Error::last_os_error().raw_os_error() {
            // A filter of system calls answers with `EPERM`.
            Some(libc::EOPNOTSUPP | libc::ENOSYS | libc::EINVAL | libc::EPERM) => CachedRead::Unsupported,
            _ => CachedRead::Miss,
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    fn sync_all(&self) -> io::Result<()> {
        File::sync_all(self)
    }

    fn reread(&self) -> io::Result<()> {
        File::sync_all(self)?;
        Ok(fadvise(self, 0, None, Advice::DontNeed)?)
    }

    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        match retry_on_intr(|| fallocate(self, FallocateFlags::KEEP_SIZE, offset, length)) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Err(io::ErrorKind::Unsupported.into()),
            allocated => Ok(allocated?),
        }
    }

    fn is_copy_on_write(&self) -> bool {
        fstatfs(self).is_ok_and(|found| COPY_ON_WRITE.contains(&(found.f_type as u32)))
    }

    fn start_writeback(&self, offset: u64, length: u64) {
        // SAFETY: the descriptor is open, and no memory is passed. A sync follows, and reports any error.
        unsafe {
            libc::sync_file_range(
                self.as_raw_fd(),
                offset as i64,
                length as i64,
                libc::SYNC_FILE_RANGE_WRITE,
            );
        }
    }

    fn start_read_ahead(&self, offset: u64, length: u64) {
        for done in (0..length).step_by(ADVICE_BYTES as usize) {
            // A read follows, and reports any error.
            let _ =
                fadvise(self, offset + done, NonZero::new(ADVICE_BYTES.min(length - done)), Advice::WillNeed);
        }
    }

    fn as_file(&self) -> Option<&File> {
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_has_one_holder_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = RealDisk.lock(&path).unwrap();
        assert_eq!(RealDisk.lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        // A child of another test has a copy of the descriptor until its exec.
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
        while let Err(error) = RealDisk.lock(&path) {
            assert!(std::time::Instant::now() < deadline, "{error}");
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }

    #[test]
    fn a_cached_read_fills_the_whole_buffer_or_is_no_hit() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"cached", 0).unwrap();
        let mut buffer = [0; 4];
        let read = file.read_cached_at(&mut buffer, 2).unwrap();
        assert!(read == CachedRead::Unsupported || (read, &buffer) == (CachedRead::Hit, b"ched"), "{read:?}");
        assert_ne!(file.read_cached_at(&mut buffer, 3).unwrap(), CachedRead::Hit);
    }

    #[test]
    fn blocks_reserved_for_root_are_no_capacity() {
        let mut reserved = statvfs("/").unwrap();
        (reserved.f_blocks, reserved.f_bfree, reserved.f_bavail) = (100, 90, 30);
        assert_eq!(usable_blocks(&reserved), 40);
    }
}
