//! The kernel's request timeout: the time without a reply after which it ends a mount.
//!
//! Since Linux 6.15 an administrator can set it (`fs.fuse.default_request_timeout`,
//! `fs.fuse.max_request_timeout`). The kernel makes no exception for requests that wait for a lock. The
//! default applies to servers that request no timeout, so a mount requests the longest one possible. Where
//! that is short, each request is answered in time, with an error if need be.

use std::fs;
use std::time::Duration;

use cairn_proto::units;

/// Shortest timeout of the kernel, in seconds, to which it raises shorter ones, and interval of its checks.
const MIN_KERNEL_TIMEOUT: u64 = 15;
/// Margin between the last reply and the kernel's timeout: the timeout divided by the first number, and at
/// least the second number of seconds.
const MARGIN: (u64, u64) = (5, 3);

/// Returns the longest time that a request of a mount on this machine may take, or `None` if there is no limit.
pub fn max_request_duration() -> Option<Duration> {
    RequestTimeout::of_this_kernel().max_duration()
}

/// Time without a reply after which the kernel ends this mount, in seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RequestTimeout(Option<u16>);

impl RequestTimeout {
    /// Returns the timeout that results from this kernel's settings.
    pub(crate) fn of_this_kernel() -> RequestTimeout {
        let setting = |name| {
            let text = fs::read_to_string(format!("/proc/sys/fs/fuse/{name}_request_timeout"));
            text.ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
        };
        RequestTimeout::of(setting("default"), setting("max"))
    }

    /// Returns the timeout that results from these settings in seconds; 0 stands for no timeout.
    fn of(default: u64, max: u64) -> RequestTimeout {
        let longest = u64::from(u16::MAX);
        RequestTimeout(match (default, max) {
            (0, 0) => None,
            (_, 0) => Some(u16::MAX),
            (_, max) => u16::try_from(max.clamp(MIN_KERNEL_TIMEOUT, longest)).ok(),
        })
    }

    /// Returns the longest timeout that the kernel allows, if a shorter one would apply otherwise.
    pub(crate) fn seconds(self) -> Option<u16> {
        self.0
    }

    /// Returns the longest time that a request may take, or `None` if there is no limit.
    pub(crate) fn max_duration(self) -> Option<Duration> {
        let seconds = u64::from(self.0?);
        Some(Duration::from_secs(seconds - (seconds / MARGIN.0).max(MARGIN.1)))
    }

    /// Logs a warning if the timeout is shorter than an operation may need.
    pub(crate) fn warn_if_below(self, needed: Duration) {
        if let (Some(seconds), Some(within)) = (self.0, self.max_duration())
            && within < needed
        {
            tracing::warn!(
                "fs.fuse.max_request_timeout is {seconds}: operations that take longer than {} fail, and so does \
                 waiting for a lock; set it to 0, or to {} and more, and mount again",
                units::span(within.as_secs() * 1000),
                needed.as_secs() * MARGIN.0 / (MARGIN.0 - 1) + 1
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn within(default: u64, max: u64) -> Option<u64> {
        RequestTimeout::of(default, max).max_duration().map(|within| within.as_secs())
    }

    #[test]
    fn replies_come_before_the_timeout_of_the_kernel() {
        assert_eq!(within(0, 0), None);
        assert_eq!(within(20, 0), Some(52_428), "the kernel's default applies if no timeout is set");
        assert_eq!(within(0, 60), Some(48));
        assert_eq!(within(20, 100), Some(80));
        assert_eq!(within(0, 1), Some(12), "the kernel takes less than 15 s for 15 s");
        assert_eq!(within(0, u64::MAX), Some(52_428));
    }
}
