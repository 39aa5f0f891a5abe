//! Datanodes in racks, and with changing addresses.

use super::actor::{Actor, new_file};
use super::{Outcome, pause};
use crate::client::{at, root};
use crate::cluster::stage::Stage;
use crate::nodes::namenode::LEASE_MS;

const FILE_BYTES: u64 = 1_000;

pub async fn replicas_move_to_a_rack_that_was_away(stage: &Stage) -> Outcome {
    let (first, second) = stage.datanodes.split_at(2);
    stage.kill(&stage.servers()).await;
    stage.set_racks(&["first", "first", "second"]).await;
    stage.start(&[&stage.namenodes, first].concat()).await;
    let (writer, reader) = (Actor::new(stage).await?, Actor::new(stage).await?);
    writer.write(new_file("file", 2, 0), FILE_BYTES).await?;
    writer.close().await?;
    await_racks(&reader, ["first", "first"]).await?;
    stage.start(second).await;
    await_racks(&reader, ["first", "second"]).await?;
    stage.cut_power(first).await;
    reader.verify("file", FILE_BYTES).await.map(drop)
}

async fn await_racks(client: &Actor, expected: [&str; 2]) -> Outcome {
    loop {
        let chunks = client.check_file(&root(), at("file"), 0).await?.chunks;
        let mut racks = Vec::from_iter(chunks[0].replicas.iter().map(|replica| replica.rack.as_str()));
        racks.sort_unstable();
        if racks == expected {
            return Ok(());
        }
        pause(200).await;
    }
}

pub async fn a_tail_waits_for_a_holder_whose_address_is_taken(stage: &Stage) -> Outcome {
    let (writer, reader) = (Actor::new(stage).await?, Actor::new(stage).await?);
    let (holder, other) = (stage.datanodes[0], stage.datanodes[1]);
    stage.kill(&stage.datanodes[1..]).await;
    let log = writer.begin_log("log", 1).await?;
    stage.separate(writer.place, &stage.servers());
    stage.cut_power(&[holder]).await;
    stage.swap_addresses(holder, other).await;
    stage.start(&[holder]).await;
    // The session expires, and the holder counts as dead.
    pause(3 * LEASE_MS).await;
    stage.start(&[other]).await;
    reader.verify("log", log.size).await.map(drop)
}
