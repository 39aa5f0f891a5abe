//! Sessions and queries that are confined to `/teams/a`.

mod seeded;
mod traversal;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::query::Op as Ask;
use cairn_proto::fs::{self, Command, Mutation, NodeRef, Query, answer, outcome};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::path::by_inode;
use cairn_proto::snapshot::number;
use cairn_proto::{Error, ErrorCode, ROOT_INODE};

use super::{TestCluster, at, extent, opened};
use crate::Confinement;
use crate::levels::LEVEL_0_2;

const SUBDIR: &str = "/teams/a";

/// A cluster whose present session is confined. All users are root.
struct Teams {
    cluster: TestCluster,
    admin: u64,
}

fn open_confined() -> Op {
    Op::OpenSession(fs::OpenSession { subdir: SUBDIR.into(), ..Default::default() })
}

fn below(inode: u64, path: &str) -> Option<NodeRef> {
    Some(NodeRef { inode, path: path.as_bytes().to_vec().into() })
}

fn rename(from: &str, to: &str) -> Op {
    Op::Rename(fs::Rename { from: at(from), to: at(to), mode: 0 })
}

fn link(from: &str, to: &str) -> Op {
    Op::Link(fs::Link { from: at(from), at: at(to) })
}

fn symlink(path: &str, target: &str) -> Op {
    Op::Symlink(fs::Symlink { at: at(path), target: target.as_bytes().to_vec().into(), ..Default::default() })
}

fn unlink(path: &str) -> Op {
    Op::Unlink(fs::Unlink { at: at(path), skip_trash: false, remover: 0, is_journal: false })
}

fn snapshot(path: &str, name: &'static str) -> Op {
    Op::CreateSnapshot(fs::CreateSnapshot { at: at(path), name: name.into() })
}

fn quota(path: &str) -> Op {
    Op::SetQuota(fs::SetQuota { at: at(path), max_names: Some(1000), ..Default::default() })
}

fn lock(inode: u64, mode: fs::LockMode) -> Op {
    let range = Some(fs::LockRange { mode: mode.into(), ..Default::default() });
    Op::SetLock(fs::SetLock { inode, kind: fs::LockKind::Flock.into(), owner: 1, range, replaces: None })
}

fn delegated(inode: u64, op: Op) -> Op {
    let ops = vec![fs::DelegatedOp {
        time_ns: 1,
        inode,
        mutation: Some(Mutation { op: Some(op) }),
        ..Default::default()
    }];
    Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last: 0 })
}

fn only_outcome(series: Result<outcome::Result, Error>) -> Result<outcome::Result, Error> {
    let outcome::Result::DelegatedOps(mut done) = series? else { panic!("no series") };
    opened(done.outcomes.remove(0))
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>) {
    let error = result.unwrap_err();
    assert!(error.code == ErrorCode::PermissionDenied && error.detail.ends_with(SUBDIR), "{error}");
}

impl Teams {
    fn new() -> Teams {
        let mut cluster = TestCluster::new();
        cluster.upgrade(FEATURE_LEVEL);
        // The older directory counts a file that has names in both.
        for path in ["/teams", "/teams/ab", "/teams/a", "/teams/a/d"] {
            cluster.mkdir(path).unwrap();
        }
        for path in ["/teams/ab/f", "/teams/a/f", "/teams/a/d/f"] {
            cluster.create(path).unwrap();
        }
        let outcome::Result::Session(confined) = cluster.leader(open_confined()).unwrap() else { panic!() };
        let admin = std::mem::replace(&mut cluster.session, confined.session);
        Teams { cluster, admin }
    }

    fn as_admin<T>(&mut self, work: impl FnOnce(&mut TestCluster) -> Result<T, Error>) -> T {
        let confined = std::mem::replace(&mut self.cluster.session, self.admin);
        let done = work(&mut self.cluster);
        self.cluster.session = confined;
        done.unwrap()
    }

    fn admin(&mut self, op: Op) -> outcome::Result {
        self.as_admin(|cluster| cluster.run(op))
    }

    /// Gives a file a chunk of its own, and returns that.
    fn fill(&mut self, path: &str) -> u64 {
        let inode = self.id(path);
        self.as_admin(|cluster| {
            let chunk = cluster.allocate();
            cluster.commit(inode, vec![extent(0, chunk, 0, 10)]).map(|_| chunk)
        })
    }

    fn id(&self, path: &str) -> u64 {
        self.cluster.stat(path).unwrap().inode
    }

