//! Published bytes that only the datanodes know of (`docs/internals/decisions/0030-tails.md`).

use cairn_engine::ErrorCode;

use super::Outcome;
use super::actor::{Actor, Log};
use crate::client::turns::take_lock_of;
use crate::client::{at, root, snapshots};
use crate::cluster::stage::Stage;

pub async fn a_reader_finds_the_tail(stage: &Stage) -> Outcome {
    let (writer, reader) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let log = writer.begin_log("log", 3).await?;
    reader.verify("log", log.size).await.map(drop)
}

pub async fn the_next_writer_starts_after_the_tail(stage: &Stage) -> Outcome {
    let (writer, next) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let log = writer.begin_log("log", 3).await?;
    // By number: a lookup would end the tail before the lock does.
    let start = take_lock_of(&next, log.file.inode(), 2).await?.map(|(_, size)| size);
    ensure!(start == Some(log.size), "the lock shows {start:?} bytes, expected {}", log.size);
    Ok(())
}

pub async fn a_snapshot_has_the_tail(stage: &Stage) -> Outcome {
    let (writer, reader) = (Actor::new(stage).await?, Actor::new(stage).await?);
    writer.make_directory("top").await?;
    let log = writer.begin_log("top/log", 3).await?;
    reader.create_snapshot(&root(), at("top"), "s".into()).await?;
    reader.verify(&format!("{}/log", snapshots::path("top", "s")), log.size).await.map(drop)
}

pub async fn a_tail_takes_no_bytes_of_another_file(stage: &Stage) -> Outcome {
    let (writer, reader) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let Log { file, size, .. } = writer.begin_log("first", 3).await?;
    // That leaves the tail to the leader, and its lane to the next log.
    file.abandon(ErrorCode::Busy.into());
    ensure!(file.close().await.is_err(), "an abandoned file reports no loss");
    let mut second = writer.create_log("second", 3).await?;
    while second.size < size {
        second.publish(100, true).await?;
    }
    reader.verify("first", size).await?;
    reader.verify("second", second.size).await.map(drop)
}
