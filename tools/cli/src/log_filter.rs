//! The filters of `--log` and `RUST_LOG`.

use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Parses a filter.
pub fn parse(text: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::try_new(text)
}

/// Returns the filter in `RUST_LOG`, if that is set and valid.
pub fn of_environment() -> Option<EnvFilter> {
    parse(&std::env::var(EnvFilter::DEFAULT_ENV).ok()?).ok()
}

/// Returns the severity of a level in the system log.
pub fn severity(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}
