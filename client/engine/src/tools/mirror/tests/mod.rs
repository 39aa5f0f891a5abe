//! Mirrors between two clusters of the real state machine.

mod trees;

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::trees::{Description, change, describe};
use super::*;
use crate::Difference;
use crate::fake::{Datanode, FaultMode, Group, at};

/// The source, inside of a directory with which it exchanges files and directories.
const SOURCE: &str = "all/source";
const TARGET: &str = "target";

fn root_user() -> User {
    User { uid: 0, gid: 0, groups: Vec::new() }
}

async fn start() -> Group {
    let first = Datanode::start(FaultMode::Well).await;
    let datanodes = [Datanode::sharing(FaultMode::Well, Arc::clone(&first.chunks)).await, first];
    datanodes.iter().for_each(|datanode| datanode.sealed.store(true, Ordering::Relaxed));
    Group::start(1, &datanodes).await
}

async fn end(group: &Group, path: &str) -> End {
    End { cluster: group.client().await, user: root_user(), path: path.into() }
}

async fn mkdir(cluster: &Cluster, path: &str) -> u64 {
    let ask = fs::Mkdir { at: Some(at(ROOT_INODE, path)), mode: 0o755, parents: true, ..Default::default() };
    cluster.mkdir(&fs::Cred::root(), ask).await.unwrap().inode
}

/// Two clusters, with the source and a reader of the target.
struct Pair {
    groups: [Group; 2],
    source: End,
    directory: u64,
    reader: Cluster,
}

impl Pair {
    async fn new() -> Pair {
        let groups = [start().await, start().await];
        let (source, reader) = (end(&groups[0], SOURCE).await, groups[1].client().await);
        let directory = mkdir(&source.cluster, SOURCE).await;
        Pair { groups, source, directory, reader }
    }

    async fn target(&self) -> End {
        end(&self.groups[1], TARGET).await
    }

    /// Runs a round in a new process, as it were.
    async fn round(&self, options: Options) -> Result<Round> {
        round(&self.source, &self.target().await, &Options { take_over: true, ..options }).await
    }

    /// Runs `work` until the target has received so many mutations. The client goes on with what it has begun.
    async fn interrupted<T>(&self, mutations: usize, work: impl Future<Output = Result<T>>) -> Option<T> {
        let (limit, mut work) = (self.groups[1].seen().len() + mutations, pin!(work));
        poll_fn(|context| match self.groups[1].seen().len() >= limit {
            true => Poll::Ready(None),
            false => work.as_mut().poll(context).map(|done| Some(done.unwrap())),
        })
        .await
    }

    async fn snapshot(&self, name: String) -> u64 {
        self.source
            .cluster
            .create_snapshot(&fs::Cred::root(), by_number(self.directory), name.into())
            .await
            .unwrap()
            .seq
    }

    async fn remove_snapshot(&self, name: Bytes) {
        self.source
            .cluster
            .remove_snapshot(&fs::Cred::root(), by_number(self.directory), name)
            .await
            .unwrap();
    }

    async fn snapshots(&self) -> Vec<fs::SnapshotInfo> {
        self.source.cluster.snapshots(&fs::Cred::root(), Some(by_number(self.directory))).await.unwrap()
    }

    async fn mirror(&self) -> fs::Mirror {
        self.reader.status().await.unwrap().mirrors.remove(0)
    }

    async fn differences(&self, before: TreeState, after: TreeState) -> Vec<Difference> {
        let mut comparison = self.source.cluster.compare(&root_user(), self.directory, before, after);
        let mut all = Vec::new();
        while let Some(page) = comparison.next_page().await.unwrap() {
            all.extend(page);
        }
        // The present has other numbers than the snapshot that equals it.
        for difference in &mut all {
            difference
                .before
                .iter_mut()
                .chain(&mut difference.after)
                .for_each(|entry| entry.metadata.number = 0);
        }
        all.sort_by_key(|difference| (difference.directory, difference.name.clone()));
        all
    }

    async fn change(&self, rng: &mut StdRng, most: usize) {
        for _ in 0..rng.random_range(0..most) {
            let top = if rng.random_ratio(1, 3) { "all" } else { SOURCE };
            change(&self.source.cluster, top, &["/source"], rng).await;
        }
    }

