//! A hard client in outages that are longer than its timeout.

use super::*;
use crate::{Recovery, WaitCause};

const TIMEOUT: Duration = Duration::from_millis(500);

/// Connects with a timeout that no call could meet on a busy machine, were it soft.
async fn hard_client(group: &Group) -> Cluster {
    hard_client_with(group, Config::default()).await
}

async fn hard_client_with(group: &Group, config: Config) -> Cluster {
    let (stall_timeout, read_timeout) = (Duration::from_millis(200), TIMEOUT);
    let config = Config { stall_timeout, read_timeout, exclude_for: Duration::ZERO, ..config };
    loop {
        let namenodes = group.addresses.clone();
        if let Ok(cluster) =
            Cluster::connect(Config { namenodes, operation_timeout: TIMEOUT, ..config.clone() }).await
        {
            cluster.keep_losses(());
            cluster.set_recovery(Recovery::Hard);
            return cluster;
        }
    }
}

#[tokio::test]
async fn reads_writes_appends_and_syncs_wait_for_the_datanodes() {
    let (group, datanodes) = small_cluster().await;
    let stored =
        group.client().await.put_small(&root(), ask("old"), "old".into(), None, false).await.unwrap();
    let cluster = hard_client(&group).await;
    let (old, new, log) =
        (cluster.open(&root(), stored), make(&cluster, "new").await, make(&cluster, "log").await);

    set_fault(&datanodes, FaultMode::Frozen);
    let write = async {
        new.write_at(0, "new".into()).await?;
        new.sync().await
    };
    let outage = async {
        tokio::time::sleep(6 * TIMEOUT).await;
        set_fault(&datanodes, FaultMode::Well);
    };
    let (read, written, appended, ()) =
        tokio::join!(old.read_at(0, 3), write, log.append("line".into()), outage);

    assert_eq!(read.unwrap(), "old");
    assert_eq!((written.unwrap().size, appended.unwrap()), (3, 0));
}

#[tokio::test]
async fn a_call_waits_for_the_leader_until_the_client_turns_soft() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = hard_client(&group).await;
    (0..group.addresses.len()).for_each(|index| group.freeze(index));

    let cred = root();
    let mut stat = Box::pin(cluster.stat(&cred, at(ROOT_INODE, "f"), false));
    assert!(tokio::time::timeout(3 * TIMEOUT, &mut stat).await.is_err());
    cluster.set_recovery(Recovery::Soft);
    assert!(!stat.await.unwrap_err().code.is_final());
}

#[tokio::test]
async fn damaged_replicas_and_full_disks_are_no_outage() {
    let (group, datanodes) = small_cluster().await;
    let stored =
        group.client().await.put_small(&root(), ask("old"), "old".into(), None, false).await.unwrap();
    let cluster = hard_client(&group).await;

    group.fill(true);
    let refused = make(&cluster, "new").await.write_at(0, "new".into()).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::NoSpace);

    set_fault(&datanodes, FaultMode::Rotten);
    assert_eq!(cluster.open(&root(), stored).read_at(0, 3).await.unwrap_err().code, ErrorCode::Corrupt);
}

#[tokio::test]
async fn calls_fail_while_the_cluster_is_replaced_and_acknowledged_changes_stay() {
    let (group, _datanodes) = small_cluster().await;
    let cluster = hard_client_with(&group, Config { delegate: true, ..Config::default() }).await;
    let (cred, directory) = (root(), mkdir(&cluster).await);
    let (shared, first) = (make(&cluster, "shared").await, make_in(&cluster, directory, "first").await);
    for file in [&first, &shared] {
        file.write_at(0, "old".into()).await.unwrap();
        file.sync().await.unwrap();
    }

    // Without a pause in between, so that nothing is sent.
    shared.write_at(0, "new".into()).await.unwrap();
    let second = make_in(&cluster, directory, "second").await;
    second.write_at(0, "new".into()).await.unwrap();
    second.close().await.unwrap();
    group.replace([0]);

    assert!(!cluster.stat(&cred, at(ROOT_INODE, "absent"), false).await.unwrap_err().code.is_final());
    assert!(!shared.sync().await.unwrap_err().code.is_final());
    assert!(!second.sync().await.unwrap_err().code.is_final());
    assert_eq!(cluster.wait_cause(), WaitCause::ClusterReplaced("cluster".into()));

    group.replace([]);
    while !cluster.client.patience().is_hard() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.flush().await.unwrap();
    assert!(!cluster.has_losses());

    // These namenodes recall no delegation.
    cluster.client.channel.close(Duration::from_secs(60)).await.unwrap();
    let other = group.client().await;
    for name in ["shared", "d/second"] {
        let attr = other.stat(&cred, at(ROOT_INODE, name), false).await.unwrap();
        assert_eq!(other.open(&cred, attr).read_at(0, 9).await.unwrap(), "new", "{name}");
    }
}

#[tokio::test]
async fn calls_wait_while_one_namenode_is_silent_and_the_others_are_replaced() {
    let group = Group::start(3, &[]).await;
    let cluster = hard_client(&group).await;
    group.replace([0, 1]);
    group.freeze(2);

    let cred = root();
    let mut stat = Box::pin(cluster.stat(&cred, at(ROOT_INODE, "f"), false));
    while !matches!(cluster.wait_cause(), WaitCause::Unreachable(error) if error.code == ErrorCode::WrongCluster)
    {
        assert!(tokio::time::timeout(TIMEOUT, &mut stat).await.is_err());
    }
    assert!(tokio::time::timeout(2 * TIMEOUT, &mut stat).await.is_err());
}

#[tokio::test]
async fn a_datanode_is_reached_only_if_it_greets() {
    let (group, datanodes) = small_cluster().await;
    let cluster = group.client().await;
    let status = cluster.status().await.unwrap();
    cluster.reach_datanode(&status.datanodes[0], Duration::from_secs(60)).await.unwrap();

    set_fault(&datanodes, FaultMode::Frozen);
    let silent = cluster.reach_datanode(&status.datanodes[0], TIMEOUT).await;
    assert_eq!(silent.unwrap_err().code, ErrorCode::Timeout);
}

#[tokio::test]
async fn only_the_first_read_waits_for_dead_datanodes_until_they_have_returned() {
    let (group, datanodes) = cluster_of(&[FaultMode::Well]).await;
    set_sealed(&datanodes, true);
    let (writer, cluster) = (group.client().await, hard_client(&group).await);
    let mut files = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let stored = writer.put_small(&root(), ask(name), "old".into(), None, false).await.unwrap();
        files.push(cluster.open(&root(), stored));
    }
    let waits = async |file: &File| !file.read_at(0, 3).await.unwrap_err().detail.contains("an earlier read");

    group.set_dead(&[1]);
    set_fault(&datanodes, FaultMode::Frozen);
    assert!(waits(&files[0]).await);
    assert!(!waits(&files[1]).await);

    // The one attempt finds it, even before the leader does.
    set_fault(&datanodes, FaultMode::Well);
    assert_eq!(files[2].read_at(0, 3).await.unwrap(), "old");

    set_fault(&datanodes, FaultMode::Empty);
    assert!(waits(&files[3]).await);
}
