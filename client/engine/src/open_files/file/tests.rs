//! Files over the real state machine and chunks in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::{ErrorCode, ROOT_INODE, fs};
use futures::TryStreamExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::fake::{Datanode, FaultMode, Group};
use crate::{Cluster, Config, File};

mod claims;
mod delegation_ends;
mod memory;
mod outages;
mod overlapping_rewrites;
mod owner_quotas;
mod policies;
mod recorded_sync;
mod replicas;
mod room;
mod sequential;
mod short_chains;
mod times;
mod wide;
mod write_back_errors;

fn root() -> fs::Cred {
    fs::Cred::root()
}

fn at(inode: u64, name: &str) -> fs::NodeRef {
    fs::NodeRef { inode, path: name.to_owned().into() }
}

fn ask(name: &str) -> fs::CreateFile {
    fs::CreateFile { at: Some(at(ROOT_INODE, name)), mode: 0o644, truncate: true, ..Default::default() }
}

/// Makes the directory `/d`.
async fn mkdir(cluster: &Cluster) -> u64 {
    let ask = fs::Mkdir { at: Some(at(ROOT_INODE, "d")), mode: 0o755, ..Default::default() };
    cluster.mkdir(&root(), ask).await.unwrap().inode
}

async fn make(cluster: &Cluster, name: &str) -> File {
    make_in(cluster, ROOT_INODE, name).await
}

async fn make_in(cluster: &Cluster, directory: u64, name: &str) -> File {
    let created =
        cluster.create(&root(), fs::CreateFile { at: Some(at(directory, name)), ..ask(name) }).await;
    cluster.open(&root(), created.unwrap().attr.unwrap())
}

/// Starts a datanode for each fault mode, all with the same chunks, and a namenode.
async fn cluster_of(faults: &[FaultMode]) -> (Group, Vec<Datanode>) {
    let mut datanodes = vec![Datanode::start(faults[0]).await];
    for &fault in &faults[1..] {
        datanodes.push(Datanode::sharing(fault, Arc::clone(&datanodes[0].chunks)).await);
    }
    (Group::start(1, &datanodes).await, datanodes)
}

async fn small_cluster() -> (Group, Vec<Datanode>) {
    let (group, datanodes) = cluster_of(&[FaultMode::Well; 2]).await;
    set_sealed(&datanodes, true);
    (group, datanodes)
}

/// Returns a small cluster, and a client with an empty file.
async fn one_file() -> (Group, Vec<Datanode>, Cluster, File) {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let file = make(&cluster, "f").await;
    (group, datanodes, cluster, file)
}

async fn connect(group: &Group, config: Config) -> Cluster {
    Cluster::connect(Config { namenodes: group.addresses.clone(), ..config }).await.unwrap()
}

fn delegating() -> Config {
    Config { delegate: true, ..Config::default() }
}

fn set_fault(datanodes: &[Datanode], fault: FaultMode) {
    datanodes.iter().for_each(|datanode| *datanode.fault.lock() = fault);
}

fn set_sealed(datanodes: &[Datanode], sealed: bool) {
    datanodes.iter().for_each(|datanode| datanode.sealed.store(sealed, Ordering::Relaxed));
}

/// Returns the content that another client reads.
async fn seen_by_others(group: &Group, inode: u64) -> Vec<u8> {
    let other = group.client().await;
    let attr = other.stat(&root(), at(inode, ""), false).await.unwrap();
    let pieces: Vec<Bytes> = other.read_stream(&attr, 0, u64::MAX).try_collect().await.unwrap();
    pieces.concat()
}

/// As [`seen_by_others`], for a file that stays delegated: the content that they would read if its client died.
async fn committed_content(group: &Group, inode: u64) -> Vec<u8> {
    group.despite_delegations(seen_by_others(group, inode)).await
}

