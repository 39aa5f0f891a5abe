//! The names that the trash keeps after `unlink` and `rmdir`.

use cairn_engine::{File, fs};
use cairn_metadata::trash::sums::listed;
use cairn_proto::control::SetDatanodeRequest;
use cairn_proto::trash::{MIN_AGE_SETTING, UNLINKS_SETTING};

use super::actor::{Actor, content, new_file};
use super::{Outcome, pause};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::invariants::garbage::replicas_on;
use crate::machine::now;
use crate::network::machine_at;
use crate::nodes::namenode::{COMPACT_AFTER_MS, GRACE_MS};

/// Size of each file, in bytes.
const SIZE: u64 = 200;
const SECOND_NS: i64 = 1_000_000_000;
/// Time in which repair has to get to an expected state.
const REPAIR_TIMEOUT_NS: u64 = 90_000_000_000;

pub async fn a_removed_tree_is_restored_after_a_power_failure(stage: &Stage) -> Outcome {
    let holder = Actor::delegating(stage).await?;
    keep_new_files(&holder).await?;
    let own = holder.make_directory("own").await?.inode;
    for name in ["kept", "skipped"] {
        write_delegated(&holder, own, name).await?;
    }
    holder.unlink(&root(), entry(own, "kept")).await?;
    holder.unlink_for_good(&root(), entry(own, "skipped")).await?;
    holder.rmdir(&root(), at("own")).await?;
    holder.close().await?;

    // Long enough for the chunk to be compacted or purged.
    pause(COMPACT_AFTER_MS + 3 * GRACE_MS).await;
    stage.cut_power(&stage.namenodes).await;
    stage.start(&stage.namenodes).await;

    let client = Actor::new(stage).await?;
    let removals = listed(client.list_removed(&root(), everything()).await?.removals);
    ensure!(removals.len() == 1, "the tree is listed as {removals:?}");
    restore(&client, "/own").await?;
    ensure!(!client.exists("own/skipped").await?, "a file that was deleted for good is back");
    client.verify("own/kept", SIZE).await.map(drop)
}

pub async fn a_file_that_is_restored_while_open_shows_later_writes(stage: &Stage) -> Outcome {
    let holder = Actor::delegating(stage).await?;
    let other = Actor::new(stage).await?;
    keep_new_files(&other).await?;
    let own = holder.make_directory("own").await?.inode;
    let open = write_delegated(&holder, own, "file").await?;
    holder.unlink(&root(), entry(own, "file")).await?;
    holder.sync_names().await?;
    ensure!(open.attr().nlink == 0, "a removed file has a link");

    restore(&other, "/own/file").await?;
    let restored = other.verify("own/file", SIZE).await?;
    restored.write_at(SIZE, content(SIZE..2 * SIZE)).await?;
    restored.flush().await?;

    let reopened = holder.verify("own/file", 2 * SIZE).await?;
    ensure!(reopened.attr().nlink == 1, "a restored file has no link");
    drop(open);
    Ok(())
}

pub async fn expired_names_free_their_chunks(stage: &Stage) -> Outcome {
    let writer = Actor::new(stage).await?;
    keep_new_files(&writer).await?;
    writer.write(new_file("file", 3, 0), SIZE).await?;
    writer.unlink(&root(), at("file")).await?;
    writer.close().await?;

    let client = Actor::new(stage).await?;
    ensure!(client.fs_stats().await?.removed_names == 1, "the name is not kept");
    client.set_trash(&root(), SECOND_NS).await?;
    client.transfer_leadership(&client.group().await?).await?;
    while !replicas_on(&stage.disks).is_empty() {
        pause(500).await;
    }
    ensure!(
        client.list_removed(&root(), everything()).await?.removals.is_empty(),
        "a name has outlived its content"
    );
    Ok(())
}

pub async fn the_trash_holds_up_no_decommissioning(stage: &Stage) -> Outcome {
    let client = remove_one_of_two_files(stage, 3, 2).await?;
    let node = client.status().await?.datanodes[0].node;

    // Two datanodes cannot hold the three replicas of the removed file.
    let state = fs::AdminState::Decommissioning.into();
    client.set_datanode(SetDatanodeRequest { node, state, force: true, ..Default::default() }).await?;
    while !client.status().await?.datanodes.iter().any(|found| found.node == node && found.vacant) {
        pause(500).await;
    }
    client.verify("live", SIZE).await.map(drop)
}

