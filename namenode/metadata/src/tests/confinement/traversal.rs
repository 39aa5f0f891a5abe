//! Inode numbers in the requests of a certificate for one user.

use super::*;
use crate::tests::{root, user};

const BOB: u32 = 7;

/// Returns a cluster in which only `/home` keeps others from root's `/home/d/f`, and that file's number.
fn with_private_home() -> (TestCluster, u64) {
    let mut cluster = TestCluster::new();
    cluster.upgrade(FEATURE_LEVEL);
    for (path, mode) in [("/home", 0o700), ("/home/d", 0o777), ("/tmp", 0o777)] {
        cluster.mkdir(path).unwrap();
        cluster.run(chmod(path, mode)).unwrap();
    }
    let file = cluster.create("/home/d/f").unwrap().inode;
    cluster.run(chmod("/home/d/f", 0o666)).unwrap();
    (cluster, file)
}

fn chmod(path: &str, mode: u32) -> Op {
    Op::SetAttr(fs::SetAttr { at: at(path), mode: Some(mode), ..Default::default() })
}

fn run_as_bob(cluster: &mut TestCluster, op: Op) -> Result<outcome::Result, Error> {
    (cluster.cred, cluster.seq) = (user(BOB), cluster.seq + 1);
    let (session, seq, mutation) = (cluster.session, cluster.seq, Some(Mutation { op: Some(op) }));
    let outcome =
        cluster.submit_command(Command { session, seq, mutation, is_one_user: true, ..Default::default() });
    cluster.cred = root();
    opened(outcome)
}

fn ask_as_bob(cluster: &TestCluster, op: Ask) -> answer::Result {
    let (query, confinement) = (Query { op: Some(op) }, Confinement::of("", Some(&user(BOB))).unwrap());
    let answered =
        cluster.view(|view| crate::answer_confined(view, cluster.session, &confinement, &user(BOB), &query));
    answered.unwrap().result.unwrap()
}

#[track_caller]
fn bob_reaches(cluster: &TestCluster, inode: u64) -> bool {
    let stat = Ask::Stat(fs::Stat { at: Some(by_inode(inode)), follow: false, skips_buffered: false });
    let answer::Result::Error(error) = ask_as_bob(cluster, stat) else { return true };
    assert_eq!(error.code, ErrorCode::PermissionDenied as u32, "{error:?}");
    false
}

#[test]
fn a_number_needs_the_search_permissions_of_a_path() {
    let (mut cluster, file) = with_private_home();
    let [home, directory] = ["/home", "/home/d"].map(|path| cluster.stat(path).unwrap().inode);
    let copy = fs::CreateFile { at: at("/tmp/copy"), uid: BOB, gid: BOB, ..Default::default() };
    let target = Some(fs::clone_range::Target::Create(copy));
    let changes = [
        Op::CloneRange(fs::CloneRange { source: file, target, ..Default::default() }),
        Op::SetAttr(fs::SetAttr { at: Some(by_inode(file)), size: Some(1), ..Default::default() }),
        lock(file, fs::LockMode::Exclusive),
        Op::Open(fs::OpenInode { inode: file }),
        Op::Link(fs::Link { from: Some(by_inode(file)), at: at("/tmp/link") }),
        Op::Unlink(fs::Unlink {
            at: below(directory, "f"),
            skip_trash: false,
            remover: 0,
            is_journal: false,
        }),
    ];
    assert_eq!([home, directory, file].map(|inode| bob_reaches(&cluster, inode)), [true, false, false]);
    for op in changes.clone() {
        assert_eq!(run_as_bob(&mut cluster, op).unwrap_err().code, ErrorCode::PermissionDenied);
    }
    cluster.run(chmod("/home", 0o711)).unwrap();
    assert!(bob_reaches(&cluster, directory) && bob_reaches(&cluster, file));
    for op in changes {
        run_as_bob(&mut cluster, op).unwrap();
    }
}

#[test]
fn another_name_a_recorded_open_and_ownership_keep_a_file_in_reach() {
    let (mut cluster, file) = with_private_home();
    cluster.run(link("/home/d/f", "/tmp/f")).unwrap();
    run_as_bob(&mut cluster, Op::Open(fs::OpenInode { inode: file })).unwrap();
    cluster.run(unlink("/tmp/f")).unwrap();
    assert!(bob_reaches(&cluster, file));
    cluster.run(Op::Close(fs::CloseInodes { inodes: vec![file] })).unwrap();
    assert!(!bob_reaches(&cluster, file));
    cluster
        .run(Op::SetAttr(fs::SetAttr { at: at("/home/d/f"), uid: Some(BOB), ..Default::default() }))
        .unwrap();
    assert!(bob_reaches(&cluster, file));
}

#[test]
fn a_removed_file_is_as_private_as_its_last_name_was() {
    for (mode, is_reached) in [(0o700, false), (0o711, true), (0o701, true)] {
        let (mut cluster, file) = with_private_home();
        cluster.run(chmod("/home", mode)).unwrap();
        let rmdir = |path| Op::Rmdir(fs::Rmdir { at: at(path), remover: 0 });
        for op in [unlink("/home/d/f"), rmdir("/home/d"), rmdir("/home")] {
            cluster.run(op).unwrap();
            assert_eq!(bob_reaches(&cluster, file), is_reached);
        }
    }
}

#[test]
fn a_snapshot_has_the_permissions_of_its_time_below_those_of_the_present() {
    let (mut cluster, _) = with_private_home();
    for op in
        [snapshot("/", "closed"), snapshot("/home/d", "inner"), chmod("/home", 0o711), snapshot("/", "open")]
    {
        cluster.run(op).unwrap();
    }
    let paths = [
        "/.snapshot/closed/home/d/f",
        "/.snapshot/open/home/d/f",
        "/home/d/.snapshot/inner/f",
        "/home/d/.snapshot",
    ];
    let numbers = paths.map(|path| cluster.stat(path).unwrap().inode);
    assert_eq!(numbers.map(|inode| bob_reaches(&cluster, inode)), [false, true, true, true]);
    cluster.run(chmod("/home", 0o700)).unwrap();
    assert_eq!(numbers.map(|inode| bob_reaches(&cluster, inode)), [false, true, false, false]);
}

#[test]
fn a_quota_below_a_private_directory_has_no_path() {
    let (mut cluster, _) = with_private_home();
    cluster.run(quota("/home")).unwrap();
    cluster.run(quota("/home/d")).unwrap();
    let inode = cluster.stat("/home/d").unwrap().inode;
    let answer::Result::Fs(stats) = ask_as_bob(&cluster, Ask::StatFs(fs::StatFs { inode, check: None }))
    else {
        panic!()
    };
    assert_eq!(Vec::from_iter(stats.limits.into_iter().map(|limit| limit.path)), ["(hidden)", "/home"]);
    assert!(matches!(
        ask_as_bob(&cluster, Ask::Usage(fs::GetUsage { at: at("/home") })),
        answer::Result::Error(_)
    ));
}

#[test]
fn a_snapshot_keeps_a_file_in_reach_by_a_name_that_is_gone() {
    let (mut cluster, _) = with_private_home();
    for op in [link("/home/d/f", "/tmp/f"), snapshot("/tmp", "s"), unlink("/tmp/f")] {
        cluster.run(op).unwrap();
    }
    assert!(bob_reaches(&cluster, cluster.stat("/tmp/.snapshot/s/f").unwrap().inode));
}
