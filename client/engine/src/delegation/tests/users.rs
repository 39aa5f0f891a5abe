//! A client with the rights of one user gets the same results with delegations as without.

use cairn_proto::fs::{FileKind, answer, mutation::Op, outcome, query};
use cairn_proto::{ErrorCode, ROOT_INODE, fs};
use proptest::prelude::*;

use super::steps::{Step, step};
use crate::fake::{Datanode, FaultMode, Group, at};
use crate::{Cluster, Config, File};

/// The client of user 1, with a new directory of its own in one of a group that it is not in.
struct Home {
    _servers: (Group, Datanode),
    cluster: Cluster,
    admin: Cluster,
    above: u64,
    directories: Vec<u64>,
    inodes: Vec<u64>,
}

impl Home {
    async fn new(delegate: bool) -> Home {
        let datanode = Datanode::start(FaultMode::Well).await;
        let group = Group::start(1, std::slice::from_ref(&datanode)).await;
        let config = Config {
            namenodes: group.addresses.clone(),
            delegate,
            delegate_existing: true,
            ..Config::default()
        };
        let (cluster, admin) = (Cluster::connect(config).await.unwrap(), group.client().await);
        cluster.assume_user(fs::Cred { uid: 1, gid: 1, groups: vec![2] });
        let mkdir = |parent, mode| fs::Mkdir { at: Some(at(parent, "d")), mode, ..Default::default() };
        let above = admin.mkdir(&fs::Cred::root(), mkdir(ROOT_INODE, 0o3777)).await.unwrap().inode;
        let own = cluster.mkdir(&fs::Cred::root(), mkdir(above, 0o755)).await.unwrap().inode;
        Home { _servers: (group, datanode), cluster, admin, above, directories: vec![own], inodes: vec![own] }
    }

    fn op(&self, step: Step) -> Option<Op> {
        let name = |(directory, name): (usize, u8)| {
            Some(at(self.directories[directory % self.directories.len()], &format!("n{name}")))
        };
        let node = |inode: usize| Some(at(self.inodes[inode % self.inodes.len()], ""));
        Some(match step {
            Step::Make { kind, at, mode, umask } => {
                // Most modes are usual ones, or no delegation would last.
                let (at, gid, mode) =
                    (name(at), umask % 3, if umask < 0o600 { mode & 0o1777 | 0o700 } else { mode });
                match kind {
                    FileKind::Directory => Op::Mkdir(fs::Mkdir { at, mode, gid, ..Default::default() }),
                    FileKind::Symlink => Op::Symlink(fs::Symlink { at, target: "t".into(), uid: 0, gid }),
                    FileKind::File => {
                        Op::Create(fs::CreateFile { at, mode, gid, exclusive: true, ..Default::default() })
                    }
                    _ => {
                        let kind = if gid == 0 { FileKind::CharDevice } else { kind }.into();
                        Op::Mknod(fs::Mknod { at, kind, mode, gid, ..Default::default() })
                    }
                }
            }
            Step::Link { inode, at } => Op::Link(fs::Link { from: node(inode), at: name(at) }),
            Step::Unlink { at } => {
                Op::Unlink(fs::Unlink { at: name(at), skip_trash: false, remover: 0, is_journal: false })
            }
            Step::Rmdir { at } => Op::Rmdir(fs::Rmdir { at: name(at), remover: 0 }),
            Step::Rename { from, to, .. } => {
                Op::Rename(fs::Rename { from: name(from), to: name(to), mode: 0 })
            }
            Step::SetAttr { inode, ask } => Op::SetAttr(fs::SetAttr { at: node(inode), ..*ask }),
            Step::SetXattr { inode, name, value, mode, drop_setgid } => Op::SetXattr(fs::SetXattr {
                at: node(inode),
                name: name.into(),
                value,
                mode: mode.into(),
                drop_setgid,
            }),
            Step::RemoveXattr { inode, name } => {
                Op::RemoveXattr(fs::RemoveXattr { at: node(inode), name: name.into() })
            }
            Step::DelegateExisting => return None,
        })
    }

