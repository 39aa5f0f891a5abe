//! How a file has been written lately, and what that earns it: lanes of its own, or a delegation.

use super::write_run::WriteRun;
use crate::data_path::write::OwnLanes;

#[derive(Default)]
pub(crate) struct WritePattern {
    pub(crate) own_lanes: Option<OwnLanes>,
    pub(crate) write_run: WriteRun,
    sequential_bytes: u64,
    last_end: u64,
}

impl WritePattern {
    /// Notes a buffered write. Returns whether it continues the last one.
    pub(crate) fn note_write(&mut self, at: u64, length: u64) -> bool {
        debug_assert!(length > 0, "an empty write is not buffered");
        let is_sequential = std::mem::replace(&mut self.last_end, at + length) == at;
        if is_sequential {
            self.sequential_bytes += length;
        } else {
            self.sequential_bytes = 0;
            self.own_lanes = None;
        }
        is_sequential
    }

    /// Returns the bytes of the latest writes that each have continued the one before.
    pub(crate) fn sequential_bytes(&self) -> u64 {
        self.sequential_bytes
    }

    /// Notes a flush or a close.
    pub(crate) fn note_flush(&mut self) {
        self.own_lanes = None;
        self.write_run = WriteRun::default();
    }
}
