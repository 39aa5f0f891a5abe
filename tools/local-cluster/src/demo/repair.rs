//! Kills the datanode with the most data, and waits until the cluster has replaced its replicas.

use std::time::Instant;

use anyhow::{Context, Result, bail};
use cairn_cli::output;
use cairn_cli::status::present;
use cairn_engine::Cluster;
use cairn_engine::fs::ClusterStatus;
use nix::sys::signal::Signal;

use super::demo_cluster::DemoCluster;
use crate::console::Console;
use crate::repair_rate;
use crate::watch::{Course, PROGRESS_INTERVAL, REPAIR_TIMEOUT, Watch};

/// Seconds over which the repair is spread. At full speed, it would be over before anybody could read a line.
const SHOWN_SECONDS: u64 = 5;
/// Lowest limit of the repair, in bytes per second for each datanode.
const LOWEST_LIMIT: u64 = 2 << 20;

/// Result of the repair.
#[derive(Debug, Clone)]
pub struct Healed {
    /// The datanode that was killed.
    pub victim: String,
    /// Number of replicas that it held.
    pub lost: u64,
    /// Times and bytes of the repair.
    pub course: Course,
    /// Whether the rate was limited.
    pub is_slowed: bool,
}

/// Waits until every chunk is sealed and has all its replicas.
pub async fn wait_until_replicated(cluster: &Cluster, console: &mut Console) -> Result<ClusterStatus> {
    let began = Instant::now();
    loop {
        let status = cluster.status().await?;
        let repair = status.repair.unwrap_or_default();
        let is_whole = repair.under_replicated == 0 && repair.missing == 0 && !repair.counting;
        if status.open_chunks == 0 && is_whole {
            return Ok(status);
        }
        if began.elapsed() > REPAIR_TIMEOUT {
            bail!(
                "{} open and {} under-replicated chunks are left after {} s",
                status.open_chunks,
                repair.under_replicated,
                REPAIR_TIMEOUT.as_secs()
            );
        }
        console.progress(&format!("sealing: {} chunks open", status.open_chunks));
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

/// Kills the datanode, and returns when every chunk has all its replicas again.
pub async fn kill_and_repair(
    demo: &mut DemoCluster,
    cluster: &Cluster,
    console: &mut Console,
) -> Result<Healed> {
    let before = wait_until_replicated(cluster, console).await?;
    let victim = present(&before).max_by_key(|node| node.replicas).context("there is no datanode to kill")?;
    let name = demo.name_of(&victim.address)?;

    // The repair works without the limit, too.
    let survivors = present(&before).count().saturating_sub(1).max(1) as u64;
    let limit = (victim.used / survivors / SHOWN_SECONDS).max(LOWEST_LIMIT);
    let is_slowed = repair_rate::limit(cluster, &demo.local()?.layout, Some(limit)).await.is_ok();
    if is_slowed {
        let limit = output::size(limit);
        console.print_line(&format!(
            "repair is limited to {limit}/s for each datanode, so that you can watch it"
        ));
    }

    demo.local()?.end(&name, Signal::SIGKILL)?;
    console.print_line(&format!(
        "kill -9 {name}: it held {} replicas, {}",
        victim.replicas,
        output::size(victim.used)
    ));
    let watch = Watch::new(demo.local()?, std::slice::from_ref(&name), Some(&before));
    let course = watch.follow(cluster, console).await?;
    if is_slowed {
        repair_rate::limit(cluster, &demo.local()?.layout, None)
            .await
            .context("cannot end the limit of the repair")?;
    }
    Ok(Healed { victim: name, lost: victim.replicas, course, is_slowed })
}
