//! A draft on this machine.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;

use cairn_cli::path_error::PathError;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use super::{Lasting, PRIVATE, Writer, outlasts};
use crate::Side;
use crate::local::{self, Replacement};

const NO_LINK_OR_PIPE: i32 = libc::O_NOFOLLOW | libc::O_NONBLOCK;

pub struct LocalDraft {
    name: Replacement,
    pub file: Arc<File>,
    /// The bytes that an earlier run has written. A local file grows only after its data is written.
    pub offset: u64,
    is_locked: bool,
}

impl LocalDraft {
    /// Creates a draft of `to` that is removed unless it is published.
    pub fn create(to: &Side, mode: u32, locks: bool) -> io::Result<LocalDraft> {
        let (name, file) = Replacement::create(super::beside(to).path(), mode | PRIVATE)?;
        // Not every file system has locks.
        let is_locked = locks && flock(&file, FlockOperation::NonBlockingLockExclusive).is_ok();
        Ok(LocalDraft { name, file: Arc::new(file), offset: 0, is_locked })
    }

    /// Continues or creates a lasting draft. `None`: it cannot be had; another process may be writing it.
    pub fn resume(lasting: &Lasting) -> Option<LocalDraft> {
        let (path, mut options) = (lasting.place.path(), OpenOptions::new());
        let file = options
            .write(true)
            .create(true)
            .mode(lasting.mode)
            .custom_flags(NO_LINK_OR_PIPE)
            .open(path)
            .ok()?;
        let locked = flock(&file, FlockOperation::NonBlockingLockExclusive);
        // The last holder of the lock may have published the file.
        if locked == Err(Errno::WOULDBLOCK) || !has_name(&file, path).ok()? {
            return None;
        }
        let found = local::plain(&file.metadata().ok()?);
        if locked.is_err() || !lasting.may_be(&found) {
            let _ = std::fs::remove_file(path);
            return None;
        }
        Some(LocalDraft {
            name: Replacement::lasting(path),
            file: Arc::new(file),
            offset: found.attr.size,
            is_locked: true,
        })
    }

    /// Gives the draft its final name.
    pub fn publish(self, to: &Path, overwrite: bool) -> io::Result<()> {
        let LocalDraft { mut name, file, is_locked, .. } = self;
        if is_locked && !has_name(&file, name.path())? {
            name.set_lasting(true);
            return Err(io::ErrorKind::NotFound.into());
        }
        name.set_lasting(false);
        // A network file system reports failed writes when a descriptor is closed.
        nix::unistd::close(file.try_clone()?)?;
        // A program cannot be run while it is open for writing.
        let _lock = is_locked.then_some(file);
        name.publish(to, overwrite)
    }

    /// Ends the work on the draft after an error.
    pub fn give_up(mut self, error: &PathError) {
        // After a failed write, its size proves nothing.
        if !outlasts(error) || matches!(error, PathError::Local(..)) {
            self.name.set_lasting(false);
        }
    }
}

fn has_name(file: &File, path: &Path) -> io::Result<bool> {
    Ok(local::plain(&file.metadata()?).id() == local::plain(&path.symlink_metadata()?).id())
}

pub(super) fn writer_of(draft: &Path) -> Writer {
    match OpenOptions::new().read(true).custom_flags(NO_LINK_OR_PIPE).open(draft) {
        Ok(file) if flock(&file, FlockOperation::NonBlockingLockShared) != Err(Errno::WOULDBLOCK) => {
            Writer::Unknown
        }
        _ => Writer::Live,
    }
}