    async fn write(&self, name: &str, offset: u64, bytes: Vec<u8>) {
        let ask = fs::CreateFile { at: Some(at(self.directory, name)), ..Default::default() };
        let attr = self.source.cluster.create(&fs::Cred::root(), ask).await.unwrap().attr.unwrap();
        let file = self.source.cluster.open(&fs::Cred::root(), attr);
        file.write_at(offset, bytes.into()).await.unwrap();
        file.flush().await.unwrap();
    }

    async fn assert_equal(&self) {
        assert_eq!(describe(&self.reader, TARGET).await, describe(&self.source.cluster, SOURCE).await);
    }
}

/// Runs a random test with a few seeds, or with those of `CAIRN_MIRROR_SEEDS=FROM..TO`; several at a time, since each mostly
/// waits for the network.
async fn with_seeds(test: impl AsyncFn(Pair, &mut StdRng)) {
    let text = std::env::var("CAIRN_MIRROR_SEEDS").unwrap_or_else(|_| "0..8".into());
    let (from, to) = text.split_once("..").expect("FROM..TO");
    let run = async |seed: u64| {
        let rng = &mut StdRng::seed_from_u64(seed);
        let done = AssertUnwindSafe(test(Pair::new().await, rng)).catch_unwind().await;
        assert!(done.is_ok(), "seed {seed} has failed");
    };
    stream::iter(from.parse().unwrap()..to.parse().unwrap()).for_each_concurrent(8, &run).await;
}

#[tokio::test]
async fn the_target_shows_a_snapshot_of_the_source_wherever_rounds_are_interrupted() {
    with_seeds(async |pair, rng| {
        let options = Options { existing: true, anew: true, ..Options::default() };
        let mut states = std::collections::BTreeMap::<u64, Description>::new();
        for turn in 0..10 {
            pair.change(rng, if turn == 0 { 60 } else { 20 }).await;
            let seq = pair.snapshot(format!("s{turn}")).await;
            states.insert(seq, describe(&pair.source.cluster, SOURCE).await);
            for _ in 0..rng.random_range(1..3) {
                let mutations =
                    if turn == 0 || rng.random_ratio(1, 4) { 100_000 } else { rng.random_range(1..40) };
                let is_done = pair.interrupted(mutations, pair.round(options.clone())).await.is_some();
                // A claim shuts out what the interrupted client has still sent, so that the target holds still.
                Target::claim(&pair.target().await, None, true).await.unwrap();
                let shown = pair.mirror().await.copy_of.unwrap().seq;
                assert!(!is_done || shown == seq);
                assert_eq!(describe(&pair.reader, TARGET).await, states[&shown], "turn {turn}");
            }
            // Among them are those of the last round and of an interrupted one.
            for found in pair.snapshots().await {
                if rng.random_ratio(1, 6) {
                    pair.remove_snapshot(found.name).await;
                }
            }
            pair.groups.iter().for_each(Group::purge_and_check);
        }
        pair.interrupted(rng.random_range(1..20), promote(&pair.target().await)).await;
        let target = pair.target().await;
        if tolerate(Target::claim(&target, None, true).await, &[ErrorCode::Invalid]).unwrap().is_some() {
            let shown = pair.mirror().await.copy_of.unwrap();
            assert_eq!(promote(&target).await.unwrap(), Promoted::AsOf(shown.time_ns));
            assert_eq!(describe(&pair.reader, TARGET).await, states[&shown.seq]);
        }
        let promoted = describe(&pair.reader, TARGET).await;
        assert!(states.values().any(|state| *state == promoted));
        mkdir(&pair.reader, "target/writable").await;
        pair.groups[1].purge_and_check();
    })
    .await;
}

