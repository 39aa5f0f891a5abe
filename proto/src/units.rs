//! Sizes and durations with their units, for messages.

const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

const SECOND_MS: u64 = 1000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

fn scaled(bytes: u64) -> (f64, usize) {
    let (mut value, mut unit) = (bytes as f64, 0);
    // 1023.95 KiB would be shown as 1024.0 KiB.
    while value >= 1023.95 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    (value, unit)
}

/// Formats a size as `1.5 GiB`.
pub fn size(bytes: u64) -> String {
    match scaled(bytes) {
        (_, 0) => format!("{bytes} B"),
        (value, unit) => format!("{value:.1} {}", UNITS[unit]),
    }
}

/// Formats a size as `1.5G`, like `ls -h`.
pub fn short_size(bytes: u64) -> String {
    match scaled(bytes) {
        (_, 0) => bytes.to_string(),
        (value, unit) => format!("{value:.1}{}", &UNITS[unit][..1]),
    }
}

/// Formats a duration in at most two units, rounded down: `850 ms`, `1.5 s`, `12 s`, `3 min 20 s`, `2 h`, `1 d 12 h`.
pub fn span(ms: u64) -> String {
    let [large, small] = match ms {
        0..SECOND_MS => return format!("{ms} ms"),
        SECOND_MS..10_000 if ms % SECOND_MS >= 100 => return format!("{:.1} s", (ms / 100) as f64 / 10.0),
        SECOND_MS..MINUTE_MS => return format!("{} s", ms / SECOND_MS),
        MINUTE_MS..HOUR_MS => [(MINUTE_MS, "min"), (SECOND_MS, "s")],
        HOUR_MS..DAY_MS => [(HOUR_MS, "h"), (MINUTE_MS, "min")],
        DAY_MS.. => [(DAY_MS, "d"), (HOUR_MS, "h")],
    };
    let (large_ms, large_name) = large;
    let (small_ms, small_name) = small;

    match ms % large_ms / small_ms {
        0 => format!("{} {large_name}", ms / large_ms),
        rest => format!("{} {large_name} {rest} {small_name}", ms / large_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_its_two_largest_units_unless_the_second_is_zero() {
        for (ms, text) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_099, "1 s"),
            (1_500, "1.5 s"),
            (9_999, "9.9 s"),
            (59_999, "59 s"),
            (60_000, "1 min"),
            (200_000, "3 min 20 s"),
            (HOUR_MS + 59_999, "1 h"),
            (100 * MINUTE_MS, "1 h 40 min"),
            (DAY_MS, "1 d"),
            (36 * HOUR_MS, "1 d 12 h"),
            (u64::MAX, "213503982334 d 14 h"),
        ] {
            assert_eq!(span(ms), text);
        }
    }
}
