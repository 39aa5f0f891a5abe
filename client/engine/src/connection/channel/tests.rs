//! The stream to the leader, with namenodes that change roles, freeze and drop answers.

use std::collections::BTreeSet;

use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::{ErrorCode, ROOT_INODE, fs};

use crate::fake::{Group, at};
use crate::{Cluster, Config, Result};

const TOO_OLD: u32 = MIN_FEATURE_LEVEL - 1;

async fn mkdir(cluster: &Cluster, name: &str) -> Result<fs::Attr> {
    let ask = fs::Mkdir { at: Some(at(ROOT_INODE, name)), mode: 0o755, ..Default::default() };
    cluster.mkdir(&fs::Cred::root(), ask).await
}

/// Starts namenodes, and a client that has opened its session with a first mutation.
async fn with_session(namenodes: usize) -> (Group, Cluster) {
    let group = Group::start(namenodes, &[]).await;
    let cluster = group.client().await;
    mkdir(&cluster, "before").await.unwrap();
    (group, cluster)
}

#[tokio::test]
async fn answers_find_their_callers() {
    let group = Group::start(1, &[]).await;
    let cluster = group.client().await;
    assert_eq!(cluster.cluster_id(), "cluster");
    let made = (0..300).map(async |i| mkdir(&cluster, &format!("d{i}")).await.unwrap().inode);
    let inodes: BTreeSet<u64> = futures::future::join_all(made).await.into_iter().collect();
    assert_eq!(inodes.len(), 300);
    let error = mkdir(&cluster, "d7").await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Exists);
    let error = cluster.stat(&fs::Cred::root(), at(ROOT_INODE, "nothing"), true).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NotFound);
    let page = cluster.list(&fs::Cred::root(), at(ROOT_INODE, ""), bytes::Bytes::new(), 1000).await.unwrap();
    assert_eq!(page.entries.len(), 300);
    cluster.close().await.unwrap();
}

#[tokio::test]
async fn a_call_follows_the_leader() {
    let group = Group::start(3, &[]).await;
    let cluster = group.client().await;
    for (i, leader) in [0, 2, 1, 0].into_iter().enumerate() {
        group.lead(leader);
        mkdir(&cluster, &format!("d{i}")).await.unwrap();
    }
    assert!(cluster.metrics().leader_changes >= 3);
    assert_eq!(cluster.who_leads().await.unwrap().leader_address, group.addresses[0]);
}

#[tokio::test]
async fn one_namenode_names_the_others() {
    let group = Group::start(3, &[]).await;
    let probe_after = std::time::Duration::from_millis(300);
    let config = Config { namenodes: group.addresses[..1].to_vec(), probe_after, ..Config::default() };
    let cluster = Cluster::connect(config).await.unwrap();
    mkdir(&cluster, "before").await.unwrap();
    group.freeze(0);
    group.lead(2);
    mkdir(&cluster, "after").await.unwrap();
}

