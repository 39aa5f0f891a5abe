//! What the leader does with sealed chunks: purges and stripes.

use cairn_engine::fs::ChunkInfo;

use super::actor::{Actor, new_file};
use super::{Outcome, pause};
use crate::client::{CODING, at, root, snapshots};
use crate::cluster::stage::Stage;
use crate::invariants::garbage::replicas_on;
use crate::machine::now;
use crate::nodes::namenode::{COMPACT_AFTER_MS, GRACE_MS};
use crate::plan::SCRIPTED_CHUNK_BYTES;

/// Size of a file that fills a stripe.
const STRIPE_BYTES: u64 = 2 * SCRIPTED_CHUNK_BYTES;

pub async fn a_snapshot_keeps_the_chunks_of_a_removed_file(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    writer.make_directory("top").await?;
    writer.write(new_file("top/file", 3, 0), 100).await?;
    writer.create_snapshot(&root(), at("top"), "s".into()).await?;
    writer.unlink(&root(), at("top/file")).await?;
    writer.close().await?;
    pause(3 * GRACE_MS).await;
    Actor::new(stage).await?.verify(&format!("{}/file", snapshots::path("top", "s")), 100).await.map(drop)
}

/// A reader may still have its layout.
pub async fn a_dead_chunk_stays_for_the_grace_period(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    let chunk = write_sealed(stage).await?;
    client.unlink(&root(), at("file")).await?;
    let removed_ns = now();
    while replicas_on(&stage.disks).contains_key(&chunk) {
        pause(100).await;
    }
    let kept_ms = (now() - removed_ns) / 1_000_000;
    ensure!(kept_ms >= GRACE_MS, "a chunk is purged {kept_ms} ms after its file");
    Ok(())
}

/// Writes `file`, and returns its chunk.
async fn write_sealed(stage: &Stage) -> Outcome<u64> {
    let writer = Actor::new(stage).await?;
    writer.write(new_file("file", 3, 0), 100).await?;
    let chunk = writer.layout(&root(), at("file"), false, 0, 100).await?.chunks[0].chunk;
    writer.close().await?;
    Ok(chunk)
}

pub async fn a_backup_holds_the_chunks_that_it_names(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    let chunk = write_sealed(stage).await?;
    client.snapshot_metadata(&mut Vec::new()).await?;
    client.unlink(&root(), at("file")).await?;
    pause(3 * GRACE_MS).await;
    ensure!(replicas_on(&stage.disks).contains_key(&chunk), "a chunk of the backup is purged");
    Ok(())
}

pub async fn a_coded_clone_leaves_a_snapshot_its_replicas(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    writer.make_directory("top").await?;
    let source = writer.write(new_file("top/file", 3, 0), STRIPE_BYTES).await?.inode();
    writer.create_snapshot(&root(), at("top"), "s".into()).await?;
    writer.clone_file(&root(), source, new_file("clone", 2, CODING), None).await?;
    writer.unlink(&root(), at("top/file")).await?;
    writer.close().await?;
    pause(4 * COMPACT_AFTER_MS).await;
    stage.kill(&stage.datanodes[1..]).await;
    let path = format!("{}/file", snapshots::path("top", "s"));
    Actor::new(stage).await?.verify(&path, STRIPE_BYTES).await.map(drop)
}

pub async fn a_stripe_has_its_parity_from_the_start(stage: &Stage) -> Outcome {
    // Computing the parity takes much longer than a look at the layout, also on a datanode that has both chunks.
    stage.delay(&stage.servers(), &stage.datanodes, 150);
    let chunk = write_coded(stage).await?;
    let on_disk = replicas_on(&stage.disks);
    let parts = chunk.others.iter().filter(|part| on_disk.contains_key(&part.chunk)).count();
    ensure!(parts == 2, "a chunk is in a stripe with {parts} of its 2 other parts on disk");
    Ok(())
}

pub async fn a_sync_of_a_coded_file_waits_for_no_datanode(stage: &Stage) -> Outcome {
    write_coded(stage).await?;
    let client = Actor::new(stage).await?;
    let file = client.verify("coded", STRIPE_BYTES).await?;
    stage.separate(client.place, &stage.datanodes);
    let synced = file.sync().await;
    ensure!(synced.is_ok(), "the sync has failed: {synced:?}");
    Ok(())
}

/// Writes `coded`, and returns its first chunk as soon as all are in a stripe.
async fn write_coded(stage: &Stage) -> Outcome<ChunkInfo> {
    let (writer, observer) = (Actor::new(stage).await?, Actor::new(stage).await?);
    writer.write(new_file("coded", 2, CODING), STRIPE_BYTES).await?;
    writer.close().await?;
    loop {
        let chunks = observer.layout(&root(), at("coded"), false, 0, STRIPE_BYTES).await?.chunks;
        if chunks.iter().all(|chunk| chunk.coding != 0) {
            return Ok(observer.chunk(chunks[0].chunk).await?);
        }
        pause(50).await;
    }
}
