//! A mount learns of a new chunk only after its lease is over, and the leader has sealed that chunk empty.

use std::time::Duration;

use super::kernel::Sys;
use super::process::Process;
use super::{EXPIRY_MS, must};
use crate::cluster::stage::Stage;
use crate::scenarios::actor::Actor;
use crate::scenarios::{Outcome, pause};

/// Time that the leader's replies take, in milliseconds. The mount is suspended while one is on its way.
const REPLY_MS: u64 = 400;

pub async fn a_chunk_that_is_sealed_before_its_chain_opens_takes_no_bytes(stage: &Stage) -> Outcome {
    let (sleeper, observer) = (Process::mount(stage, "a").await, Actor::new(stage).await?);
    let file = must(&sleeper, async |linux| linux.open("file", libc::O_RDWR | libc::O_CREAT).await).await?;

    stage.delay(&stage.namenodes, &[sleeper.place], REPLY_MS);
    let saved = sleeper.linux.spawn(async move |_| {
        file.write(0, b"kept").await?;
        file.sync().await?;
        file.close().await
    });
    while observer.all_sessions().await?.iter().all(|it| it.open_chunks == 0) {
        pause(REPLY_MS / 10).await;
    }

    stage.freeze(sleeper.place, Duration::from_millis(EXPIRY_MS + REPLY_MS));
    stage.delay(&stage.namenodes, &[sleeper.place], 0);
    pause(EXPIRY_MS).await;
    let sessions = observer.all_sessions().await?;
    let is_sealed = sessions.iter().any(|it| it.is_revocable && it.open_chunks == 0);
    ensure!(is_sealed, "the silent session has ended, or its chunk is open: {sessions:?}");

    // The leader would end a chain as soon as it hears of its replicas.
    stage.delay(&stage.datanodes, &stage.namenodes, REPLY_MS);
    let saved: Sys = saved.await?;
    ensure!(saved.is_ok(), "a save that has waited through the suspension returns {saved:?}");

    let witness = Process::mount(stage, "b").await;
    let found = must(&witness, async |linux| linux.read_file("file").await).await?;
    ensure!(found == b"kept", "the file holds {found:?}");
    Ok(())
}
