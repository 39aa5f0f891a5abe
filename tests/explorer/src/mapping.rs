//! Shared mappings that do not obstruct the start of a crashed mount's successor.
//!
//! The keepers are threads of this process. Their `fork` waits for page faults and `munmap`, and `exec` writes back the
//! mappings that the child has inherited. All of these can wait for the mount, and so for that very successor.

use std::fs::File;
use std::io::{Error, Result};
use std::os::fd::AsRawFd;
use std::ptr::null_mut;
use std::sync::{RwLock, RwLockWriteGuard};

use libc::c_int;

use crate::sys::{PAGE_BYTES, check, memory_file};

/// Held for reading by calls that can lock the address space while they wait for a mount.
static ADDRESS_SPACE: RwLock<()> = RwLock::new(());

/// Holds back page faults, `mmap` and `munmap` of all mappings, but not `msync`. `None`: one is under way.
pub fn try_suspend() -> Option<RwLockWriteGuard<'static, ()>> {
    ADDRESS_SPACE.try_write().ok()
}

/// A shared mapping from the start of a file. Only the kernel touches its memory, so that a page that the file
/// lacks is an error, and no `SIGBUS`.
pub struct Mapping {
    address: *mut libc::c_void,
    length: usize,
}

impl Mapping {
    pub fn new(file: &File, length: usize, protection: c_int) -> Result<Mapping> {
        let _guard = ADDRESS_SPACE.read();
        // SAFETY: the kernel chooses a free address.
        let address =
            unsafe { libc::mmap(null_mut(), length, protection, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if address == libc::MAP_FAILED {
            return Err(Error::last_os_error());
        }
        // SAFETY: the range is the mapping.
        check(unsafe { libc::madvise(address, length, libc::MADV_DONTFORK) }).expect("a mapping of a file");
        Ok(Mapping { address, length })
    }

    /// Returns the pages up to the first one that cannot be read.
    pub fn load(&self) -> Result<Vec<u8>> {
        let _guard = ADDRESS_SPACE.read();
        let (mut reader, writer) = std::io::pipe()?;
        let (mut bytes, mut page) = (Vec::new(), [0; PAGE_BYTES]);
        while bytes.len() + PAGE_BYTES <= self.length {
            // SAFETY: the page is in the mapping.
            let written =
                unsafe { libc::write(writer.as_raw_fd(), self.address.add(bytes.len()), PAGE_BYTES) };
            match check(written) {
                Err(error) if error.raw_os_error() == Some(libc::EFAULT) => break,
                written => std::io::Read::read_exact(&mut reader, &mut page[..written?])?,
            }
            bytes.extend_from_slice(&page);
        }
        Ok(bytes)
    }

    /// Stores bytes at the end of the mapping, and syncs them.
    pub fn store(&self, bytes: &[u8]) -> Result<usize> {
        let offset = self.length.checked_sub(bytes.len()).expect("the bytes fit into the mapping");
        let mut source = memory_file()?;
        std::io::Write::write_all(&mut source, bytes)?;
        let guard = ADDRESS_SPACE.read();
        // SAFETY: the range is in the mapping.
        let stored =
            check(unsafe { libc::pread(source.as_raw_fd(), self.address.add(offset), bytes.len(), 0) })?;
        drop(guard);
        // SAFETY: the range is the mapping.
        check(unsafe { libc::msync(self.address, self.length, libc::MS_SYNC) }).map(|_| stored)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        let _guard = ADDRESS_SPACE.read();
        // SAFETY: nothing refers to the memory.
        unsafe { libc::munmap(self.address, self.length) };
    }
}
