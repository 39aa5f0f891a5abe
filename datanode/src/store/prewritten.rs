//! Space in the files of an open chunk that is filled with zeros before it is needed.
//!
//! After an append that makes a file longer, a sync also writes the file's metadata, through the journal of the file
//! system. That takes longer than a few kilobytes of data, and sometimes ten times as long. Programs that sync each
//! small write, such as databases, wait for every one of these syncs. So for them, both files are made longer in large
//! steps, and the appends between two steps only overwrite zeros.

use cairn_host::disk::DiskFile;
use cairn_proto::Result;

use super::directory::Directory;

/// Maximum number of bytes between two syncs that count as a small write.
const SMALL_WRITE: u64 = 64 << 10;
/// Number of small writes, each followed by a sync, after which more are expected.
const SMALL_WRITES: u32 = 4;
/// Number of zeros written at a time to the data file.
const DATA_STEP: u64 = 1 << 20;
/// Minimum number of zeros written at a time to the checksum file. The steps grow with it, up to those of the data file.
const LOG_STEP: u64 = 64 << 10;

static ZEROS: [u8; DATA_STEP as usize] = [0; DATA_STEP as usize];

/// The zeros that were written ahead of an open chunk's appends.
#[derive(Debug, Default)]
pub(super) struct Prewritten {
    /// Number of small writes in a row that were followed by a sync.
    small_writes: u32,
    /// Offset in the data file up to which zeros were written.
    data_end: u64,
    /// The same for the checksum file.
    log_end: u64,
    /// Number of zeros in the last step of the checksum file.
    log_step: u64,
}

impl Prewritten {
    /// Records a sync of so many new bytes.
    pub fn note_sync(&mut self, bytes: u64) {
        self.small_writes = if bytes <= SMALL_WRITE { self.small_writes.saturating_add(1) } else { 0 };
    }

    /// Whether more small synced writes are expected.
    pub fn expects_small_writes(&self) -> bool {
        self.small_writes >= SMALL_WRITES
    }

    /// Records that the checksum file is a new one, without zeros.
    pub fn note_new_log(&mut self) {
        self.log_end = 0;
    }

    /// Writes zeros behind the data, up to `allocated` at most, and behind the log, if small synced writes are expected
    /// and the earlier zeros are used up. `data` is `None` if the next sync leaves that file out.
    pub fn extend(
        &mut self,
        dir: &Directory,
        data: Option<(&dyn DiskFile, u64, u64)>,
        (log, log_end): (&dyn DiskFile, u64),
    ) -> Result<()> {
        if !self.expects_small_writes() {
            return Ok(());
        }
        if let Some((data, data_end, allocated)) = data
            && data_end >= self.data_end
        {
            let step = allocated.saturating_sub(data_end).min(DATA_STEP);
            dir.write_at(data, &ZEROS[..step as usize], data_end)?;
            self.data_end = data_end + step;
        }
        if log_end >= self.log_end {
            self.log_step = log_end.max(self.log_step).clamp(LOG_STEP, DATA_STEP);
            dir.write_at(log, &ZEROS[..self.log_step as usize], log_end)?;
            self.log_end = log_end + self.log_step;
        }
        Ok(())
    }
}
