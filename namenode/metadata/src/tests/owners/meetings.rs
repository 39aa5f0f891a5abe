//! What the quota of an owner does to each of the other features.

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::fs::{CloneRange, FileKind, RenameMode, clone_range};

use super::*;

/// Returns a cluster whose caller, Anna, has the directory `d` and the file `d/f` of 100 bytes, and is over her limit.
fn with_anna_over() -> (TestCluster, u64) {
    let mut cluster = shared(LEVEL_0_6);
    cluster.cred = user(ANNA);
    cluster.mkdir("d").unwrap();
    let file = cluster.filled("d/f", 100).unwrap();
    limit(&mut cluster, anna(), Some(99), None);
    (cluster, file)
}

fn anna() -> Owner {
    Owner::user(ANNA)
}

fn annas_file(path: &str) -> CreateFile {
    CreateFile { at: at(path), mode: 0o644, uid: ANNA, gid: ANNA, ..CreateFile::default() }
}

fn annas_directories(path: &str) -> Op {
    Op::Mkdir(Mkdir { at: at(path), mode: 0o755, uid: ANNA, gid: ANNA, parents: true, ..Mkdir::default() })
}

fn creating_commit(create: CreateFile) -> FileCommit {
    FileCommit { target: Some(file_commit::Target::Create(create)), ..FileCommit::default() }
}

#[test]
fn an_owner_that_is_over_gets_no_new_inode_of_any_kind_from_any_caller() {
    let (mut cluster, _) = with_anna_over();
    let (uid, gid) = (ANNA, ANNA);
    let in_transaction = Mutation { op: Some(Op::Create(annas_file("new"))) };
    let creations = [
        Op::Create(annas_file("new")),
        Op::Mkdir(Mkdir { at: at("new"), uid, gid, ..Mkdir::default() }),
        annas_directories("d/new/deeper"),
        Op::Mknod(fs::Mknod { at: at("new"), kind: FileKind::Fifo.into(), uid, gid, ..Default::default() }),
        Op::Symlink(fs::Symlink { at: at("new"), target: "d".into(), uid, gid }),
        Op::Transaction(fs::Transaction { expected: vec![], mutations: vec![in_transaction] }),
    ];

    for cred in [user(ANNA), root()] {
        cluster.cred = cred;
        for op in creations.clone() {
            assert!(is_refused_for(anna(), cluster.run(op.clone())), "{op:?}");
        }
        assert!(is_refused_for(anna(), cluster.commit_file(creating_commit(annas_file("new")))));
    }
    assert_eq!(totals(&cluster, anna()), (100, 2));

    cluster.cred = user(BEN);
    cluster.filled("other", 1000).unwrap();
    limit(&mut cluster, anna(), None, None);
    run_as_root(&mut cluster, Op::Create(annas_file("new"))).unwrap();
}

#[test]
fn existing_files_are_opened_and_written_and_a_refused_replacement_keeps_the_old_one() {
    let (mut cluster, file) = with_anna_over();
    limit(&mut cluster, anna(), None, Some(1));
    let replacing = CreateFile { exclusive: true, replace: true, ..annas_file("d/f") };
    assert!(is_refused_for(anna(), cluster.run(Op::Create(replacing))));
    assert_eq!(cluster.stat("d/f").map(|attr| (attr.inode, attr.size)), Ok((file, 100)));
    assert_eq!(cluster.create("d/f").unwrap_err().code, ErrorCode::Exists);
    cluster.run(annas_directories("d")).unwrap();

    // Holes do not count, and no commit is refused: its bytes were acknowledged.
    let extents = vec![extent(1 << 40, cluster.allocate(), 0, 500)];
    let rewrite = creating_commit(CreateFile { truncate: true, ..annas_file("d/f") });
    cluster.commit_file(FileCommit { extents, ..rewrite }).unwrap();
    assert_eq!(totals(&cluster, anna()), (500, 2));
}

#[test]
fn the_group_that_a_file_inherits_decides() {
    let mut cluster = shared(LEVEL_0_6);
    cluster.mkdir("project").unwrap();
    let setgid = SetAttr { at: at("project"), gid: Some(7), mode: Some(0o2777), ..SetAttr::default() };
    cluster.run(Op::SetAttr(setgid)).unwrap();
    limit(&mut cluster, Owner::group(7), None, Some(2));

    cluster.cred = user(ANNA);
    cluster.create("project/a").unwrap();
    assert!(is_refused_for(Owner::group(7), cluster.create("project/b")));
    cluster.create("b").unwrap();
}

