//! Power failures of datanodes.

use std::path::Path;

use cairn_host::disk::{Access, Disk};
use cairn_simulated_disk::SimulatedDisk;
use futures::future::try_join_all;

use super::actor::{Actor, Log, content, new_file};
use super::{Outcome, pause};
use crate::cluster::faults::replicas;
use crate::cluster::stage::Stage;

/// Number of files, each in a chunk of its own. A power failure spares the unsynced bytes of one replica in less than half of
/// the cases, so it spares all in less than one of 65,000.
const FILES: usize = 16;
/// Size of a record: too large for the journal, so that the data file has its only copy.
const RECORD_BYTES: u64 = 20_000;

pub async fn committed_bytes_survive_a_power_failure(stage: &Stage) -> Outcome {
    let writers = try_join_all((0..FILES).map(|_| Actor::new(stage))).await?;
    let path = |writer: &Actor| format!("file-{}", writer.place);
    try_join_all(writers.iter().map(|writer| writer.write(new_file(&path(writer), 1, 0), RECORD_BYTES)))
        .await?;
    stage.cut_power(&stage.datanodes).await;
    stage.start(&stage.datanodes).await;
    let reader = Actor::new(stage).await?;
    for writer in &writers {
        reader.verify(&path(writer), RECORD_BYTES).await?;
    }
    Ok(())
}

pub async fn synced_tails_survive_a_power_failure(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    let logs = write_logs(&writer, 1, true).await?;
    stage.separate(writer.place, &stage.servers());
    stage.cut_power(&stage.datanodes).await;
    stage.start(&stage.datanodes).await;
    verify_logs(stage, &logs).await
}

pub async fn sealed_replicas_survive_a_power_failure(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    let logs = write_logs(&writer, 3, false).await?;
    // The chains break, and the writer syncs the replicas that it reaches. On the first datanode, only the seal syncs them.
    let (first, disk) = (stage.datanodes[0], &stage.disks[0].1);
    stage.separate(writer.place, &[first]);
    for &other in stage.datanodes.iter().chain([&writer.place]) {
        stage.net.reset(first, other, 100);
    }
    try_join_all(logs.iter().map(|log| log.file.flush())).await?;
    writer.close().await?;
    while !replicas(disk).values().all(|replica| replica.is_sealed) {
        pause(100).await;
    }
    stage.cut_power(&stage.datanodes).await;
    stage.start(&[first]).await;
    verify_logs(stage, &logs).await
}

pub async fn a_tail_ends_before_a_torn_append(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    let mut log = writer.begin_log("log", 3).await?;
    let synced = log.size;
    log.publish(RECORD_BYTES, false).await?;
    stage.separate(writer.place, &stage.servers());
    stage.kill(&stage.datanodes).await;
    for (_, disk) in &stage.disks {
        tear(disk, &content(synced..log.size))?;
    }
    stage.cut_power(&stage.datanodes).await;
    stage.start(&stage.datanodes).await;
    Actor::new(stage).await?.verify("log", synced).await.map(drop)
}

/// Decides what a power failure leaves of the last append: its checksums and the new size of the data file, but not its bytes.
fn tear(disk: &SimulatedDisk, append: &[u8]) -> Outcome {
    let has_append = |path: &Path| disk.content(path).is_some_and(|bytes| bytes.ends_with(append));
    let path =
        disk.files("/data").into_iter().find(|path| has_append(path)).expect("each datanode has a replica");
    let data = disk.mount().open(&path, Access::Write)?;
    data.write_at(&vec![0; append.len()], data.length()? - append.len() as u64)?;
    data.sync_all()?;
    Ok(disk.mount().open(&path.with_extension("crc"), Access::Write)?.sync_all()?)
}

/// Writes logs whose tails end with a record.
async fn write_logs(writer: &Actor, replication: u32, to_disk: bool) -> Outcome<Vec<Log>> {
    let logs = (0..FILES).map(|number| async move {
        let mut log = writer.begin_log(&format!("log-{number}"), replication).await?;
        log.publish(RECORD_BYTES, to_disk).await?;
        ensure!(log.file.dirty_bytes() >= RECORD_BYTES, "the record of {} is in no tail", log.path);
        Ok(log)
    });
    try_join_all(logs).await
}

async fn verify_logs(stage: &Stage, logs: &[Log]) -> Outcome {
    let reader = Actor::new(stage).await?;
    try_join_all(logs.iter().map(|log| reader.verify(&log.path, log.size))).await.map(drop)
}
