use std::ops::ControlFlow;

use cairn_proto::ErrorCode;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    ClearRange, FileKind, Link, ListQuotas, MoveToTrash, OpenInode, PurgeTrash, Rename, RenameMode, Rmdir,
    SetAttr, SetQuota, SetTrash, StatFs, TreeUsage, Unlink,
};
use cairn_proto::store::{Inode, Meta};
use prost::Message;

use super::*;
use crate::memory::Tables;
use crate::store::{Table, Txn};

impl TestCluster {
    pub(super) fn limit(
        &mut self,
        path: &str,
        names: Option<u64>,
        bytes: Option<u64>,
    ) -> Result<TreeUsage, Error> {
        let request = SetQuota { at: at(path), max_names: names, max_bytes: bytes, ..SetQuota::default() };
        match self.run(Op::SetQuota(request))? {
            outcome::Result::Usage(usage) => Ok(usage),
            other => panic!("{other:?}"),
        }
    }

    fn counts(&self, path: &str) -> (u64, u64) {
        let tree = self.usage(path).unwrap().tree.unwrap();
        (tree.names, tree.bytes)
    }

    /// Creates a file of `bytes` bytes.
    pub(super) fn filled(&mut self, path: &str, bytes: u64) -> Result<u64, Error> {
        let inode = self.create(path)?.inode;
        let chunk = self.allocate();
        self.commit(inode, vec![extent(0, chunk, 0, bytes)])?;
        Ok(inode)
    }

    pub(super) fn rename(&mut self, from: &str, to: &str, mode: RenameMode) -> Result<(), Error> {
        self.run(Op::Rename(Rename { from: at(from), to: at(to), mode: mode.into() })).map(drop)
    }

    fn unlink(&mut self, path: &str) {
        self.run(Op::Unlink(Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false }))
            .unwrap();
    }
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    let error = result.unwrap_err();
    assert_eq!(error.code, ErrorCode::QuotaExceeded, "{error}");
    error.to_string()
}

#[test]
fn names_and_bytes_are_limited_and_the_refusal_names_the_directory() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("a/q").unwrap();
    cluster.limit("a/q", Some(2), Some(100)).unwrap();
    let file = cluster.filled("a/q/f", 60).unwrap();
    cluster.mkdir("a/q/d").unwrap();
    let detail = refused(cluster.create("a/q/d/g"));
    assert!(detail.contains("/a/q would have 3 names of at most 2: quota exceeded (delete"), "{detail}");
    let chunk = cluster.allocate();
    let detail = refused(cluster.commit(file, vec![extent(60, chunk, 0, 41)]));
    assert!(detail.contains("/a/q would hold 101 bytes of at most 100"), "{detail}");
    cluster.commit(file, vec![extent(60, chunk, 0, 40)]).unwrap();
    cluster.commit(file, vec![extent(0, chunk, 0, 40)]).expect("overwriting adds nothing");
    assert_eq!(
        (cluster.counts("a/q"), cluster.counts("a"), cluster.counts("")),
        ((2, 100), (3, 100), (4, 100))
    );
    cluster.assert_sound();
}

#[test]
fn quota_rejects_only_growth_of_a_directory_over_its_limit() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("q").unwrap();
    let file = cluster.filled("q/f", 60).unwrap();
    cluster.create("q/g").unwrap();
    let shown = cluster.limit("q", Some(1), Some(10)).unwrap();
    assert_eq!((shown.names, shown.bytes, &shown.path[..]), (2, 60, &b"/q"[..]));
    let chunk = cluster.allocate();
    refused(cluster.commit(file, vec![extent(60, chunk, 0, 1)]));
    cluster.commit(file, vec![extent(0, chunk, 0, 60)]).unwrap();
    cluster.rename("q/f", "q/h", RenameMode::NoReplace).unwrap();
    let punch = ClearRange { inode: file, offset: 0, length: 20, ..ClearRange::default() };
    cluster.run(Op::ClearRange(punch)).unwrap();
    cluster.run(Op::SetAttr(SetAttr { at: at("q/h"), size: Some(30), ..SetAttr::default() })).unwrap();
    assert_eq!(cluster.counts("q"), (2, 10));
    cluster.run(Op::SetAttr(SetAttr { at: at("q/h"), size: Some(1 << 40), ..SetAttr::default() })).unwrap();
    cluster.unlink("q/g");
    cluster.unlink("q/h");
    assert_eq!(cluster.counts("q"), (0, 0));
    cluster.assert_sound();
}

