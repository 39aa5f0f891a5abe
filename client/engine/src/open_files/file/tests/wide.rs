//! Large files, which are written to several datanodes at once and read from them.

use std::collections::BTreeMap;

use super::*;
use crate::data_path::write::LaneKey;

/// Length of a run, and of one write.
const RUN: usize = 32 << 10;

/// Returns settings under which a file of 1 MiB is a large one.
fn small_windows() -> Config {
    let hour = Duration::from_secs(3600);
    Config {
        window_bytes: 2 * RUN,
        read_ahead_bytes: 2 * RUN,
        commit_after: hour,
        stall_timeout: hour,
        read_timeout: hour,
        ..Config::default()
    }
}

fn content(runs: usize) -> Bytes {
    (0..runs * RUN).map(|at| (at / 251) as u8).collect()
}

async fn six_datanodes(config: Config) -> (Group, Vec<Datanode>, Cluster) {
    let (group, datanodes) = cluster_of(&[FaultMode::Well; 6]).await;
    set_sealed(&datanodes, true);
    group.place_as_wanted();
    let cluster = connect(&group, config).await;
    while cluster.client().lanes.width(LaneKey { protection: 1, tiering: None }) < 6 {
        cluster.client().lanes.count_datanodes().await;
        tokio::task::yield_now().await;
    }
    (group, datanodes, cluster)
}

async fn make_with(cluster: &Cluster, replication: u32) -> File {
    let created = cluster.create(&root(), fs::CreateFile { replication, ..ask("f") }).await;
    cluster.open(&root(), created.unwrap().attr.unwrap())
}

/// Sends each run by itself, and faster than any datanode acknowledges: no other task runs meanwhile.
fn send_runs(file: &File, content: &Bytes) {
    for at in (0..content.len()).step_by(RUN) {
        assert!(file.inode.client.dirty_limit().try_take(RUN as u64));
        file.buffer_locked(
            file.inode.state(),
            at as u64,
            content.slice(at..at + RUN),
            Default::default(),
            Default::default(),
        );
        file.inode.push_out(false);
    }
}

async fn layout(cluster: &Cluster, file: &File) -> fs::Layout {
    cluster.layout(&root(), file.inode.node(), false, 0, 1 << 30).await.unwrap()
}

/// Returns the number of bytes of a file for which each datanode is the first of the chain.
async fn bytes_by_datanode(cluster: &Cluster, file: &File) -> BTreeMap<u32, u64> {
    let mut bytes = BTreeMap::new();
    for extent in layout(cluster, file).await.extents {
        let head = cluster.client().lanes.chunk_info(extent.chunk).unwrap().replicas[0].node;
        *bytes.entry(head).or_default() += extent.length;
    }
    bytes
}

async fn until(condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), met).await.expect("the condition is never met");
}

/// Returns a file of 49 runs on six datanodes.
async fn wide_file() -> (Group, Vec<Datanode>, Cluster, File, Bytes) {
    let (group, datanodes, cluster) = six_datanodes(small_windows()).await;
    let (file, content) = (make_with(&cluster, 1).await, content(49));
    send_runs(&file, &content);
    file.sync().await.unwrap();
    (group, datanodes, cluster, file, content)
}

#[tokio::test]
async fn a_fast_writer_uses_all_datanodes_in_whole_runs() {
    let (group, _datanodes, cluster, file, content) = wide_file().await;
    let bytes = bytes_by_datanode(&cluster, &file).await;
    assert!(bytes.len() == 6 && bytes.values().all(|&bytes| bytes >= 8 * RUN as u64), "{bytes:?}");
    assert!(layout(&cluster, &file).await.extents.iter().all(|extent| extent.length >= RUN as u64));
    assert!(seen_by_others(&group, file.inode()).await == content);
}

#[tokio::test]
async fn a_writer_that_one_lane_keeps_up_with_gets_one_extent() {
    let (_group, _datanodes, cluster) = six_datanodes(small_windows()).await;
    let (file, content) = (make_with(&cluster, 1).await, content(20));
    for at in (0..content.len()).step_by(RUN) {
        file.write_at(at as u64, content.slice(at..at + RUN)).await.unwrap();
        file.inode.push_and_wait().await.unwrap();
    }
    file.flush().await.unwrap();
    assert_eq!(layout(&cluster, &file).await.extents.len(), 1);
}