#[tokio::test]
async fn random_writes_reads_and_truncations_agree_with_a_vector() {
    let (group, _datanodes) = small_cluster().await;
    for seed in 0..3 {
        let mut rng = StdRng::seed_from_u64(seed);
        let cluster = group.client().await;
        let file = make(&cluster, &format!("f{seed}")).await;
        let mut model: Vec<u8> = Vec::new();
        for step in 0..150 {
            match rng.random_range(0..15) {
                0..6 => {
                    let at = rng.random_range(0..1_500_000);
                    let length = *[1, 100, 5000, 300_000].get(rng.random_range(0..4)).unwrap();
                    let data = vec![rng.random::<u8>(); rng.random_range(1..=length)];
                    model.resize(model.len().max(at + data.len()), 0);
                    model[at..at + data.len()].copy_from_slice(&data);
                    file.write_at(at as u64, data.into()).await.unwrap();
                }
                6 => drop(file.flush().await.unwrap()),
                7 => {
                    let size = rng.random_range(0..1_800_000);
                    model.resize(size, 0);
                    assert_eq!(file.truncate(size as u64).await.unwrap().size, size as u64);
                }
                8 => {
                    let data = vec![rng.random::<u8>(); rng.random_range(1..100_000)];
                    let at = file.append(data.clone().into()).await.unwrap();
                    assert_eq!(at, model.len() as u64);
                    model.extend_from_slice(&data);
                }
                9 => {
                    let (at, length) = (rng.random_range(0..1_800_000), rng.random_range(1..400_000));
                    let grow = rng.random();
                    file.clear_range(at as u64, length as u64, grow).await.unwrap();
                    if grow {
                        model.resize(model.len().max(at + length), 0);
                    }
                    let end = (at + length).min(model.len());
                    model[at.min(end)..end].fill(0);
                }
                10 => {
                    let (at, to) = (rng.random_range(0..1_800_000), rng.random_range(0..1_500_000));
                    let length = rng.random_range(1..400_000usize).min(model.len().saturating_sub(at));
                    let cloned = file.clone_range(at as u64, &file, to as u64, length as u64).await;
                    if at.abs_diff(to) < length {
                        assert_eq!(cloned.unwrap_err().code, ErrorCode::Invalid);
                    } else {
                        assert_eq!(cloned.unwrap(), length as u64);
                        if length > 0 {
                            model.resize(model.len().max(to + length), 0);
                            model.copy_within(at..at + length, to);
                        }
                    }
                }
                11 => {
                    let size = rng.random_range(0..1_800_000);
                    file.allocate(Some(size as u64)).await.unwrap();
                    model.resize(model.len().max(size), 0);
                }
                _ => {
                    let at = rng.random_range(0..2_000_000usize);
                    let length = rng.random_range(0..400_000usize);
                    let got = file.read_at(at as u64, length).await.unwrap();
                    let wanted = &model[at.min(model.len())..(at + length).min(model.len())];
                    assert!(got == wanted, "seed {seed} step {step}: read {length} at {at}");
                }
            }
            assert_eq!(file.attr().size, model.len() as u64, "seed {seed} step {step}");
        }
        let attr = file.sync().await.unwrap();
        assert_eq!((attr.size, file.dirty_bytes()), (model.len() as u64, 0));
        assert!(seen_by_others(&group, file.inode()).await == model, "seed {seed}");
        cluster.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_clone_sees_what_was_written_before_and_nothing_after() {
    let (group, datanodes, cluster, from) = one_file().await;
    let to = make(&cluster, "to").await;
    from.write_at(0, Bytes::from_static(b"first words")).await.unwrap();
    to.write_at(0, Bytes::from_static(b"overwritten, kept")).await.unwrap();
    let stored = |datanodes: &[Datanode]| -> usize {
        datanodes[0].chunks.lock().values().map(|chunk| chunk.len()).sum()
    };
    from.flush().await.unwrap();
    to.flush().await.unwrap();
    let before = stored(&datanodes);
    assert_eq!(from.clone_range(0, &to, 0, 100).await.unwrap(), 11);
    assert_eq!(stored(&datanodes), before, "no byte is moved");
    from.write_at(0, Bytes::from_static(b"FIRST")).await.unwrap();
    from.sync().await.unwrap();
    to.sync().await.unwrap();
    assert_eq!(&to.read_at(0, 100).await.unwrap()[..], b"first words, kept");
    assert_eq!(seen_by_others(&group, to.inode()).await, b"first words, kept");
    let copy = cluster.clone_file(&root(), to.inode(), ask("copy"), Some(42)).await.unwrap();
    assert_eq!((copy.size, copy.mtime_ns), (17, 42));
    assert_eq!(seen_by_others(&group, copy.inode).await, b"first words, kept");
}

#[tokio::test]
async fn bytes_are_on_disk_before_a_commit_names_them() {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let on_disk = || datanodes.iter().map(|node| node.on_disk.load(Ordering::Relaxed)).sum::<u64>();
    let content = Bytes::from_static(b"fifteen bytes..");
    let file = make(&cluster, "written").await;
    file.write_at(0, content.clone()).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(on_disk(), 15, "written and flushed");
    let copy = make(&cluster, "copy").await;
    file.clone_range(0, &copy, 0, 15).await.unwrap();
    cluster.put_small(&root(), ask("put"), content.clone(), None, false).await.unwrap();
    assert_eq!(on_disk(), 30, "put without asking for a sync");
    file.append(content.clone()).await.unwrap();
    assert_eq!(on_disk(), 45, "appended");
    // While the datanodes sync, other clients see the old state.
    set_fault(&datanodes, FaultMode::SyncsFor(300));
    let slow = make(&cluster, "slow").await;
    slow.write_at(0, content).await.unwrap();
    let flushed = tokio::spawn({
        let slow = slow.clone();
        async move { slow.flush().await }
    });
    while seen_by_others(&group, slow.inode()).await.is_empty() {}
    assert_eq!(on_disk(), 60, "others see the file");
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn fsync_covers_committed_bytes_after_later_writes_are_lost() {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let on_disk = || datanodes.iter().map(|node| node.on_disk.load(Ordering::Relaxed)).sum::<u64>();
    let file = make(&cluster, "f").await;
    file.write_at(0, Bytes::from_static(b"committed")).await.unwrap();
    file.flush().await.unwrap();
    file.write_at(9, Bytes::from_static(b", given up")).await.unwrap();
    file.abandon(ErrorCode::Io.because("the lock was lost"));
    assert_eq!(file.sync().await.unwrap_err().code, ErrorCode::Io);
    file.sync().await.unwrap();
    assert_eq!(on_disk(), 9);
    assert_eq!(seen_by_others(&group, file.inode()).await, b"committed");
}

/// The replicas of such a chunk are never sealed, so a sync must not wait for that.
#[tokio::test]
async fn fsync_does_not_wait_for_an_unreferenced_sealed_chunk() {
    let (group, datanodes) = small_cluster().await;
    // If the chain of the last bytes timed out, the sync would have to wait for their seal.
    let never = Duration::from_secs(3600);
    let config = Config { stall_timeout: never, read_timeout: never, lane_idle: never, ..Config::default() };
    let cluster = connect(&group, config).await;
    let file = make(&cluster, "f").await;
    file.write_at(0, Bytes::from(vec![1; 5 << 20])).await.unwrap();
    file.flush().await.unwrap();
    // Full chunks are sealed in the background.
    while cluster.status().await.unwrap().sealed_chunks == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    file.truncate(0).await.unwrap();
    file.write_at(0, Bytes::from_static(b"what stays")).await.unwrap();
    set_sealed(&datanodes, false);
    file.sync().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"what stays");
}

/// The replicas of the file's chunks are never sealed.
#[tokio::test]
async fn fsync_accepts_the_durable_bytes_of_a_chunk_that_cannot_be_sealed() {
    let (_group, datanodes, _cluster, file) = one_file().await;
    // Each chain breaks after it has acknowledged its appends.
    set_sealed(&datanodes, false);
    set_fault(&datanodes, FaultMode::ClosesAtSync);
    file.write_at(0, Bytes::from(vec![1; 1 << 19])).await.unwrap();
    let timeout = Duration::from_secs(2);
    let synced = tokio::time::timeout(timeout, file.sync()).await;
    assert!(synced.is_err(), "no datanode has the bytes on disk, and the sync ended with {synced:?}");
    datanodes[0].recovered.store(1 << 20, Ordering::Relaxed);
    assert!(tokio::time::timeout(timeout, file.sync()).await.is_err(), "one replica is not all");
    datanodes[1].recovered.store(1 << 20, Ordering::Relaxed);
    let synced = tokio::time::timeout(Duration::from_secs(30), file.sync()).await;
    synced.expect("the sync ends").unwrap();
}

#[tokio::test]
async fn a_big_file_goes_through_and_comes_back() {
    let (group, _datanodes, cluster, file) = one_file().await;
    let content: Vec<u8> = (0..20_000_000u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut at = 0;
    for piece in content.chunks(131_072) {
        file.write_at(at, Bytes::copy_from_slice(piece)).await.unwrap();
        at += piece.len() as u64;
    }
    file.flush().await.unwrap();
    assert!(seen_by_others(&group, file.inode()).await == content);
    let layout = cluster.layout(&root(), file.inode.node(), false, 0, u64::MAX).await.unwrap();
    assert!(layout.extents.len() <= 30, "contiguous appends merge: {}", layout.extents.len());
    // Read where nothing was written, and past the end.
    assert_eq!(file.read_at(20_000_000, 10).await.unwrap().len(), 0);
    assert_eq!(file.read_at(19_999_990, 100).await.unwrap().len(), 10);
}

#[tokio::test]
async fn small_files_appear_whole_and_share_chunks() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let puts = (0..100u32).map(|i| {
        let cluster = cluster.clone();
        async move {
            let content = Bytes::from(vec![i as u8; i as usize * 50]);
            cluster.put_small(&root(), ask(&format!("s{i}")), content, Some(7), i % 10 == 0).await.unwrap()
        }
    });
    let attrs = futures::future::join_all(puts).await;
    for (i, attr) in attrs.iter().enumerate() {
        assert_eq!((attr.size, attr.mtime_ns), (i as u64 * 50, 7));
        assert!(seen_by_others(&group, attr.inode).await == vec![i as u8; i * 50]);
    }
    assert!(cluster.status().await.unwrap().open_chunks <= 4);
}

#[tokio::test]
async fn uncommitted_writes_count_as_allocated() {
    let (_group, _datanodes, _cluster, file) = one_file().await;
    file.write_at(4096, Bytes::from(vec![1; 4096])).await.unwrap();
    assert_eq!((file.attr().size, file.attr().allocated), (8192, 4096), "or it would be taken for a hole");
}

#[tokio::test]
async fn two_files_of_one_inode_are_one() {
    let (_group, _datanodes, cluster, one) = one_file().await;
    let two = cluster.open(&root(), one.attr());
    one.write_at(3, Bytes::from_static(b"def")).await.unwrap();
    assert_eq!(&two.read_at(0, 10).await.unwrap()[..], b"\0\0\0def");
    assert_eq!(two.attr().size, 6);
    // A time set after a write is not undone by the commit of that write.
    let times = fs::SetAttr { at: Some(one.inode.node()), mtime_ns: Some(42), ..Default::default() };
    cluster.set_attr(&root(), times).await.unwrap();
    assert_eq!(one.flush().await.unwrap().mtime_ns, 42);
}

#[tokio::test]
async fn one_read_may_cross_pages_of_the_layout() {
    let (_group, _datanodes, _cluster, file) = one_file().await;
    let pieces = u64::from(cairn_proto::limits::MAX_LAYOUT_PAGE) + 100;
    // From the end, so that no two pieces are adjacent in a chunk.
    for piece in (0..pieces).rev() {
        file.write_at(piece * 8, Bytes::from(vec![piece as u8 | 1; 4])).await.unwrap();
    }
    file.flush().await.unwrap();
    let content = tokio::time::timeout(Duration::from_secs(30), file.read_at(0, 1 << 20));
    let content = content.await.expect("an answer").unwrap();
    assert_eq!(content.len() as u64, pieces * 8 - 4);
    for (piece, bytes) in content.chunks(8).enumerate() {
        assert!(bytes.iter().take(4).all(|&byte| byte == piece as u8 | 1), "piece {piece}");
        assert!(bytes.iter().skip(4).all(|&byte| byte == 0));
    }
}

/// The writes were acknowledged: another client waits for them, and does not find an empty file.
#[tokio::test]
async fn a_directory_is_not_handed_back_before_what_was_closed_in_it_is_there() {
    let (group, datanodes) = small_cluster().await;
    let (operation_timeout, stall_timeout) = (Duration::from_secs(1), Duration::from_millis(200));
    let cluster = connect(&group, Config { operation_timeout, stall_timeout, ..delegating() }).await;
    let own = mkdir(&cluster).await;
    let file = make_in(&cluster, own, "f").await;
    file.write_at(0, Bytes::from_static(b"closed")).await.unwrap();
    set_fault(&datanodes, FaultMode::Frozen);
    file.close().await.unwrap();
    let other = group.client().await;
    let seen = tokio::spawn(async move {
        loop {
            match other.stat(&root(), at(ROOT_INODE, "d/f"), false).await {
                Ok(attr) => return attr.size,
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    });
    cluster.client().namespace.recalled(vec![own]);
    // Longer than the client's timeout for its bytes.
    tokio::time::sleep(Duration::from_secs(4)).await;
    set_fault(&datanodes, FaultMode::Well);
    assert_eq!(seen.await.unwrap(), 6);
}

#[tokio::test]
async fn attributes_of_an_own_file_follow_what_is_set_after_its_last_name_went() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = connect(&group, delegating()).await;
    let own = mkdir(&cluster).await;
    let file = make_in(&cluster, own, "f").await;
    cluster.open_inode(&root(), file.inode()).await.unwrap();
    cluster.unlink(&root(), at(own, "f")).await.unwrap();
    let chmod = fs::SetAttr { at: Some(file.inode.node()), mode: Some(0o600), ..Default::default() };
    assert_eq!(cluster.set_attr(&root(), chmod).await.unwrap().mode & 0o777, 0o600);
    assert_eq!(file.attr().mode & 0o777, 0o600);
}

#[tokio::test]
async fn a_flush_commits_a_range_that_is_overwritten_meanwhile() {
    let (group, _datanodes, _cluster, file) = one_file().await;
    file.write_at(0, Bytes::from_static(b"old")).await.unwrap();
    let overwrite = async {
        while file.inode.state().overlay.buffered() > 0 {
            tokio::task::yield_now().await;
        }
        file.write_at(0, Bytes::from_static(b"new")).await
    };
    let (flushed, written) = tokio::join!(file.flush(), overwrite);
    flushed.and(written).unwrap();
    let seen = seen_by_others(&group, file.attr().inode).await;
    assert!(seen == b"old" || seen == b"new", "{seen:?}");
}

#[tokio::test]
async fn the_writes_of_a_mount_outlast_an_outage_that_is_longer_than_the_timeout() {
    let (group, datanodes) = small_cluster().await;
    let (operation_timeout, stall_timeout) = (Duration::from_secs(2), Duration::from_millis(200));
    let cluster = connect(&group, Config { operation_timeout, stall_timeout, ..Config::default() }).await;
    cluster.keep_losses(());
    let file = make(&cluster, "f").await;
    file.write_at(0, Bytes::from_static(b"kept")).await.unwrap();
    set_fault(&datanodes, FaultMode::Frozen);
    assert!(file.flush().await.is_err());
    set_fault(&datanodes, FaultMode::Well);
    while let Err(error) = file.flush().await {
        assert!(error.code == ErrorCode::Timeout && !cluster.has_losses(), "{error}");
    }
    assert!(seen_by_others(&group, file.inode()).await == b"kept".to_vec());
}
