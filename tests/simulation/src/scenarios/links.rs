//! Clients behind slow links and slow name servers.

use cairn_engine::Config;
use cairn_host::Env;

use super::Outcome;
use super::actor::{Actor, new_file};
use crate::client::config;
use crate::cluster::stage::Stage;
use crate::machine::Id;
use crate::plan::SCRIPTED_CHUNK_BYTES;

const FILE_BYTES: u64 = 4 * SCRIPTED_CHUNK_BYTES;

pub async fn a_slow_distant_link_carries_each_byte_once(stage: &Stage) -> Outcome {
    let (place, env) = stage.new_place();
    stage.delay(&[place], &stage.servers(), 300);
    stage.delay(&stage.servers(), &[place], 300);
    // A chunk takes 5 s, which is longer than the read timeout.
    for &datanode in &stage.datanodes {
        stage.net.throttle(datanode, place, SCRIPTED_CHUNK_BYTES / 5);
    }

    read_and_write(stage, place, env).await?;
    let received = stage.net.throttled_bytes();
    ensure!((FILE_BYTES..=FILE_BYTES * 11 / 10).contains(&received), "{received} bytes for {FILE_BYTES}");
    Ok(())
}

pub async fn a_client_works_with_slow_name_resolution(stage: &Stage) -> Outcome {
    let (place, env) = stage.new_place();
    stage.net.set_slow_names(place, true);
    read_and_write(stage, place, env).await
}

/// Has a client at `place`, with the default timeouts, exchange files with a near one.
async fn read_and_write(stage: &Stage, place: Id, env: Env) -> Outcome {
    let near = Actor::new(stage).await?;
    near.write(new_file("old", 3, 0), FILE_BYTES).await?;

    let Config { operation_timeout, read_timeout, stall_timeout, lane_idle, .. } = Config::default();
    let usual = config("far", &stage.addresses, env);
    let far = Actor::with_config(
        place,
        Config { operation_timeout, read_timeout, stall_timeout, lane_idle, ..usual },
    )
    .await?;
    far.verify("old", FILE_BYTES).await?;
    far.write(new_file("new", 3, 0), 10_000).await?;
    near.verify("new", 10_000).await.map(drop)
}