#[tokio::test]
async fn a_file_gets_no_more_lanes_than_there_are_separate_chains() {
    for (replication, lanes) in [(2, 3), (3, 2), (4, 1)] {
        let (_group, _datanodes, cluster) = six_datanodes(small_windows()).await;
        let file = make_with(&cluster, replication).await;
        send_runs(&file, &content(20));
        file.flush().await.unwrap();
        let chunks = layout(&cluster, &file).await.chunks;
        assert_eq!(chunks.len(), lanes, "{replication} replicas");
        assert!(chunks.iter().all(|chunk| chunk.replicas.len() == replication as usize), "{chunks:?}");
    }
}

#[tokio::test]
async fn runs_are_not_committed_before_an_earlier_one_that_is_on_its_way() {
    let (group, datanodes, cluster) = six_datanodes(small_windows()).await;
    *datanodes[3].fault.lock() = FaultMode::StallsAt(0);
    let (file, content) = (make_with(&cluster, 1).await, content(7));
    send_runs(&file, &content);
    until(|| datanodes[3].frames.load(Ordering::Relaxed) == 1 && file.inode.state().in_flight.len() == 1)
        .await;
    let stalled = *file.inode.state().in_flight.keys().next().unwrap() as usize;
    assert!((1..6).contains(&stalled), "run {stalled} has no others before and behind it");
    // As a commit does that began before the stalled run was written.
    let commit = file.inode.start_commit().unwrap();
    let committed = cluster.client().commit_file(&root(), commit.queued.file.clone(), 0).await;
    file.inode.end_commit(commit, committed.map(|(attr, _)| attr)).unwrap();
    assert!(seen_by_others(&group, file.inode()).await == content[..stalled * RUN]);
    assert!(file.read_at(0, content.len()).await.unwrap() == content);
}

#[tokio::test]
async fn a_run_that_fails_for_good_leaves_a_prefix_and_no_hole() {
    let (group, datanodes, cluster) = six_datanodes(small_windows()).await;
    *datanodes[3].fault.lock() = FaultMode::StallsAt(0);
    let (file, content) = (make_with(&cluster, 1).await, content(7));
    send_runs(&file, &content);
    until(|| datanodes[3].frames.load(Ordering::Relaxed) == 1 && file.inode.state().in_flight.len() == 1)
        .await;
    let stalled = *file.inode.state().in_flight.keys().next().unwrap();
    assert!((1..6).contains(&stalled), "run {stalled} has no others before and behind it");
    let range = (stalled * RUN as u64, RUN as u64);
    file.inode.finish_append(stalled, &[range], Err(ErrorCode::NoSpace.because("a run")));
    assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::NoSpace);
    assert!(seen_by_others(&group, file.inode()).await == content[..range.0 as usize]);
}

#[tokio::test]
async fn the_runs_of_a_failed_datanode_go_to_another() {
    let (group, datanodes, cluster) = six_datanodes(small_windows()).await;
    *datanodes[3].fault.lock() = FaultMode::FailsAt(RUN, 4);
    let (file, content) = (make_with(&cluster, 1).await, content(25));
    send_runs(&file, &content);
    file.flush().await.unwrap();
    assert!(cluster.metrics().chain_failures >= 1);
    assert!(seen_by_others(&group, file.inode()).await == content);
}

#[tokio::test]
async fn enospc_of_one_run_is_reported_although_others_have_a_chunk() {
    let (group, datanodes, cluster) = six_datanodes(small_windows()).await;
    set_fault(&datanodes, FaultMode::GrantsUpTo(5 * RUN as u64));
    let (file, content) = (make_with(&cluster, 1).await, content(10));
    send_runs(&file, &content.slice(..RUN));
    file.flush().await.unwrap();
    group.fill(true);
    send_runs(&file, &content);
    assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::NoSpace);
}

fn reads(datanodes: &[Datanode]) -> Vec<u64> {
    datanodes.iter().map(|datanode| datanode.reads.load(Ordering::Relaxed)).collect()
}

