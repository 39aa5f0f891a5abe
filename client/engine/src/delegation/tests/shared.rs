//! A client below a quota, and in a directory of which it knows only a part.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::fs::FileKind;
use cairn_proto::fs::mutation::Op;
use cairn_proto::path::name_hash;
use cairn_proto::{DelegationConflict, ErrorCode, ROOT_INODE, Result, fs};
use proptest::prelude::*;

use crate::delegation::local_namespace::{ExistingDirectory, Lists, LocalError, LocalNamespace, Terms};
use crate::fake::{Datanode, FaultMode, Group, StoppedClock, at};
use crate::{Cluster, Config, File};

/// A client with delegations, one without, and the directory `team` with the set-group-id bit of group 50.
struct Team {
    group: Group,
    datanode: Datanode,
    cluster: Cluster,
    other: Cluster,
    directory: u64,
}

impl Team {
    async fn new() -> Team {
        Team::with_namenodes(1).await
    }

    async fn with_namenodes(count: usize) -> Team {
        let datanode = Datanode::start(FaultMode::Well).await;
        let group = Group::start(count, std::slice::from_ref(&datanode)).await;
        let namenodes = group.addresses.clone();
        let config = Config { namenodes, delegate: true, delegate_existing: true, ..Config::default() };
        let (cluster, other) = (Cluster::connect(config).await.unwrap(), group.client().await);
        let ask = fs::Mkdir { at: Some(at(ROOT_INODE, "team")), mode: 0o2775, gid: 50, ..Default::default() };
        let directory = other.mkdir(&fs::Cred::root(), ask).await.unwrap().inode;
        Team { group, datanode, cluster, other, directory }
    }

    async fn set_quota(&self, names: u64, bytes: u64) {
        let (at, max_names, max_bytes) = (Some(at(self.directory, "")), Some(names), Some(bytes));
        self.other
            .mutate(
                &fs::Cred::root(),
                Op::SetQuota(fs::SetQuota { at, max_names, max_bytes, ..Default::default() }),
            )
            .await
            .unwrap();
    }

    async fn mkdir(&self, parent: u64) -> u64 {
        let ask = fs::Mkdir { at: Some(at(parent, "d")), mode: 0o755, ..Default::default() };
        self.cluster.mkdir(&fs::Cred::root(), ask).await.unwrap().inode
    }

    async fn create(&self, directory: u64, name: &str) -> Result<File> {
        let created = self.cluster.create(&fs::Cred::root(), creation(directory, name)).await?;
        Ok(self.cluster.open(&fs::Cred::root(), created.attr.unwrap()))
    }

    async fn put(&self, directory: u64, name: &str, length: usize) -> Result<File> {
        let file = self.create(directory, name).await?;
        file.write_at(0, vec![1; length].into()).await?;
        file.close().await.map(|()| file)
    }
}

fn creation(directory: u64, name: &str) -> fs::CreateFile {
    fs::CreateFile { at: Some(at(directory, name)), mode: 0o644, exclusive: true, ..Default::default() }
}

#[tokio::test]
async fn files_below_a_quota_get_their_group_and_need_no_mutations_of_their_own() {
    let team = Team::new().await;
    team.set_quota(400, 40_000).await;
    let directory = team.mkdir(team.mkdir(team.directory).await).await;
    for number in 0..200 {
        let file = team.put(directory, &format!("f{number}"), 100).await.unwrap();
        assert_eq!(file.attr().gid, 50);
    }
    team.cluster.write_back().await.unwrap();
    let series = team.group.take_series();
    let count = |is: fn(&Op) -> bool| series.iter().flatten().filter(|op| is(op)).count();
    assert_eq!(count(|op| matches!(op, Op::Create(_))), 200);
    assert!((3..=6).contains(&team.group.renewals()), "a quarter of the room each");
    assert!(
        count(|op| matches!(op, Op::Commit(commit) if commit.files.iter().any(|file| file.checks_quota)))
            <= 3
    );
    team.group.purge_and_check();
}

