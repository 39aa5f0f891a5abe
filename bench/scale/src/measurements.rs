//! The measurements. Each prints its figures.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use anyhow::Result;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{ClusterStatus, Unlink};
use cairn_proto::limits::CHUNK_SIZE;
use tokio::time::sleep;

use crate::Arguments;
use crate::filler::CODING;
use crate::lab::{Lab, at, live};

/// Time over which an idle leader is watched.
const IDLE: Duration = Duration::from_secs(20);
/// Time after a change of leader in which inventories and registrations are counted.
const AFTERMATH: Duration = Duration::from_secs(30);

pub async fn failover(arguments: &Arguments) -> Result<()> {
    // All processes share a few cores, so the namenodes get more time to hear each other.
    let settings = "election_timeout_ms = [1000, 2000]\nheartbeat_ms = 200\nsession_lease_ms = 5000\ngarbage_grace_ms = 5000";
    let mut lab = Lab::start(arguments, 3, settings).await?;
    sleep(IDLE).await;
    let leader = lab.leader().await?;
    let (cpu, (messages, bytes)) = (lab.namenodes[leader].cpu()?, lab.traffic.so_far());
    sleep(IDLE).await;
    let (later, seconds) = (lab.traffic.so_far(), IDLE.as_secs());
    println!(
        "idle: the leader takes {:.1} % of a core, and has had {} MiB at most; {} messages and {} KiB a second",
        (lab.namenodes[leader].cpu()? - cpu) * 100.0 / seconds as f64,
        lab.namenodes[leader].peak_mib()?,
        (later.0 - messages) / seconds,
        (later.1 - bytes) / seconds / 1024
    );

    lab.write_files(1, CHUNK_SIZE, 0).await?;
    sleep(Duration::from_secs(2)).await;
    lab.tally.deleted.store(0, Relaxed);
    lab.mutate(Op::Unlink(Unlink { at: at("f0"), skip_trash: false, remover: 0, is_journal: false })).await?;
    let begun = Instant::now();
    lab.until("the space is free", |_| lab.tally.deleted.load(Relaxed) >= 3).await?;
    println!(
        "a deleted file: its space is free after {:.1} s, of which 5 s are the grace period",
        begun.elapsed().as_secs_f64()
    );

    lose_datanode(&mut lab).await?;
    lab.namenodes[leader].kill();
    let (begun, traffic, registrations) =
        (Instant::now(), lab.traffic.so_far(), lab.tally.registrations.load(Relaxed));
    let cpu: Vec<f64> = lab.namenodes.iter().map(|namenode| namenode.cpu().unwrap_or(0.0)).collect();
    let (mut all_live, mut repairs) = (None, None);
    let watch = |status: &ClusterStatus| {
        all_live = all_live.or((live(status) == lab.datanodes.len()).then(|| begun.elapsed()));
        repairs = repairs.or(status
            .repair
            .is_some_and(|repair| repair.chunks_repaired > 0 || lab.tally.made.load(Relaxed) > 0)
            .then(|| begun.elapsed()));
        all_live.is_some() && repairs.is_some()
    };
    lab.tally.made.store(0, Relaxed);
    lab.until("all are live, and repair is at work", watch).await?;
    sleep(AFTERMATH.saturating_sub(begun.elapsed())).await;
    let (leader, later) = (lab.leader().await?, lab.traffic.so_far());
    println!(
        "a change of leader: all live after {:.1} s, repair at work after {:.1} s. In {} s: {} registrations of {} datanodes, \
         {} replicas made, {:.1} CPU s and {} MiB of the new leader, {} messages, {} KiB",
        all_live.unwrap_or_default().as_secs_f64(),
        repairs.unwrap_or_default().as_secs_f64(),
        begun.elapsed().as_secs(),
        lab.tally.registrations.load(Relaxed) - registrations,
        lab.datanodes.len(),
        lab.tally.made.load(Relaxed),
        lab.namenodes[leader].cpu()? - cpu[leader],
        lab.namenodes[leader].peak_mib()?,
        later.0 - traffic.0,
        (later.1 - traffic.1) / 1024
    );
    Ok(())
}

/// Stops a datanode, and tells the leader not to wait for it.
async fn lose_datanode(lab: &mut Lab) -> Result<()> {
    let node = lab.datanodes.len() as u32;
    lab.datanodes.pop();
    let state = cairn_proto::fs::AdminState::Decommissioning.into();
    let request = cairn_proto::control::SetDatanodeRequest { node, state, force: true, ..Default::default() };
    Ok(lab.client.set_datanode(request).await?)
}

pub async fn repair(arguments: &Arguments) -> Result<()> {
    let mut lab = Lab::start(arguments, 1, "repair_wait_ms = 0\ndead_after_ms = 4000").await?;
    lab.datanodes.pop();
    rate(&lab, if arguments.coded { "restore" } else { "repair" }, 10).await
}

pub async fn coding(arguments: &Arguments) -> Result<()> {
    let lab = Lab::start(arguments, 1, "compaction_after_ms = 1000").await?;
    lab.write_files(20 * u64::from(arguments.datanodes * arguments.disks), CHUNK_SIZE, CODING).await?;
    rate(&lab, "coding", 39).await
}

pub async fn compaction(arguments: &Arguments) -> Result<()> {
    let lab = Lab::start(arguments, 1, "compaction_after_ms = 1000").await?;
    lab.write_files(30 * u64::from(arguments.datanodes * arguments.disks), CHUNK_SIZE / 4, 0).await?;
    rate(&lab, "compaction", 32).await
}

/// Counts the replicas that are made in so many seconds, from shortly after the first.
async fn rate(lab: &Lab, work: &str, seconds: u64) -> Result<()> {
    lab.until("the work begins", |_| lab.tally.made.load(Relaxed) > 0).await?;
    sleep(Duration::from_secs(2)).await;
    let (made, cpu, traffic) = (lab.tally.made.load(Relaxed), lab.namenodes[0].cpu()?, lab.traffic.so_far());
    sleep(Duration::from_secs(seconds)).await;
    let (made, later) = ((lab.tally.made.load(Relaxed) - made) as f64, lab.traffic.so_far());
    let status = lab.client.status().await?;
    let left = status.repair.unwrap_or_default().under_replicated
        + status.stripes.unwrap_or_default().candidates
        + status.compaction.unwrap_or_default().candidates;
    println!(
        "{work}: {:.1} replicas a second, {left} chunks left; the leader takes {:.0} % of a core and has had {} MiB at most; \
         {} messages and {} KiB a second",
        made / seconds as f64,
        (lab.namenodes[0].cpu()? - cpu) * 100.0 / seconds as f64,
        lab.namenodes[0].peak_mib()?,
        (later.0 - traffic.0) / seconds,
        (later.1 - traffic.1) / seconds / 1024
    );
    Ok(())
}
