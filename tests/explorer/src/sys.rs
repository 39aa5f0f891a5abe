//! The system calls that the standard library lacks.

use std::ffi::CString;
use std::fs::File;
use std::io::{Error, Result};
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::null_mut;

use libc::c_int;

use crate::call::Lock;

/// Alignment of direct I/O, and the unit in which mappings are read.
pub const PAGE_BYTES: usize = 4096;
/// Maximum size of one transfer; a pipe holds as much.
pub const TRANSFER_BYTES: usize = 64 << 10;

pub fn check<T: TryInto<usize>>(result: T) -> Result<usize> {
    result.try_into().map_err(|_| Error::last_os_error())
}

fn text(path: impl AsRef<Path>) -> CString {
    CString::new(path.as_ref().as_os_str().as_bytes()).unwrap_or_default()
}

fn owned(fd: c_int) -> Result<File> {
    // SAFETY: the caller has just got the descriptor from the kernel.
    check(fd).map(|_| unsafe { File::from_raw_fd(fd) })
}

/// Gives this thread an empty table of descriptors and a working directory of its own. It then owns locks as a
/// process does, and no child of another thread inherits its files, which would flush them.
pub fn isolate_thread() -> Result<()> {
    // SAFETY: only this thread's copies are closed, and it has not used any.
    unsafe {
        check(libc::unshare(libc::CLONE_FS | libc::CLONE_FILES))?;
        check(libc::syscall(libc::SYS_close_range, 3, u32::MAX, 0))?;
        libc::umask(0o022);
    }
    Ok(())
}

pub fn signal(pid: u32, signal: c_int) {
    // SAFETY: takes no pointer.
    unsafe { libc::kill(pid as i32, signal) };
}

pub fn open(path: &Path, flags: c_int) -> Result<File> {
    // SAFETY: the string outlives the call.
    owned(unsafe { libc::open(text(path).as_ptr(), flags | libc::O_CLOEXEC, 0o644) })
}

/// Closes a file; dropping it would hide the error.
pub fn close(file: File) -> Result<()> {
    // SAFETY: the descriptor is owned.
    check(unsafe { libc::close(file.into_raw_fd()) }).map(drop)
}

pub fn memory_file() -> Result<File> {
    // SAFETY: the name is a constant.
    owned(unsafe { libc::memfd_create(c"explorer".as_ptr(), libc::MFD_CLOEXEC) })
}

// The standard library asks for the time of birth, too, which can make the kernel bypass its cache.
pub fn lstat(path: &Path) -> Result<libc::stat> {
    // SAFETY: zeros are a valid `stat`, and both arguments outlive the call.
    unsafe {
        let mut stat = std::mem::zeroed();
        check(libc::lstat(text(path).as_ptr(), &mut stat)).map(|_| stat)
    }
}

pub fn fstat(file: &File) -> Result<libc::stat> {
    // SAFETY: zeros are a valid `stat`, which outlives the call.
    unsafe {
        let mut stat = std::mem::zeroed();
        check(libc::fstat(file.as_raw_fd(), &mut stat)).map(|_| stat)
    }
}

pub fn rename(from: &Path, to: &Path, flags: u32) -> Result<()> {
    let (from, to, here) = (text(from), text(to), libc::AT_FDCWD);
    // SAFETY: the strings outlive the call.
    check(unsafe { libc::syscall(libc::SYS_renameat2, here, from.as_ptr(), here, to.as_ptr(), flags) })
        .map(drop)
}

pub fn truncate(path: &Path, size: u64) -> Result<()> {
    // SAFETY: the string outlives the call.
    check(unsafe { libc::truncate(text(path).as_ptr(), size as i64) }).map(drop)
}

pub fn set_times(path: &Path, seconds: i64) -> Result<()> {
    let times = [libc::timeval { tv_sec: seconds, tv_usec: 0 }; 2];
    // SAFETY: both arguments outlive the call.
    check(unsafe { libc::utimes(text(path).as_ptr(), times.as_ptr()) }).map(drop)
}