#[tokio::test]
async fn a_frozen_leader_is_left_for_its_successor() {
    let (group, cluster) = with_session(3).await;
    group.freeze(0);
    group.lead(1);
    mkdir(&cluster, "after").await.unwrap();
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_again_under_the_same_number() {
    let (group, cluster) = with_session(1).await;
    group.swallow(2);
    // Applied twice, the mutation would return "file exists".
    mkdir(&cluster, "second").await.unwrap();
    let seen = group.seen();
    let last = *seen.last().unwrap();
    assert_eq!(seen.iter().filter(|&&call| call == last).count(), 3, "{seen:?}");
    assert!(cluster.metrics().retries >= 2);
}

#[tokio::test]
async fn an_expired_session_fails_its_mutations_and_is_replaced() {
    let (group, cluster) = with_session(1).await;
    let session = group.seen().last().unwrap().0;
    group.expire(session, Vec::new());
    let error = mkdir(&cluster, "lost").await.unwrap_err();
    assert_eq!(error.code, ErrorCode::SessionExpired);
    mkdir(&cluster, "after").await.unwrap();
    assert_ne!(group.seen().last().unwrap().0, session);
}

#[tokio::test]
async fn the_error_of_a_failed_connect_names_the_namenodes() {
    let config = Config {
        namenodes: vec!["127.0.0.1:1".into()],
        operation_timeout: std::time::Duration::from_millis(300),
        ..Config::default()
    };
    let error = Cluster::connect(config).await.err().unwrap();
    assert_eq!(error.code, ErrorCode::NoLeader);
    assert!(error.detail.contains("127.0.0.1:1"), "{error}");
    let none = Cluster::connect(Config::default()).await.err().unwrap();
    assert_eq!(none.code, ErrorCode::Invalid);
}

#[tokio::test]
async fn a_session_is_given_up_only_when_the_log_says_so() {
    let (group, cluster) = with_session(1).await;
    let session = group.seen().last().unwrap().0;
    group.confuse(true);
    for i in 0..5 {
        mkdir(&cluster, &format!("d{i}")).await.unwrap();
    }
    group.confuse(false);
    mkdir(&cluster, "after").await.unwrap();
    assert_eq!(group.seen().last().unwrap().0, session);
}

#[tokio::test]
async fn a_cancelled_open_leaves_its_file_closed() {
    let group = crate::fake::Group::start(1, &[]).await;
    let cluster = group.client().await;
    let channel = &cluster.client().channel;
    assert!(futures::FutureExt::now_or_never(channel.open_file(7, 0)).is_none());
    assert!(channel.shared.open_files.has_unreported());
    assert!(channel.shared.open_files.report(u64::MAX).unwrap().open.is_empty());
}

#[tokio::test]
async fn one_message_opens_the_session_and_exchanges_the_feature_levels() {
    let group = Group::start(1, &[]).await;
    group.report_levels(&[MIN_FEATURE_LEVEL]);
    let cluster = group.client().await;
    cluster.open_session().await.unwrap();

    let batches = group.take_batches();
    let first = &batches[0];
    assert_eq!((first.feature_level, first.reports_uncommitted), (FEATURE_LEVEL, true));
    let calls: usize = batches.iter().filter(|batch| batch.session == 0).map(|batch| batch.calls.len()).sum();
    assert_eq!((first.calls.len(), calls), (2, 2));
}

#[tokio::test]
async fn a_cluster_that_is_too_old_answers_queries_and_gets_no_session_until_it_is_finalized() {
    let group = Group::start(1, &[]).await;
    group.report_levels(&[TOO_OLD]);
    let cluster = group.client().await;

    let error = mkdir(&cluster, "d").await.unwrap_err();
    assert_eq!(error.code, ErrorCode::UnsupportedVersion);
    for part in [&format!("level {TOO_OLD}"), env!("CARGO_PKG_VERSION"), "cairn admin finalize-upgrade"] {
        assert!(error.detail.contains(part), "{error}");
    }
    assert!(cluster.all_sessions().await.unwrap().is_empty());
    cluster.status().await.unwrap();

    let mutations = group.seen();
    assert_eq!(mkdir(&cluster, "d").await.unwrap_err(), error);
    assert_eq!(group.seen(), mutations, "a further attempt opens no session");

    group.report_levels(&[MIN_FEATURE_LEVEL]);
    mkdir(&cluster, "d").await.unwrap();
}

#[tokio::test]
async fn a_level_that_rises_while_the_session_is_opened_refuses_nothing() {
    let group = Group::start(1, &[]).await;
    group.report_levels(&[TOO_OLD, MIN_FEATURE_LEVEL]);
    mkdir(&group.client().await, "d").await.unwrap();
}

#[tokio::test]
async fn an_existing_session_goes_on_at_any_level() {
    let (group, cluster) = with_session(1).await;
    group.report_levels(&[TOO_OLD]);
    assert_eq!(cluster.fs_stats().await.unwrap().feature_level, TOO_OLD);
    mkdir(&cluster, "after").await.unwrap();
    cluster.close().await.unwrap();
}

#[tokio::test]
async fn the_leaders_refusal_of_a_session_reaches_the_caller_without_a_retry() {
    let group = Group::start(1, &[]).await;
    let refusal = ErrorCode::UnsupportedVersion.because("this client is too old");
    group.refuse_sessions(refusal.clone());
    assert_eq!(mkdir(&group.client().await, "d").await.unwrap_err(), refusal);
    assert_eq!(group.seen().len(), 1);
}
