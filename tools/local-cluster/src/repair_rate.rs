//! The limit of the repair's rate, which the demo and the dashboard's slow motion set.

use anyhow::Result;
use cairn_cli::output;
use cairn_engine::fs::{ChangeSetting, SettingInfo};
use cairn_engine::{Cluster, User};
use cairn_metadata::settings::REPAIR_RATE;
use cairn_namenode::{SLOW_MOTION_RATE, is_slow_motion};

use super::spec::ClusterSpec;

/// Sets the bytes per second for each datanode, or returns to the configured rate. Whoever starts a local cluster may do
/// that, root or not.
pub async fn limit(cluster: &Cluster, layout: &ClusterSpec, value: Option<u64>) -> Result<()> {
    // With TLS, the owner's certificate has that right only when it acts for root.
    let user = if layout.shape.secure { User::root() } else { User::current() };
    let change = ChangeSetting { name: REPAIR_RATE.into(), value, uid: None };
    Ok(cluster.change_setting(&user.cred(), change).await?)
}

/// Returns a reminder while slow motion is on, because it outlasts the page that has turned it on.
pub fn slow_motion(settings: &[SettingInfo]) -> Option<String> {
    is_slow_motion(settings).then(|| {
        let rate = output::size(SLOW_MOTION_RATE);
        format!(
            "slow motion is on: each datanode repairs {rate}/s; `cairn config unset {REPAIR_RATE}` ends it"
        )
    })
}
