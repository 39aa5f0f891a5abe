//! Space that is reclaimed when the cluster is full.

use cairn_planner::placement::{FULL_BELOW, PlacementRequest};
use cairn_planner::space::GarbageKind;
use cairn_proto::fs::FsStats;
use cairn_proto::store::Meta;

use super::*;
use crate::replication::scans::Purpose;
use crate::replication::scans::reading::ScannedRange;
use crate::replication::space::reclaim::SpaceReclaim;

/// Settings that keep garbage for an hour, unless its space is needed.
fn patient() -> Settings {
    Settings { garbage_grace: Duration::from_secs(3600), ..settings() }
}

/// Lets replicas take all but so many bytes of the datanodes' space.
fn leave(fakes: &[FakeDatanode], available: u64) {
    for fake in fakes {
        let mut space = fake.space.lock();
        (space.available, space.used) = (available, space.capacity.saturating_sub(available));
    }
}

fn refusal(cluster: &TestLeader) -> Option<ErrorCode> {
    cluster.replication.choose_targets(&AllocateChunk::default(), 3).err().map(|error| error.code)
}

#[tokio::test]
async fn where_room_is_scarce_garbage_goes_that_nobody_can_commit() {
    let (mut cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    let [kept, released, strange] = [cluster.write(), cluster.write(), cluster.write()];
    for chunk in [kept, released, strange] {
        cluster.remove(chunk);
    }
    cluster.replication.released(cluster.session, &[released]);
    cluster.replication.released(cluster.session + 1, &[strange]);
    leave(&fakes, 1 << 30);
    cluster.until("the released chunk is gone", |cluster| cluster.holders(released).is_empty()).await;
    assert!(cluster.chunk(released).is_none());
    assert!(cluster.chunk(kept).is_some(), "its writer may be about to commit more of it");
    assert!(cluster.chunk(strange).is_some(), "somebody else said so");
    let session = cluster.session;
    cluster.run(Op::CloseSession(fs::CloseSession {}));
    cluster.session = 0;
    assert!(session != 0);
    cluster
        .until("the others are gone", |cluster| {
            cluster.holders(kept).is_empty() && cluster.holders(strange).is_empty()
        })
        .await;
}

#[tokio::test]
async fn garbage_goes_from_full_disks_whose_reserve_is_half_of_their_space() {
    let (mut cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    let chunk = cluster.write();
    cluster.remove(chunk);
    cluster.replication.released(cluster.session, &[chunk]);
    for fake in &fakes {
        // Another program has the rest.
        let mut space = fake.space.lock();
        (space.available, space.kept, space.used) = (1 << 30, 1 << 30, 1 << 30);
    }
    cluster.until("the garbage is gone", |cluster| cluster.holders(chunk).is_empty()).await;
}

#[tokio::test]
async fn a_writer_waits_for_garbage_to_go_and_is_refused_once_there_is_none() {
    let (mut cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    let chunk = cluster.write();
    leave(&fakes, 0);
    cluster.until("it is full", |cluster| refusal(cluster) == Some(ErrorCode::NoSpace)).await;
    assert_eq!(refusal(&cluster), Some(ErrorCode::NoSpace), "nothing has changed");
    cluster.remove(chunk);
    cluster.replication.released(cluster.session, &[chunk]);
    assert_eq!(refusal(&cluster), Some(ErrorCode::Unavailable), "something was freed");
    cluster.until("its garbage is gone", |cluster| cluster.holders(chunk).is_empty()).await;
    leave(&fakes, 1 << 39);
    cluster.until("there is room", |cluster| refusal(cluster).is_none()).await;
}

#[tokio::test]
async fn disks_that_are_all_reserve_are_full_and_failed_ones_are_awaited() {
    let (cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    for (disks, expected) in [(1, ErrorCode::NoSpace), (0, ErrorCode::InsufficientDatanodes)] {
        fakes.iter().for_each(|fake| *fake.space.lock() = DiskSpace { disks, ..DiskSpace::default() });
        cluster.until("the refusal", |cluster| refusal(cluster) == Some(expected)).await;
    }
}

#[tokio::test]
async fn a_chunk_waits_for_all_its_replicas_while_room_for_them_is_being_made() {
    let (mut cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    let replicas = |cluster: &TestLeader| {
        cluster.replication.choose_targets(&AllocateChunk::default(), 3).map(|nodes| nodes.len())
    };
    let chunk = cluster.write();
    leave(&fakes[..1], FULL_BELOW - 1);
    cluster
        .until("one datanode is full for good", |cluster| refusal(cluster) == Some(ErrorCode::NoSpace))
        .await;
    cluster.remove(chunk);
    cluster.until("garbage is seen there", |cluster| refusal(cluster) == Some(ErrorCode::Unavailable)).await;
    leave(&fakes, 1 << 39);
    cluster.until("there is room for all", |cluster| replicas(cluster).is_ok_and(|count| count == 3)).await;
}

#[tokio::test]
async fn a_chunk_gets_no_fewer_replicas_however_long_its_writer_waits() {
    let (cluster, _fakes) = TestLeader::with_settings(3, patient()).await;
    let stats = cluster.replication.0.read_stats().unwrap();
    let avoid = BTreeSet::new();
    let request = PlacementRequest {
        classes: Default::default(),
        replicas: 3,
        min_replicas: 1,
        is_owed: false,
        room: 1 << 20,
        host: "",
        avoid: &avoid,
        seed: 0,
    };
    let outcomes = cluster.replication.0.with(None, |leader, now_ms| {
        let mut replicas = |full: &[u32], later_ms: u64| {
            for (number, node) in &mut leader.replicas.registry.nodes {
                node.available = if full.contains(number) { 0 } else { 1 << 39 };
            }
            // The datanode is deleting garbage.
            leader.space.reclaim.deleted_on(1, now_ms + later_ms);
            let chosen = leader.space.reclaim.choose(
                &leader.replicas,
                leader.scans.passes(Purpose::Purge),
                &request,
                &stats,
                now_ms + later_ms,
            );
            chosen.map(|nodes| nodes.len()).map_err(|error| error.code)
        };
        [replicas(&[1], 0), replicas(&[1], 20_000), replicas(&[1, 2, 3], 21_000), replicas(&[1], 40_000)]
    });
    let delayed = Err(ErrorCode::Unavailable);
    assert_eq!(outcomes, Some([delayed; 4]));
}

#[tokio::test]
async fn a_writer_waits_for_what_was_removed_before_it_asked() {
    let (mut cluster, fakes) = TestLeader::with_settings(3, patient()).await;
    let id = cluster.write();
    leave(&fakes, 0);
    cluster.until("it is full", |cluster| refusal(cluster) == Some(ErrorCode::NoSpace)).await;
    cluster.remove(id);
    let removed = Chunk { length: 1 << 39, ..cluster.chunk(id).unwrap() };
    let avoid = BTreeSet::new();
    let request = PlacementRequest {
        classes: Default::default(),
        replicas: 3,
        min_replicas: 1,
        is_owed: false,
        room: 1 << 20,
        host: "",
        avoid: &avoid,
        seed: 0,
    };
    let outcomes = cluster.replication.0.with(None, |leader, _| {
        let mut reclaim = SpaceReclaim::default();
        let mut passes = 0;
        let mut outcome = |live_bytes: u64, chunks: &[(u64, Chunk)], now_ms: u64| {
            let meta = Meta { live_bytes, ..Meta::default() };
            let range = ScannedRange { from: 0, next: 0, ids: chunks.iter().map(|(id, _)| *id).collect() };
            let garbage = Vec::from_iter(chunks.iter().map(|(_, chunk)| (&chunk.replicas[..], chunk.length)));
            reclaim.count_range(GarbageKind::Dead, &range, &garbage, &meta, &leader.replicas, now_ms);
            passes += 1;
            let stats = FsStats { live_bytes, ..FsStats::default() };
            let chosen = reclaim.choose(&leader.replicas, passes, &request, &stats, now_ms);
            chosen.map(|nodes| nodes.len()).map_err(|error| error.code)
        };
        let file = 1 << 39;
        [outcome(file, &[], 0), outcome(file, &[], 60_000), outcome(0, &[(id, removed.clone())], 120_000)]
    });
    let (delayed, is_full) = (Err(ErrorCode::Unavailable), Err(ErrorCode::NoSpace));
    assert_eq!(outcomes, Some([delayed, is_full, delayed]));
}
