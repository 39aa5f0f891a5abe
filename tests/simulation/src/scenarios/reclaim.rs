//! The invariant of full disks: after N bytes are removed, at least 0.9 N can be written. That also holds if they go to the trash.

use cairn_engine::{ErrorCode, fs};
use cairn_host::disk::Disk;
use cairn_proto::coding::Coding;
use cairn_proto::ladder::datanode_reserve;
use cairn_simulated_disk::SimulatedDisk;
use futures::future::try_join_all;

use super::actor::{Actor, content, new_file};
use super::trash::{await_repair, keep_new_files};
use super::{Failure, Outcome, pause};
use crate::client::{CODING, at, root, snapshots};
use crate::cluster::stage::Stage;
use crate::event;
use crate::nodes::namenode::GRACE_MS;
use crate::plan::SCRIPTED_CHUNK_BYTES;

/// Number of files in a chunk.
const ROW: u64 = 8;
const FILE_BYTES: u64 = SCRIPTED_CHUNK_BYTES / ROW;
const FILES: u64 = 16 * ROW;
/// Free bytes beyond the reserve below which a datanode gets no chunk.
const UNUSABLE_BYTES: u64 = 8 << 20;
/// Refusals in a row that violate the invariant. On disks this small, what an open chunk allocates can cause a few.
const MAX_REFUSALS: u32 = 4;

pub async fn scattered_removals_free_their_space(stage: &Stage) -> Outcome {
    let client = fill(stage, 0).await?;
    remove_and_refill(stage, &client, 1, 0).await
}

pub async fn removed_names_give_way_to_writes(stage: &Stage) -> Outcome {
    let client = fill(stage, 0).await?;
    keep_new_files(&client).await?;
    remove_and_refill(stage, &client, 3, 0).await
}

pub async fn items_of_the_trash_give_way_to_writes(stage: &Stage) -> Outcome {
    let client = fill(stage, 0).await?;
    keep_new_files(&client).await?;
    for directory in 0..3 {
        client.discard(&root(), at(&format!("d{directory}"))).await?;
    }

    refill(stage, 3 * FILES / ROW * FILE_BYTES * 9 / 10, 0).await?;
    verify(&client, 3).await
}

pub async fn a_repair_takes_the_space_of_removed_files(stage: &Stage) -> Outcome {
    repair_after_a_removal(stage).await
}

pub async fn a_repair_takes_the_space_of_the_trash(stage: &Stage) -> Outcome {
    keep_new_files(&Actor::new(stage).await?).await?;
    repair_after_a_removal(stage).await
}

/// Asks for more replicas of a file than fit, and then removes other files.
async fn repair_after_a_removal(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    writer.write(new_file("thin", 1, 0), SCRIPTED_CHUNK_BYTES).await?;
    writer.close().await?;
    let client = fill(stage, 0).await?;

    client.set_replication(&root(), at("thin"), 3).await?;
    await_repair(&client, |repair| repair.lack_space > 0).await?;
    remove(&client, ROW / 2).await?;
    await_repair(&client, |repair| repair.under_replicated == 0).await?;

    client.verify("thin", SCRIPTED_CHUNK_BYTES).await?;
    verify(&client, ROW / 2).await
}

pub async fn a_snapshot_pins_no_foreign_garbage(stage: &Stage) -> Outcome {
    let client = fill(stage, 0).await?;
    client.create_snapshot(&root(), at("d7"), "s".into()).await?;
    for row in 0..FILES / ROW {
        client.unlink(&root(), at(&format!("d7/{row}"))).await?;
    }
    remove_and_refill(stage, &client, 3, 0).await?;
    for row in 0..FILES / ROW {
        client.verify(&format!("{}/{row}", snapshots::path("d7", "s")), FILE_BYTES).await?;
    }
    Ok(())
}

pub async fn removals_free_space_beside_a_dead_datanode(stage: &Stage) -> Outcome {
    let client = fill(stage, 0).await?;
    lose_datanode(stage, &client).await?;
    remove_and_refill(stage, &client, 3, 0).await
}

pub async fn removals_free_the_space_of_stripes(stage: &Stage) -> Outcome {
    let client = fill(stage, CODING).await?;
    remove_and_refill(stage, &client, 5, CODING).await
}

pub async fn removals_free_stripes_beside_a_dead_datanode(stage: &Stage) -> Outcome {
    const EC_4_2: u32 = 0x402;
    let client = fill_disks(stage, EC_4_2, &stage.add_datanodes(3).await).await?;
    lose_datanode(stage, &client).await?;
    let removed = remove(&client, ROW / 2).await?;
    // Five parts of each stripe become six of half the size, and new files keep three replicas while the datanode is dead.
    refill(stage, removed / 8, EC_4_2).await?;
    stage.kill(&stage.datanodes[..1]).await;
    verify(&client, ROW / 2).await
}