#[test]
fn chown_moves_the_usage_and_links_and_renames_count_nothing() {
    let (mut cluster, _) = with_anna_over();
    cluster.run(Op::Link(fs::Link { from: at("d/f"), at: at("link") })).unwrap();
    cluster.rename("d/f", "g", RenameMode::Replace).unwrap();
    assert_eq!(totals(&cluster, anna()), (100, 2));

    limit(&mut cluster, Owner::user(BEN), Some(0), Some(0));
    run_as_root(&mut cluster, chown("g", BEN, 7)).unwrap();
    let owners = [anna(), Owner::group(ANNA), Owner::user(BEN), Owner::group(7)];
    assert_eq!(owners.map(|owner| totals(&cluster, owner)), [(0, 1), (0, 1), (100, 1), (100, 1)]);
    assert_eq!(over(&cluster), [Owner::user(BEN)]);
}

#[test]
fn a_clone_counts_fully_and_is_not_refused() {
    let (mut cluster, source) = with_anna_over();
    let target = Some(clone_range::Target::Create(annas_file("copy")));
    cluster
        .run(Op::CloneRange(CloneRange { source, length: u64::MAX, target, ..Default::default() }))
        .unwrap();
    assert_eq!(totals(&cluster, anna()), (200, 3));
}

#[test]
fn a_delegated_creation_is_applied_and_counted_also_below_the_mark() {
    let mut cluster = shared(LEVEL_0_5);
    let delegated = Mkdir { at: at("d"), mode: 0o777, delegate: true, ..Mkdir::default() };
    cluster.run(Op::Mkdir(delegated)).unwrap();
    let reserved = cluster.run(Op::ReserveInodes(fs::ReserveInodes { count: 10 }));
    let Ok(outcome::Result::Reserved(reserved)) = reserved else { panic!("{reserved:?}") };
    (0..8).for_each(|number| _ = cluster.create(&format!("f{number}")).unwrap());
    cluster.upgrade(LEVEL_0_6);
    limit(&mut cluster, anna(), None, Some(0));

    let place = Some(NodeRef { inode: cluster.stat("d").unwrap().inode, path: "f".into() });
    let mutation = Some(Mutation { op: Some(Op::Create(CreateFile { at: place, ..annas_file("") })) });
    let ops = vec![fs::DelegatedOp { inode: reserved.first, mutation, ..Default::default() }];
    cluster.run(Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last: 0 })).unwrap();

    assert!(list(&cluster, named(&[])).unwrap().is_counting);
    assert_eq!(totals(&cluster, anna()), (0, 1));
}

#[test]
fn a_removed_file_counts_until_its_last_close_and_no_longer_although_a_snapshot_has_it() {
    let (mut cluster, file) = with_anna_over();
    cluster.snapshot("d", "s").unwrap();
    cluster.run(Op::Open(fs::OpenInode { inode: file })).unwrap();
    cluster.run(unlink("d/f")).unwrap();
    delete_unlinked(&mut cluster);
    assert_eq!(over(&cluster), [anna()]);

    cluster.run(Op::Close(fs::CloseInodes { inodes: vec![file] })).unwrap();
    delete_unlinked(&mut cluster);
    assert_eq!(totals(&cluster, anna()), (0, 1));
    assert_eq!(cluster.stat("d/.snapshot/s/f").unwrap().size, 100);
    cluster.create("new").unwrap();
}

#[test]
fn a_file_with_a_backlog_counts_no_longer_once_it_is_deleted() {
    let (mut cluster, file) = with_anna_over();
    let chunk = cluster.allocate();
    cluster
        .commit(file, (0..40).map(|number| extent(200 + number * 20, chunk, number * 10, 10)).collect())
        .unwrap();
    cluster.run(unlink("d/f")).unwrap();
    delete_unlinked(&mut cluster);

    assert_eq!(totals(&cluster, anna()), (0, 1));
    assert!(cluster.end_backlogs() > 0);
    assert_eq!(totals(&cluster, anna()), (0, 1));
}

#[test]
fn removed_names_do_not_count_and_are_restored_for_an_owner_that_is_over() {
    let (mut cluster, _) = with_anna_over();
    turn_on_trash(&mut cluster);
    cluster.run(unlink("d/f")).unwrap();
    cluster.run(Op::Rmdir(fs::Rmdir { at: at("d"), remover: 0 })).unwrap();
    delete_unlinked(&mut cluster);
    assert_eq!(totals(&cluster, anna()), (0, 0));

    limit(&mut cluster, anna(), None, Some(0));
    let names = Some(fs::RemovedNames { path: "/d".into(), ..Default::default() });
    cluster.run(Op::RestoreRemoved(fs::RestoreRemoved { names, to: "/up/d".into(), parents: true })).unwrap();
    assert_eq!(cluster.stat("up/d/f").unwrap().size, 100);
    assert_eq!(totals(&cluster, anna()), (100, 3));
}