#[tokio::test]
async fn a_sequential_reader_has_all_datanodes_read_ahead_and_no_byte_twice() {
    let (group, datanodes, _writer, written, content) = wide_file().await;
    let cluster = connect(&group, small_windows()).await;
    let file = cluster.open(&root(), written.attr());
    // Not aligned with the reads of the window.
    let mut pieces = content.chunks(5000).enumerate();
    let mut read = async |count: usize| {
        for (index, piece) in pieces.by_ref().take(count) {
            assert!(file.read_at(index as u64 * 5000, 5000).await.unwrap() == piece, "piece {index}");
            assert!(cluster.client().open_files.windows.reserved() <= 17 * RUN as u64);
        }
    };
    // Less than three runs.
    read(19).await;
    until(|| !reads(&datanodes).contains(&0)).await;
    read(usize::MAX).await;
    assert_eq!(cluster.metrics().bytes_read, content.len() as u64);
    assert_eq!(cluster.client().open_files.windows.reserved(), 0);
}

#[tokio::test]
async fn bytes_that_were_read_ahead_do_not_hide_later_writes() {
    let (group, _datanodes, _writer, written, content) = wide_file().await;
    let cluster = connect(&group, small_windows()).await;
    let (file, mut content) = (cluster.open(&root(), written.attr()), content.to_vec());
    file.read_at(0, 4 * RUN).await.unwrap();
    assert!(cluster.client().open_files.windows.reserved() > 4 * RUN as u64);
    for (at, is_committed) in [(5 * RUN + 7, true), (7 * RUN - 3, false)] {
        file.write_at(at as u64, Bytes::from_static(b"changed")).await.unwrap();
        content[at..at + 7].copy_from_slice(b"changed");
        if is_committed {
            file.flush().await.unwrap();
        }
    }
    assert!(file.read_at(4 * RUN as u64, 8 * RUN).await.unwrap() == content[4 * RUN..12 * RUN]);
    drop(file);
    assert_eq!(cluster.client().open_files.windows.reserved(), 0);
}

#[tokio::test]
async fn a_failed_read_ahead_is_repeated_and_a_stream_reads_nothing_past_its_range() {
    let (group, datanodes, _writer, written, content) = wide_file().await;
    let cluster = connect(&group, small_windows()).await;
    let mut range = Box::pin(cluster.read_stream(&written.attr(), 0, 9 * RUN as u64));
    assert!(range.try_next().await.unwrap().unwrap() == content[..9 * RUN]);
    assert_eq!(cluster.client().open_files.windows.reserved(), 0);

    let file = cluster.open(&root(), written.attr());
    *datanodes[5].fault.lock() = FaultMode::Empty;
    file.read_at(0, 3 * RUN).await.unwrap();
    until(|| cluster.metrics().retries > 0).await;
    *datanodes[5].fault.lock() = FaultMode::Well;
    assert!(file.read_at(3 * RUN as u64, 9 * RUN).await.unwrap() == content[3 * RUN..12 * RUN]);
}

#[tokio::test]
async fn a_stream_stays_with_one_replica() {
    let (group, datanodes) = cluster_of(&[FaultMode::Well; 3]).await;
    let content = content(24);
    let attr = group.client().await.put_small(&root(), ask("f"), content.clone(), None, false).await.unwrap();
    let cluster = connect(&group, small_windows()).await;
    let file = cluster.open(&root(), attr);
    for at in (0..content.len()).step_by(RUN) {
        assert!(file.read_at(at as u64, RUN).await.unwrap() == content[at..at + RUN]);
    }
    // On a busy machine, a hedged read brings in one more.
    let used = reads(&datanodes).into_iter().filter(|&reads| reads > 0).count() as u64;
    assert!(used <= 1 + cluster.metrics().hedged_reads, "{:?}", reads(&datanodes));
}

#[tokio::test]
async fn a_reader_prefers_a_recent_head_until_that_sends_it_away() {
    let (group, datanodes) = cluster_of(&[FaultMode::Well; 3]).await;
    let attr = group.client().await.put_small(&root(), ask("f"), content(1), None, false).await.unwrap();
    let cluster = connect(&group, small_windows()).await;
    let mut chunk = layout(&cluster, &cluster.open(&root(), attr)).await.chunks.remove(0);
    let reader = &cluster.client().reader;
    let span = crate::data_path::read::ChunkSpan { chunk: chunk.chunk, offset: 0, length: 10 };

    chunk.replicas.iter_mut().for_each(|replica| replica.is_recent_head = false);
    let by_lot = reader.first_source(chunk.chunk, &chunk.replicas).unwrap().0;
    let head = chunk.replicas.iter_mut().find(|replica| replica.node != by_lot).unwrap();
    head.is_recent_head = true;
    // Alone, so that no hedged read makes it count as slow.
    let head = [head.clone()];
    let source = || reader.first_source(chunk.chunk, &chunk.replicas).unwrap().0;

    reader.read(span, &head, true).await.unwrap();
    assert_eq!(source(), head[0].node);

    datanodes.iter().for_each(|datanode| *datanode.fault.lock() = FaultMode::Crowded);
    reader.read(span, &head, true).await.unwrap();
    assert_eq!(source(), by_lot);
}

