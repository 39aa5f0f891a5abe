//! The check that keeps `cairn cluster wipe` from taking the namenodes' majority away.

use std::time::Duration;

use anyhow::{Result, bail};

use super::local::LocalCluster;
use super::ready;
use super::spec::{Node, Role};

/// Time for the namenodes to name their voters; longer than an election.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Rejects wiping namenodes without which the others could never elect a leader. Wiping all starts a new cluster.
pub async fn check_majority_without(cluster: &LocalCluster, wiped: &[String]) -> Result<()> {
    let mut voters: Vec<&Node> = cluster.layout.of_role(Role::Namenode).collect();
    let has_data = |node: &Node| cluster.data(&node.name).join("identity.json").exists();
    let stays = |node: &Node| has_data(node) && !wiped.contains(&node.name);
    let goes = |node: &Node| has_data(node) && wiped.contains(&node.name);
    if !voters.iter().any(|node| goes(node)) || !voters.iter().any(|node| stays(node)) {
        return Ok(());
    }
    // A namenode that was removed from the group still has its directory.
    if voters.iter().any(|node| cluster.alive(node)) {
        let Some(addresses) = addresses_of_voters(cluster).await else {
            bail!(
                "nothing is wiped: no leader says which namenodes the majority needs; start the others, or give --force"
            );
        };
        voters.retain(|node| addresses.contains(&node.address));
    }
    let is_majority = |count: usize| 2 * count > voters.len();
    let staying = voters.iter().filter(|node| stays(node)).count();
    if is_majority(voters.iter().filter(|node| has_data(node)).count()) && !is_majority(staying) {
        bail!(
            "nothing is wiped: {staying} of {} namenodes would keep their data, which is no majority; start those that \
             are wiped and wait until they have joined, or give --force",
            voters.len()
        );
    }
    Ok(())
}

async fn addresses_of_voters(cluster: &LocalCluster) -> Option<Vec<String>> {
    let namenodes = ready::view(cluster.dir(), &cluster.layout, TIMEOUT).await?.status.namenodes;
    namenodes.iter().find(|node| node.leader)?;
    Some(namenodes.into_iter().filter(|node| node.voter).map(|node| node.address).collect())
}