    fn ask(&self, op: Ask) -> Result<answer::Result, Error> {
        let (query, confinement) = (Query { op: Some(op) }, Confinement::of(SUBDIR, None).unwrap());
        let TestCluster { session, cred, .. } = &self.cluster;
        let answered =
            self.cluster.view(|view| crate::answer_confined(view, *session, &confinement, cred, &query));
        match answered.unwrap().result.unwrap() {
            answer::Result::Error(error) => Err(error.into()),
            other => Ok(other),
        }
    }

    fn reach(&self, at: Option<NodeRef>) -> Result<answer::Result, Error> {
        self.ask(Ask::Stat(fs::Stat { at, follow: true, skips_buffered: false }))
    }

    fn reach_number(&self, inode: u64) -> Result<answer::Result, Error> {
        self.reach(Some(by_inode(inode)))
    }
}

#[test]
fn a_confined_session_needs_the_feature_level() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_2 - 1);
    assert_eq!(cluster.leader(open_confined()).unwrap_err().code, ErrorCode::NotSupported);
}

#[test]
fn paths_lead_to_the_directory_and_not_out_of_it() {
    let mut teams = Teams::new();
    for (name, target) in
        [("in", "/teams/a/d"), ("around", "../../teams/a/f"), ("up", ".."), ("out", "../ab/f")]
    {
        teams.cluster.run(symlink(&format!("/teams/a/{name}"), target)).unwrap();
    }
    teams.admin(symlink("/short", "/teams/a"));
    for path in ["/teams/a", "/teams/a/in/f", "/teams/a/around"] {
        teams.reach(at(path)).unwrap();
    }
    for path in
        ["/", "/teams", "/teams/ab", "/none", "/teams/none", "/teams/a/up", "/teams/a/out", "/short/f"]
    {
        assert_refused(teams.reach(at(path)));
    }
    teams.reach(below(teams.id("/teams/a/d"), "..")).unwrap();
    assert_refused(teams.reach(below(teams.id(SUBDIR), "..")));
    let mkdirs = |path| Op::Mkdir(fs::Mkdir { at: at(path), parents: true, ..Default::default() });
    teams.cluster.run(mkdirs("/teams/a/x/y")).unwrap();
    for path in ["/teams", "/teams/x", "/teams/a/up/x"] {
        assert_refused(teams.cluster.run(mkdirs(path)));
    }
}

#[test]
fn the_directory_itself_and_its_quota_are_the_administrators() {
    let mut teams = Teams::new();
    let remove = Op::RemoveTree(fs::RemoveTree { at: at(SUBDIR), ..Default::default() });
    for op in
        [quota(SUBDIR), quota("/teams"), rename(SUBDIR, "/teams/c"), rename("/teams/a/d", SUBDIR), remove]
    {
        assert_refused(teams.cluster.run(op));
    }
    teams.cluster.run(quota("/teams/a/d")).unwrap();
    // The certificate names a path: whichever directory has it.
    let (old, new) = (teams.id(SUBDIR), teams.id("/teams/ab"));
    teams.admin(rename(SUBDIR, "/teams/c"));
    assert_refused(teams.reach_number(old));
    assert_eq!(teams.reach(at(SUBDIR)).unwrap_err().code, ErrorCode::NotFound);
    assert_refused(teams.cluster.mkdir(SUBDIR));
    teams.admin(rename("/teams/ab", SUBDIR));
    teams.reach_number(new).unwrap();
    teams.admin(rename(SUBDIR, "/teams/ab"));
    teams.admin(symlink(SUBDIR, "ab"));
    assert_refused(teams.reach(at("/teams/a/f")));
}

#[test]
fn a_file_is_inside_while_one_of_its_names_is() {
    let mut teams = Teams::new();
    let file = teams.id("/teams/ab/f");
    assert_refused(teams.cluster.run(link("/teams/ab/f", "/teams/a/l")));
    teams.admin(quota("/teams/ab"));
    teams.admin(link("/teams/ab/f", "/teams/a/l"));
    teams.cluster.run(lock(file, fs::LockMode::Exclusive)).unwrap();
    // Its directory outside is not reached through it.
    assert_refused(teams.ask(Ask::Usage(fs::GetUsage { at: below(file, "..") })));
    let tree = fs::DelegateTree {
        inodes: vec![file],
        shared: true,
        or_partial: true,
        max_names: 0,
        only_file: false,
    };
    assert_refused(teams.cluster.run(Op::DelegateTree(tree)));
    let stats = teams.ask(Ask::StatFs(fs::StatFs { inode: file, check: None }));
    assert!(matches!(stats, Ok(answer::Result::Fs(stats)) if stats.limits.is_empty()));
    teams.admin(unlink("/teams/a/l"));
    assert_refused(teams.reach_number(file));
    teams.cluster.run(lock(file, fs::LockMode::Unlocked)).unwrap();
    assert_refused(teams.cluster.run(lock(file, fs::LockMode::Unlocked)));
}

