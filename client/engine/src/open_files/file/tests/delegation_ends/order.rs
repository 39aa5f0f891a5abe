//! The place of a closed file's content among the other changes.

use fs::mutation::Op;

use super::*;
use crate::delegation::CommitPath;

async fn rewrite(file: &File, content: &'static str) {
    file.truncate(0).await.unwrap();
    // As a shell does, which closes a duplicate of the descriptor first.
    file.close().await.unwrap();
    file.write_at(0, content.into()).await.unwrap();
    file.close().await.unwrap();
}

/// Returns the operations of each entry of the log: `t` for a truncation, the number of bytes for a commit that is not
/// void, and `n` for a change of names.
fn log(group: &Group) -> Vec<Vec<String>> {
    let shown = |op: Op| match op {
        Op::SetAttr(ask) => ask.size.map(|_| "t".to_owned()),
        Op::Commit(ask) => {
            Some(ask.files.first()?.extents.iter().map(|extent| extent.length).sum::<u64>().to_string())
        }
        _ => Some("n".to_owned()),
    };
    group.take_series().into_iter().map(|ops| ops.into_iter().filter_map(shown).collect()).collect()
}

#[tokio::test]
async fn rewritten_files_share_entries_of_the_log_with_their_truncations() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let mut files = Vec::new();
    for number in 0..1500 {
        let file = create(&test.cluster, directory, &format!("f{number}")).await;
        file.write_at(0, "old and longer".into()).await.unwrap();
        files.push(file);
    }
    test.cluster.flush().await.unwrap();
    log(&test.group);
    for file in &files {
        rewrite(file, "new").await;
    }
    test.cluster.sync_names().await.unwrap();
    let log = log(&test.group);
    assert_eq!(log.concat().len(), 2 * files.len());
    assert!(log.iter().all(|entry| entry.chunks(2).all(|pair| pair == ["t", "3"])), "{log:?}");
    assert!(log.len() < files.len() / 10, "{} entries", log.len());
    assert_eq!(committed_content(&test.group, files[7].inode()).await, b"new");
}

#[tokio::test]
async fn each_close_commits_the_content_of_its_moment() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let file = synced(&test.cluster, directory, "f", "old and longer").await;
    log(&test.group);
    rewrite(&file, "first").await;
    create(&test.cluster, directory, "one").await;
    file.write_at(3, "e station".into()).await.unwrap();
    file.close().await.unwrap();
    assert_eq!(file.read_at(0, 100).await.unwrap(), "fire station");
    create(&test.cluster, directory, "two").await;
    file.truncate(0).await.unwrap();
    file.close().await.unwrap();
    file.leave().await.unwrap();
    create(&test.cluster, directory, "three").await;
    file.write_at(2, "x".into()).await.unwrap();
    file.reopened().leave().await.unwrap();
    test.cluster.sync_names().await.unwrap();
    assert_eq!(
        log(&test.group).concat(),
        ["t", "5", "n", "9", "n", "t", "0", "n"],
        "a reader commits nothing"
    );
    assert_eq!(file.read_at(0, 100).await.unwrap(), "\0\0x");
}

#[tokio::test]
async fn no_later_change_is_applied_without_the_content_of_a_closed_file() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let outside = synced(&test.cluster, ROOT_INODE, "outside", "old").await;
    let file = synced(&test.cluster, directory, "f", "old").await;
    set_fault(&test.datanodes, FaultMode::Frozen);
    rewrite(&file, "new").await;
    create(&test.cluster, directory, "done").await;
    let (truncated, ()) = tokio::join!(outside.truncate(1), async {
        // The bytes were sent, and their chain has stalled.
        while test.cluster.metrics().chain_failures == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        test.expire();
        test.wake().await;
    });
    assert_eq!(truncated.unwrap_err().code, ErrorCode::SessionExpired);
    set_fault(&test.datanodes, FaultMode::Well);
    assert_eq!(
        test.other.stat(&root(), at(directory, "done"), false).await.unwrap_err().code,
        ErrorCode::NotFound
    );
    for file in [file, outside] {
        assert_eq!(seen_by_others(&test.group, file.inode()).await, b"old");
    }
}

