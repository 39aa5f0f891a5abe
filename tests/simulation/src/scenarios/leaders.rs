//! The leader's lease, within which no other namenode is elected.

use std::time::Duration;

use tokio::time::Instant;

use super::actor::{Actor, Group};
use super::{Outcome, pause};
use crate::cluster::stage::Stage;
use crate::invariants::one_leader::{channel, is_answered};
use crate::nodes::namenode::{HEARTBEAT_MS, LEADER_LEASE_MS};

pub async fn a_leader_answers_no_read_after_its_lease(stage: &Stage) -> Outcome {
    let group = Actor::new(stage).await?.group().await?;
    read_after_lease(stage, &group).await
}

pub async fn late_answers_do_not_extend_a_lease(stage: &Stage) -> Outcome {
    let group = Actor::new(stage).await?.group().await?;
    stage.delay(&group.followers, &[group.leader], LEADER_LEASE_MS * 2 / 3);
    pause(2 * LEADER_LEASE_MS).await;
    read_after_lease(stage, &group).await
}

/// Cuts the leader off, and reads from it as soon as the others may elect a successor. Answers in flight still arrive.
async fn read_after_lease(stage: &Stage, group: &Group) -> Outcome {
    let leader = channel(&group.leader_address, stage.new_place().1.network);
    ensure!(is_answered(leader.clone()).await, "a leader with a majority answers no read");
    stage.separate(group.leader, &group.followers);
    pause(LEADER_LEASE_MS).await;
    ensure!(!is_answered(leader).await, "the leader answers a read after its lease");
    Ok(())
}

pub async fn a_leader_keeps_its_lease_over_slow_links(stage: &Stage) -> Outcome {
    let group = Actor::new(stage).await?.group().await?;
    let leader = channel(&group.leader_address, stage.new_place().1.network);
    // Each answer arrives after the next heartbeat is due.
    stage.delay(&stage.namenodes, &stage.namenodes, HEARTBEAT_MS);
    for _ in 0..6 {
        pause(LEADER_LEASE_MS).await;
        ensure!(is_answered(leader.clone()).await, "the leader has lost its lease");
    }
    Ok(())
}

/// In its old term, it would not know how much of its log it has acknowledged.
pub async fn a_restarted_leader_needs_an_election(stage: &Stage) -> Outcome {
    let client = Actor::new(stage).await?;
    let before = client.group().await?;
    // The followers cannot elect one of themselves meanwhile.
    stage.separate(before.followers[0], &before.followers[1..]);
    client.make_directory("last").await?;
    stage.kill(&[before.leader]).await;
    stage.start(&[before.leader]).await;
    ensure!(client.exists("last").await?, "an acknowledged directory is missing");
    ensure!(client.group().await?.term > before.term, "the leader goes on in its old term");
    Ok(())
}

pub async fn namenodes_that_are_busy_for_a_second_keep_their_leader(stage: &Stage) -> Outcome {
    stage.use_default_timeouts().await;
    let client = Actor::new(stage).await?;
    client.make_directory("first").await?;
    let before = client.group().await?;

    for busy in [&[before.leader][..], &before.followers[..1], &before.followers, &stage.namenodes] {
        busy.iter().for_each(|&namenode| stage.freeze(namenode, Duration::from_secs(1)));
        pause(100).await;
        client.make_directory(&format!("{busy:?}")).await?;
        pause(3_000).await;
        ensure!(client.group().await?.term == before.term, "an election follows a pause of {busy:?}");
    }
    Ok(())
}

pub async fn writes_resume_within_two_seconds_of_a_leaders_death(stage: &Stage) -> Outcome {
    stage.use_default_timeouts().await;
    let client = Actor::new(stage).await?;

    for round in 0..5 {
        client.make_directory(&format!("before-{round}")).await?;
        let leader = client.group().await?.leader;

        let killed = Instant::now();
        stage.kill(&[leader]).await;
        client.make_directory(&format!("after-{round}")).await?;
        ensure!(killed.elapsed() < Duration::from_secs(2), "a write waits for {:?}", killed.elapsed());

        stage.start(&[leader]).await;
        pause(3_000).await;
    }
    Ok(())
}