#[test]
fn a_removed_file_stays_where_its_last_name_was() {
    let mut teams = Teams::new();
    let [own, other, moved] = ["/teams/a/d/f", "/teams/ab/f", "/teams/a/f"].map(|path| teams.id(path));
    for directory in ["/teams/a/d", "/teams/ab"] {
        teams.admin(unlink(&format!("{directory}/f")));
        teams.admin(Op::Rmdir(fs::Rmdir { at: at(directory), remover: 0 }));
    }
    teams.admin(rename("/teams/a/f", "/f"));
    teams.admin(unlink("/f"));
    let chunk = teams.cluster.allocate();
    teams.cluster.commit(own, vec![extent(0, chunk, 0, 10)]).unwrap();
    for file in [other, moved] {
        assert_refused(teams.reach_number(file));
        assert_refused(teams.cluster.commit(file, vec![extent(0, chunk, 0, 10)]));
    }
    teams.cluster.assert_sound();
    teams.cluster.run(Op::CloseSession(fs::CloseSession {})).unwrap();
    assert_eq!(teams.cluster.view(|view| crate::meta(view).unwrap().unwrap().confined_sessions), 0);
}

#[test]
fn a_number_in_a_snapshot_counts_only_if_the_snapshot_has_the_inode() {
    let mut teams = Teams::new();
    teams.as_admin(|cluster| cluster.create("/teams/ab/shared"));
    teams.admin(link("/teams/ab/shared", "/teams/a/shared"));
    let [own, other, shared] = ["/teams/a/d/f", "/teams/ab/f", "/teams/a/shared"].map(|path| teams.id(path));
    // By a client whose clock is ahead.
    let change =
        Op::SetAttr(fs::SetAttr { at: Some(by_inode(own)), mode: Some(0o600), ..Default::default() });
    let ops = vec![fs::DelegatedOp {
        time_ns: i64::MAX,
        inode: 0,
        mutation: Some(Mutation { op: Some(change) }),
        ..Default::default()
    }];
    teams.admin(Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last: 0 }));
    let outcome::Result::Snapshot(above) = teams.admin(snapshot("/teams", "s")) else { panic!() };
    let Ok(outcome::Result::Snapshot(inside)) = teams.cluster.run(snapshot(SUBDIR, "s")) else { panic!() };
    // The snapshot's view now shows the other file in a directory that the snapshot has.
    teams.admin(Op::RemoveSnapshot(fs::RemoveSnapshot { at: at("/teams"), name: "s".into() }));
    teams.admin(rename("/teams/a/d", "/d"));
    teams.admin(rename("/teams/ab/f", "/d/g"));
    teams.reach(at("/teams/a/.snapshot/s/d/f")).unwrap();
    for inode in [own, shared] {
        teams.reach_number(number(inside.seq, inode)).unwrap();
    }
    for inode in [other, teams.id("/teams/ab"), teams.id("/teams"), ROOT_INODE] {
        assert_refused(teams.reach_number(number(inside.seq, inode)));
    }
    assert_eq!(teams.reach_number(number(above.seq, own)).unwrap_err().code, ErrorCode::Stale);
    let outcome::Result::Snapshot(above) = teams.admin(snapshot("/teams", "t")) else { panic!() };
    assert_refused(teams.reach(at("/teams/.snapshot/t/a")));
    assert_refused(teams.reach_number(number(above.seq, shared)));
    let all = teams.ask(Ask::ListSnapshots(fs::ListSnapshots::default()));
    assert!(matches!(all, Ok(answer::Result::Snapshots(all)) if all.snapshots.len() == 1));
}

#[test]
fn only_chunks_of_the_session_and_of_files_inside_are_described() {
    let mut teams = Teams::new();
    let (inside, outside, own) =
        (teams.fill("/teams/a/f"), teams.fill("/teams/ab/f"), teams.cluster.allocate());
    teams.cluster.run(Op::Seal(fs::SealChunk { chunk: own, length: 5 })).unwrap();
    let code = |chunk| teams.ask(Ask::Chunk(fs::GetChunk { chunk })).err().map(|error| error.code);
    assert_eq!([inside, own, outside].map(code), [None, None, Some(ErrorCode::ChunkNotFound)]);
    let stolen = teams.cluster.commit(teams.id("/teams/a/f"), vec![extent(0, outside, 0, 10)]);
    assert_eq!(stolen.unwrap_err().code, ErrorCode::ChunkNotOwned);
}

