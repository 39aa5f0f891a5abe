//! The decisions of a chain, without its connection.

use bytes::Bytes;
use cairn_proto::checksum::BlockCrc;

use super::stall::{MAX_SILENT_CHECKS, check_interval};
use super::transfer::{Step, gathered_crcs};
use super::*;

#[test]
fn a_chain_has_a_timeout_while_an_append_or_a_sync_is_outstanding() {
    let info = fs::ChunkInfo { chunk: 1, ..Default::default() };
    let chain = Chain::new(Allocated { info, capacity: 1 << 20, session: 1 });
    let push = |sync| {
        let append = crate::data_path::write::Append::new(Bytes::from_static(b"bytes"), Instant::now(), drop);
        assert!(matches!(chain.push(append.synced(sync).into_piece(&Arc::default())), OfferResult::Whole));
    };
    let append = Duration::from_secs(2);
    let progress_timeout = || chain.state().progress_timeout(append);
    assert_eq!(progress_timeout(), None);
    push(false);
    assert!(matches!(chain.step(1 << 20), Step::Append(0, ..)));
    assert_eq!(progress_timeout(), Some(append * SYNC_TIMEOUT_FACTOR));
    push(true);
    assert!(matches!(chain.step(1 << 20), Step::Append(5, ..)));
    assert!(matches!(chain.step(1 << 20), Step::Sync(_)));
    chain.acknowledge(10, 0).unwrap();
    assert_eq!(progress_timeout(), Some(append * SYNC_TIMEOUT_FACTOR));
    chain.acknowledge(10, 10).unwrap();
    assert_eq!(progress_timeout(), None);
}

/// Sends five bytes with a sync. Returns whether the sync request follows at once.
fn appends_and_syncs(chain: &Chain) -> bool {
    let append = crate::data_path::write::Append::new(Bytes::from_static(b"bytes"), Instant::now(), drop);
    assert!(matches!(chain.push(append.synced(true).into_piece(&Arc::default())), OfferResult::Whole));
    assert!(matches!(chain.step(1 << 20), Step::Append(..)));
    matches!(chain.step(1 << 20), Step::Sync(_))
}

#[test]
fn appends_during_a_sync_share_the_next_one() {
    let info = fs::ChunkInfo { chunk: 1, ..Default::default() };
    let chain = Chain::new(Allocated { info, capacity: 1 << 20, session: 1 });
    assert!(appends_and_syncs(&chain));
    assert!((0..10).all(|_| !appends_and_syncs(&chain)));
    chain.acknowledge(55, 5).unwrap();
    assert!(matches!(chain.step(1 << 20), Step::Sync(_)));
    chain.acknowledge(55, 55).unwrap();
    assert!(matches!(chain.step(1 << 20), Step::Wait));
}

#[test]
fn a_datanode_is_gone_when_it_is_silent_and_slow_when_it_is_not() {
    let info = fs::ChunkInfo { chunk: 1, ..Default::default() };
    let chain = Chain::new(Allocated { info, capacity: 1 << 20, session: 1 });
    let interval = Duration::from_millis(100);
    assert!(appends_and_syncs(&chain));
    chain.state().heartbeat = interval;
    for _ in 0..5 {
        chain.acknowledge(0, 0).unwrap();
        assert!((0..MAX_SILENT_CHECKS).all(|_| !chain.state().is_silent(interval)));
    }
    // Appends of other requests do not count as a sign of life.
    assert!(!appends_and_syncs(&chain));
    assert!(chain.state().is_silent(interval));
    chain.acknowledge(10, 10).unwrap();
    assert!(appends_and_syncs(&chain));
    assert!(!chain.state().is_silent(interval));
}

#[test]
fn only_a_distant_datanode_may_be_silent_while_a_packet_passes_a_full_queue_twice() {
    let is_gone = |round_trip_ms, silence_ms: u128| {
        let interval = check_interval(Duration::from_secs(2), Duration::from_millis(round_trip_ms));
        let mut state = State { heartbeat: Duration::from_millis(300), ..State::default() };
        (0..silence_ms / interval.as_millis()).any(|_| state.is_silent(interval))
    };
    assert!(is_gone(1, 1_400));
    assert!(!is_gone(600, 5_200) && is_gone(600, 10_000));
}

#[test]
fn gathered_parts_have_the_checksums_of_their_whole() {
    let data: Bytes = (0..200_000u32).map(|i| (i % 251) as u8).collect();
    for cuts in [vec![1, 2, 3], vec![65_536, 65_537], vec![100, 65_000, 131_072], vec![199_999]] {
        let (mut gathered, mut whole) = (BlockCrc::at(0, 0), BlockCrc::at(0, 0));
        assert_eq!(gathered_crcs(&mut gathered, &[Bytes::from_static(b"before")]), whole.append(b"before"));
        let mut parts = Vec::new();
        let mut from = 0;
        for cut in cuts.into_iter().chain([data.len()]) {
            parts.push(data.slice(from..cut));
            from = cut;
        }
        assert_eq!(gathered_crcs(&mut gathered, &parts), whole.append(&data));
    }
}