pub fn set_xattr(path: &Path, name: &str, value: &[u8]) -> Result<()> {
    let (path, name) = (text(path), text(name));
    // SAFETY: the length is that of the value.
    check(unsafe { libc::setxattr(path.as_ptr(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) })
        .map(drop)
}

pub fn remove_xattr(path: &Path, name: &str) -> Result<()> {
    // SAFETY: the strings outlive the call.
    check(unsafe { libc::removexattr(text(path).as_ptr(), text(name).as_ptr()) }).map(drop)
}

/// Returns the names and values of the attributes `user.*`, in the order of the names.
pub fn xattrs(path: &Path) -> Result<Vec<(String, Vec<u8>)>> {
    let (path, mut buffer) = (text(path), [0u8; PAGE_BYTES]);
    // SAFETY: the length is that of the buffer.
    let length = check(unsafe { libc::listxattr(path.as_ptr(), buffer.as_mut_ptr().cast(), PAGE_BYTES) })?;
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let mut all = Vec::new();
    for name in names.split('\0').filter(|name| name.starts_with("user.")) {
        let value = buffer.as_mut_ptr().cast();
        // SAFETY: as above.
        let length = check(unsafe { libc::getxattr(path.as_ptr(), text(name).as_ptr(), value, PAGE_BYTES) })?;
        all.push((name.to_owned(), buffer[..length].to_vec()));
    }
    all.sort();
    Ok(all)
}

pub fn punch(file: &File, offset: u64, length: u64) -> Result<()> {
    let mode = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE;
    // SAFETY: takes no pointer.
    check(unsafe { libc::fallocate(file.as_raw_fd(), mode, offset as i64, length as i64) }).map(drop)
}

/// What to do with a lock.
#[derive(Clone, Copy, PartialEq)]
pub enum Locking {
    Wait,
    Try,
    Release,
}

pub fn lock(file: &File, lock: &Lock, locking: Locking) -> Result<()> {
    let flock = |mode| {
        let operation = match locking {
            Locking::Wait => mode,
            Locking::Try => mode | libc::LOCK_NB,
            Locking::Release => libc::LOCK_UN,
        };
        // SAFETY: takes no pointer.
        unsafe { libc::flock(file.as_raw_fd(), operation) }
    };
    let fcntl = |waiting: c_int, trying: c_int| {
        let l_type = if locking == Locking::Release { libc::F_UNLCK } else { libc::F_WRLCK } as i16;
        let range = libc::flock { l_type, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };
        // SAFETY: the range outlives the call.
        unsafe {
            libc::fcntl(file.as_raw_fd(), if locking == Locking::Wait { waiting } else { trying }, &range)
        }
    };
    let result = match lock {
        Lock::Flock => flock(libc::LOCK_EX),
        Lock::Shared => flock(libc::LOCK_SH),
        Lock::Posix => fcntl(libc::F_SETLKW, libc::F_SETLK),
        Lock::Ofd => fcntl(libc::F_OFD_SETLKW, libc::F_OFD_SETLK),
    };
    check(result).map(drop)
}

// Each of these three copies some bytes from `offset` of one file to the position of another, and returns how many.

pub fn sendfile(from: &File, mut offset: i64, to: &File) -> Result<usize> {
    // SAFETY: the offset outlives the call.
    check(unsafe { libc::sendfile(to.as_raw_fd(), from.as_raw_fd(), &mut offset, TRANSFER_BYTES) })
}

pub fn copy_file_range(from: &File, mut offset: i64, to: &File) -> Result<usize> {
    let (from, to) = (from.as_raw_fd(), to.as_raw_fd());
    // SAFETY: the offset outlives the call.
    check(unsafe { libc::copy_file_range(from, &mut offset, to, null_mut(), 1 << 30, 0) })
}

pub fn splice(from: &File, mut offset: i64, to: &File) -> Result<usize> {
    let (reader, writer) = std::io::pipe()?;
    // SAFETY: the offset is null, or outlives the call.
    let splice =
        |from, offset, to, length| check(unsafe { libc::splice(from, offset, to, null_mut(), length, 0) });
    let length = splice(from.as_raw_fd(), &raw mut offset, writer.as_raw_fd(), TRANSFER_BYTES)?;
    let mut left = length;
    while left > 0 {
        left -= splice(reader.as_raw_fd(), null_mut(), to.as_raw_fd(), left)?;
    }
    Ok(length)
}

/// Returns `length` bytes of `buffer` that are aligned for direct I/O.
pub fn aligned(buffer: &mut Vec<u8>, length: usize) -> &mut [u8] {
    *buffer = vec![0; length + PAGE_BYTES];
    let start = buffer.as_ptr().align_offset(PAGE_BYTES);
    &mut buffer[start..start + length]
}

/// A context for the kernel's asynchronous I/O.
pub struct Aio(libc::c_ulong);

/// The kernel's `iocb`, on a little-endian machine.
#[repr(C)]
#[derive(Default)]
struct AioRequest {
    unused: [u64; 2],
    opcode: u16,
    priority: i16,
    fd: u32,
    buffer: u64,
    length: u64,
    offset: u64,
    reserved: [u64; 2],
}

impl Aio {
    pub fn new() -> Result<Aio> {
        let mut context: libc::c_ulong = 0;
        // SAFETY: the context outlives the call.
        check(unsafe { libc::syscall(libc::SYS_io_setup, 1, &mut context) }).map(|_| Aio(context))
    }

    /// Submits a write, and waits for its result.
    pub fn write(&self, file: &File, bytes: &[u8], offset: u64) -> Result<usize> {
        const PWRITE: u16 = 1;
        let (fd, buffer, length) = (file.as_raw_fd() as u32, bytes.as_ptr() as u64, bytes.len() as u64);
        let request = AioRequest { opcode: PWRITE, fd, buffer, length, offset, ..Default::default() };
        let mut event = [0i64; 4];
        // SAFETY: the request and the bytes outlive the write, and the event has the size of an `io_event`.
        unsafe {
            check(libc::syscall(libc::SYS_io_submit, self.0, 1i64, [&raw const request].as_ptr()))?;
            let forever = null_mut::<libc::timespec>();
            while let Err(error) =
                check(libc::syscall(libc::SYS_io_getevents, self.0, 1i64, 1i64, &mut event, forever))
            {
                assert_eq!(error.raw_os_error(), Some(libc::EINTR), "the kernel may still use the bytes");
            }
        }
        let [_, _, result, _] = event;
        usize::try_from(result).map_err(|_| Error::from_raw_os_error(-result as i32))
    }
}

impl Drop for Aio {
    fn drop(&mut self) {
        // SAFETY: takes no pointer.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}
