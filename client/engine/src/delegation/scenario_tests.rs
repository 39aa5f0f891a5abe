//! Clients whose datanodes accept no data for a while, in and around delegated directories.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::acl::ACCESS;
use cairn_proto::{ErrorCode, ROOT_INODE, fs};
use futures::TryStreamExt;

use crate::fake::{Datanode, FaultMode, Group, at};
use crate::{Cluster, Config, File};

fn moving(from: fs::NodeRef, to: fs::NodeRef) -> fs::Rename {
    fs::Rename { from: Some(from), to: Some(to), mode: fs::RenameMode::Replace.into() }
}

struct TestClient {
    group: Group,
    datanodes: Vec<Datanode>,
    cluster: Cluster,
    /// A directory that is delegated to the client.
    own: u64,
}

impl TestClient {
    async fn new() -> TestClient {
        let first = Datanode::start(FaultMode::Well).await;
        let second = Datanode::sharing(FaultMode::Well, Arc::clone(&first.chunks)).await;
        let datanodes = vec![first, second];
        datanodes.iter().for_each(|datanode| datanode.sealed.store(true, Ordering::Relaxed));
        let group = Group::start(1, &datanodes).await;
        let config = Config {
            namenodes: group.addresses.clone(),
            delegate: true,
            operation_timeout: Duration::from_secs(1),
            stall_timeout: Duration::from_millis(200),
            ..Config::default()
        };
        let cluster = Cluster::connect(config).await.unwrap();
        let ask = fs::Mkdir { at: Some(at(ROOT_INODE, "own")), mode: 0o755, ..Default::default() };
        let own = cluster.mkdir(&fs::Cred::root(), ask).await.unwrap().inode;
        TestClient { group, datanodes, cluster, own }
    }

    fn set_fault(&self, fault: FaultMode) {
        self.datanodes.iter().for_each(|datanode| *datanode.fault.lock() = fault);
    }

    /// Writes a new file and closes it.
    async fn write(&self, place: fs::NodeRef, content: &'static str) -> File {
        let ask = fs::CreateFile { at: Some(place), mode: 0o644, ..Default::default() };
        let created = self.cluster.create(&fs::Cred::root(), ask).await.unwrap();
        let file = self.cluster.open(&fs::Cred::root(), created.attr.unwrap());
        file.write_at(0, Bytes::from_static(content.as_bytes())).await.unwrap();
        file.close().await.unwrap();
        file
    }

