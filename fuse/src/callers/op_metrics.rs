//! Metrics of a mount: every reply to the kernel, by operation, error and duration.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_host::trace::{self, RequestId};
use cairn_ops::metrics::{Labels, MetricsWriter, OpHistograms};

use crate::device::request::OP_NAMES;

/// Number of error numbers in Linux, counted from 0.
const MAX_ERRNO: usize = 134;

/// Counters of one mount, since it was mounted.
#[derive(Debug)]
pub(crate) struct OpMetrics {
    operations: OpHistograms,
    /// By operation and errno.
    errors: Box<[AtomicU64]>,
}

impl Default for OpMetrics {
    fn default() -> OpMetrics {
        let errors = (0..OP_NAMES.len() * MAX_ERRNO).map(|_| AtomicU64::new(0)).collect();
        OpMetrics { operations: OpHistograms::new(OP_NAMES), errors }
    }
}

impl OpMetrics {
    /// Counts a reply; `errno` is 0 for a success.
    pub(crate) fn answered(&self, operation: u32, errno: i32, took: Duration) {
        let operation = operation as usize;
        self.operations.record(operation, errno == 0, took);
        match OP_NAMES.get(operation) {
            // Not traced: `setlkw` waits for the owners of other locks.
            Some(&"setlkw") | None => {}
            Some(name) => trace::finished(RequestId::current(), name, took, errno != 0),
        }
        let errno = usize::try_from(errno).unwrap_or(0);
        if errno > 0
            && errno < MAX_ERRNO
            && operation < OP_NAMES.len()
            && let Some(count) = self.errors.get(operation * MAX_ERRNO + errno)
        {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of replies.
    pub(crate) fn count(&self) -> u64 {
        self.operations.totals().0
    }

    /// Writes all metrics.
    pub(crate) fn write(&self, page: &mut MetricsWriter<'_>) {
        self.operations.write(
            page,
            "cairn_mount_operation_duration_seconds",
            "From the kernel's request to its answer",
        );
        page.counters("cairn_mount_errors", "Answers that were errors, by number", self.errors());
    }

    fn errors(&self) -> Vec<(Labels, u64)> {
        let seen = self.errors.iter().map(|count| count.load(Ordering::Relaxed)).enumerate();
        let labels = |index: usize| {
            vec![
                ("operation", OP_NAMES[index / MAX_ERRNO].to_owned()),
                ("errno", errno_name((index % MAX_ERRNO) as i32)),
            ]
        };
        seen.filter(|(_, count)| *count > 0).map(|(index, count)| (labels(index), count)).collect()
    }
}

/// `ENOENT` and the like.
fn errno_name(number: i32) -> String {
    format!("{:?}", nix::errno::Errno::from_raw(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_counted_by_operation_and_error() {
        let op_metrics = OpMetrics::default();
        op_metrics.answered(1, 0, Duration::ZERO);
        op_metrics.answered(1, libc::ENOENT, Duration::ZERO);
        op_metrics.answered(47, libc::EXDEV, Duration::ZERO);
        // Numbers that only a newer kernel might send.
        op_metrics.answered(4096, 7, Duration::ZERO);
        op_metrics.answered(1, 9999, Duration::ZERO);
        op_metrics.answered(1, -1, Duration::ZERO);
        let errors = op_metrics.errors();
        let named = |operation: &str, errno: &str| {
            vec![("operation", operation.to_owned()), ("errno", errno.to_owned())]
        };
        assert_eq!(errors, [(named("lookup", "ENOENT"), 1), (named("copy_file_range", "EXDEV"), 1)]);
    }
}
