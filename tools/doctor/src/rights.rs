//! Checks for certificates that have more rights than they need.

use cairn_cli::connection::Connection;
use cairn_ops::health_code::HealthCode;
use cairn_proto::capability::RANGES_SETTING;
use cairn_proto::fs::{ClusterStatus, SettingInfo};
use cairn_setup::ca::{kept, narrow};

use super::finding::Findings;

/// Reports them, if the cluster can narrow them. The caller must be an administrator.
pub async fn check(
    connection: &Connection,
    cluster: &cairn_engine::Cluster,
    status: &ClusterStatus,
    findings: &mut Findings,
) {
    if !kept::is_kept(status) {
        return;
    }
    match async { narrow::excessive(&kept::Cluster::new(connection)?, cluster).await }.await {
        Ok(found) if found.is_empty() => {
            findings.fine("cluster", "no certificate has more rights than it needs")
        }
        Ok(found) => {
            let all = Vec::from_iter(found.iter().map(|(name, right)| format!("{name} (needs {right})")))
                .join(", ");
            findings.warn("cluster", HealthCode::RightsExcessive, format!("more rights than needed: {all}"));
        }
        Err(error) => {
            findings.warn("cluster", HealthCode::RightsExcessive, format!("rights not checked: {error:#}"))
        }
    }
}

/// Reports a cluster with TLS whose users get capabilities for whole chunks.
pub fn check_capabilities(settings: &[SettingInfo], findings: &mut Findings) {
    if settings.iter().any(|setting| setting.name == RANGES_SETTING && setting.value == 0) {
        let text = format!(
            "{RANGES_SETTING} is off: a modified client can read other users' bytes in shared chunks"
        );
        findings.warn("cluster", HealthCode::RangeCapabilitiesOff, text);
    }
}
