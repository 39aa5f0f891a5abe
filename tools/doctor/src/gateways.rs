//! Finds gateways of this machine that should run, and do not. The namenodes do not know which gateways are expected.

use cairn_cli::systemd::{self, systemctl};
use cairn_ops::health_code::HealthCode;

use super::finding::Findings;

/// Checks the service of a role, `hdfs` or `s3`, and its gateways in the local cluster that has these namenodes.
pub fn check_running(role: &'static str, namenodes: &[String], findings: &mut Findings) {
    // A section in the configuration says nothing: all machines may have the same file.
    let unit = format!("cairn-{role}.service");
    if systemd::is_running() && systemctl(&["is-enabled", &unit]).is_ok() && !systemd::is_active(&unit) {
        findings.warn(role, HealthCode::GatewayDown, format!("{unit} is enabled, but not running"));
    }
    for name in cairn_local_cluster::stopped_nodes(role, namenodes) {
        findings.warn(role, HealthCode::GatewayDown, format!("{name} of the local cluster is not running"));
    }
}