#[test]
fn the_nearest_and_the_farthest_quota_both_hold() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("a/b").unwrap();
    cluster.limit("a", Some(3), None).unwrap();
    cluster.limit("a/b", Some(5), None).unwrap();
    cluster.create("a/b/1").unwrap();
    cluster.create("a/b/2").unwrap();
    assert!(refused(cluster.create("a/b/3")).contains("/a would"));
    let limits = cluster.usage("a/b").unwrap().limits;
    let paths: Vec<&[u8]> = limits.iter().map(|limit| &limit.path[..]).collect();
    assert_eq!(paths, [&b"/a/b"[..], b"/a"]);
    let request = SetQuota { at: at("a"), clear_names: true, ..SetQuota::default() };
    cluster.run(Op::SetQuota(request)).unwrap();
    cluster.create("a/b/3").unwrap();
    match cluster.query(query::Op::ListQuotas(ListQuotas::default())).unwrap() {
        answer::Result::Quotas(page) => {
            assert!(page.end && page.trees.len() == 1 && page.trees[0].path == "/a/b", "{page:?}");
        }
        other => panic!("{other:?}"),
    }
    cluster.assert_sound();
}

#[test]
fn a_move_is_checked_where_it_goes_and_is_whole_or_nothing() {
    let mut cluster = TestCluster::new();
    for path in ["from", "from/tree", "to"] {
        cluster.mkdir(path).unwrap();
    }
    cluster.filled("from/tree/f", 50).unwrap();
    cluster.filled("to/old", 30).unwrap();
    cluster.limit("to", Some(3), Some(60)).unwrap();
    assert!(refused(cluster.rename("from/tree", "to/tree", RenameMode::Replace)).contains("80 bytes"));
    assert_eq!((cluster.counts("from"), cluster.counts("to")), ((2, 50), (1, 30)));
    cluster.rename("from/tree/f", "to/old", RenameMode::Replace).expect("what is replaced makes room");
    assert_eq!((cluster.counts("from"), cluster.counts("to")), ((1, 0), (1, 50)));
    cluster.filled("from/big", 70).unwrap();
    refused(cluster.rename("from/big", "to/old", RenameMode::Exchange));
    cluster.filled("from/small", 10).unwrap();
    cluster.rename("from/small", "to/old", RenameMode::Exchange).unwrap();
    assert_eq!((cluster.counts("from"), cluster.counts("to")), ((3, 120), (1, 10)));
    cluster.rename("to", "from/tree/to", RenameMode::Replace).expect("a quota moves with its directory");
    assert!(refused(cluster.filled("from/tree/to/x", 51)).contains("/from/tree/to would"));
    cluster.assert_sound();
}

#[test]
fn a_file_with_several_names_is_counted_in_its_oldest_directory() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("old").unwrap();
    cluster.mkdir("new").unwrap();
    cluster.filled("new/f", 50).unwrap();
    cluster.limit("old", None, Some(10)).unwrap();
    let link = |from: &str, to: &str| Op::Link(Link { from: at(from), at: at(to) });
    refused(cluster.run(link("new/f", "old/f")));
    cluster.limit("old", None, Some(50)).unwrap();
    cluster.run(link("new/f", "old/f")).unwrap();
    cluster.run(link("new/f", "old/g")).unwrap();
    assert_eq!((cluster.counts("old"), cluster.counts("new")), ((2, 50), (1, 0)));
    cluster.unlink("old/f");
    cluster.rename("old/g", "new/g", RenameMode::Replace).unwrap();
    assert_eq!(
        (cluster.counts("old"), cluster.counts("new"), cluster.counts("")),
        ((0, 0), (2, 50), (4, 50))
    );
    cluster.unlink("new/f");
    cluster.unlink("new/g");
    assert_eq!(cluster.counts(""), (2, 0));
    cluster.assert_sound();
}

/// Creates a file of 50 bytes with a name in `a`, which counts them, and one in `b`, which is limited to 10
/// bytes.
fn shared() -> TestCluster {
    let mut cluster = TestCluster::new();
    cluster.mkdir("a").unwrap();
    cluster.mkdir("b").unwrap();
    cluster.filled("a/f", 50).unwrap();
    cluster.run(Op::Link(Link { from: at("a/f"), at: at("b/g") })).unwrap();
    cluster.limit("b", None, Some(10)).unwrap();
    cluster
}

#[test]
fn taking_a_name_away_is_never_refused() {
    let mut cluster = shared();
    cluster.unlink("a/f");
    assert_eq!((cluster.counts("a"), cluster.counts("b")), ((0, 0), (1, 50)));
    refused(cluster.filled("b/h", 1));
    cluster.assert_sound();
    let mut cluster = shared();
    cluster.filled("a/other", 5).unwrap();
    cluster.rename("a/other", "a/f", RenameMode::Replace).expect("what is replaced loses a name");
    assert_eq!((cluster.counts("a"), cluster.counts("b")), ((1, 5), (1, 50)));
    cluster.assert_sound();
    let mut cluster = shared();
    cluster.run(Op::SetTrash(SetTrash { keep_ns: 1 << 60 })).unwrap();
    cluster.run(Op::MoveToTrash(MoveToTrash { at: at("a"), no_directory: false })).unwrap();
    let item = cluster.trash(false).unwrap().items[0].item;
    cluster.run(Op::PurgeTrash(PurgeTrash { item })).unwrap();
    assert_eq!(cluster.counts("b"), (1, 50));
    cluster.assert_sound();
}

