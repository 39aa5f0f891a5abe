//! Changes of a datanode's administrative state, and the rounds that run beside them.

use std::time::Duration;

use cairn_host::clock::{Clock, RealClock};
use cairn_proto::control::SetDatanodeRequest;
use cairn_proto::fs::AdminState::{Decommissioning, Maintenance, Normal};
use cairn_proto::fs::{AllocateChunk, Answer, answer};

use super::{FakeDatanode, TestLeader, settings};
use crate::replication::Settings;
use crate::replication::now::Now;
use crate::replication::round;
use crate::replication::scans::{Source, Trigger};
use crate::replication::service::status;

/// Starts four datanodes under a leader whose timers never fire, so that the test decides what a round sees.
async fn without_timers() -> (TestLeader, Vec<FakeDatanode>) {
    let hour = Duration::from_secs(3600);
    let settings = Settings { round: hour, suspect_after: hour, dead_after: 2 * hour, ..settings() };
    let (cluster, fakes) = TestLeader::with_settings(4, settings).await;
    cluster.until("counted", |cluster| !cluster.repair().counting).await;
    (cluster, fakes)
}

#[tokio::test]
async fn a_round_that_finds_a_new_state_in_the_records_suspects_no_loss() {
    let (cluster, _fakes) = without_timers().await;
    // The last one is a maintenance whose time is over.
    for (state, until_ns) in [(Decommissioning, 0), (Normal, 0), (Maintenance, i64::MAX), (Maintenance, 1)] {
        let seen = cluster.replication.0.with(None, |leader, now_ms| {
            let record = &mut leader.replicas.registry.datanodes.get_mut(&2).unwrap().record;
            (record.admin, record.until_ns) = (state.into(), until_ns);
            let (request, _) =
                round::begin(leader, Trigger::Event, Now { ms: now_ms, ns: RealClock.now_ns() });
            let is_read = request.slices.iter().any(|slice| slice.sources.contains(&Source::Node(2)));
            (is_read, leader.scans.is_up_to_date(), status::repair(leader).counting)
        });
        assert_eq!(seen, Some((state == Decommissioning, false, false)), "{state:?} until {until_ns}");
    }
}

#[tokio::test]
async fn a_round_that_has_not_read_the_records_keeps_the_new_state() {
    let (cluster, _fakes) = without_timers().await;
    for (state, targets) in [(Decommissioning, 3), (Normal, 4), (Maintenance, 3)] {
        let request = SetDatanodeRequest {
            node: 2,
            state: state.into(),
            maintenance_ms: 3_600_000,
            ..Default::default()
        };
        cluster.replication.set_state(&request).await.unwrap();
        cluster.replication.0.with(None, |leader, now_ms| {
            round::begin(leader, Trigger::Event, Now { ms: now_ms, ns: RealClock.now_ns() });
        });
        let chosen = cluster.replication.choose_targets(&AllocateChunk::default(), 4).unwrap();
        assert_eq!(chosen.len(), targets, "{state:?}: {chosen:?}");
    }
}

#[tokio::test]
async fn maintenance_of_all_holders_needs_force_and_the_status_says_when_writes_wait() {
    let (mut cluster, _fakes) = without_timers().await;
    let chunk = cluster.write();
    let holders = cluster.chunk(chunk).unwrap().replicas;
    let request = |nodes: &[u32], force| SetDatanodeRequest {
        node: nodes[0],
        others: nodes[1..].to_vec(),
        state: Maintenance.into(),
        maintenance_ms: 3_600_000,
        force,
        ..Default::default()
    };
    let lacking = || {
        let mut answer = Answer { result: Some(answer::Result::Status(Default::default())) };
        cluster.replication.complete_answer(&mut answer);
        let Some(answer::Result::Status(status)) = answer.result else { panic!("no status") };
        status.writes_lack_datanodes
    };

    cluster.replication.set_state(&request(&holders[..2], false)).await.unwrap();
    let refusal = cluster.replication.set_state(&request(&holders[2..], false)).await.unwrap_err();
    assert!(refusal.detail.contains("1 chunk would have no live replica"), "{refusal}");
    assert_eq!(lacking(), 0);

    cluster.replication.set_state(&request(&[1, 2, 3, 4], true)).await.unwrap();
    assert_eq!(lacking(), 1);
}

#[tokio::test]
async fn maintenance_does_not_cancel_a_decommissioning() {
    let (cluster, _fakes) = without_timers().await;
    let leave = SetDatanodeRequest { node: 2, state: Decommissioning.into(), ..Default::default() };
    cluster.replication.set_state(&leave).await.unwrap();

    let pause = SetDatanodeRequest { state: Maintenance.into(), maintenance_ms: 1000, force: true, ..leave };
    let refusal = cluster.replication.set_state(&pause).await.unwrap_err();
    assert!(refusal.detail.contains("being decommissioned"), "{refusal}");
}
