//! Parses sizes and times, such as `10G` and `90s`, for flags, mount options and the configuration file.

use std::time::Duration;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600 * SECOND_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The suffixes of a time. Capitals are refused, since `1M` could be meant as a month.
const TIME_SUFFIXES: [(&str, u64); 6] =
    [("ms", 1), ("s", SECOND_MS), ("m", 60 * SECOND_MS), ("h", HOUR_MS), ("d", DAY_MS), ("w", 7 * DAY_MS)];

/// What a setting counts, and so what a number without a suffix means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Bytes, also per second.
    Bytes,
    /// 1024 bytes.
    KiB,
    /// 1024 KiB, also per second.
    MiB,
    /// Milliseconds.
    Milliseconds,
    /// Seconds.
    Seconds,
    /// Hours.
    Hours,
    /// Days.
    Days,
}

impl Unit {
    /// Returns the unit with a name that the definition of a setting uses.
    pub fn named(name: &str) -> Option<Unit> {
        match name {
            "bytes" | "bytes/s" => Some(Unit::Bytes),
            "KiB" => Some(Unit::KiB),
            "MiB" | "MiB/s" => Some(Unit::MiB),
            "ms" => Some(Unit::Milliseconds),
            "s" => Some(Unit::Seconds),
            "h" | "hours" => Some(Unit::Hours),
            _ => None,
        }
    }

    /// Whether it measures a size, and not a time.
    pub fn is_size(self) -> bool {
        matches!(self, Unit::Bytes | Unit::KiB | Unit::MiB)
    }

    /// Returns its name in messages.
    pub fn plural(self) -> &'static str {
        self.definition().0
    }

    /// Returns its name, and its bytes or milliseconds.
    fn definition(self) -> (&'static str, u64) {
        match self {
            Unit::Bytes => ("bytes", 1),
            Unit::KiB => ("KiB", 1 << 10),
            Unit::MiB => ("MiB", 1 << 20),
            Unit::Milliseconds => ("milliseconds", 1),
            Unit::Seconds => ("seconds", SECOND_MS),
            Unit::Hours => ("hours", HOUR_MS),
            Unit::Days => ("days", DAY_MS),
        }
    }

    /// Parses a plain number of this unit, or a size or a time that is a whole number of it.
    pub fn parse<T: TryFrom<u128>>(self, text: &str) -> Result<T, String> {
        let (name, factor) = self.definition();
        let fraction = || format!("{text}: not a whole number of {name}");

        let count = if let Ok(count) = text.parse::<u128>() {
            count
        } else if text.trim().parse::<f64>().is_ok() {
            return Err(fraction());
        } else {
            let amount = if self.is_size() { bytes(text)? } else { milliseconds(text)? };
            if amount.has_fraction || !amount.whole.is_multiple_of(factor.into()) {
                return Err(fraction());
            }
            amount.whole / u128::from(factor)
        };
        T::try_from(count).map_err(|_| format!("{text}: too large"))
    }
}

/// A number of bytes or milliseconds.
struct Amount {
    whole: u128,
    has_fraction: bool,
}

/// Parses `4096`, `64K`, `1.5GiB`, `10mb`. Suffixes are powers of 1024, and a fraction of a byte is dropped.
pub fn parse_size(text: &str) -> Result<u64, String> {
    Ok(bytes(text)?.whole as u64)
}

/// Parses `500ms`, `90s`, `30m`, `1.5h`, `7d`, `1w`. The suffix is required.
pub fn parse_time(text: &str) -> Result<Duration, String> {
    let Amount { whole, has_fraction } = milliseconds(text)?;
    if has_fraction {
        return Err(format!("{text}: not a whole number of milliseconds"));
    }

    let seconds = u64::try_from(whole / 1000).map_err(|_| format!("{text}: out of range"))?;
    Ok(Duration::new(seconds, (whole % 1000) as u32 * 1_000_000))
}

/// Returns the number and the suffix.
fn split(text: &str) -> (&str, &str) {
    let text = text.trim();
    let digits = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    (&text[..digits], text[digits..].trim())
}

