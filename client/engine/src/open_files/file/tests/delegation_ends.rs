//! Files whose delegation is returned or lost while they are in use.

use super::*;

mod order;
mod single_files;

/// A client that has directories delegated, and another one.
struct Clients {
    group: Group,
    datanodes: Vec<Datanode>,
    cluster: Cluster,
    other: Cluster,
}

impl Clients {
    async fn new(delegate_existing: bool) -> Clients {
        let (group, datanodes) = small_cluster().await;
        let cluster = connect(&group, Config { delegate_existing, ..delegating() }).await;
        let other = group.client().await;
        Clients { group, datanodes, cluster, other }
    }

    /// Ends the session at the namenode. The client does not know it yet.
    fn expire(&self) {
        self.group.expire(self.cluster.session_id().unwrap(), Vec::new());
    }

    /// Has the client learn that its session has ended, unless it knows that.
    async fn wake(&self) {
        let _ = self.cluster.close_inodes(Vec::new()).await;
        assert_eq!(self.cluster.sessions_lost(), 1);
    }

    async fn hand_back(&self, directory: u64) {
        self.cluster.client().namespace.return_delegations(vec![directory]).await.unwrap();
    }

    async fn append_as_other(&self, file: &File, line: &'static str) {
        let attr = self.other.stat(&root(), file.inode.node(), false).await.unwrap();
        self.other.open(&root(), attr).append(line.into()).await.unwrap();
    }
}

async fn create(cluster: &Cluster, directory: u64, name: &str) -> File {
    let ask = fs::CreateFile { at: Some(at(directory, name)), mode: 0o644, open: true, ..Default::default() };
    cluster.open(&root(), cluster.create(&root(), ask).await.unwrap().attr.unwrap())
}

async fn synced(cluster: &Cluster, directory: u64, name: &str, content: &'static str) -> File {
    let file = create(cluster, directory, name).await;
    file.write_at(0, content.into()).await.unwrap();
    file.sync().await.unwrap();
    file
}

#[tokio::test]
async fn an_append_of_a_lost_session_does_not_overwrite_that_of_another_client() {
    let test = Clients::new(false).await;
    let file = synced(&test.cluster, mkdir(&test.cluster).await, "log", "first|").await;
    test.expire();
    assert_eq!(file.append("SLEEPER|".into()).await.unwrap(), 6);
    test.append_as_other(&file, "synced by the other|").await;
    test.wake().await;
    assert_eq!(file.close().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(file.append("refused|".into()).await.unwrap_err().code, ErrorCode::Io);
    file.append("later|".into()).await.expect("the program has been told");
    assert_eq!(seen_by_others(&test.group, file.inode()).await, b"first|synced by the other|later|");
}

#[tokio::test]
async fn bytes_never_land_in_content_whose_truncation_was_lost() {
    for is_written_early in [true, false] {
        let test = Clients::new(false).await;
        let file = synced(&test.cluster, mkdir(&test.cluster).await, "conf", "old and longer").await;
        test.expire();
        file.truncate(0).await.unwrap();
        if is_written_early {
            // Refused if the truncation has been sent by now.
            let _ = file.write_at(0, "NEW".into()).await;
        }
        test.wake().await;
        assert_eq!(file.flush().await.unwrap_err().code, ErrorCode::SessionExpired);
        assert_eq!(file.write_at(3, "MORE".into()).await.unwrap_err().code, ErrorCode::Io);
        file.flush().await.unwrap();
        assert_eq!(seen_by_others(&test.group, file.inode()).await, b"old and longer");
        let attr = test.cluster.stat(&root(), file.inode.node(), false).await.unwrap();
        let again = test.cluster.open(&root(), attr);
        again.write_at(0, "OLD".into()).await.unwrap();
        assert_eq!(again.read_at(0, 100).await.unwrap(), "OLD and longer");
    }
}

#[tokio::test]
async fn a_file_whose_writes_were_dropped_does_not_replace_another_one() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let old = synced(&test.cluster, directory, "conf", "old").await;
    let new = create(&test.cluster, directory, "conf.new").await;
    test.cluster.sync_names().await.unwrap();
    test.expire();
    new.append("new".into()).await.unwrap();
    new.close().await.unwrap();
    drop(new);
    test.wake().await;
    let ask = fs::Rename { from: Some(at(directory, "conf.new")), to: Some(at(directory, "conf")), mode: 0 };
    assert_eq!(test.cluster.rename(&root(), ask).await.unwrap_err().code, ErrorCode::Io);
    assert_eq!(test.other.stat(&root(), at(directory, "conf"), false).await.unwrap().inode, old.inode());
    assert_eq!(test.cluster.close().await.unwrap_err().code, ErrorCode::Io);
}

#[tokio::test]
async fn a_delegation_is_kept_until_its_acknowledged_writes_have_space() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let log = synced(&test.cluster, directory, "log", "first|").await;
    let new = create(&test.cluster, directory, "new").await;
    log.append("waits|".into()).await.unwrap();
    new.write_at(0, "acknowledged".into()).await.unwrap();
    test.group.fill(true);
    set_fault(&test.datanodes, FaultMode::ClosesAt(0));
    let free_space = async {
        for _ in 0..3 {
            assert_eq!(log.flush().await.unwrap_err().code, ErrorCode::NoSpace);
        }
        assert!(test.cluster.client().namespace.delegations.has(new.inode()), "still delegated");
        set_fault(&test.datanodes, FaultMode::Well);
        test.group.fill(false);
    };
    tokio::join!(test.hand_back(directory), free_space);
    test.append_as_other(&log, "other").await;
    assert!(log.is_flushed() && new.is_flushed());
    assert_eq!(seen_by_others(&test.group, log.inode()).await, b"first|waits|other");
    assert_eq!(seen_by_others(&test.group, new.inode()).await, b"acknowledged");
}

