//! Times on the command line and in the output of `cairn dfs`.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// Parses a local time, `2026-03-31` or `2026-03-31 14:56:20`, or `@SECONDS` since 1970, into nanoseconds.
pub fn parse_time_ns(text: &str) -> std::result::Result<i64, String> {
    let expected =
        || format!("{text}: not a time (as in 2026-03-31, \"2026-03-31 14:56:20\" or @1774969580)");
    let seconds: i64 = match text.strip_prefix('@') {
        Some(seconds) => seconds.parse().map_err(|_| expected())?,
        None => local_seconds(text).ok_or_else(expected)?,
    };
    seconds.checked_mul(1_000_000_000).ok_or_else(expected)
}

/// Returns the seconds since 1970 of a local time.
fn local_seconds(text: &str) -> Option<i64> {
    let words = text.replace('T', " ");
    let parsed = |format| DateTime::strptime(format, &words).ok();
    let time = ["%Y-%m-%d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y-%m-%d"].into_iter().find_map(parsed)?;
    Some(time.to_zoned_datetime(TimeZone::system()).ok()?.timestamp().as_second())
}

/// Formats UTC as `2025-11-21 14:56:20`.
pub fn utc_time(ns: i64) -> String {
    formatted(ns, TimeZone::UTC, "%Y-%m-%d %H:%M:%S")
}

/// Formats a time as strftime(3) does.
pub fn formatted(ns: i64, zone: TimeZone, format: &str) -> String {
    // Every number of nanoseconds is in the range of a timestamp.
    let time = Timestamp::from_second(ns.div_euclid(1_000_000_000)).unwrap_or_default();
    time.to_zoned_datetime(zone).strftime(format).to_string()
}

/// Returns the nanoseconds since 1970.
pub fn now_ns() -> i64 {
    Timestamp::now().as_nanosecond() as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::local_time;

    #[test]
    fn times_are_read_as_coreutils_do() {
        assert_eq!(parse_time_ns("@12"), Ok(12_000_000_000));
        let noon = parse_time_ns("2026-03-31 12:00").unwrap();
        assert_eq!(local_time(noon, false), "2026-03-31 12:00");
        assert_eq!(noon - parse_time_ns("2026-03-31").unwrap(), 12 * 3600 * 1_000_000_000);
        assert_eq!(parse_time_ns("2026-3-31T12:00:00"), Ok(noon));
        assert_eq!([-1, i64::MAX].map(utc_time), ["1969-12-31 23:59:59", "2262-04-11 23:47:16"]);
        assert!(parse_time_ns("yesterday").is_err() && parse_time_ns("2026-03-31 x").is_err());
    }
}
