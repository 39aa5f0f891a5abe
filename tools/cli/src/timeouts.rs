//! Durations as arguments.

use std::time::Duration;

use cairn_proto::quantity::parse_time;

use crate::output::parse_span;

const DAY: Duration = Duration::from_hours(24);

/// Parses a time of up to a day, such as 90s. A plain number, such as 3 or 0.5, is seconds.
pub fn seconds_or_zero(text: &str) -> Result<Duration, String> {
    let time = match text.parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => parse_time(text).ok(),
    };
    match time {
        Some(time) if time <= DAY => Ok(time),
        Some(_) => Err("too long; a day at most".into()),
        None => Err("seconds or a time are expected, as 3, 0.5, 500ms or 2m".into()),
    }
}

/// As [`seconds_or_zero`], for a time that cannot be zero.
pub fn seconds(text: &str) -> Result<Duration, String> {
    Some(seconds_or_zero(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "more than 0 is expected".into())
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