    /// Retries until the rename is done.
    async fn rename(&self, ask: &fs::Rename) {
        while let Err(error) = self.cluster.rename(&fs::Cred::root(), ask.clone()).await {
            if error.code == ErrorCode::NotFound {
                // The rename was applied, and only its answer came too late.
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Returns the content that another client reads.
    async fn seen(&self, place: fs::NodeRef) -> Vec<u8> {
        let other = self.group.client().await;
        let attr = other.stat(&fs::Cred::root(), place, false).await.unwrap();
        let pieces: Vec<Bytes> = other.read_stream(&attr, 0, u64::MAX).try_collect().await.unwrap();
        pieces.concat()
    }
}

#[tokio::test]
async fn a_file_whose_content_is_not_there_yet_is_not_moved_over_somebody_elses() {
    let test = TestClient::new().await;
    let shared = at(ROOT_INODE, "shared");
    drop(test.write(shared.clone(), "the old").await);
    test.set_fault(FaultMode::Frozen);
    drop(test.write(at(test.own, "new"), "the new one").await);
    let ask = moving(at(test.own, "new"), shared.clone());
    let refused = test.cluster.rename(&fs::Cred::root(), ask.clone()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Timeout);
    let attr = test.group.client().await.stat(&fs::Cred::root(), shared.clone(), false).await.unwrap();
    assert_eq!(attr.size, 7, "the old one is still there");
    test.set_fault(FaultMode::Well);
    test.rename(&ask).await;
    assert_eq!(test.seen(shared).await, b"the new one");
}

#[tokio::test]
async fn a_file_whose_content_is_not_there_yet_does_not_replace_one_in_its_own_directory() {
    let test = TestClient::new().await;
    let (old, new) = (at(test.own, "old"), at(test.own, "new"));
    let first = test.write(old.clone(), "the old").await;
    first.sync().await.unwrap();
    test.set_fault(FaultMode::Frozen);
    drop(test.write(new.clone(), "the new one").await);
    let ask = moving(new.clone(), old.clone());
    let refused = test.cluster.rename(&fs::Cred::root(), ask.clone()).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Timeout);
    let kept = test.cluster.stat(&fs::Cred::root(), old.clone(), false).await.unwrap();
    assert_eq!((kept.inode, kept.size), (first.inode(), 7));
    test.cluster.stat(&fs::Cred::root(), new, false).await.expect("nothing was moved");
    test.set_fault(FaultMode::Well);
    test.rename(&ask).await;
    let moved = test.cluster.stat(&fs::Cred::root(), old, false).await.unwrap();
    assert_eq!(moved.size, 11);
    assert_ne!(moved.inode, first.inode());
}

fn setting(inode: u64, name: &'static [u8], value: &[u8]) -> fs::SetXattr {
    let value = Bytes::copy_from_slice(value);
    fs::SetXattr { at: Some(at(inode, "")), name: Bytes::from_static(name), value, ..Default::default() }
}

/// Returns two encoded access control lists: one equivalent to 0640, and one that also admits user 7.
fn lists() -> [Vec<u8>; 2] {
    let entry =
        |tag: u8, permissions: u8, id: u32| [&[tag, 0, permissions, 0][..], &id.to_le_bytes()].concat();
    let [owner, group, others] = [(1, 6), (4, 4), (0x20, 0)].map(|(tag, bits)| entry(tag, bits, u32::MAX));
    let (user, mask) = (entry(2, 6, 7), entry(0x10, 6, u32::MAX));
    let version = [2, 0, 0, 0];
    [
        [&version[..], &owner, &group, &others].concat(),
        [&version[..], &owner, &user, &group, &mask, &others].concat(),
    ]
}

#[tokio::test]
async fn programs_that_copy_lists_and_attributes_keep_the_directory() {
    let test = TestClient::new().await;
    let cluster = &test.cluster;
    let inode = test.write(at(test.own, "f"), "content").await.inode();
    let [plain, longer] = lists();
    cluster.flush().await.unwrap();
    let received = test.group.seen().len();
    cluster.set_xattr(&fs::Cred::root(), setting(inode, ACCESS, &plain)).await.unwrap();
    assert_eq!(cluster.stat(&fs::Cred::root(), at(inode, ""), false).await.unwrap().mode, 0o640);
    assert_eq!(cluster.list_xattr(&fs::Cred::root(), at(inode, "")).await.unwrap(), [] as [Bytes; 0]);
    assert_eq!(test.group.seen().len(), received, "the leader has received no mutation");
    cluster.set_xattr(&fs::Cred::root(), setting(inode, b"user.first", b"1")).await.unwrap();
    let other = test.write(at(test.own, "g"), "content").await.inode();
    cluster.set_xattr(&fs::Cred::root(), setting(other, b"user.colour", b"red")).await.unwrap();
    cluster.set_xattr(&fs::Cred::root(), setting(other, ACCESS, &longer)).await.unwrap();
    let attr = cluster.stat(&fs::Cred::root(), at(other, ""), false).await.unwrap();
    assert_eq!((attr.mode, attr.acl), (0o660, true));
    let names = cluster.list_xattr(&fs::Cred::root(), at(other, "")).await.unwrap();
    assert_eq!(names, [ACCESS, b"user.colour"]);
    assert!(
        cluster.client().namespace.delegations.defers(other),
        "the directory is still delegated to this client"
    );
    cluster.flush().await.unwrap();
    cluster.client().namespace.return_delegations(vec![test.own]).await.unwrap();
    let other_client = test.group.client().await;
    assert_eq!(other_client.list_xattr(&fs::Cred::root(), at(other, "")).await.unwrap(), names);
    assert_eq!(
        other_client.get_xattr(&fs::Cred::root(), at(other, ""), ACCESS.into()).await.unwrap(),
        longer
    );
    assert_eq!(
        other_client.get_xattr(&fs::Cred::root(), at(inode, ""), "user.first".into()).await.unwrap(),
        "1"
    );
    assert_eq!(other_client.stat(&fs::Cred::root(), at(inode, ""), false).await.unwrap().mode, 0o640);
}

/// Queries of other users go to the namenode, as all do while the session is not renewed.
#[tokio::test]
async fn an_answer_of_the_namenode_about_a_delegated_file_shows_closed_writes() {
    let test = TestClient::new().await;
    test.set_fault(FaultMode::StallsAt(0));
    let file = test.write(at(test.own, "f"), "closed").await;
    let user = fs::Cred { uid: 7, gid: 7, groups: Vec::new() };
    for place in [at(test.own, "f"), at(file.inode(), "")] {
        assert_eq!(test.cluster.stat(&user, place, false).await.unwrap().size, 6);
    }
    let listing = test.cluster.list(&user, at(test.own, ""), Bytes::new(), 10).await.unwrap();
    let sizes: Vec<u64> =
        listing.entries.iter().filter_map(|entry| entry.attr).map(|attr| attr.size).collect();
    assert_eq!(sizes, [6]);
}
