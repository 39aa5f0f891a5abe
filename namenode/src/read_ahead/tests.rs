use bytes::Bytes;
use cairn_host::disk::{CachedRead, real};
use cairn_metadata::store::{Durability, Store, Table};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{CloseSession, Command, InitializeCluster, OpenSession, Outcome, Rmdir};
use tempfile::TempDir;

use super::*;
use crate::log::{LogOptions, Position, Record};
use crate::propose::own;
use crate::store::slow_disk::SlowDisk;
use crate::store::snapshot_format;
use crate::tests::{at, error_of, mkdir};

const DIRECTORIES: u64 = 2000;

fn name(number: u64) -> String {
    format!("{number:0200}")
}

fn batch(commands: Vec<Command>) -> CommandBatch {
    CommandBatch { time_ns: 1, log_time_ns: None, commands }
}

/// Returns a command of `session` that removes a directory far from that of any other `seq`.
fn removal(session: u64, seq: u64) -> Command {
    Command { session, seq, ..own(Op::Rmdir(Rmdir { at: Some(at(&name(seq * 30))), remover: 0 })) }
}

fn apply(store: &RedbStore, commands: Vec<Command>) -> Vec<Outcome> {
    let (batch, mut outcomes) = (batch(commands), Vec::new());
    let written = store.write(Durability::Applied, &mut |txn| {
        outcomes = cairn_metadata::apply(txn, &batch)?;
        Ok(())
    });
    written.unwrap();
    outcomes
}

/// Returns a store with many directories and session 1, of which nothing is in the engine's cache.
fn reopened(disk: &SlowDisk, cache_bytes: usize) -> (Arc<RedbStore>, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("store");
    let store = RedbStore::open(&path, 16 << 20, real()).unwrap();
    let form = InitializeCluster { cluster_id: "c".into(), ..InitializeCluster::default() };
    apply(&store, vec![own(Op::InitializeCluster(form)), own(Op::OpenSession(OpenSession::default()))]);
    let make = |number| Command { session: 1, seq: 1000 + number, ..own(mkdir(&name(number))) };
    apply(&store, (0..DIRECTORIES).map(make).collect());
    store.checkpoint().unwrap();
    drop(store);

    (Arc::new(RedbStore::open(&path, cache_bytes, Arc::new(disk.clone())).unwrap()), dir)
}

fn content(store: &RedbStore) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot_format::write(&*store.snapshot().unwrap(), &mut bytes).unwrap();
    bytes
}

fn window_of(store: &RedbStore) -> Window {
    Window::new(Arc::clone(store.demand()), store.cache_bytes())
}

fn upcoming(index: u64, command: Command) -> Upcoming {
    Upcoming { index, batch: batch(vec![command]) }
}

#[test]
fn the_commands_in_the_log_are_read_in_parallel_and_change_nothing() {
    let disk = SlowDisk::new(CachedRead::Miss);
    let (store, dir) = reopened(&disk, 16 << 20);
    let log = Log::open(&dir.path().join("log"), LogOptions::default(), real()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _read_ahead = runtime.block_on(async { ReadAhead::start(&store, &log) });
    apply(&store, vec![removal(1, 1)]);

    let hold = disk.hold();
    let removals = batch((2..60).map(|seq| removal(1, seq)).collect()).encode_to_vec();
    let payloads = [vec![1, 0xff], [&[1], &removals[..]].concat()];
    let record = |(index, payload)| Record { at: Position { index, term: 1 }, payload: Bytes::from(payload) };
    log.append((0..).zip(payloads).map(record).collect(), Box::new(drop)).unwrap();
    disk.until_waiting(THREADS);
    drop(hold);
    drop(runtime);

    let (untouched, _dir) = reopened(&disk, 16 << 20);
    apply(&untouched, vec![removal(1, 1)]);
    assert!(content(&store) == content(&untouched));
}

#[test]
fn a_rehearsed_command_reads_nothing_even_if_its_session_was_not_open_yet() {
    let disk = SlowDisk::new(CachedRead::Miss);
    let (store, _dir) = reopened(&disk, 16 << 20);
    assert_eq!(rehearse(&store, &window_of(&store), &upcoming(1, removal(2, 7))), Ending::Done);
    apply(&store, vec![own(Op::OpenSession(OpenSession::default()))]);

    let before = disk.reads();
    assert_eq!(error_of(&apply(&store, vec![removal(2, 7)])[0]), None);
    assert_eq!(disk.reads(), before);
    apply(&store, vec![removal(2, 40)]);
    assert!(disk.reads() > before, "another command misses");
}

#[test]
fn the_end_of_a_session_is_rehearsed_while_none_is_open() {
    let (store, _dir) = reopened(&SlowDisk::new(CachedRead::Miss), 16 << 20);
    let close = |session, seq| Command { session, seq, ..own(Op::CloseSession(CloseSession::default())) };
    assert_eq!(error_of(&apply(&store, vec![close(1, 1000 + DIRECTORIES)])[0]), None);

    assert_eq!(rehearse(&store, &window_of(&store), &upcoming(1, close(2, 1))), Ending::Done);
}

#[test]
fn rehearsals_stop_at_half_of_the_cache_until_their_entries_are_applied() {
    let (disk, cache_bytes) = (SlowDisk::new(CachedRead::Miss), 256 << 10);
    let (store, _dir) = reopened(&disk, cache_bytes);
    let (window, before) = (window_of(&store), disk.reads());
    let rehearse = |seq| rehearse(&store, &window, &upcoming(seq, removal(1, seq)));

    let stopped = (1..60).find(|seq| rehearse(*seq) == Ending::Interrupted).expect("the window fills");
    assert!((disk.reads() - before) * 4096 < cache_bytes * 3 / 4);
    assert!(!window.admits(stopped));

    store.demand().reach(stopped);
    assert!(window.admits(stopped + 1));
    assert_eq!([stopped - 1, stopped].map(rehearse), [Ending::Interrupted, Ending::Done]);
}

#[test]
fn only_a_change_that_misses_makes_the_store_cold_and_not_for_ever() {
    for (cached_read, is_cold) in [(CachedRead::Hit, false), (CachedRead::Miss, true)] {
        let (store, _dir) = reopened(&SlowDisk::new(cached_read), 16 << 20);
        store.read(&mut |view| view.get(Table::Dentry, b"any").map(drop)).unwrap();
        assert!(!store.demand().is_cold());

        apply(&store, vec![removal(1, 1)]);
        assert_eq!(store.demand().is_cold(), is_cold);
        (0..100).for_each(|index| store.demand().reach(index));
        assert!(!store.demand().is_cold());
    }
}

#[test]
fn a_slow_read_counts_as_a_miss_where_the_kernel_hides_its_cache() {
    let disk = SlowDisk::new(CachedRead::Unsupported);
    let (store, _dir) = reopened(&disk, 16 << 20);
    let hold = disk.hold();
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| apply(&store, vec![removal(1, 1)]));
        disk.until_waiting(1);
        std::thread::sleep(std::time::Duration::from_millis(1));
        drop(hold);
        assert_eq!(error_of(&applying.join().unwrap()[0]), None);
    });
    assert!(store.demand().is_cold());
}