/// Returns a file of 24 runs on one datanode, opened as by a mount. A step of its window is a quarter of a run.
async fn near_file() -> (Group, Vec<Datanode>, Cluster, File, Bytes) {
    let ((group, datanodes), content) = (cluster_of(&[FaultMode::Well]).await, content(24));
    let attr = group.client().await.put_small(&root(), ask("f"), content.clone(), None, false).await.unwrap();
    let cluster = connect(&group, small_windows()).await;
    let file = cluster.open(&root(), attr);
    file.read_ahead_eagerly();
    (group, datanodes, cluster, file, content)
}

#[tokio::test]
async fn small_reads_in_order_take_one_request_for_each_step_also_around_overwrites() {
    for overwrites in [0, 96] {
        let (_group, datanodes, cluster, file, content) = near_file().await;
        let mut content = content.to_vec();
        for at in (0..overwrites).map(|step| step * RUN / 4 + 3000) {
            file.write_at(at as u64, Bytes::from_static(b"new")).await.unwrap();
            content[at..at + 3].copy_from_slice(b"new");
        }
        file.flush().await.unwrap();
        for at in (0..content.len()).step_by(2048) {
            assert!(file.read_at(at as u64, 2048).await.unwrap() == content[at..at + 2048]);
        }
        assert_eq!(reads(&datanodes), [(1 + 96 + overwrites) as u64]);
        assert_eq!(cluster.metrics().bytes_read, (content.len() + 3 * overwrites) as u64);
    }
}

#[tokio::test]
async fn threads_that_share_a_descriptor_each_get_a_window() {
    let (_group, datanodes, cluster, file, content) = near_file().await;
    let half = content.len() / 2;
    for at in (0..half).step_by(512).flat_map(|at| [at, half + at]) {
        assert!(file.read_at(at as u64, 512).await.unwrap() == content[at..at + 512]);
    }
    // One for each of the 96 steps, and 19 for the first reads.
    assert_eq!((reads(&datanodes)[0], cluster.metrics().bytes_read), (96 + 19, content.len() as u64));
}

#[tokio::test]
async fn a_reader_that_goes_backwards_gets_a_window() {
    let (_group, datanodes, cluster, file, content) = near_file().await;
    for at in (0..content.len()).step_by(1024).rev() {
        assert!(file.read_at(at as u64, 1024).await.unwrap() == content[at..at + 1024]);
    }
    assert_eq!((reads(&datanodes)[0], cluster.metrics().bytes_read), (96 + 8, content.len() as u64));
}

#[tokio::test]
async fn reads_at_random_fetch_only_their_bytes_over_connections_that_stay() {
    let (_group, datanodes, cluster, file, content) = near_file().await;
    let before = datanodes[0].connections.load(Ordering::Relaxed);
    for _ in 0..5 {
        let read =
            async |at: usize| assert!(file.read_at(at as u64, 100).await.unwrap() == content[at..at + 100]);
        futures::future::join_all((1..=64).map(|number| read(number * 10_000))).await;
    }
    assert_eq!(cluster.metrics().bytes_read, 5 * 64 * 100);
    let made = datanodes[0].connections.load(Ordering::Relaxed) - before;
    assert!(made <= 64, "{made} connections");
}

#[tokio::test]
async fn a_reader_that_repeats_its_last_reads_after_each_append_fetches_no_byte_twice() {
    let (_group, _datanodes, cluster, file, content) = near_file().await;
    file.read_at(0, 2048).await.unwrap();
    for at in (2048..content.len() - 4096).step_by(2048) {
        assert!(file.read_at(at as u64, 4096).await.unwrap() == content[at..at + 4096]);
        if at % RUN == 0 {
            file.append(Bytes::from_static(b"line")).await.unwrap();
        }
        assert!(cluster.client().open_files.windows.reserved() <= 3 * RUN as u64);
    }
    assert!(cluster.metrics().bytes_read <= file.attr().size);
}