#[test]
fn quota_rejects_a_file_exchanged_into_a_full_directory() {
    let mut cluster = TestCluster::new();
    for path in ["oldest", "x", "q"] {
        cluster.mkdir(path).unwrap();
    }
    cluster.rename("x", "q/x", RenameMode::Replace).unwrap();
    cluster.filled("q/x/f", 50).unwrap();
    cluster.run(Op::Link(Link { from: at("q/x/f"), at: at("q/g") })).unwrap();
    cluster.filled("oldest/h", 80).unwrap();
    cluster.limit("q", None, Some(60)).unwrap();
    // The bytes of `f` belong to `q` for a moment, and then to the oldest directory.
    refused(cluster.rename("q/x/f", "oldest/h", RenameMode::Exchange));
    cluster.limit("q", None, Some(80)).unwrap();
    cluster.rename("q/x/f", "oldest/h", RenameMode::Exchange).unwrap();
    assert_eq!((cluster.counts("q"), cluster.counts("oldest")), ((3, 80), (1, 50)));
    cluster.assert_sound();
}

#[test]
fn a_file_without_a_name_is_nobodys() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("q").unwrap();
    cluster.limit("q", None, Some(50)).unwrap();
    let file = cluster.filled("q/f", 50).unwrap();
    cluster.run(Op::Open(OpenInode { inode: file })).unwrap();
    cluster.unlink("q/f");
    assert_eq!(cluster.counts("q"), (0, 0));
    let chunk = cluster.allocate();
    cluster.commit(file, vec![extent(50, chunk, 0, 50)]).unwrap();
    cluster.assert_sound();
}

#[test]
fn one_file_of_a_commit_is_refused_alone() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("q").unwrap();
    cluster.limit("q", Some(1), Some(10)).unwrap();
    let chunk = cluster.allocate();
    let file = |path: &str, offset| FileCommit {
        target: Some(file_commit::Target::Create(CreateFile { at: at(path), ..CreateFile::default() })),
        extents: vec![extent(0, chunk, offset, 10)],
        ..FileCommit::default()
    };
    let files = vec![file("q/a", 0), file("q/b", 10), file("c", 20)];
    let outcome::Result::Commit(done) = cluster.run(Op::Commit(CommitExtents { files })).unwrap() else {
        panic!("not a commit")
    };
    let refused = done.files.iter().map(|file| matches!(file.result, Some(file_outcome::Result::Error(_))));
    assert_eq!(refused.collect::<Vec<_>>(), [false, true, false]);
    assert!(cluster.stat("q/b").is_err());
    assert_eq!(cluster.counts("q"), (1, 10));
    cluster.assert_sound();
}

#[test]
fn quotas_are_roots_to_set_and_go_with_their_directory() {
    let mut cluster = TestCluster::new();
    cluster.mkdir("q").unwrap();
    cluster.create("f").unwrap();
    cluster.cred = user(7);
    assert_eq!(cluster.limit("q", Some(1), None).unwrap_err().code, ErrorCode::NotPermitted);
    assert!(cluster.query(query::Op::ListQuotas(ListQuotas::default())).is_err());
    cluster.cred = root();
    assert_eq!(cluster.limit("f", Some(1), None).unwrap_err().code, ErrorCode::NotDirectory);
    let inode = cluster.limit("q", Some(0), None).unwrap().inode;
    refused(cluster.create("q/f"));
    let space = |cluster: &TestCluster, inode| match cluster
        .query(query::Op::StatFs(StatFs { inode, check: None }))
        .unwrap()
    {
        answer::Result::Fs(stats) => stats.limits.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!((space(&cluster, inode), space(&cluster, ROOT_INODE), space(&cluster, 0)), (1, 0, 0));
    cluster.run(Op::Rmdir(Rmdir { at: at("q"), remover: 0 })).unwrap();
    assert_eq!(space(&cluster, inode), 0);
    cluster.assert_sound();
}

#[test]
fn a_refused_command_is_remembered_as_refused() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(cairn_proto::limits::FEATURE_LEVEL);
    cluster.mkdir("q").unwrap();
    cluster.limit("q", Some(0), None).unwrap();
    let create = Op::Create(CreateFile { at: at("q/f"), mode: 0o644, ..CreateFile::default() });
    let first = cluster.submit(cluster.session, 100, 0, create.clone());
    let more = SetQuota { at: at("q"), max_names: Some(1), ..SetQuota::default() };
    opened(cluster.submit(cluster.session, 101, 0, Op::SetQuota(more))).unwrap();
    assert_eq!(cluster.submit(cluster.session, 100, 0, create), first);
    assert!(cluster.stat("q/f").is_err());
}

