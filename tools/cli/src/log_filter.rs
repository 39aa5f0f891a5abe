//! The filters of `--log` and `RUST_LOG`.

use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// Parses a filter. The client's code had the target `cairn_client` up to 0.2.0, and that name still selects it.
pub fn parse(text: &str) -> Result<EnvFilter, ParseError> {
    let text = text.replace("cairn_client", "cairn_engine");
    EnvFilter::try_new(Vec::from_iter(text.split(',').map(with_layer)).join(","))
}

/// Inserts the layer into a directive that names a module of the engine as 0.3.0 did.
fn with_layer(directive: &str) -> String {
    let Some(rest) = directive.strip_prefix("cairn_engine::") else { return directive.into() };
    let layer = match rest.split([':', '=', '[']).next() {
        Some("certificates" | "channel") => "connection",
        Some("read" | "write") => "data_path",
        Some("file" | "registrations") => "open_files",
        Some("succession") => "cluster",
        _ => return directive.into(),
    };
    format!("cairn_engine::{layer}::{rest}")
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_target_of_the_client_selects_the_engine() {
        assert_eq!(
            parse("cairn_client::write=debug").unwrap().to_string(),
            "cairn_engine::data_path::write=debug"
        );
        assert_eq!(with_layer("cairn_engine::filesystem=debug"), "cairn_engine::filesystem=debug");
    }
}
