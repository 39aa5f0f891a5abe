//! Tells why the calls of programs wait: in the log, and to whoever asks.

use std::fmt;
use std::sync::Weak;
use std::time::Duration;

use cairn_engine::WaitCause;
use cairn_host::timer::next_tick;
use cairn_proto::units;
use tokio::time::Instant;

use crate::mount::state::MountState;

/// Length from which a wait is told when asked for. `cairn doctor` asks once its own call has waited for longer.
const MIN_TOLD: Duration = Duration::from_secs(4);
/// Length from which a wait is logged. An election takes less.
const MIN_LOGGED: Duration = Duration::from_secs(10);
/// Minimum interval between two warnings.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between two checks for a wait.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait of a mount.
pub struct Wait {
    length: Duration,
    cause: WaitCause,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "has waited for {}: {}", units::span(self.length.as_secs() * 1000), self.cause)
    }
}

/// A view of the waits of a mount, which does not keep the mount alive and never waits itself.
#[derive(Clone)]
pub struct Waits(pub(crate) Weak<MountState>);

impl Waits {
    /// Returns the longest wait of a program's call or of a call to the leader, unless it is short.
    pub fn longest(&self) -> Option<Wait> {
        let mount = self.0.upgrade()?;
        let length = mount.parts.requests.interrupts.longest_wait().max(mount.parts.cluster.silent_for());
        (length >= MIN_TOLD).then(|| Wait { length, cause: mount.parts.cluster.wait_cause() })
    }

    /// Logs long waits for as long as the mount exists.
    pub(crate) async fn log(self) {
        let mut warnings = Warnings::default();
        while self.0.strong_count() > 0 {
            if let Some(wait) = self.longest().filter(|wait| warnings.is_due(wait.length, Instant::now())) {
                tracing::warn!("mount {wait}");
            }
            next_tick(CHECK_INTERVAL).await;
        }
    }
}

/// Decides when a wait is logged.
#[derive(Default)]
struct Warnings {
    last: Option<Instant>,
}

impl Warnings {
    /// Returns whether a wait of this length is to be logged now, and then counts it as logged.
    fn is_due(&mut self, length: Duration, now: Instant) -> bool {
        let is_due = length >= MIN_LOGGED && self.last.is_none_or(|last| now >= last + LOG_INTERVAL);
        if is_due {
            self.last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_is_logged_once_a_minute() {
        let (mut warnings, start) = (Warnings::default(), Instant::now());
        let lengths = (0..150).map(Duration::from_secs);

        let logged = lengths.filter(|&length| warnings.is_due(length, start + length));
        assert_eq!(Vec::from_iter(logged.map(|length| length.as_secs())), [10, 70, 130]);
    }
}
