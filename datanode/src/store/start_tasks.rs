//! Work on the data directories at the start: on all at the same time, and without waiting for a disk that hangs.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::Builder;
use std::time::Duration;

use cairn_host::disk::SharedDisk;
use cairn_proto::{ErrorCode, Result};

use super::hang_detector::{HangDetector, WatchedDisk};

/// Interval of the checks for a hang.
const TICK: Duration = Duration::from_secs(1);

/// The disk of one directory, with what tracks its requests.
#[derive(Clone)]
pub(super) struct TrackedDisk {
    pub disk: SharedDisk,
    pub hang_detector: Arc<HangDetector>,
}

/// Work that has begun.
pub(super) struct StartTask<T> {
    hang_detector: Arc<HangDetector>,
    result: Receiver<Result<T>>,
}

impl TrackedDisk {
    pub fn new(disk: &SharedDisk) -> TrackedDisk {
        let hang_detector = Arc::new(HangDetector::default());
        TrackedDisk { disk: Arc::new(WatchedDisk::new(disk.clone(), hang_detector.clone())), hang_detector }
    }

    /// Begins `work` in a thread of its own, or does it at once if the disk does not block.
    pub fn begin<T: Send + 'static>(
        &self,
        work: impl FnOnce(TrackedDisk) -> Result<T> + Send + 'static,
    ) -> StartTask<T> {
        let ((done, result), tracked) = (mpsc::channel(), self.clone());
        // The start may have gone on without the result.
        let run = move || drop(done.send(work(tracked)));
        if self.disk.blocks() {
            // Without a thread, the sender is dropped, which the receiver notices.
            let _ = Builder::new().name("open directory".into()).spawn(run);
        } else {
            run();
        }
        StartTask { hang_detector: self.hang_detector.clone(), result }
    }
}

impl<T> StartTask<T> {
    /// Waits for the result, however long the work takes, unless the disk of the directory `path` hangs.
    pub fn finish(self, path: &Path) -> Result<T> {
        self.finish_by(TICK, path)
    }

    fn finish_by(self, tick: Duration, path: &Path) -> Result<T> {
        let path = path.display();
        loop {
            match self.result.recv_timeout(tick) {
                Ok(result) => return result,
                Err(RecvTimeoutError::Disconnected) => {
                    let detail = format!("data directory {path} cannot be opened: its thread failed");
                    return Err(ErrorCode::Unavailable.because(detail));
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            if let Some(request) = self.hang_detector.check() {
                let detail = format!("data directory {path}: the disk does not answer: {request}");
                return Err(ErrorCode::DiskFailed.because(detail));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_host::disk;

    use super::*;

    #[test]
    fn a_disk_that_hangs_is_given_up() {
        let (_never, answer) = mpsc::channel::<()>();
        let task = TrackedDisk::new(&disk::real()).begin(move |tracked| {
            let _request = tracked.hang_detector.begin("read");
            Ok(answer.recv().is_ok())
        });
        let error = task.finish_by(Duration::from_millis(1), Path::new("/disk2")).unwrap_err();
        assert!(
            error.code == ErrorCode::DiskFailed && error.detail.contains("does not answer: read"),
            "{error}"
        );
    }
}