#[tokio::test]
async fn following_the_kept_records_finds_what_listing_both_trees_finds() {
    with_seeds(async |pair, rng| {
        let mut listed = Vec::new();
        for turn in 0..8 {
            pair.change(rng, if turn == 0 { 80 } else { 25 }).await;
            let earlier = pair.snapshots().await;
            let to = pair.snapshot(format!("s{turn}")).await;
            for from in earlier {
                listed.push((
                    from.seq,
                    to,
                    pair.differences(TreeState::Snapshot(from.seq), TreeState::Present).await,
                ));
                if rng.random_ratio(1, 8) {
                    pair.remove_snapshot(from.name).await;
                    listed.retain(|(one, other, _)| *one != from.seq && *other != from.seq);
                }
            }
            if rng.random() {
                pair.groups[0].purge_and_check();
            }
        }
        pair.change(rng, 40).await;
        for (from, to, mut expected) in listed {
            let (from, to) = (TreeState::Snapshot(from), TreeState::Snapshot(to));
            assert_eq!(pair.differences(from, to).await, expected, "{from:?} to {to:?}");
            expected.iter_mut().for_each(|found| std::mem::swap(&mut found.before, &mut found.after));
            assert_eq!(pair.differences(to, from).await, expected, "{to:?} back to {from:?}");
        }
    })
    .await;
}

