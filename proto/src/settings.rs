//! Reads the list of settings with which a leader answers.

use crate::fs::SettingInfo;

/// Returns the value that is in force according to a leader's list, whether it was set or configured.
pub fn in_force(settings: &[SettingInfo], name: &str) -> Option<u64> {
    settings.iter().find(|setting| setting.name == name).map(|setting| setting.value)
}