/// The result fits into 64 bits.
fn bytes(text: &str) -> Result<Amount, String> {
    let expected = || format!("{text}: not a size (as in 4096, 64M or 1.5GiB)");
    let (number, suffix) = split(text);
    let suffix = suffix.to_ascii_lowercase();
    let prefix = suffix.trim_end_matches('b').trim_end_matches('i');
    let power =
        ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == prefix).ok_or_else(expected)?;
    let factor = 1u64 << (10 * power);

    if let Ok(count) = number.parse::<u64>() {
        let whole = count.checked_mul(factor).ok_or_else(expected)?;
        return Ok(Amount { whole: whole.into(), has_fraction: false });
    }

    // The product is exact, since the factor is a power of two.
    let value = number.parse::<f64>().ok().map(|count| count * factor as f64);
    let value = value.filter(|value| *value < u64::MAX as f64).ok_or_else(expected)?;
    Ok(Amount { whole: value as u128, has_fraction: value.fract() != 0.0 })
}

fn milliseconds(text: &str) -> Result<Amount, String> {
    let expected =
        || format!("{text}: not a time (a number with the unit ms, s, m, h, d or w, as in 90s or 1w)");
    let (number, suffix) = split(text.strip_prefix('+').unwrap_or(text));
    let (_, factor) = TIME_SUFFIXES.into_iter().find(|(known, _)| *known == suffix).ok_or_else(expected)?;

    // In integers, because 1.1 has no exact float.
    let (integer, decimals) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{integer}{decimals}").parse().map_err(|_| expected())?;
    let scaled = digits.checked_mul(factor.into()).ok_or_else(expected)?;
    let divisor = 10u128.checked_pow(decimals.len() as u32).ok_or_else(expected)?;
    Ok(Amount { whole: scaled / divisor, has_fraction: !scaled.is_multiple_of(divisor) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_suffix() {
        let times = ["500ms", "90s", "+5m", "1.1h", "2 d", "1w", "0s"]
            .map(|text| parse_time(text).unwrap().as_millis());
        assert_eq!(times, [500, 90_000, 300_000, 3_960_000, 172_800_000, 604_800_000, 0]);
        assert_eq!(parse_time("18446744073709551615s"), Ok(Duration::from_secs(u64::MAX)));

        for text in [
            "",
            "s",
            ".s",
            "30",
            "1M",
            "1G",
            "-1s",
            "1..5s",
            "1h30m",
            "0.5ms",
            "18446744073709551615m",
            "1µs",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_plain_number_counts_the_unit_and_m_depends_on_its_kind() {
        for (unit, text, count) in [
            (Unit::MiB, "8", 8),
            (Unit::MiB, "8m", 8),
            (Unit::MiB, "1.5G", 1536),
            (Unit::KiB, "1M", 1024),
            (Unit::Bytes, "10G", 10 << 30),
            (Unit::Milliseconds, "8", 8),
            (Unit::Milliseconds, "8m", 480_000),
            (Unit::Hours, "1w", 168),
            (Unit::Days, "48h", 2),
        ] {
            assert_eq!(unit.parse::<u64>(text), Ok(count), "{text}");
        }
        assert_eq!(Unit::Bytes.parse::<u32>("4G"), Err("4G: too large".into()));
        assert!(Unit::Seconds.parse::<u64>("8M").is_err() && Unit::Bytes.parse::<u64>("8s").is_err());
    }

    #[test]
    fn a_fraction_of_the_unit_is_refused() {
        for (unit, text) in [
            (Unit::MiB, "512K"),
            (Unit::MiB, "1048576.0"),
            (Unit::MiB, " 1048576"),
            (Unit::Bytes, "1.1K"),
            (Unit::Milliseconds, "0.5"),
            (Unit::Milliseconds, "1.0005s"),
            (Unit::Seconds, "1500ms"),
            (Unit::Hours, "90m"),
        ] {
            assert_eq!(
                unit.parse::<u64>(text),
                Err(format!("{text}: not a whole number of {}", unit.plural()))
            );
        }
        assert_eq!(parse_size("1.1K"), Ok(1126), "flags have always taken this");
    }
}