pub async fn the_loss_of_a_removed_file_raises_no_alarm(stage: &Stage) -> Outcome {
    let client = remove_one_of_two_files(stage, 1, 3).await?;
    let chunk = client.layout(&root(), at("live"), false, 0, SIZE).await?.chunks[0].chunk;
    let mut others = replicas_on(&stage.disks).into_iter().filter(|(id, _)| *id < chunk);
    let address = others.find_map(|(_, replicas)| replicas.first().copied().filter(|_| replicas.len() == 1));
    let holder = address.and_then(machine_at).expect("the removed file has a replica");

    stage.kill(&[holder]).await;
    await_repair(&client, |repair| repair.under_replicated > 0).await?;
    await_repair(&client, |repair| repair.missing == 0).await?;

    // The file is as lost as before once it is back.
    restore(&client, "/removed").await?;
    await_repair(&client, |repair| repair.missing == 1).await
}

/// Writes the files `removed` and `live` with these replication factors, and moves the first to the trash.
async fn remove_one_of_two_files(stage: &Stage, removed: u32, live: u32) -> Outcome<Actor> {
    for (name, replication) in [("removed", removed), ("live", live)] {
        let writer = Actor::new(stage).await?;
        writer.write(new_file(name, replication, 0), SIZE).await?;
        writer.close().await?;
    }

    let client = Actor::new(stage).await?;
    keep_new_files(&client).await?;
    client.unlink(&root(), at("removed")).await?;
    Ok(client)
}

/// Waits until the leader has counted all chunks, and the counts are as wanted.
pub(super) async fn await_repair(client: &Actor, is_reached: fn(&fs::RepairInfo) -> bool) -> Outcome {
    let deadline = now() + REPAIR_TIMEOUT_NS;
    loop {
        let repair = client.status().await?.repair.unwrap_or_default();
        if !repair.counting && is_reached(&repair) {
            return Ok(());
        }
        ensure!(now() < deadline, "repair stays at {repair:?}");
        pause(500).await;
    }
}

/// Makes removals permanent. The trash would hide what most scripts are about: the fate of a removed file's chunks.
pub(super) async fn keep_no_names(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    let ask = fs::ChangeSetting { name: UNLINKS_SETTING.into(), value: Some(0), uid: None };
    client.change_setting(&root(), ask).await?;
    Ok(client.close().await?)
}

/// Has the trash keep files of any age.
pub(super) async fn keep_new_files(client: &Actor) -> Outcome {
    client.set_trash(&root(), 86_400 * SECOND_NS).await?;
    for (name, value) in [(UNLINKS_SETTING, 1), (MIN_AGE_SETTING, 0)] {
        let ask = fs::ChangeSetting { name: name.into(), value: Some(value), uid: None };
        client.change_setting(&root(), ask).await?;
    }
    Ok(())
}

fn everything() -> fs::RemovedNames {
    fs::RemovedNames { path: "/".into(), ..Default::default() }
}

async fn restore(client: &Actor, path: &'static str) -> Outcome {
    let names = Some(fs::RemovedNames { path: path.into(), ..Default::default() });
    let done = client.restore_removed(&root(), fs::RestoreRemoved { names, ..Default::default() }).await?;
    ensure!(done.names > 0 && done.kept.is_empty(), "{path} is not restored: {done:?}");
    Ok(())
}

async fn write_delegated(holder: &Actor, directory: u64, name: &'static str) -> Outcome<File> {
    let request = fs::CreateFile { at: Some(entry(directory, name)), mode: 0o644, ..Default::default() };
    let file = holder.write(request, SIZE).await?;
    file.sync().await?;
    holder.sync_names().await?;
    ensure!(holder.is_own(file.inode()), "the file is not delegated");
    Ok(file)
}

/// Names the directory by its number, as a mount does.
fn entry(directory: u64, name: &'static str) -> fs::NodeRef {
    fs::NodeRef { inode: directory, path: name.into() }
}