#[tokio::test]
async fn a_closed_file_keeps_its_place_while_there_is_no_leader() {
    let (_, datanodes) = small_cluster().await;
    let group = Group::start(2, &datanodes).await;
    let (operation_timeout, exclude_for) = (Duration::from_secs(3), Duration::ZERO);
    let cluster = connect(&group, Config { operation_timeout, exclude_for, ..delegating() }).await;
    let directory = mkdir(&cluster).await;
    let file = synced(&cluster, directory, "f", "old").await;
    cluster.sync_names().await.unwrap();
    log(&group);
    rewrite(&file, "new").await;
    group.freeze(0);
    set_fault(&datanodes, FaultMode::ClosesAt(0));
    create(&cluster, directory, "done").await;
    // Longer than any one wait for the bytes.
    tokio::time::sleep(3 * operation_timeout).await;
    set_fault(&datanodes, FaultMode::Well);
    group.lead(1);
    while cluster.flush().await.is_err_and(|error| !error.code.is_final()) {}
    assert_eq!(log(&group).concat(), ["t", "3", "n"]);
}

#[tokio::test]
async fn bytes_without_space_let_removals_pass_and_leave_the_old_content() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let file = synced(&test.cluster, directory, "f", "old").await;
    synced(&test.cluster, directory, "ballast", "ballast").await;
    rewrite(&file, "new content").await;
    test.group.fill(true);
    set_fault(&test.datanodes, FaultMode::ClosesAt(0));
    log(&test.group);
    test.cluster.unlink(&root(), at(directory, "ballast")).await.unwrap();
    test.cluster.sync_names().await.unwrap();
    assert_eq!(log(&test.group).concat(), ["n"]);
    assert_eq!(file.read_at(0, 100).await.unwrap(), "new content");
    set_fault(&test.datanodes, FaultMode::Well);
    test.group.fill(false);
    while file.flush().await.is_err() {}
    assert_eq!(log(&test.group), [["t", "11"]]);
}

#[tokio::test]
async fn recall_and_fsync_commit_the_truncation_of_an_open_file() {
    for is_recalled in [true, false] {
        let test = Clients::new(false).await;
        let directory = mkdir(&test.cluster).await;
        let file = synced(&test.cluster, directory, "f", "old").await;
        assert_eq!(file.truncate(0).await.unwrap().size, 0);
        test.cluster.sync_names().await.unwrap();
        assert_eq!(committed_content(&test.group, file.inode()).await, b"old");
        assert_eq!(test.cluster.stat(&root(), at(directory, "f"), false).await.unwrap().size, 0);
        match is_recalled {
            true => test.hand_back(directory).await,
            false => drop(file.sync().await.unwrap()),
        }
        assert_eq!(committed_content(&test.group, file.inode()).await, b"");
    }
}

#[tokio::test]
async fn a_close_waits_for_the_bytes_if_the_truncation_has_gone_ahead() {
    let test = Clients::new(true).await;
    let directory = mkdir(&test.other).await;
    let attr = synced(&test.other, directory, "f", "old").await.attr();
    let file = test.cluster.open(&root(), attr);
    while !test.cluster.is_own(file.inode()) {
        file.truncate(0).await.unwrap();
    }
    file.close().await.unwrap();
    file.write_at(0, "new".into()).await.unwrap();
    file.close().await.unwrap();
    test.expire();
    assert_eq!(seen_by_others(&test.group, file.inode()).await, b"new");
}

#[tokio::test]
async fn a_write_gets_no_enospc_if_an_earlier_removal_frees_space() {
    let test = Clients::new(false).await;
    let directory = mkdir(&test.cluster).await;
    let (ballast, file) =
        (create(&test.cluster, directory, "ballast").await, create(&test.cluster, directory, "f").await);
    test.group.fill(true);
    assert_eq!(file.write_at(0, "x".into()).await.unwrap_err().code, ErrorCode::NoSpace);
    drop(ballast);
    test.cluster.unlink(&root(), at(directory, "ballast")).await.unwrap();
    assert_eq!(file.write_at(0, "x".into()).await.unwrap_err().code, ErrorCode::NoSpace);
    assert!(test.group.take_series().concat().iter().any(|op| matches!(op, Op::Unlink(_))));
    test.group.fill(false);
    file.write_at(0, "x".into()).await.expect("the last answer is outdated");
}

/// The leader relies on this before a snapshot or a backup.
#[tokio::test]
async fn no_commit_is_recorded_while_a_return_is_pending() {
    let test = Clients::new(false).await;
    let file = synced(&test.cluster, mkdir(&test.cluster).await, "f", "old").await;
    let namespace = &test.cluster.client().namespace;
    let path = || namespace.delegations.commit_path(file.inode(), Some(&file.descriptor.names));
    assert_eq!(path(), CommitPath::Record);
    test.group.freeze(0);
    namespace.recalled(vec![0]);
    while !namespace.delegations.has_pending() {
        tokio::task::yield_now().await;
    }
    assert_eq!(path(), CommitPath::Queue);
}
