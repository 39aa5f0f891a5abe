//! Steps of the namenodes' clocks: dates follow them, and ages do not.

use cairn_host::clock::Clock;

use super::actor::Actor;
use super::{Outcome, pause};
use crate::client::{at, root};
use crate::clock::SimulatedClock;
use crate::cluster::stage::Stage;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;
const YEAR_NS: i64 = 365 * DAY_NS;
/// Time in which a leader compares the clocks, and then checks the trash.
const NOTICE_MS: u64 = 15_000;

pub async fn clock_steps_change_dates_and_no_ages(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    client.set_trash(&root(), DAY_NS).await?;

    for (name, skew_ns, way) in [("ahead", YEAR_NS, 1), ("behind", -YEAR_NS, -1), ("right", 0, 1)] {
        stage.set_clocks(&stage.namenodes, skew_ns).await;
        pause(NOTICE_MS).await;
        discard_dated(&client, name, skew_ns).await?;
        let step_s = client.status().await?.clock_step_s;
        ensure!(step_s.signum() == way, "{name}: the status reports a step of {step_s} s");
    }
    ensure!(items(&client).await? == 3, "a step has purged items of the trash");

    // An item with a date in the future ages like the others.
    client.set_trash(&root(), SECOND_NS).await?;
    while items(&client).await? > 0 {
        pause(500).await;
    }
    Ok(())
}

pub async fn a_start_with_wrong_clocks_keeps_the_trash(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    client.set_trash(&root(), DAY_NS).await?;
    discard_dated(&client, "before", 0).await?;
    client.close().await?;

    stage.kill(&stage.namenodes).await;
    stage.set_clocks(&stage.namenodes, YEAR_NS).await;
    stage.start(&stage.namenodes).await;
    pause(NOTICE_MS).await;

    let client = Actor::new(stage).await?;
    discard_dated(&client, "after", YEAR_NS).await?;
    ensure!(items(&client).await? == 2, "the start has purged an item of the trash");
    Ok(())
}

pub async fn one_wrong_clock_is_outvoted(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    pause(NOTICE_MS).await;
    let leader = client.group().await?.leader;
    for (name, skew_ns) in [("ahead", YEAR_NS), ("behind", -YEAR_NS)] {
        stage.set_clocks(&[leader], skew_ns).await;
        discard_dated(&client, name, 0).await?;
    }
    Ok(())
}

/// Makes a directory and moves it to the trash. Both have to get the date of a clock with this skew.
async fn discard_dated(client: &Actor, name: &str, skew_ns: i64) -> Outcome {
    let made_ns = client.make_directory(name).await?.mtime_ns;
    let discarded_ns = client.discard(&root(), at(name)).await?.time_ns;
    for date_ns in [made_ns, discarded_ns] {
        let error_s = (date_ns - skew_ns - SimulatedClock::default().now_ns()) / SECOND_NS;
        ensure!(error_s.abs() < 120, "{name}: a date is off by {error_s} s");
    }
    Ok(())
}

async fn items(client: &Actor) -> Outcome<usize> {
    Ok(client.trash(&root(), true).await?.items.len())
}
