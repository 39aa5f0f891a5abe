//! The programs of the explorer (`tests/explorer/`), run by connections that are set up as mounts are.
//!
//! Only the calls on paths run, one after the other, and each connection has to see all that the others have done.
//! Like a kernel, a connection remembers inode numbers and asks by number, which leases answer without a lookup.

mod model;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, Error, ErrorCode, fs};
use cairn_explorer::call::{Base, Call};
use cairn_explorer::program::{Program, Step};
use cairn_proto::ROOT_INODE;
use futures::future::try_join_all;

use crate::client::{Setup, at, config, directory, is_definite, root};
use crate::event;
use crate::random::Random;
use model::{Model, Node, split, text};

/// The idioms that work on paths: those that change files in place, and those that change names. A call takes many
/// steps of the clock here, so a run has time for few, and a program of each kind runs at the same time.
const IDIOMS: [&[&str]; 2] =
    [&["rewrite", "attributes"], &["burst", "replace", "rotate", "remove", "publish", "remake", "claim"]];
/// Share of the runs in which the first client runs programs, in percent.
const RUNS_PERCENT: u64 = 50;
/// Time between two programs.
const PAUSE: Duration = Duration::from_millis(500);

/// Why a program ends early.
enum End {
    /// A fault may have had any effect.
    Unknown(Error),
    /// A result contradicts the model.
    Wrong(String),
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        if is_definite(&error) { End::Wrong(error.to_string()) } else { End::Unknown(error) }
    }
}

struct Connection {
    cluster: Cluster,
    /// The inode numbers that it has looked up, by the serial number of their node.
    inodes: BTreeMap<u64, u64>,
}

/// Runs programs until the history says stop, if the seed has chosen this client.
pub async fn run(setup: &Setup) {
    if setup.incarnation.0 == 1 && Random::new(setup.seed, "programs").chance(RUNS_PERCENT) {
        tokio::join!(run_kind(setup, 0), run_kind(setup, 1));
    }
}

