//! The memory of the replay log: a range of the ledger's file, so that every keeper holds it without knowing of it.

use std::fs::File;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{Ordering, compiler_fence};
use std::{env, io, ptr};

use cairn_engine::write_back::{ReplayLog, SharedMemory};
use memmap2::{MmapOptions, MmapRaw};
use nix::sys::resource::{Resource, getrlimit};

use crate::ledger::entries::{MOUNT, MountEntry};
use crate::ledger::{Ledger, RESERVED_AT, punch};

/// The reserved range of a ledger, mapped.
struct Mapping {
    file: File,
    /// Raw, because threads write to it concurrently, though never to the same bytes.
    memory: MmapRaw,
}

impl Mapping {
    fn address(&self, at: usize, length: usize) -> *mut u8 {
        assert!(at <= self.size() && length <= self.size() - at);
        self.memory.as_mut_ptr().wrapping_add(at)
    }
}

impl SharedMemory for Mapping {
    fn size(&self) -> usize {
        self.memory.len()
    }

    fn read(&self, at: usize, into: &mut [u8]) {
        // SAFETY: the range is mapped, and no reference points into it.
        unsafe { ptr::copy_nonoverlapping(self.address(at, into.len()), into.as_mut_ptr(), into.len()) };
    }

    fn write(&self, at: usize, bytes: &[u8]) {
        // SAFETY: the range is mapped, and no reference points into it.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), self.address(at, bytes.len()), bytes.len()) };
        // A kill sees the stores of a thread in program order, as a signal handler does.
        compiler_fence(Ordering::SeqCst);
    }

    fn release(&self, range: Range<usize>) {
        // Only the use of memory depends on it.
        let _ = punch(&self.file, RESERVED_AT + range.start as u64..RESERVED_AT + range.end as u64);
    }
}

/// Opens the log in the reserved range of a ledger.
pub(crate) fn open_log(ledger: &Ledger, bytes: u64) -> io::Result<Arc<ReplayLog>> {
    if bytes < ReplayLog::MIN_BYTES as u64 || !ledger.keep_reserved(bytes) {
        return Err(io::Error::other("its ledger has no room for the replay log"));
    }
    let file = File::from(ledger.file().try_clone_to_owned()?);
    // No access raises `SIGBUS`: the ledger never truncates its file within the range.
    let memory = MmapOptions::new().offset(RESERVED_AT).len(bytes as usize).map_raw(&file)?;
    Ok(ReplayLog::open(Arc::new(Mapping { file, memory })))
}

/// Returns the size of the log for this process; `None` if it has no keeper.
pub(crate) fn log_bytes() -> Option<u64> {
    // The limit applies to files in memory, too.
    let limit = getrlimit(Resource::RLIMIT_FSIZE).map_or(u64::MAX, |(soft, _)| soft);
    env::var_os("NOTIFY_SOCKET").map(|_| (ReplayLog::BYTES as u64).min(limit / 2))
}

/// Replaces the ledger's log by an empty one, or by none if no successor can follow a crash. Records `mount` with it.
pub(crate) fn new_log(ledger: &Ledger, mount: &mut MountEntry, bytes: Option<u64>) -> Option<Arc<ReplayLog>> {
    mount.replay_bytes = 0;
    ledger.put([MOUNT, 0, 0], &*mount);
    let bytes = bytes?;
    let log = ledger.reserve(bytes).and_then(|()| open_log(ledger, bytes)).inspect_err(|error| {
        tracing::warn!(%error, "no replay log: a crash of this process loses unsynced changes; raise `ulimit -f` and `-v`")
    });
    mount.replay_bytes = if log.is_ok() { bytes } else { 0 };
    ledger.put([MOUNT, 0, 0], &*mount);
    log.ok()
}
