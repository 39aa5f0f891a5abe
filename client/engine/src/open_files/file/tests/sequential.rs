//! Files that are written from front to back, whose size tells another writer where to resume.

use cairn_proto::limits::MAX_PAYLOAD;

use super::*;

#[tokio::test]
async fn bytes_behind_a_late_or_failed_append_are_not_committed() {
    let (group, _datanodes, _cluster, file) = one_file().await;
    file.set_sequential();
    file.write_at(0, Bytes::from_static(b"one")).await.unwrap();
    file.inode.push_and_wait().await.unwrap();
    file.write_at(3, Bytes::from_static(b"two")).await.unwrap();
    let unsent = file.inode.state().overlay.start_appends(MAX_PAYLOAD).remove(0);
    file.write_at(6, Bytes::from_static(b"three")).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"one");
    assert_eq!((file.committed_size(), file.attr().size), (3, 11));

    file.inode.state().overlay.failed(unsent.id, &unsent.ranges);
    file.flush().await.unwrap();
    assert_eq!((file.committed_size(), file.attr().size), (3, 3));
    file.write_at(3, Bytes::from_static(b" again")).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"one again");
}

#[tokio::test]
async fn flushed_records_share_their_extents() {
    let (_group, _datanodes, cluster, file) = one_file().await;
    file.set_sequential();
    for offset in 0..20 {
        file.write_at(offset, Bytes::from_static(b"x")).await.unwrap();
        file.flush().await.unwrap();
    }
    let layout = cluster.layout(&root(), file.inode.node(), false, 0, 20).await.unwrap();
    assert!(layout.extents.len() <= 2, "{:?}", layout.extents);
}

#[tokio::test]
async fn the_synced_lines_of_a_log_extend_its_extent() {
    let (group, _datanodes) = small_cluster().await;
    for (name, config) in [("shared", Config::default()), ("delegated", delegating())] {
        let cluster = connect(&group, config).await;
        let directory = if name == "delegated" { mkdir(&cluster).await } else { ROOT_INODE };
        let file = make_in(&cluster, directory, name).await;
        for line in 0..30 {
            file.write_at(line * 5, Bytes::from_static(b"line\n")).await.unwrap();
            file.sync().await.unwrap();
        }
        for _ in 0..10 {
            file.append(vec![7; 20_000].into()).await.unwrap();
            file.sync().await.unwrap();
        }
        let layout = cluster.layout(&root(), file.inode.node(), false, 0, 1 << 20).await.unwrap();
        // The first line may start the second lane.
        assert!((1..=2).contains(&layout.extents.len()), "{name}: {:?}", layout.extents);
    }
}