async fn run_kind(setup: &Setup, kind: usize) {
    let prefix = format!("p{kind}{}", directory(setup.incarnation));
    let mut random = Random::new(setup.seed, &prefix);
    for count in (0..).take_while(|_| !setup.history.stopping()) {
        let (name, seed) = (format!("{prefix}-{count}"), random.any());
        let mut connections = Vec::new();
        let ended =
            run_program(setup, &name, &cairn_explorer::generate(seed, IDIOMS[kind]), &mut connections).await;
        let mut is_intact = true;
        for Connection { cluster, .. } in connections {
            // An expired session or a lost write explains any state, and only the close is sure to notice them.
            is_intact &= cluster.flush().await.is_ok()
                & cluster.close().await.is_ok()
                & (cluster.sessions_lost() == 0);
        }
        let history = &setup.history;
        is_intact &=
            !history.disk_full.load(Ordering::Relaxed) && !history.chains_at_risk.load(Ordering::Relaxed);
        match ended {
            Ok(()) => event!("{name} has run"),
            Err(End::Unknown(error)) => event!("{name} is abandoned: {:?}", error.code),
            Err(End::Wrong(what)) if is_intact => history.violation(format!("{name}: {what}")),
            Err(End::Wrong(what)) => event!("{name} is abandoned after a loss: {what}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn run_program(
    setup: &Setup,
    name: &str,
    program: &Program,
    connections: &mut Vec<Connection>,
) -> Result<(), End> {
    let user = Random::new(setup.seed, name).chance(40).then(crate::client::ordinary_user);
    for (index, options) in program.mounts.iter().enumerate() {
        let mut config = config(&format!("{name}-{index}"), &setup.namenodes, setup.env.clone());
        config.delegate = options != "nodelegate";
        config.delegate_existing = options.starts_with("delegate_existing");
        let cluster = Cluster::connect(config).await?;
        connections.push(Connection { cluster: cluster.clone(), inodes: BTreeMap::new() });
        // Only sessions have leases.
        cluster.open_session().await?;
    }
    let fs::Cred { uid, gid, .. } = user.clone().unwrap_or_default();
    // With `parents`, root gets no delegation that the user would go on with.
    let request = fs::Mkdir {
        at: Some(at(name)),
        mode: 0o755,
        uid,
        gid,
        parents: user.is_some(),
        ..Default::default()
    };
    let top = connections[0].cluster.mkdir(&root(), request).await?.inode;
    if let Some(user) = user {
        connections.iter().for_each(|connection| connection.cluster.assume_user(user.clone()));
    }
    let (mut model, mut last_mount) = (Model::new(), 0);
    connections.iter_mut().for_each(|connection| _ = connection.inodes.insert(model.nodes["."].serial, top));
    for step in program.steps.iter().take_while(|_| !setup.history.stopping()) {
        let Step::Call(actor, call) = step else { continue };
        let (mount, paths) = (actor.mount.0, call.paths());
        let done = async {
            if std::mem::replace(&mut last_mount, mount) != mount {
                connections[mount].check_files(&model).await?;
            }
            if let Call::Sleep(ms) = call {
                tokio::time::sleep(Duration::from_millis(*ms)).await;
            } else if call.only_looks() {
                for path in paths.iter().filter(|path| path.split().0 == Base::Top) {
                    connections[mount].check(&model, text(path)).await?;
                }
            } else {
                connections[mount].change(&mut model, call).await?;
            }
            Ok(())
        };
        let done = done.await;
        event!("{name} {step}: {}", if done.is_ok() { "ok" } else { "failed" });
        done.map_err(|end| match end {
            End::Wrong(what) => End::Wrong(format!("at `{step}`: {what}")),
            unknown => unknown,
        })?;
    }
    Ok(())
}

fn node_ref(inode: u64, name: &str) -> fs::NodeRef {
    fs::NodeRef { inode, path: Bytes::copy_from_slice(name.as_bytes()) }
}

impl Connection {
    /// Returns the inode number of an existing path, and looks up the names on it that are not known.
    async fn resolve(&mut self, model: &Model, path: &str) -> Result<u64, End> {
        let serial = model.nodes[path].serial;
        if let Some(&inode) = self.inodes.get(&serial) {
            return Ok(inode);
        }
        let entry = Box::pin(self.entry(model, path)).await?;
        let inode = self.cluster.stat(&root(), entry, false).await?.inode;
        self.inodes.insert(serial, inode);
        Ok(inode)
    }

    /// Returns a reference to a name in an existing directory.
    async fn entry(&mut self, model: &Model, path: &str) -> Result<fs::NodeRef, End> {
        let (directory, name) = split(path);
        Ok(node_ref(self.resolve(model, directory).await?, name))
    }

    async fn check_attributes(&mut self, model: &Model, path: &str) -> Result<fs::Attr, End> {
        let inode = self.resolve(model, path).await?;
        self.check_inode(inode, path, &model.nodes[path]).await
    }

    async fn check_inode(&self, inode: u64, path: &str, node: &Node) -> Result<fs::Attr, End> {
        let attr = self.cluster.stat(&root(), node_ref(inode, ""), false).await?;
        let size = node.content.as_ref().map_or(attr.size, |content| content.len() as u64);
        if (attr.mode & 0o777, attr.size) != (node.mode, size) {
            let found = format!("mode {:o} and {} bytes", attr.mode & 0o777, attr.size);
            return Err(End::Wrong(format!(
                "stale read: {path} has {found}, expected {:o} and {size}",
                node.mode
            )));
        }
        Ok(attr)
    }

    /// Checks all files, as a build does before it starts. The known ones are checked at once: the first question
    /// to the leader recalls a delegation, which would hide a lease that should have ended.
    async fn check_files(&mut self, model: &Model) -> Result<(), End> {
        // An idle client trusts its leases again after any answer of the leader.
        self.cluster.stat(&root(), node_ref(ROOT_INODE, ""), false).await?;
        let files = model.nodes.iter().filter(|(_, node)| node.content.is_some());
        let (known, new): (Vec<_>, Vec<_>) =
            files.partition(|(_, node)| self.inodes.contains_key(&node.serial));
        try_join_all(
            known.into_iter().map(|(path, node)| self.check_inode(self.inodes[&node.serial], path, node)),
        )
        .await?;
        for (path, _) in new {
            self.check_attributes(model, path).await?;
        }
        Ok(())
    }

    /// Checks all that there is to see at a path.
    async fn check(&mut self, model: &Model, path: &str) -> Result<(), End> {
        let is_right = match model.nodes.get(path) {
            Some(Node { content: Some(content), .. }) => {
                let attr = self.check_attributes(model, path).await?;
                let entry = self.entry(model, path).await?;
                self.cluster.open(&root(), attr).read_at(0, content.len() + 1).await? == content[..]
                    && self.cluster.stat(&root(), entry, false).await?.inode == attr.inode
            }
            Some(_) => {
                let directory = node_ref(self.check_attributes(model, path).await?.inode, "");
                let listing = self.cluster.list(&root(), directory, Bytes::new(), 1000).await?;
                listing
                    .entries
                    .iter()
                    .map(|entry| &entry.name[..])
                    .eq(model.names(path).iter().map(|name| name.as_bytes()))
            }
            None if model.nodes.get(split(path).0).is_some_and(|parent| parent.content.is_none()) => {
                let entry = self.entry(model, path).await?;
                match self.cluster.stat(&root(), entry, false).await {
                    Err(error) if error.code == ErrorCode::NotFound => true,
                    found => found.map(|_| false)?,
                }
            }
            None => true,
        };
        is_right.then_some(()).ok_or_else(|| End::Wrong(format!("stale read: {path} is not as it was left")))
    }

    /// Makes a change, unless the model leaves it out.
    async fn change(&mut self, model: &mut Model, call: &Call) -> Result<(), End> {
        let before = model.clone();
        if model.apply(call).is_none() {
            return Ok(());
        }
        let (cluster, cred, path) = (self.cluster.clone(), root(), text(call.paths()[0]));
        let entry = self.entry(&before, path).await?;
        match call {
            Call::Mkdir(_) => {
                cluster
                    .mkdir(&cred, fs::Mkdir { at: Some(entry), mode: 0o755, ..Default::default() })
                    .await?;
            }
            Call::Rmdir(_) => cluster.rmdir(&cred, entry).await?,
            Call::Unlink(_) => cluster.unlink(&cred, entry).await?,
            Call::Rename(_, to) => {
                let to = Some(self.entry(&before, text(to)).await?);
                cluster.rename(&cred, fs::Rename { from: Some(entry), to, mode: 0 }).await?;
            }
            Call::Chmod(_, rights) => {
                let at = Some(node_ref(self.resolve(&before, path).await?, ""));
                cluster
                    .set_attr(
                        &cred,
                        fs::SetAttr { at, mode: Some(model::mode(*rights)), ..Default::default() },
                    )
                    .await?;
            }
            _ if before.nodes.contains_key(path) => {
                let attr = self.check_attributes(&before, path).await?;
                self.write(attr, call).await?;
            }
            _ => {
                let request =
                    fs::CreateFile { at: Some(entry), mode: 0o644, exclusive: true, ..Default::default() };
                let attr = cluster.create(&cred, request).await?.attr;
                let attr = attr.ok_or_else(|| End::Wrong("a created file has no attributes".into()))?;
                self.inodes.insert(model.nodes[path].serial, attr.inode);
                self.write(attr, call).await?;
            }
        }
        Ok(())
    }

    /// Opens a file, makes a call that changes or syncs its content, and closes it.
    async fn write(&self, attr: fs::Attr, call: &Call) -> cairn_engine::Result<()> {
        let file = self.cluster.open(&root(), attr);
        match call {
            Call::Put(_, data) | Call::Create(_, data) => {
                if attr.size > 0 {
                    file.truncate(0).await?;
                }
                file.write_at(0, model::bytes(*data).into()).await?;
            }
            Call::Add(_, data) => _ = file.append(model::bytes(*data).into()).await?,
            Call::Truncate(_, size) => _ = file.truncate(model::size(*size)).await?,
            _ => _ = file.sync().await?,
        }
        file.close().await
    }
}
