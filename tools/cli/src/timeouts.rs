//! Durations as arguments.

use std::time::Duration;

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
