//! Shared memory whose process can be killed in the middle of any write.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::write_back::SharedMemory;

type Kill = Box<dyn FnOnce(Vec<u8>) + Send>;

pub(crate) struct Memory {
    bytes: Mutex<Vec<u8>>,
    kill: Mutex<Option<(usize, Kill)>>,
}

impl Memory {
    pub(crate) fn with(bytes: Vec<u8>) -> Arc<Memory> {
        Arc::new(Memory { bytes: Mutex::new(bytes), kill: Mutex::default() })
    }

    pub(crate) fn bytes(&self) -> Vec<u8> {
        self.bytes.lock().clone()
    }

    /// Calls `kill` with the content when so many writes and half of the next one are done.
    pub(crate) fn kill_after(&self, writes: usize, kill: impl FnOnce(Vec<u8>) + Send + 'static) {
        *self.kill.lock() = Some((writes, Box::new(kill)));
    }
}

impl SharedMemory for Memory {
    fn size(&self) -> usize {
        self.bytes.lock().len()
    }

    fn read(&self, at: usize, into: &mut [u8]) {
        into.copy_from_slice(&self.bytes.lock()[at..at + into.len()]);
    }

    fn write(&self, at: usize, bytes: &[u8]) {
        let planned = self.kill.lock().take();
        match planned {
            Some((0, kill)) => {
                self.write(at, &bytes[..bytes.len() / 2]);
                kill(self.bytes());
            }
            later => *self.kill.lock() = later.map(|(writes, kill)| (writes - 1, kill)),
        }
        self.bytes.lock()[at..at + bytes.len()].copy_from_slice(bytes);
    }

    fn release(&self, range: Range<usize>) {
        self.bytes.lock()[range].fill(0);
    }
}
