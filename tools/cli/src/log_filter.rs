//! The filters of `--log` and `RUST_LOG`.

use tracing::Level;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;

/// The modules of the mount that logged in 0.5.0, and their present names.
const MOVED_IN_MOUNT: [(&str, &str); 13] = [
    ("atime", "kernel_cache::atime"),
    ("bind_mounts", "mount::bind_mounts"),
    ("housekeeping", "mount::housekeeping"),
    ("mount_point", "mount::mount_point"),
    ("mount_state", "mount::state"),
    ("operations::locks", "locks"),
    ("operations::streams", "operations::xattrs"),
    ("request_timeout", "device::request_timeout"),
    ("requests", "mount::requests"),
    ("root_path", "operations::root_path"),
    ("succession::ledger", "ledger"),
    ("succession::replay_memory", "ledger::replay_memory"),
    ("succession", "mount::succession"),
];

/// Parses a filter. The client's code had the target `cairn_client` up to 0.2.0, and that name still selects it.
pub fn parse(text: &str) -> Result<EnvFilter, ParseError> {
    let mut text = text.replace("cairn_client", "cairn_engine");
    for (old, new) in MOVED_IN_MOUNT {
        text = text.replace(&format!("cairn_fuse::{old}"), &format!("cairn_fuse::{new}"));
    }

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

    #[test]
    fn the_released_targets_of_the_mount_select_its_moved_modules() {
        let parsed = |text| parse(text).unwrap().to_string();

        assert_eq!(parsed("cairn_fuse::requests::errno=debug"), "cairn_fuse::mount::requests::errno=debug");
        assert_eq!(parsed("cairn_fuse::succession::ledger=debug"), "cairn_fuse::ledger=debug");
        assert_eq!(parsed("cairn_fuse::mount::requests=debug"), "cairn_fuse::mount::requests=debug");
    }
}
