//! The limits of memory for written bytes, uncommitted spans and layouts.

use super::*;

#[tokio::test]
async fn the_budget_bounds_what_is_buffered() {
    let (group, _datanodes) = small_cluster().await;
    let config =
        Config { dirty_bytes: 4 << 20, operation_timeout: Duration::from_secs(20), ..Default::default() };
    let cluster = connect(&group, config).await;
    // Together these files buffer more than the limit, and none enough to be sent by itself.
    let mut files = Vec::new();
    for i in 0..12 {
        let file = make(&cluster, &format!("f{i}")).await;
        file.write_at(0, Bytes::from(vec![i; 700_000])).await.unwrap();
        files.push(file);
    }
    for (i, file) in files.iter().enumerate() {
        file.flush().await.unwrap();
        assert!(seen_by_others(&group, file.inode()).await == vec![i as u8; 700_000]);
    }
}

#[tokio::test]
async fn pieces_and_layouts_of_many_files_take_bounded_memory() {
    let (group, _datanodes) = small_cluster().await;
    let config = Config {
        uncommitted_pieces: 200,
        layout_bytes: 20_000,
        commit_after: Duration::from_secs(3600),
        ..Default::default()
    };
    let cluster = connect(&group, config).await;
    let client = Arc::clone(cluster.client());
    let mut files = Vec::new();
    for i in 0..20 {
        let file = make(&cluster, &format!("f{i}")).await;
        for piece in 0..50 {
            file.write_at(piece * 10, Bytes::from(vec![i + 1; 5])).await.unwrap();
            let spans = client.open_files.spans();
            assert!(spans <= 2 * 200 + 1, "{spans} pieces are uncommitted");
        }
        files.push(file);
    }
    for file in &files {
        file.flush().await.unwrap();
    }
    assert_eq!(client.open_files.spans(), 0);
    let known = || client.layout_bytes.load(Ordering::Relaxed);
    let mut largest = 0;
    for (i, file) in files.iter().enumerate() {
        let content = file.read_at(0, 500).await.unwrap();
        assert!(content.chunks(10).all(|piece| piece[..5] == [i as u8 + 1; 5]));
        assert!(known() > 0);
        largest = largest.max(known());
    }
    assert!(largest <= 20_000, "layouts took {largest} bytes");
    drop(files);
    // A task in the background may still have a file for a moment.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
    while known() > 0 {
        assert!(tokio::time::Instant::now() < deadline, "{} bytes of layouts are left", known());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
