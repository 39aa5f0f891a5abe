//! Files in a delegated directory whose client is lost.

use cairn_engine::{File, fs};

use super::actor::{Actor, content};
use super::{Outcome, pause};
use crate::client::{at, root, snapshots};
use crate::cluster::stage::Stage;

/// Size of the file that the namenodes know, in bytes.
const SIZE: u64 = 200;
/// Time within which a client sends the delegated operations that are ready, in milliseconds.
const SEND_MS: u64 = 1_000;

pub async fn a_snapshot_has_the_commit_records_of_a_lost_client(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::delegating(stage).await?, Actor::new(stage).await?);
    let (_, file) = delegated_file(&holder, &other).await?;
    stage.separate(holder.place, &stage.namenodes);
    file.write_at(SIZE, content(SIZE..2 * SIZE)).await?;
    file.sync().await?;
    stage.separate(holder.place, &stage.datanodes);
    other.create_snapshot(&root(), at("top"), "s".into()).await?;
    other.verify(&format!("{}/own/file", snapshots::path("top", "s")), 2 * SIZE).await.map(drop)
}

pub async fn an_unfinished_rewrite_leaves_the_old_content(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::delegating(stage).await?, Actor::new(stage).await?);
    let (_, file) = delegated_file(&holder, &other).await?;
    stage.separate(holder.place, &stage.datanodes);
    file.truncate(0).await?;
    file.write_at(0, "new".into()).await?;
    pause(SEND_MS).await;
    stage.separate(holder.place, &stage.namenodes);
    other.verify("top/own/file", SIZE).await.map(drop)
}

pub async fn synced_names_outlive_their_client(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::delegating(stage).await?, Actor::new(stage).await?);
    let own = holder.make_directory("own").await?.inode;
    make_directory_in(&holder, own, "synced").await?;
    ensure!(holder.is_own(own), "the directory is not delegated");
    holder.sync_names().await?;
    stage.separate(holder.place, &stage.namenodes);
    ensure!(other.exists("own/synced").await?, "a synced name is lost");
    Ok(())
}

pub async fn no_change_overtakes_a_closed_file(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::delegating(stage).await?, Actor::new(stage).await?);
    let (own, file) = delegated_file(&holder, &other).await?;
    stage.separate(holder.place, &stage.datanodes);
    file.write_at(SIZE, content(SIZE..2 * SIZE)).await?;
    file.close().await?;
    make_directory_in(&holder, own, "later").await?;
    pause(SEND_MS).await;
    stage.separate(holder.place, &stage.namenodes);
    ensure!(
        !other.exists("top/own/later").await?,
        "a later name is there without the bytes of a closed file"
    );
    Ok(())
}

pub async fn uncommitted_writes_end_with_their_session(stage: &Stage) -> Outcome {
    let (holder, other) = (Actor::delegating(stage).await?, Actor::new(stage).await?);
    let (_, file) = delegated_file(&holder, &other).await?;
    file.write_at(SIZE, "late".into()).await?;
    stage.separate(holder.place, &stage.namenodes);
    // That waits for the end of the holder's session.
    let taken = other.verify("top/own/file", SIZE).await?;
    taken.write_at(SIZE, content(SIZE..2 * SIZE)).await?;
    taken.sync().await?;
    stage.net.heal_all();
    while holder.sessions_lost() == 0 {
        pause(100).await;
    }
    let synced = file.sync().await;
    Actor::new(stage).await?.verify("top/own/file", 2 * SIZE).await?;
    ensure!(synced.is_err(), "a sync reports no loss");
    Ok(())
}

/// Writes and syncs `top/own/file`. Returns it with the inode number of `own`, which is delegated, unlike `top`.
async fn delegated_file(holder: &Actor, other: &Actor) -> Outcome<(u64, File)> {
    let top = other.make_directory("top").await?.inode;
    let own = make_directory_in(holder, top, "own").await?;
    let at = Some(fs::NodeRef { inode: own, path: "file".into() });
    let file = holder.write(fs::CreateFile { at, mode: 0o644, ..Default::default() }, SIZE).await?;
    file.sync().await?;
    holder.sync_names().await?;
    ensure!(holder.is_own(file.inode()), "the file is not delegated");
    Ok((own, file))
}

/// Names the parent by its number, as a mount does. Returns the number of the new directory.
async fn make_directory_in(holder: &Actor, parent: u64, name: &'static str) -> Outcome<u64> {
    let at = Some(fs::NodeRef { inode: parent, path: name.into() });
    Ok(holder.mkdir(&root(), fs::Mkdir { at, mode: 0o755, ..Default::default() }).await?.inode)
}