#[test]
fn a_store_of_an_earlier_version_is_counted_once() {
    let mut cluster = TestCluster::new();
    for path in ["a", "a/b", "c"] {
        cluster.mkdir(path).unwrap();
    }
    cluster.filled("a/b/f", 40).unwrap();
    cluster.filled("c/g", 5).unwrap();
    let open = cluster.filled("c/open", 3).unwrap();
    cluster.run(Op::Link(Link { from: at("c/g"), at: at("a/b/g") })).unwrap();
    cluster.run(Op::Open(OpenInode { inode: open })).unwrap();
    cluster.unlink("c/open");
    let (mut today, mut earlier) = (Tables::default(), Tables::default());
    for (table, key, value) in cluster.view(rows) {
        today.put(table, &key, &value).unwrap();
        let value = match table {
            Table::DirUsage | Table::HardLinkParent | Table::Quota => continue,
            Table::Meta => {
                let mut meta = Meta::decode(&value[..]).unwrap();
                meta.usage_indexed = false;
                meta.encode_to_vec()
            }
            Table::Inode => {
                let mut inode = Inode::decode(&value[..]).unwrap();
                if inode.kind() != FileKind::Directory {
                    inode.parent = 0;
                }
                inode.encode_to_vec()
            }
            _ => value,
        };
        earlier.put(table, &key, &value).unwrap();
    }
    assert_ne!(earlier, today);
    crate::apply(&mut earlier, &CommandBatch::default()).unwrap();
    assert_eq!(earlier, today);
    crate::migrate(&mut earlier).unwrap();
    assert_eq!(earlier, today);
}

fn rows(view: &dyn View) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    for table in Table::ALL {
        view.scan(table, &[], &[], &mut |key, value| {
            rows.push((table, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
    }
    rows
}

#[test]
fn admitted_bytes_exceed_a_quota_only_up_to_the_maximum_overdraft() {
    const STEP: u64 = 1 << 20;
    let mut cluster = TestCluster::new();
    cluster.mkdir("q").unwrap();
    let file = cluster.filled("q/f", STEP).unwrap();
    cluster.create("outside").unwrap();
    cluster.run(Op::SetAttr(SetAttr { at: at("q/f"), mode: Some(0o666), ..SetAttr::default() })).unwrap();
    cluster.limit("q", None, Some(10)).unwrap();
    let chunk = cluster.allocate();
    let admitted = |steps: std::ops::Range<u64>| FileCommit {
        target: Some(file_commit::Target::Inode(file)),
        extents: steps.map(|step| extent(step * STEP, chunk, 0, STEP)).collect(),
        is_admitted: true,
        ..FileCommit::default()
    };
    refused(cluster.commit_file(admitted(1..2)));
    cluster.upgrade(crate::levels::LEVEL_0_3);
    cluster.cred.uid = 7;
    let end = 1 + cairn_proto::limits::MAX_OVERDRAFT / STEP;
    for first in (1..end).step_by(512) {
        cluster.commit_file(admitted(first..first + 512)).unwrap();
    }
    refused(cluster.commit_file(admitted(end..end + 1)));
    cluster.cred.uid = 0;
    cluster.commit_file(admitted(end..end + 1)).unwrap();
    refused(cluster.rename("outside", "q/moved", RenameMode::Replace));
    cluster.assert_sound();
    cluster.unlink("q/f");
    cluster.rename("outside", "q/moved", RenameMode::Replace).unwrap();
}

#[test]
fn a_refusal_names_the_directory_of_its_quota_but_level_14_does_not_store_it() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(cairn_proto::limits::LEVEL_0_6);
    let outer = cluster.mkdir("outer").unwrap().inode;
    cluster.mkdir("outer/inner").unwrap();
    cluster.limit("outer", None, Some(5)).unwrap();
    cluster.limit("outer/inner", None, Some(1000)).unwrap();

    let refused = cluster.filled("outer/inner/f", 10).unwrap_err();
    assert_eq!(refused.cause, Some(cairn_proto::Cause::DirectoryQuota(outer)));

    let place = crate::key::two(cluster.session, cluster.seq);
    let stored = cluster.view(|view| view.get(Table::Outcome, &place).unwrap().unwrap());
    let error = Error { cause: None, ..refused }.into();
    let result = Some(file_outcome::Result::Error(error));
    let files = vec![cairn_proto::fs::FileOutcome { result, ..Default::default() }];
    let expected = outcome::Result::Commit(cairn_proto::fs::CommitOutcome { files });
    assert_eq!(Outcome::decode(&stored[..]).unwrap().result, Some(expected));
}
