//! Durations as arguments, and the timeouts of a cluster's namenodes.

use std::time::Duration;

use clap::Args;

use crate::output::parse_span;

/// Parses a duration in seconds, such as 3 or 0.5.
pub fn seconds(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(seconds) if seconds > 0.0 && seconds <= 86_400.0 => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("seconds are expected, as 3 or 0.5, a day at most".into()),
    }
}

/// Parses the retention time of the trash, such as 12h or 7d, into nanoseconds; `off` is 0.
pub fn retention_ns(text: &str) -> Result<i64, String> {
    if text == "off" {
        return Ok(0);
    }
    let nanos = parse_span(text)?.as_nanos();
    i64::try_from(nanos).map_err(|_| format!("{text}: too long"))
}

/// Converts to whole milliseconds.
pub fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

/// Timeouts of a cluster's namenodes.
#[derive(Args)]
pub struct TimeoutArgs {
    /// Time without a heartbeat after which a datanode is dead
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub dead_after: Option<Duration>,
    /// Time without a renewal after which a client's session expires, with its locks (at least 1)
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub session_lease: Option<Duration>,
    /// Time for which a chunk without references is kept (at least a session's lease)
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub garbage_grace: Option<Duration>,
    /// Time without a change after which a chunk is compacted
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub compact_after: Option<Duration>,
    /// Maximum election timeout, the same on all namenodes; the minimum is half of it [default: 0.3]
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    pub election_timeout: Option<Duration>,
}

impl TimeoutArgs {
    /// Sets the timeouts that were given.
    pub fn apply(&self, config: &mut cairn_namenode::Config) {
        if let Some(silence) = self.dead_after {
            config.dead_after_ms = millis(silence);
            config.suspect_after_ms = config.suspect_after_ms.min(config.dead_after_ms);
        }
        config.session_lease_ms = self.session_lease.map_or(config.session_lease_ms, millis);
        config.garbage_grace_ms = self.garbage_grace.map_or(config.garbage_grace_ms, millis);
        config.compaction_after_ms = self.compact_after.map_or(config.compaction_after_ms, millis);
        if let Some(longest) = self.election_timeout.map(millis) {
            // The proportions of the defaults.
            config.election_timeout_ms = (longest / 2, longest);
            config.heartbeat_ms = longest / 6;
        }
    }
}
