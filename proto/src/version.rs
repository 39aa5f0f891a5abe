//! Versions of the program, and the refusal of those before the last release.

use crate::limits::LEVEL_0_6;
use crate::{Error, ErrorCode};

/// Version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The oldest version that is served: the last release, which has [`MIN_FEATURE_LEVEL`](crate::limits::MIN_FEATURE_LEVEL).
pub const MIN_VERSION: &str = "0.6.0";
/// Maximum number of characters that are kept of a reported version.
const MAX_CHARS: usize = 64;

/// Returns the version of a node, given what its message has in the field for it.
pub fn of_node(reported: &str) -> String {
    reported.chars().take(MAX_CHARS).collect()
}

/// Returns the release that supports the feature levels up to `level`, for a peer that reports only that.
pub fn of_level(level: u32) -> String {
    // Each release has added one level, except the first, which had several.
    let minor = level.saturating_sub(LEVEL_0_6 - 6).max(1);
    format!("0.{minor}.0")
}

/// Whether a peer with this version is served. One that reports none is not.
pub fn is_served(reported: &str) -> bool {
    release(reported) >= release(MIN_VERSION)
}

/// Returns the error for a peer that is not served.
pub fn refusal(peer: &str, reported: &str) -> Error {
    let version = if reported.is_empty() { "an earlier one".into() } else { of_node(reported) };
    ErrorCode::UnsupportedVersion.because(format!(
        "{peer} refused: the cluster needs version {MIN_VERSION} or later, and it has {version}; install {VERSION} there"
    ))
}

/// Returns the major and the minor number of a version.
pub(crate) fn release(version: &str) -> Option<[u32; 2]> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some([numbers.next()??, numbers.next()??])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};

    #[test]
    fn versions_are_served_from_the_last_release_on() {
        for version in [MIN_VERSION, VERSION, "0.6.1", "0.10.0", "1.0.0-rc.1"] {
            assert!(is_served(version), "{version}");
        }
        for version in ["", "0.5.0", "0.5.99", "0.1.0", "7", "new"] {
            assert!(!is_served(version), "{version}");
        }
    }

    #[test]
    fn a_level_names_its_release() {
        assert_eq!(release(&of_level(FEATURE_LEVEL)), release(VERSION));
        assert_eq!(of_level(MIN_FEATURE_LEVEL), MIN_VERSION);
        assert_eq!([0, 9, 10, 13].map(of_level), ["0.1.0", "0.1.0", "0.2.0", "0.5.0"]);
    }
}
