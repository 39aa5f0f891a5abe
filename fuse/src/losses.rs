//! After a loss of acknowledged writes, programs get errors, and not the older bytes.
//!
//! One error is not enough: a server goes on, and builds on what it takes to be in the file. So, whatever the cause, the
//! descriptors of the file fail until they are closed. Until then it cannot be opened either: programs that share a file
//! share what they know of it, and the kernel would show the pages that a new descriptor reads to the old ones.
//!
//! A crash also ends all other descriptors, and bars files for longer ([`crate::succession::bars`]).

use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result};

use crate::credentials::Caller;
use crate::handles::{DirectoryHandle, FileHandle};
use crate::mount_state::MountState;

/// Time for which a refusal waits: the kernel reports the last close of a file after `close` has returned.
const RELEASE_WAIT: Duration = Duration::from_millis(100);

fn revoked() -> Error {
    ErrorCode::Io.because(
        "descriptor revoked: a crash of the mount's process may have lost changes; restart the program",
    )
}

impl FileHandle {
    /// Fails for good once the file has lost writes, or a crash has lost anything.
    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.entry.get().is_revoked {
            return Err(revoked());
        }
        self.file.loss_since_open().map_or(Ok(()), Err)
    }

    /// Whether the file has lost writes since the open.
    pub(crate) fn has_lost_writes(&self) -> bool {
        self.file.loss_since_open().is_some()
    }
}

impl DirectoryHandle {
    /// Fails for good once a crash has lost anything.
    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.entry.get().is_revoked { Err(revoked()) } else { Ok(()) }
    }
}

impl MountState {
    /// Whether a handle is open that has seen the file lose writes.
    pub(crate) fn is_open_with_loss(&self, inode: u64) -> bool {
        // The client's own descriptor is as old as the oldest handle, which saves the search for all other files.
        self.cluster.opened(inode).is_some_and(|file| file.loss_since_open().is_some())
            && self.files.any(|handle| handle.file.inode() == inode && handle.has_lost_writes())
    }

    /// Fails if the caller must not see or change what is left of a file.
    pub(crate) async fn check_not_barred(&self, caller: Caller, inode: u64) -> Result<()> {
        let check = || match self.is_open_with_loss(inode) {
            true => Err(ErrorCode::Io
                .because("file refused: writes to it may be lost; close it in all programs first")),
            false => self.bars.check(inode, caller.pid),
        };
        if check().is_ok() {
            return Ok(());
        }
        tokio::time::sleep(RELEASE_WAIT).await;
        self.lift_bars();
        check()
    }
}