#[test]
fn acknowledged_delegated_operations_are_applied_after_a_move_out() {
    let mut teams = Teams::new();
    teams.admin(quota("/teams"));
    teams.admin(quota("/teams/ab"));
    let made =
        fs::Mkdir { at: at("/teams/a/d/own"), delegate: true, delegate_shared: true, ..Default::default() };
    teams.cluster.run(Op::Mkdir(made)).unwrap();
    let own = teams.id("/teams/a/d/own");
    for (path, is_held) in [("/teams", true), ("/teams/ab", false)] {
        let change = Op::ChangePortion(fs::ChangePortion { quota: teams.id(path), renew: true, names: 1 });
        let portion = only_outcome(teams.cluster.run(delegated(0, change)));
        assert!(matches!(portion, Ok(outcome::Result::Portion(portion)) if portion.is_held == is_held));
        assert_eq!(
            teams.ask(Ask::StatFs(fs::StatFs { inode: teams.id(path), check: None })).is_ok(),
            is_held
        );
    }
    let reserved = teams.cluster.run(Op::ReserveInodes(fs::ReserveInodes { count: 9 }));
    let Ok(outcome::Result::Reserved(reserved)) = reserved else { panic!() };
    teams.admin(rename("/teams/a/d", "/teams/d"));
    let create = |name| Op::Create(fs::CreateFile { at: below(own, name), ..Default::default() });
    only_outcome(teams.cluster.run(delegated(reserved.first, create("kept")))).unwrap();
    assert_refused(teams.cluster.run(create("direct")));
    let give_back = Op::ReturnDelegations(fs::ReturnDelegations { directories: vec![own] });
    only_outcome(teams.cluster.run(delegated(0, give_back))).unwrap();
    let change = fs::SetAttr { at: Some(by_inode(reserved.first)), mode: Some(0), ..Default::default() };
    assert_refused(only_outcome(teams.cluster.run(delegated(0, Op::SetAttr(change)))));
}

#[test]
fn the_trash_takes_names_and_gives_none_back() {
    let mut teams = Teams::new();
    teams.admin(Op::SetTrash(fs::SetTrash { keep_ns: i64::MAX }));
    let discarded =
        teams.cluster.run(Op::MoveToTrash(fs::MoveToTrash { at: at("/teams/a/f"), no_directory: false }));
    let Ok(outcome::Result::Trash(fs::TrashItem { item, .. })) = discarded else { panic!("{discarded:?}") };
    let restore = Op::RestoreFromTrash(fs::RestoreFromTrash { item, ..Default::default() });
    assert_refused(teams.ask(Ask::ListTrash(fs::ListTrash::default())));
    assert_refused(teams.cluster.run(Op::PurgeTrash(fs::PurgeTrash { item })));
    assert_refused(teams.cluster.run(restore.clone()));
    teams.admin(restore);
    teams.reach(at("/teams/a/f")).unwrap();
}

#[test]
fn what_concerns_the_whole_cluster_is_refused_or_hidden() {
    let mut teams = Teams::new();
    teams.admin(quota("/teams/ab"));
    for op in [
        Op::SetTrash(Default::default()),
        Op::ChangeSetting(Default::default()),
        Op::SetUserLimit(Default::default()),
        Op::SetOwnerQuota(Default::default()),
        Op::RestoreRemoved(Default::default()),
        Op::PurgeRemoved(Default::default()),
        Op::SetSchedule(Default::default()),
        Op::AcceptRestore(Default::default()),
        Op::ChangeMirror(Default::default()),
        Op::OpenSession(Default::default()),
    ] {
        assert_refused(teams.cluster.run(op));
    }
    for op in [
        Ask::ListEvents(Default::default()),
        Ask::ListSessions(Default::default()),
        Ask::ListQuotas(Default::default()),
        Ask::ListRemoved(Default::default()),
        Ask::ListTraffic(Default::default()),
        Ask::FsckChunks(Default::default()),
        Ask::FsckNode(Default::default()),
        Ask::FsckOwners(Default::default()),
        Ask::ListOwners(Default::default()),
        Ask::Call(Default::default()),
    ] {
        assert_refused(teams.ask(op));
    }
    let Ok(answer::Result::Status(status)) = teams.ask(Ask::Status(fs::GetStatus {})) else { panic!() };
    assert_eq!((status.datanodes.len(), status.events.len()), (3, 0));
    let mutation = Some(Mutation { op: Some(unlink("/teams/a/f")) });
    let repeated =
        Command { session: teams.cluster.session, seq: 999, call: 7, mutation, ..Command::default() };
    assert_refused(opened(teams.cluster.submit_command(repeated)));
}
