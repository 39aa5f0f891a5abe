//! What a loss of acknowledged changes means for a call, and for the descriptors of its file. The client's [`verdict`] decides.

use cairn_engine::write_back::{Call, Loss, Verdict, verdict};
use cairn_proto::{Error, ErrorCode, Result};

use crate::handles::{DirectoryHandle, FileHandle};

/// The extended attribute that a user sets to accept the loss of a file, or, on the mount point, all losses.
pub(crate) const ACCEPT_LOSS: &str = "user.cairn.accept_loss";

fn revoked() -> Error {
    ErrorCode::Io.because(
        "descriptor revoked: a crash of the mount's process may have lost changes; restart the program",
    )
}

/// Fails if a loss forbids the call. Returns the loss if the call ends it.
pub(crate) fn judge(loss: Option<Loss>, call: Call, is_open: impl FnOnce() -> bool) -> Result<Option<Loss>> {
    let Some(loss) = loss else { return Ok(None) };
    match verdict(loss.cause, call, is_open()) {
        Verdict::Works => Ok(None),
        Verdict::Clears => Ok(Some(loss)),
        Verdict::FailsWithCause => Err(loss.error),
        Verdict::Fails => Err(ErrorCode::Io.because(format!(
            "file refused: acknowledged changes are lost ({}); stop the programs that use it, then replace it, or run \
             `setfattr -n {ACCEPT_LOSS}` on it or on the mount point",
            loss.error
        ))),
    }
}

impl FileHandle {
    /// Fails for good once the file has lost writes, or a crash has lost anything.
    pub(crate) fn check_usable(&self) -> Result<()> {
        self.check(Call::Use).map(drop)
    }

    /// Fails the `close` of a writer. The kernel reports refused pages to one `close` only, which may be that of a copy.
    pub(crate) fn check_close(&self) -> Result<()> {
        if self.writable { self.check(Call::Close).map(drop) } else { Ok(()) }
    }

    pub(crate) fn check(&self, call: Call) -> Result<Option<Loss>> {
        if self.entry.get().is_revoked {
            return Err(revoked());
        }
        judge(self.file.loss(), call, || true)
    }

    /// Returns the cause, if the file's descriptors fail.
    pub(crate) fn lost_writes(&self) -> Option<Error> {
        judge(self.file.loss(), Call::Use, || true).err()
    }
}

impl DirectoryHandle {
    /// Fails for good once a crash has lost anything.
    pub(crate) fn check_usable(&self) -> Result<()> {
        if self.entry.get().is_revoked { Err(revoked()) } else { Ok(()) }
    }

    /// Executes an `fsync`.
    pub(crate) async fn sync(&self) -> Result<()> {
        let synced = self.names.sync().await.and(self.check_usable());
        self.entry.update(|entry| entry.has_lost_names = self.names.has_lost_changes());
        synced
    }
}
