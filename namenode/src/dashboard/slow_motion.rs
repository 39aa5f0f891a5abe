//! The switch that slows the repair of a local cluster. Its only state is the setting `repair_bytes_per_second`.

use cairn_metadata::settings::REPAIR_RATE;
use cairn_proto::fs::SettingInfo;
use serde_json::Value;

/// The rate of repair in slow motion, in bytes a second for each datanode. The README's repair then takes about 20 s.
/// The odd byte tells it from a rate that a user has set.
pub const SLOW_MOTION_RATE: u64 = (768 << 10) + 1;

/// The position of the switch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SlowMotion {
    Off,
    On,
    /// A user has set another rate, which the switch must not replace.
    Overridden,
}

impl SlowMotion {
    /// Returns the position in a sample; `None` if it is a refusal.
    pub(super) fn of(sample: &str) -> Option<SlowMotion> {
        let sample: Value = serde_json::from_str(sample).ok()?;
        Some(SlowMotion::at(sample.get("repair_limit")?.as_u64()))
    }

    fn at(repair_limit: Option<u64>) -> SlowMotion {
        match repair_limit {
            None => SlowMotion::Off,
            Some(SLOW_MOTION_RATE) => SlowMotion::On,
            Some(_) => SlowMotion::Overridden,
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            SlowMotion::Off => "off",
            SlowMotion::On => "on",
            SlowMotion::Overridden => "overridden",
        }
    }
}

/// Whether slow motion is on in a cluster with these settings.
pub fn is_slow_motion(settings: &[SettingInfo]) -> bool {
    SlowMotion::at(repair_limit(settings)) == SlowMotion::On
}

/// Returns the rate of repair that is set in the running cluster, if one is.
pub(super) fn repair_limit(settings: &[SettingInfo]) -> Option<u64> {
    settings
        .iter()
        .find(|setting| setting.name == REPAIR_RATE && setting.changed)
        .map(|setting| setting.value)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_its_own_rate_is_slow_motion() {
        let position = |limit: Option<u64>| SlowMotion::of(&json!({ "repair_limit": limit }).to_string());
        assert_eq!(position(None), Some(SlowMotion::Off));
        assert_eq!(position(Some(SLOW_MOTION_RATE)), Some(SlowMotion::On));
        for own in [0, 1, 768 << 10] {
            assert_eq!(position(Some(own)), Some(SlowMotion::Overridden));
        }
        assert_eq!(SlowMotion::of(r#"{"error":"no leader answers"}"#), None);

        let rate =
            |value, changed| SettingInfo { name: REPAIR_RATE.into(), value, changed, ..Default::default() };
        assert!(is_slow_motion(&[rate(SLOW_MOTION_RATE, true)]));
        assert!(!is_slow_motion(&[rate(768 << 10, true)]));
        assert!(
            !is_slow_motion(&[rate(SLOW_MOTION_RATE, false)]),
            "the switch cannot unset a configured rate"
        );
    }
}