async fn lose_datanode(stage: &Stage, client: &Actor) -> Outcome {
    stage.kill(&stage.datanodes[2..]).await;
    while client.status().await?.datanodes.iter().all(|node| node.liveness() != fs::Liveness::Dead) {
        pause(500).await;
    }
    Ok(())
}

fn request(path: &str, coding: u32) -> fs::CreateFile {
    new_file(path, if coding == CODING { 2 } else { 3 }, coding)
}

/// Fills two of the three disks.
async fn fill(stage: &Stage, coding: u32) -> Outcome<Actor> {
    fill_disks(stage, coding, &stage.disks[..2]).await
}

/// Writes chunks that have one file of each directory. Then another program takes the room on `disks`.
async fn fill_disks(stage: &Stage, coding: u32, disks: &[(String, SimulatedDisk)]) -> Outcome<Actor> {
    let (writer, client) = (Actor::new(stage).await?, Actor::new(stage).await?);
    for directory in 0..ROW {
        writer.make_directory(&format!("d{directory}")).await?;
    }
    for row in 0..FILES / ROW {
        let mut writes = Vec::new();
        for directory in 0..ROW {
            writes.push(writer.write(request(&format!("d{directory}/{row}"), coding), FILE_BYTES));
        }
        try_join_all(writes).await?;
    }
    writer.close().await?;
    let data_parts = Coding::from_number(coding).map_or(1, Coding::data) as u64;
    while client.status().await?.stripes.is_some_and(|info| info.candidates >= data_parts) {
        pause(500).await;
    }
    pause(GRACE_MS).await;
    // The purge of the writer's unused chunks frees space once more.
    for _ in 0..5 {
        take_room(disks)?;
        pause(3_000).await;
        if client.status().await?.fs.is_some_and(|fs| fs.available == 0) {
            return Ok(client);
        }
    }
    Err(Failure(format!("the disks are not full: {:?}", client.status().await?)))
}

fn take_room(disks: &[(String, SimulatedDisk)]) -> Outcome {
    for (_, disk) in disks {
        disk.limit("/data", 1 << 40);
        let space = disk.mount().space("/data/a".as_ref())?;
        let taken = space.total - space.available + UNUSABLE_BYTES;
        let capacity =
            (taken..).step_by(512).take_while(|total| total - datanode_reserve(*total) < taken).last();
        disk.limit("/data", capacity.unwrap_or(taken));
    }
    Ok(())
}

/// Empties the first `directories`, and checks the invariant, and that the next directory is unharmed.
async fn remove_and_refill(stage: &Stage, client: &Actor, directories: u64, coding: u32) -> Outcome {
    let removed = remove(client, directories).await?;
    refill(stage, removed * 9 / 10, coding).await?;
    verify(client, directories).await
}

/// Empties the first `directories`, and returns the bytes of their files.
async fn remove(client: &Actor, directories: u64) -> Outcome<u64> {
    let mut removed = 0;
    for number in (0..FILES).filter(|number| number % ROW < directories) {
        client.unlink(&root(), at(&format!("d{}/{}", number % ROW, number / ROW))).await?;
        removed += FILE_BYTES;
    }
    Ok(removed)
}

/// Writes at least `wanted` bytes.
async fn refill(stage: &Stage, wanted: u64, coding: u32) -> Outcome {
    let (mut written, mut refusals) = (0, 0);
    while written < wanted {
        let writer = Actor::new(stage).await?;
        let attr = writer.create(&root(), request(&format!("new{written}-{refusals}"), coding)).await?.attr;
        let file = writer.open(&root(), attr.expect("a created file has attributes"));
        match file.write_at(0, content(0..SCRIPTED_CHUNK_BYTES)).await {
            Err(error) if error.code == ErrorCode::NoSpace => refusals += 1,
            admitted => {
                admitted?;
                file.flush().await?;
                (written, refusals) = (written + SCRIPTED_CHUNK_BYTES, 0);
            }
        }
        ensure!(
            refusals < MAX_REFUSALS,
            "after the removal, only {written} of {wanted} bytes can be written"
        );
        drop(file);
        writer.close().await?;
        // The leader must not place the next chunk by an old report.
        pause(1_200).await;
    }
    event!("{written} bytes were written");
    Ok(())
}

async fn verify(client: &Actor, directory: u64) -> Outcome {
    for row in 0..FILES / ROW {
        client.verify(&format!("d{directory}/{row}"), FILE_BYTES).await?;
    }
    Ok(())
}