#[test]
fn items_of_the_trash_count_until_their_purge_and_neither_removal_nor_restore_is_refused() {
    let (mut cluster, _) = with_anna_over();
    turn_on_trash(&mut cluster);
    let item = cluster.discard("d/f").unwrap().item;
    assert_eq!(over(&cluster), [anna()]);
    cluster.restore(item, Some("new/parents/f"), true).unwrap();

    let item = cluster.discard("new").unwrap().item;
    cluster.run(Op::PurgeTrash(fs::PurgeTrash { item })).unwrap();
    delete_unlinked(&mut cluster);
    assert_eq!(totals(&cluster, anna()).0, 0);
}

#[test]
fn an_owner_that_is_over_can_use_hadoops_trash_and_get_an_access_key() {
    let (mut cluster, _) = with_anna_over();
    cluster.run(annas_directories("d/.Trash/Current/d")).unwrap();
    cluster.rename("d/f", "d/.Trash/Current/d/f", RenameMode::Replace).unwrap();
    assert!(is_refused_for(anna(), cluster.create("d/.Trash/new")));

    cluster.cred = root();
    cluster.mkdir(".s3").and_then(|_| cluster.mkdir(".s3/keys")).unwrap();
    for op in cairn_proto::credentials::access_key_creation("A", "secret".into(), ANNA, ANNA) {
        cluster.run(op).unwrap();
    }
}

#[test]
fn a_mirror_is_counted_and_refused_only_after_its_promotion() {
    let (mut cluster, _) = with_anna_over();
    cluster.cred = root();
    cluster.mkdir("m").unwrap();
    let change = |step| Op::ChangeMirror(fs::ChangeMirror { at: at("m"), step: Some(step) });
    let source = Some(fs::MirrorSource { cluster_id: "other".into(), directory: 7, path: "/data".into() });
    cluster.run(change(Step::Claim(fs::ClaimMirror { source, take_over: false }))).unwrap();

    cluster.run(change(Step::Begin(Default::default()))).unwrap();
    cluster.run(annas_directories("m/d")).unwrap();
    cluster.run(Op::Create(annas_file("m/d/f"))).unwrap();
    cluster.run(change(Step::Publish(Default::default()))).unwrap();
    assert_eq!(totals(&cluster, anna()), (100, 4));

    cluster.run(change(Step::Promote(Default::default()))).unwrap();
    assert!(is_refused_for(anna(), cluster.run(Op::Create(annas_file("m/d/g")))));
}

#[test]
fn the_quota_of_a_directory_applies_too_and_its_refusal_counts_nothing() {
    let (mut cluster, file) = with_anna_over();
    limit(&mut cluster, anna(), Some(1000), None);
    let request =
        fs::SetQuota { at: at("d"), max_names: Some(1), max_bytes: Some(100), ..Default::default() };
    run_as_root(&mut cluster, Op::SetQuota(request)).unwrap();

    let cause = cairn_proto::Cause::DirectoryQuota(cluster.stat("d").unwrap().inode);
    let chunk = cluster.allocate();
    for refused in [cluster.create("d/g"), cluster.commit(file, vec![extent(100, chunk, 0, 1)])] {
        let error = refused.unwrap_err();
        assert_eq!((error.code, error.cause), (ErrorCode::QuotaExceeded, Some(cause)));
    }
    assert_eq!(totals(&cluster, anna()), (100, 2));
}

#[test]
fn a_restored_state_has_its_totals_its_limits_and_its_mark() {
    let mut cluster = shared(LEVEL_0_5);
    cluster.cred = user(ANNA);
    (0..6).for_each(|number| _ = cluster.filled(&format!("f{number}"), 10).unwrap());
    cluster.upgrade(LEVEL_0_6);
    limit(&mut cluster, anna(), Some(50), None);
    let before = list(&cluster, named(&[anna()])).unwrap();

    let mut restore = |txn: &mut dyn Txn| crate::restore::begin(txn, "a backup", 0, cluster.time_ns);
    cluster.store.write(Durability::Applied, &mut restore).unwrap();
    assert_eq!(list(&cluster, named(&[anna()])), Ok(before));

    // Its number is far above the others.
    cluster.create("late").unwrap();
    cluster.leader(Op::IndexChunks(fs::IndexChunks {})).unwrap();
    assert_eq!((totals(&cluster, anna()), over(&cluster)), ((60, 7), vec![anna()]));
    cluster.assert_sound();
}