#[tokio::test]
async fn a_change_that_holds_up_commits_does_not_wait_for_a_return() {
    for change in ["commit", "truncate", "clear"] {
        let test = Clients::new(false).await;
        let directory = mkdir(&test.cluster).await;
        let file = synced(&test.cluster, directory, "f", "content").await;
        // The change finds no writes to commit before it. The next one comes after that, and so does the recall.
        let in_order = file.inode.committing.lock().await;
        let changed = async {
            match change {
                "truncate" => file.truncate(4).await.map(drop),
                "clear" => file.clear_range(4, 3, false).await.map(drop),
                _ => Ok(()),
            }
        };
        let recall = async {
            tokio::task::yield_now().await;
            file.append("!".into()).await.unwrap();
            test.cluster.client().namespace.recalled(vec![directory]);
            while test.cluster.is_own(file.inode()) {
                tokio::task::yield_now().await;
            }
            if change == "commit" {
                let target = Some(fs::file_commit::Target::Inode(file.inode()));
                let append =
                    fs::FileCommit { target, mode: fs::CommitMode::Append.into(), ..Default::default() };
                test.cluster.client().commit_file(&root(), append, 0).await.unwrap();
            }
            drop(in_order);
        };
        let both = tokio::time::timeout(Duration::from_secs(30), async { tokio::join!(changed, recall) });
        both.await.expect(change).0.unwrap();
        test.hand_back(directory).await;
        assert!(seen_by_others(&test.group, file.inode()).await.starts_with(b"cont"), "{change}");
    }
}

#[tokio::test]
async fn existing_directories_are_delegated_on_request_only() {
    for delegate_existing in [false, true] {
        let test = Clients::new(delegate_existing).await;
        let directory = mkdir(&test.other).await;
        for number in 0..20 {
            create(&test.cluster, directory, &format!("f{number}")).await;
        }
        assert_eq!(test.cluster.is_own(directory), delegate_existing);
    }
}

#[tokio::test]
async fn changes_of_a_removed_open_file_lose_no_later_file() {
    for (is_new, has_file) in [(true, true), (false, true), (false, false)] {
        let test = Clients::new(!is_new).await;
        let directory = mkdir(if is_new { &test.cluster } else { &test.other }).await;
        let scratch = create(&test.cluster, directory, "scratch").await;
        let node = scratch.inode.node();
        // Without a `File`, the change overtakes the removal, and the client asks for the directory again.
        let scratch = has_file.then_some(scratch);
        for number in 0..3 {
            create(&test.cluster, directory, &format!("note{number}")).await;
        }
        test.cluster.sync_names().await.unwrap();
        test.cluster.unlink(&root(), at(directory, "scratch")).await.unwrap();
        let chmod = fs::SetAttr { at: Some(node), mode: Some(0o600), ..Default::default() };
        let attr = test.cluster.set_attr(&root(), chmod).await.unwrap();
        if let Some(scratch) = scratch {
            assert_eq!((attr.nlink, attr.mode), (0, 0o600));
            scratch.write_at(0, "scratch".into()).await.unwrap();
            scratch.close().await.unwrap();
            assert_eq!(scratch.read_at(0, 100).await.unwrap(), "scratch");
        }
        for number in 0..20 {
            create(&test.cluster, directory, &format!("result{number}")).await;
        }
        test.cluster.close().await.unwrap();
        let listing = test.other.list(&root(), at(directory, ""), Bytes::new(), 100).await.unwrap();
        assert_eq!(listing.entries.len(), 23);
    }
}

#[tokio::test]
async fn writes_outside_of_delegated_directories_end_with_their_session() {
    let test = Clients::new(false).await;
    let file = synced(&test.cluster, ROOT_INODE, "shared", "first|").await;
    file.write_at(6, "SLEEPER|".into()).await.unwrap();
    test.expire();
    test.append_as_other(&file, "synced by the other|").await;
    test.wake().await;
    assert_eq!(file.write_at(14, "MORE".into()).await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(file.close().await.unwrap_err().code, ErrorCode::SessionExpired);
    assert_eq!(seen_by_others(&test.group, file.inode()).await, b"first|synced by the other|");
}

#[tokio::test]
async fn a_handle_keeps_its_file_through_a_lost_session_and_releases_it_when_dropped() {
    let (group, _datanodes) = small_cluster().await;
    let (cluster, other) = (group.client().await, group.client().await);
    let (handle, existed) = cluster.create_handle(&root(), ask("f")).await.unwrap();
    let (inode, node) = (handle.inode(), handle.inode.node());
    let second = cluster.open_handle(inode).await.unwrap();
    drop(handle);
    assert!(!existed && cluster.opened(inode).is_some());
    let lost = cluster.session_id().unwrap();
    group.expire(lost, Vec::new());
    let _ = cluster.close_inodes(Vec::new()).await;

    // Only the registration opens another session. The leader deletes no file that a session reports as open.
    let reports = || {
        let batches = group.take_batches().into_iter().filter(|batch| batch.session != lost);
        Vec::from_iter(batches.filter_map(|batch| batch.open_files))
    };
    while !reports().iter().any(|report| report.open == [inode]) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    other.unlink(&root(), at(ROOT_INODE, "f")).await.unwrap();
    cluster.release_files().await;
    assert_eq!(other.stat(&root(), node, false).await.unwrap().nlink, 0);
    assert!(reports().iter().all(|report| report.closed.is_empty()));

    drop(second);
    cluster.release_files().await;
    assert!(cluster.opened(inode).is_none() && !cluster.keeps_files());
    assert!(reports().iter().any(|report| report.closed == [inode]));
}