#[tokio::test]
async fn edquot_comes_exactly_at_the_limit_and_leaves_no_reservation() {
    let team = Team::new().await;
    team.set_quota(10, 1000).await;
    let directory = team.mkdir(team.directory).await;
    let file = team.create(directory, "large").await.unwrap();
    assert_eq!(file.write_at(0, vec![1; 1001].into()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    file.close().await.unwrap();
    for number in 0..8 {
        team.create(directory, &format!("f{number}")).await.unwrap();
    }
    assert_eq!(team.create(directory, "more").await.err().unwrap().code, ErrorCode::QuotaExceeded);
    team.other.unlink(&fs::Cred::root(), at(directory, "f0")).await.unwrap();
    team.other.create(&fs::Cred::root(), creation(directory, "last")).await.unwrap();
    team.group.purge_and_check();
}

impl Team {
    /// Returns a new file with the first three of [`lines`], in a directory that is delegated below a quota of so many bytes.
    async fn log_below(&self, quota: u64) -> File {
        self.set_quota(10, quota).await;
        let file = self.create(self.mkdir(self.directory).await, "log").await.unwrap();
        for line in 0..3 {
            file.append(vec![line; 100].into()).await.unwrap();
            file.sync().await.unwrap();
            self.cluster.flush().await.unwrap();
        }
        file
    }

    /// Recalls the reservation whenever `work` is held up, which the fake namenodes do not.
    async fn recalling<T>(&self, work: impl Future<Output = T>) -> T {
        let recall = async {
            loop {
                tokio::time::sleep(Duration::from_millis(200)).await;
                let portion = DelegationConflict::with_portion(0, self.directory).directory;
                self.cluster.client().recalled(vec![DelegationConflict::reservation_key(portion)]);
            }
        };
        tokio::select! { done = work => done, never = recall => never }
    }

    async fn content(&self, inode: u64) -> Bytes {
        let attr = self.other.stat(&fs::Cred::root(), at(inode, ""), false).await.unwrap();
        self.other.open(&fs::Cred::root(), attr).read_at(0, 1 << 20).await.unwrap()
    }
}

fn lines(count: u8) -> Vec<u8> {
    (0..count).flat_map(|line| [line; 100]).collect()
}

#[tokio::test]
async fn a_synced_log_below_a_quota_needs_no_namenode_and_survives_the_client() {
    let team = Team::with_namenodes(2).await;
    let file = team.log_below(100_000).await;
    let session = team.cluster.session_id().unwrap();
    // A slow sync would turn to the namenode.
    let clock = StoppedClock::new();
    team.group.freeze(0);
    for line in 3..10 {
        file.append(vec![line; 100].into()).await.unwrap();
        file.sync().await.unwrap();
    }
    drop(clock);
    team.group.lead(1);
    team.group.expire(session, team.datanode.commits.lock().clone());
    assert_eq!(team.content(file.inode()).await, lines(10));
    team.group.purge_and_check();
}

#[tokio::test]
async fn logs_fill_a_quota_exactly_and_keep_each_line_that_was_accepted() {
    for syncs in [true, false] {
        let team = Team::new().await;
        let file = team.log_below(10_000).await;
        for line in 3..100 {
            team.recalling(file.append(vec![line; 100].into())).await.unwrap();
            if syncs {
                team.recalling(file.sync()).await.unwrap();
            }
        }
        let refused = team.recalling(file.append(vec![100; 1].into())).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::QuotaExceeded);
        file.sync().await.unwrap();
        team.cluster.close().await.unwrap();
        assert_eq!(team.content(file.inode()).await, lines(100));
        team.group.purge_and_check();
    }
}

#[tokio::test]
async fn short_appends_do_not_overwrite_one_that_the_reservation_has_no_room_for() {
    let team = Team::new().await;
    let file = team.log_below(100_000).await;
    let is_done = Cell::new(false);
    let long = async {
        team.recalling(file.append(vec![8; 30_000].into())).await.unwrap();
        is_done.set(true);
    };
    let short = async {
        let mut count = 0;
        while !is_done.get() && count < 20_000 {
            team.recalling(file.append(vec![9].into())).await.unwrap();
            count += 1;
            tokio::task::yield_now().await;
        }
        count
    };
    let ((), count) = tokio::join!(long, short);
    team.recalling(file.sync()).await.unwrap();
    team.cluster.close().await.unwrap();
    let content = team.content(file.inode()).await;
    assert_eq!([8, 9].map(|wanted| content.iter().filter(|byte| **byte == wanted).count()), [30_000, count]);
}

#[tokio::test]
async fn rewrites_below_a_roomy_quota_need_no_renewal() {
    let team = Team::new().await;
    team.set_quota(10, 100_000).await;
    let file = team.put(team.mkdir(team.directory).await, "f", 100).await.unwrap();
    for _ in 0..20 {
        file.prepare_rewrite().await.unwrap();
        file.truncate(0).await.unwrap();
        file.write_at(0, vec![2; 100].into()).await.unwrap();
        file.leave().await.unwrap();
    }
    assert_eq!(team.group.renewals(), 1, "one reservation has the name, the bytes and the claims");
}

#[tokio::test]
async fn a_link_to_another_quota_is_checked_by_the_namenode() {
    let team = Team::new().await;
    team.set_quota(100, 1000).await;
    let (inside, outside) = (team.mkdir(team.directory).await, team.mkdir(ROOT_INODE).await);
    let file = team.put(outside, "f", 1001).await.unwrap();
    let ask = fs::Link { from: Some(at(file.inode(), "")), at: Some(at(inside, "f")) };
    assert_eq!(team.cluster.link(&fs::Cred::root(), ask).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn a_move_to_another_quota_is_checked_by_the_namenode() {
    let team = Team::new().await;
    team.set_quota(100, 1000).await;
    let (inside, outside) = (team.mkdir(team.directory).await, team.mkdir(ROOT_INODE).await);
    team.put(outside, "f", 1001).await.unwrap();
    let ask = fs::Rename { from: Some(at(outside, "f")), to: Some(at(inside, "f")), ..Default::default() };
    assert_eq!(team.cluster.rename(&fs::Cred::root(), ask).await.unwrap_err().code, ErrorCode::QuotaExceeded);
}

#[tokio::test]
async fn new_names_in_a_partial_directory_are_local_and_old_ones_are_the_namenodes() {
    let team = Team::new().await;
    let (cluster, directory, cred) = (&team.cluster, team.directory, &fs::Cred::root());
    // A file with two names keeps the tree from being delegated as a whole.
    let old = team.other.create(cred, creation(directory, "old")).await.unwrap().attr.unwrap();
    let ask = fs::Link { from: Some(at(old.inode, "")), at: Some(at(directory, "link")) };
    team.other.link(cred, ask).await.unwrap();
    let mut created = 0;
    while !cluster.is_own(directory) {
        team.create(directory, &format!("f{created}")).await.unwrap();
        created += 1;
    }
    for number in 0..50 {
        assert!(cluster.is_own(team.create(directory, &format!("g{number}")).await.unwrap().inode()));
    }
    cluster.unlink(cred, at(directory, "g0")).await.unwrap();
    assert_eq!(cluster.stat(cred, at(directory, "g0"), false).await.unwrap_err().code, ErrorCode::NotFound);
    assert_eq!(cluster.stat(cred, at(directory, "old"), false).await.unwrap().nlink, 2);
    let ask = fs::ListDirectory { at: Some(at(directory, "")), ..Default::default() };
    let Ok(fs::answer::Result::Listing(listing)) = cluster.query(cred, fs::query::Op::List(ask)).await else {
        panic!("no listing");
    };
    assert_eq!(listing.entries.len(), 2 + created + 49);
    assert_eq!(cluster.rmdir(cred, at(ROOT_INODE, "team")).await.unwrap_err().code, ErrorCode::NotEmpty);
    assert!(cluster.is_own(directory));
    assert_eq!(team.create(directory, "old").await.err().unwrap().code, ErrorCode::Exists);
    for entry in listing.entries {
        cluster.unlink(cred, fs::NodeRef { inode: directory, path: entry.name }).await.unwrap();
    }
    cluster.rmdir(cred, at(ROOT_INODE, "team")).await.unwrap();
    cluster.write_back().await.unwrap();
    team.group.purge_and_check();
}

proptest! {
    /// Ranges have three names. Several may be asked for before the first answer arrives.
    #[test]
    fn a_name_is_taken_for_free_exactly_if_it_is_no_old_one(
        old in prop::collection::btree_set("[a-e]{1,2}", 0..20),
        rounds in prop::collection::vec(prop::collection::vec("[a-e]{1,2}", 1..4), 1..20),
    ) {
        let old: BTreeSet<Bytes> = old.into_iter().map(Bytes::from).collect();
        let mut tree = LocalNamespace::default();
        let attr = fs::Attr { inode: 7, kind: FileKind::Directory.into(), ..Default::default() };
        let directories = vec![ExistingDirectory { attr, lists: Lists::default(), entries: Vec::new() }];
        tree.add_existing((1, "d".into()), directories, Terms { quota: None, is_partial: true }, 0);
        for names in rounds {
            let places: Vec<_> = names.into_iter().map(|name| (7, Bytes::from(name))).collect();
            for _ in 0..=places.len() {
                for ask in places.iter().filter_map(|place| tree.missing_range(place)).collect::<Vec<_>>() {
                    let mut rest = old.range(ask.from.clone()..).filter(|name| ask.before.is_empty() || **name < ask.before);
                    let hashes = rest.by_ref().take(3).map(|name| name_hash(name)).collect();
                    let before = rest.next().unwrap_or(&ask.before).clone();
                    tree.add_range(ask, fs::NameHashes { hashes, before });
                }
            }
            for place in places {
                let expected = if old.contains(&place.1) { Err(LocalError::NotLocal) } else { Ok(()) };
                prop_assert_eq!(tree.check_known(&place), expected);
            }
        }
    }
}
