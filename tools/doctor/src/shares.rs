//! Checks the NFS and SMB shares of this machine.

use cairn_cli::client::Client;
use cairn_engine::Cluster;
use cairn_ops::health_code::HealthCode;
use cairn_setup::share::{self, ShareStatus};

use super::finding::Findings;

const AREA: &str = "shares";

/// Checks their packages, mounts and servers, and with a cluster also their directories.
pub async fn check(cluster: Option<&Cluster>, findings: &mut Findings) {
    let all = match share::statuses() {
        Ok(all) => all,
        Err(error) => return findings.fail(AREA, HealthCode::ConfigInvalid, format!("{error:#}")),
    };
    for status in all {
        let problem = match cluster {
            Some(cluster) if is_replaced(cluster, &status).await => {
                Some(format!("{} was moved, removed or replaced", status.path()))
            }
            _ => status.problem.clone(),
        };
        match (problem, &status.warning) {
            (None, None) => findings.fine(AREA, format!("{} is served", status.title())),
            (None, Some(warning)) => {
                findings.warn(AREA, HealthCode::ShareDown, format!("{}: {warning}", status.title()))
            }
            (Some(problem), _) => {
                findings.fail(AREA, HealthCode::ShareDown, format!("{}: {problem}", status.title()))
            }
        }
    }
}

/// Whether the path of a share is known not to lead to the directory that was shared.
async fn is_replaced(cluster: &Cluster, status: &ShareStatus) -> bool {
    if status.cluster_id != cluster.cluster_id() {
        return false;
    }
    let client = Client::from_cluster(cluster.clone(), "doctor");
    let found = client.stat_if_exists(&status.path(), false).await;
    found.is_ok_and(|found| found.is_none_or(|attr| attr.number != status.inode()))
}
