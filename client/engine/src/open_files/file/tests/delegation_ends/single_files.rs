//! Appends to a file that is delegated without its directory.

use super::*;

const CONTENT: &[u8] = b"abcdefghijklmnopqrst";

/// Returns clients, of which the first has appended [`CONTENT`] to `/log` byte by byte.
async fn with_log(delegate_existing: bool, closes: bool) -> (Clients, File) {
    let (group, datanodes) = small_cluster().await;
    let commit_after = Duration::from_secs(3600);
    let cluster = connect(&group, Config { delegate_existing, commit_after, ..delegating() }).await;
    let (other, file) = (group.client().await, create(&cluster, ROOT_INODE, "log").await);
    for (offset, &byte) in (0..).zip(CONTENT) {
        assert_eq!(file.append(vec![byte].into()).await.unwrap(), offset);
        if closes {
            file.close().await.unwrap();
        }
    }
    (Clients { group, datanodes, cluster, other }, file)
}

async fn with_buffered_appends() -> (Clients, File) {
    let (test, file) = with_log(true, false).await;
    assert_eq!(file.dirty_bytes(), 12);
    (test, file)
}

#[tokio::test]
async fn no_file_is_delegated_without_the_option_or_without_a_gain() {
    for (is_on, closes) in [(false, false), (true, true)] {
        let (_test, file) = with_log(is_on, closes).await;
        file.append("!".into()).await.unwrap();
        assert_eq!(file.dirty_bytes(), 0, "{is_on} {closes}");
    }
}

#[tokio::test]
async fn a_close_commits_and_old_attributes_do_not_move_the_end() {
    let (test, file) = with_buffered_appends().await;
    let old = fs::Attr { size: 0, version: 0, ..file.attr() };
    file.close().await.unwrap();
    assert_eq!(file.dirty_bytes(), 0);
    drop(file);
    assert_eq!(test.cluster.open(&root(), old).append("!".into()).await.unwrap(), 20);
}

#[tokio::test]
async fn an_own_truncation_comes_after_the_appends_before_it() {
    for is_by_name in [true, false] {
        let (test, file) = with_buffered_appends().await;
        let at = Some(if is_by_name { at(ROOT_INODE, "log") } else { file.inode.node() });
        test.cluster
            .set_attr(&root(), fs::SetAttr { at, size: Some(2), ..Default::default() })
            .await
            .unwrap();
        assert_eq!(file.append("!".into()).await.unwrap(), 2);
        assert_eq!(seen_by_others(&test.group, file.inode()).await, b"ab!");
    }
}

#[tokio::test]
async fn a_recalled_file_is_kept_until_its_appends_have_space() {
    let (test, file) = with_buffered_appends().await;
    test.group.fill(true);
    set_fault(&test.datanodes, FaultMode::ClosesAt(0));
    test.cluster.client().recalled(vec![file.inode()]);
    while test.cluster.client().namespace.delegations.defers_file(file.inode()) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    for _ in 0..3 {
        assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::NoSpace);
    }
    assert!(test.group.take_series().is_empty(), "returned without its bytes");
    set_fault(&test.datanodes, FaultMode::Well);
    test.group.fill(false);
    test.cluster.client().namespace.delegations.wait_while_returning(&[file.inode()]).await.unwrap();
    assert_eq!(seen_by_others(&test.group, file.inode()).await, CONTENT);
}

#[tokio::test]
async fn an_append_gets_eio_after_appends_were_lost_with_their_session() {
    let (test, file) = with_buffered_appends().await;
    test.expire();
    test.append_as_other(&file, "|other|").await;
    test.wake().await;
    assert_eq!(file.append("refused".into()).await.unwrap_err().code, ErrorCode::Io);
    assert_eq!(file.close().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(seen_by_others(&test.group, file.inode()).await, b"abcdefgh|other|");
}
