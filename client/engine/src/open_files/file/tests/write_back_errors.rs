//! Losses of written bytes and of delegated operations, and which descriptors report them.

use super::*;

fn code<T: std::fmt::Debug>(result: cairn_proto::Result<T>) -> ErrorCode {
    result.unwrap_err().code
}

#[tokio::test]
async fn losing_the_session_is_reported_once() {
    let (group, _datanodes, _cluster, file) = one_file().await;
    file.write_at(0, Bytes::from_static(b"committed")).await.unwrap();
    file.flush().await.unwrap();
    file.write_at(0, Bytes::from(vec![1; 2 << 20])).await.unwrap();
    file.inode.push_and_wait().await.unwrap();
    group.expire(group.seen().last().unwrap().0, Vec::new());
    let error = file.flush().await.unwrap_err();
    assert_eq!(error.code, ErrorCode::SessionExpired);
    file.flush().await.unwrap();
    assert_eq!(&file.read_at(0, 100).await.unwrap()[..], b"committed");
    file.write_at(9, Bytes::from_static(b" again")).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"committed again");
}

#[tokio::test]
async fn cached_writes_of_one_session_are_refused_in_the_next() {
    let (group, _datanodes, cluster, file) = one_file().await;
    let cache = file.in_session(cluster.sessions_lost());
    cache.write_at(0, Bytes::from_static(b"committed")).await.unwrap();
    file.flush().await.unwrap();
    cache.write_at(0, Bytes::from_static(b"dropped")).await.unwrap();
    group.expire(group.seen().last().unwrap().0, Vec::new());
    assert_eq!(code(file.flush().await), ErrorCode::SessionExpired);
    assert_eq!(code(cache.write_at(0, Bytes::from_static(b"refused")).await), ErrorCode::SessionExpired);
    file.in_session(cluster.sessions_lost()).write_at(9, Bytes::from_static(b" again")).await.unwrap();
    file.flush().await.unwrap();
    assert_eq!(seen_by_others(&group, file.inode()).await, b"committed again");
}

#[tokio::test]
async fn the_present_session_and_the_next_are_announced() {
    let (group, _datanodes, cluster, file) = one_file().await;
    let (announce, announced) = std::sync::mpsc::channel();
    cluster.on_session_opened(move |session| _ = announce.send(session));
    let first = announced.try_recv().unwrap();
    group.expire(first, Vec::new());
    assert_eq!(code(file.truncate(1).await), ErrorCode::SessionExpired);
    cluster.open_session().await.unwrap();
    assert_eq!(announced.try_recv().unwrap(), cluster.session_id().unwrap());
}

#[tokio::test]
async fn fenced_changes_get_eio_after_session_expiry() {
    let (group, _datanodes, cluster, file) = one_file().await;
    let (expired, is_expired) = tokio::sync::watch::channel(false);
    cluster.on_session_lost(move |_| _ = expired.send(true));
    cluster.fence_changes(move |_| if *is_expired.borrow() { Err(ErrorCode::Io.into()) } else { Ok(()) });
    file.append(Bytes::from_static(b"committed")).await.unwrap();
    group.expire(group.seen().last().unwrap().0, Vec::new());
    assert_eq!(code(file.truncate(1).await), ErrorCode::SessionExpired);
    assert_eq!(code(file.truncate(1).await), ErrorCode::Io);
    assert_eq!(code(file.clear_range(0, 5, false).await), ErrorCode::Io);
    assert_eq!(seen_by_others(&group, file.inode()).await, b"committed");
}

#[tokio::test]
async fn each_open_descriptor_reports_eio_once_for_lost_writes() {
    let (_group, _datanodes, _cluster, one) = one_file().await;
    let two = one.reopened();
    one.write_at(0, Bytes::from_static(b"lost")).await.unwrap();
    one.inode.abandon(ErrorCode::Io.because("on purpose"));
    let later = one.reopened();
    assert_eq!(code(one.sync().await), ErrorCode::Io);
    one.sync().await.expect("reported already");
    for _ in 0..2 {
        assert_eq!(code(two.close().await), ErrorCode::Io);
    }
    assert_eq!(code(two.sync().await), ErrorCode::Io, "only the other descriptor has reported it");
    two.close().await.expect("reported already");
    assert_eq!([&one, &two, &later].map(|file| file.loss_since_open().is_some()), [true, true, false]);
    later.sync().await.expect("opened after the loss");
}

#[tokio::test]
async fn settle_reports_eio_for_writes_lost_after_the_last_close() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let lose = async |name: &str| {
        let file = make(&cluster, name).await;
        file.write_at(0, Bytes::from_static(b"lost")).await.unwrap();
        file.inode.abandon(ErrorCode::Io.because("on purpose"));
        file
    };
    drop(lose("closed").await);
    cluster.write_back().await.expect("the remaining writes are committed");
    assert_eq!(code(cluster.flush().await), ErrorCode::Io);
    cluster.flush().await.expect("reported already");
    let reported = lose("reported").await;
    assert_eq!(code(reported.close().await), ErrorCode::Io);
    drop(reported);
    cluster.flush().await.expect("the close has reported the loss");
    let lost = lose("other").await;
    lost.reopened().close().await.expect("opened after the loss");
    drop(lost);
    assert_eq!(code(cluster.flush().await), ErrorCode::Io, "the close reported no loss");
    let open = lose("open").await;
    assert_eq!(code(cluster.flush().await), ErrorCode::Io);
    assert_eq!(code(open.sync().await), ErrorCode::Io, "the descriptor reports it, too");
}

#[tokio::test]
async fn closing_the_client_reports_eio_for_lost_writes() {
    let (group, _datanodes) = small_cluster().await;
    for (is_flushed, is_rejected) in [(true, false), (false, false), (true, true)] {
        let cluster = connect(&group, delegating()).await;
        make(&cluster, "f").await.write_at(0, Bytes::from_static(b"written")).await.unwrap();
        if is_flushed {
            cluster.flush().await.unwrap();
        }
        if is_rejected {
            cluster.client().namespace.delegations.lose(ErrorCode::NotPermitted.because("on purpose"));
        }
        let expected = if is_flushed && !is_rejected { Ok(()) } else { Err(ErrorCode::Io) };
        assert_eq!(cluster.close().await.map_err(|error| error.code), expected);
        assert_eq!(cluster.session_id(), None, "the session is closed in any case");
    }
}

#[tokio::test]
async fn each_open_file_and_directory_reports_lost_operations_once() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = connect(&group, delegating()).await;
    let one = make(&cluster, "f").await;
    let (two, names) = (one.reopened(), cluster.names());
    cluster.client().namespace.delegations.lose(ErrorCode::SessionExpired.because("on purpose"));
    assert_eq!(code(one.sync().await), ErrorCode::SessionExpired);
    let later = two.reopened();
    assert_eq!(
        code(two.sync().await),
        ErrorCode::SessionExpired,
        "only the other descriptor has reported it"
    );
    assert_eq!(code(names.sync().await), ErrorCode::SessionExpired, "only files have reported it");
    one.sync().await.expect("reported already");
    two.sync().await.expect("reported already");
    names.sync().await.expect("reported already");
    later.sync().await.expect("opened after the loss");
}