#[tokio::test]
async fn only_changed_ranges_travel_and_the_mirror_keeps_one_snapshot_at_each_end() {
    let pair = Pair::new().await;
    pair.write("f", 1000, vec![1; 300_000]).await;
    assert_eq!(pair.round(Options::default()).await.unwrap().bytes, 300_000, "the hole does not travel");
    pair.write("f", 5000, vec![2; 10]).await;
    let rename =
        fs::Rename { from: Some(at(pair.directory, "f")), to: Some(at(pair.directory, "g")), mode: 0 };
    pair.source.cluster.rename(&fs::Cred::root(), rename).await.unwrap();
    assert_eq!(pair.round(Options::default()).await.unwrap().bytes, 10);
    pair.assert_equal().await;
    let before = pair.mirror().await;
    assert_eq!(pair.round(Options::default()).await.unwrap().inodes, 0);
    let after = pair.mirror().await;
    assert_eq!(after.shown, before.shown, "a round without changes takes no snapshot of the target");
    assert!(after.copy_of.unwrap().time_ns > before.copy_of.unwrap().time_ns, "but makes it younger");
    assert_eq!(pair.snapshots().await.len(), 1);
    assert_eq!(pair.reader.snapshots(&fs::Cred::root(), None).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_full_target_keeps_its_state_and_goes_on_or_is_promoted() {
    for is_promoted in [false, true] {
        let pair = Pair::new().await;
        pair.write("old", 0, vec![1; 100]).await;
        pair.round(Options::default()).await.unwrap();
        let shown = describe(&pair.reader, TARGET).await;
        pair.source.cluster.unlink(&fs::Cred::root(), at(pair.directory, "old")).await.unwrap();
        pair.write("new", 0, vec![2; 200]).await;
        let quota = |bytes| fs::SetQuota {
            at: Some(at(ROOT_INODE, TARGET)),
            max_bytes: Some(bytes),
            ..Default::default()
        };
        pair.reader.set_quota(&fs::Cred::root(), quota(150)).await.unwrap();
        let error = pair.round(Options::default()).await.unwrap_err();
        assert!(error.detail.contains("./new") && !is_refusal(&error), "{error}");
        assert_eq!(describe(&pair.reader, TARGET).await, shown);
        if is_promoted {
            pair.groups[1].fill(true);
            promote(&pair.target().await).await.unwrap();
            assert_eq!(describe(&pair.reader, TARGET).await, shown);
        } else {
            pair.reader.set_quota(&fs::Cred::root(), quota(200)).await.unwrap();
            pair.round(Options::default()).await.unwrap();
            pair.assert_equal().await;
        }
    }
}

#[tokio::test]
async fn a_round_that_was_cut_off_changes_nothing_after_a_promotion() {
    let pair = Pair::new().await;
    pair.write("f", 0, vec![1; 100]).await;
    pair.round(Options::default()).await.unwrap();
    let shown = describe(&pair.reader, TARGET).await;
    pair.write("f", 0, vec![2; 100]).await;
    mkdir(&pair.source.cluster, "all/source/a/b/c/d").await;
    let (target, options) = (pair.target().await, Options { take_over: true, ..Options::default() });
    let mut running = pin!(round(&pair.source, &target, &options));
    assert_eq!(pair.interrupted(4, running.as_mut()).await, None);
    assert!(pair.mirror().await.round.is_some());
    promote(&pair.target().await).await.unwrap();
    // The first makes the client notice that its session has ended; the second would get a new one.
    for _ in 0..2 {
        let ask = fs::Mkdir { at: Some(at(ROOT_INODE, "target/late")), ..Default::default() };
        assert_eq!(
            target.cluster.mkdir(&fs::Cred::root(), ask).await.unwrap_err().code,
            ErrorCode::SessionExpired
        );
    }
    running.await.unwrap_err();
    assert_eq!(describe(&pair.reader, TARGET).await, shown);
}

#[tokio::test]
async fn a_directory_that_enters_the_tree_keeps_its_links_to_unchanged_files() {
    let pair = Pair::new().await;
    let (cluster, path) = (&pair.source.cluster, |path: &str| Some(at(ROOT_INODE, path)));
    let options = Options { existing: true, ..Options::default() };
    mkdir(cluster, "all/outside").await;
    for name in ["stays", "goes"] {
        pair.write(name, 0, vec![1; 100]).await;
        let link =
            fs::Link { from: Some(at(pair.directory, name)), at: path(&format!("all/outside/{name}")) };
        cluster.link(&fs::Cred::root(), link).await.unwrap();
    }
    pair.snapshot("before".into()).await;
    pair.round(options.clone()).await.unwrap();
    let rename = fs::Rename { from: path("all/outside"), to: path("all/source/inside"), mode: 0 };
    cluster.rename(&fs::Cred::root(), rename).await.unwrap();
    pair.snapshot("after".into()).await;
    let expected = describe(cluster, SOURCE).await;
    // The present no longer tells where this name was.
    cluster.unlink(&fs::Cred::root(), at(pair.directory, "goes")).await.unwrap();
    assert_eq!(pair.round(options).await.unwrap().bytes, 0);
    assert_eq!(describe(&pair.reader, TARGET).await, expected);
}

#[tokio::test]
async fn a_lost_base_is_refused_unless_everything_may_be_copied_again() {
    let pair = Pair::new().await;
    pair.write("f", 0, vec![1; 100]).await;
    let name = pair.round(Options::default()).await.unwrap().snapshot;
    pair.remove_snapshot(name.into()).await;
    let error = pair.round(Options::default()).await.unwrap_err();
    assert!(is_refusal(&error) && error.detail.contains("--anew"), "{error}");
    assert!(pair.snapshots().await.is_empty());
    pair.assert_equal().await;
    assert_eq!(pair.round(Options { anew: true, ..Options::default() }).await.unwrap().bytes, 100);
    pair.assert_equal().await;
}

#[tokio::test]
async fn directories_that_overlap_are_refused_also_behind_a_symbolic_link() {
    let group = start().await;
    let cluster = group.client().await;
    mkdir(&cluster, "a/b").await;
    let link = fs::Symlink { at: Some(at(ROOT_INODE, "link")), target: "a".into(), ..Default::default() };
    cluster.symlink(&fs::Cred::root(), link).await.unwrap();
    for (from, to) in [("a", "a"), ("a", "a/b"), ("a", "link/new"), ("link/b", "a"), ("/", "new"), ("a", "/")]
    {
        let error =
            round(&end(&group, from).await, &end(&group, to).await, &Options::default()).await.unwrap_err();
        assert!(error.detail.contains("inside of the other"), "{from} to {to}: {error}");
    }
    assert_eq!(describe(&cluster, "").await.into_keys().collect::<Vec<_>>(), ["", "/a", "/a/b", "/link"]);
    round(&end(&group, "a/b").await, &end(&group, "a/bc").await, &Options::default()).await.unwrap();
}

#[tokio::test]
async fn expired_states_go_although_the_round_fails_and_a_promotion_passes_the_quota() {
    let pair = Pair::new().await;
    for byte in 0..3 {
        pair.write("old", 0, vec![byte; 100]).await;
        pair.round(Options { keep: Duration::MAX, ..Options::default() }).await.unwrap();
    }
    let shown = describe(&pair.reader, TARGET).await;
    pair.source.cluster.unlink(&fs::Cred::root(), at(pair.directory, "old")).await.unwrap();
    pair.write("new", 0, vec![2; 200]).await;
    let quota = fs::SetQuota { at: Some(at(ROOT_INODE, TARGET)), max_bytes: Some(50), ..Default::default() };
    pair.reader.set_quota(&fs::Cred::root(), quota).await.unwrap();
    assert_eq!(pair.round(Options::default()).await.unwrap_err().code, ErrorCode::QuotaExceeded);
    assert_eq!(pair.reader.snapshots(&fs::Cred::root(), None).await.unwrap().len(), 1);
    promote(&pair.target().await).await.unwrap();
    assert_eq!(describe(&pair.reader, TARGET).await, shown);
}

#[tokio::test]
async fn the_files_of_an_owner_who_is_over_quota_are_mirrored_and_counted() {
    let (pair, root, owner) = (Pair::new().await, fs::Cred::root(), Some(fs::Owner::user(1001)));
    let limit = Some(fs::OwnerLimit { max_bytes: Some(1), max_inodes: Some(1) });
    let set = fs::SetOwnerQuota { owner, set: limit, ..Default::default() };
    pair.reader.set_owner_quota(&root, set).await.unwrap();
    pair.groups[1].set_over_quota(&[fs::OverQuota { owner, exceeded: limit }]);
    for name in ["a", "b", "c"] {
        pair.write(name, 20 << 20, vec![1; 100]).await;
        let give = fs::SetAttr { at: Some(at(pair.directory, name)), uid: Some(1001), ..Default::default() };
        pair.source.cluster.set_attr(&root, give).await.unwrap();
    }

    pair.round(Options::default()).await.unwrap();
    let ask = fs::ListOwners { owners: Vec::from_iter(owner), ..Default::default() };
    let usage = pair.reader.list_owners(&root, ask).await.unwrap().owners.remove(0);
    assert_eq!((usage.inodes, usage.bytes), (3, 300));
}

#[tokio::test]
async fn classes_and_aging_are_mirrored() {
    let pair = &Pair::new().await;
    pair.write("f", 0, vec![1]).await;
    let source = &pair.groups[0].client().await;
    let mirrored = |policy: &'static str| async move {
        let root = fs::Cred::root();
        source.set_storage_policy(&root, at(pair.directory, "f"), policy.parse().unwrap()).await.unwrap();
        pair.round(Options::default()).await.unwrap();
        let copy = pair.reader.stat(&root, at(ROOT_INODE, "target/f"), false).await.unwrap();
        crate::Policy::of(&copy).to_string()
    };
    for policy in ["1x@ssd,1d:1x@hdd", "1x@hdd", "1x"] {
        assert_eq!(mirrored(policy).await, policy);
    }
}

#[tokio::test]
async fn a_locked_snapshot_of_the_source_stays_until_its_lock_ends() {
    let pair = Pair::new().await;
    let name = Bytes::from(pair.round(Options::default()).await.unwrap().snapshot);
    let lock_for = async |lock_ms| {
        let at = Some(by_number(pair.directory));
        let ask = fs::LockSnapshot { at, name: name.clone(), lock_ms, uid: None };
        pair.source.cluster.lock_snapshot(&fs::Cred::root(), ask).await.unwrap();
    };
    lock_for(3_600_000).await;

    for file in ["a", "b"] {
        pair.write(file, 0, vec![1]).await;
        pair.round(Options::default()).await.unwrap();
        pair.assert_equal().await;
        assert_eq!(pair.snapshots().await.len(), 2, "the locked one, and that of the last round");
    }

    lock_for(0).await;
    pair.round(Options::default()).await.unwrap();
    assert_eq!(pair.snapshots().await.len(), 1);
}

#[tokio::test]
async fn a_source_or_a_target_that_is_too_old_is_refused_before_any_change() {
    for old in 0..2 {
        let pair = Pair::new().await;
        pair.groups[old].report_levels(&[cairn_proto::limits::MIN_FEATURE_LEVEL - 1]);
        let source = end(&pair.groups[0], SOURCE).await;

        let error = round(&source, &pair.target().await, &Options::default()).await.unwrap_err();
        assert!(error.code == ErrorCode::UnsupportedVersion && is_refusal(&error), "{error}");
        assert!(pair.snapshots().await.is_empty());
        let target = pair.reader.stat(&fs::Cred::root(), at(ROOT_INODE, TARGET), false).await;
        assert_eq!(target.unwrap_err().code, ErrorCode::NotFound);
    }
}