    async fn run(&mut self, step: Step) -> Result<(), ErrorCode> {
        let creates = matches!(step, Step::Make { .. });
        let Some(op) = self.op(step) else { return Ok(()) };
        if let outcome::Result::Attr(attr) | outcome::Result::Created(fs::Created { attr: Some(attr), .. }) =
            self.cluster.mutate(&fs::Cred::root(), op).await.map_err(|error| error.code)?
            && creates
        {
            self.inodes.push(attr.inode);
            self.directories.extend((attr.kind() == FileKind::Directory).then_some(attr.inode));
        }
        Ok(())
    }

    /// Returns what the user sees of all inodes.
    async fn view(&self) -> Vec<String> {
        self.cluster.sync_names().await.expect("no acknowledged operation is refused");
        let mut view = Vec::new();
        for &inode in &self.inodes {
            let own = || Some(at(inode, ""));
            for op in [
                query::Op::Stat(fs::Stat { at: own(), follow: false, skips_buffered: false }),
                query::Op::Stat(fs::Stat { at: Some(at(inode, "n0")), follow: false, skips_buffered: false }),
                query::Op::List(fs::ListDirectory { at: own(), ..Default::default() }),
                query::Op::GetXattr(fs::GetXattr { at: own(), name: "user.a".into() }),
            ] {
                view.push(
                    match self.cluster.query(&fs::Cred::root(), op).await.map_err(|error| error.code) {
                        Ok(answer::Result::Attr(it)) => {
                            format!("{:o} {}:{} {}", it.mode, it.uid, it.gid, it.nlink)
                        }
                        Ok(answer::Result::Listing(listing)) => listing.entries.len().to_string(),
                        other => format!("{other:?}"),
                    },
                );
            }
        }
        view
    }

    async fn written(&self) -> File {
        let ask = fs::CreateFile { at: Some(at(self.inodes[0], "f")), mode: 0o644, ..Default::default() };
        let file = self.cluster.open(
            &fs::Cred::root(),
            self.cluster.create(&fs::Cred::root(), ask).await.unwrap().attr.unwrap(),
        );
        file.write_at(0, "content".into()).await.unwrap();
        assert!(self.cluster.is_own(file.inode()));
        file
    }

    /// Closes a file, and returns the mode and the size that the leader has then.
    async fn stored(&self, file: File) -> (u32, u64) {
        file.close().await.unwrap();
        file.sync().await.unwrap();
        self.cluster.client().namespace.return_delegations(self.directories.clone()).await.unwrap();
        let attr = self.admin.stat(&fs::Cred::root(), at(file.inode(), ""), false).await.unwrap();
        (attr.mode, attr.size)
    }
}

async fn chmod(cluster: &Cluster, inode: u64, mode: u32) {
    let ask = fs::SetAttr { at: Some(at(inode, "")), mode: Some(mode), ..Default::default() };
    cluster.set_attr(&fs::Cred::root(), ask).await.unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn delegations_change_no_result(steps in prop::collection::vec(step(), 1..40)) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let (mut with, mut without) = (Home::new(true).await, Home::new(false).await);
            assert!(with.cluster.is_own(with.inodes[0]));
            for step in steps {
                assert_eq!(with.run(step.clone()).await, without.run(step.clone()).await, "{step:?}");
            }
            let expected = without.view().await;
            assert_eq!(with.view().await, expected);
            with.cluster.client().namespace.return_delegations(with.directories.clone()).await.unwrap();
            assert_eq!(with.view().await, expected);
        });
    }
}

#[tokio::test]
async fn a_mode_that_is_set_before_the_commit_of_a_rewrite_keeps_both() {
    for mode in [0, 0o444, 0o4755] {
        let home = Home::new(true).await;
        let file = home.written().await;
        file.flush().await.unwrap();
        file.truncate(0).await.unwrap();
        file.write_at(0, "new".into()).await.unwrap();
        chmod(&home.cluster, file.inode(), mode).await;
        assert_eq!(home.stored(file).await, (mode, 3));
    }
}

#[tokio::test]
async fn acknowledged_changes_outlast_the_permissions_of_the_directories_above() {
    let home = Home::new(true).await;
    let file = home.written().await;
    chmod(&home.admin, home.above, 0).await;
    chmod(&home.cluster, home.inodes[0], 0).await;
    assert_eq!(home.stored(file).await, (0o644, 7));
}
