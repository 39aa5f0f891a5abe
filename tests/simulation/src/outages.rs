//! A client with delegated directories that is disconnected until its lease expires, and comes back. Meanwhile another
//! client takes a snapshot further up, and appends to one of its files.
//!
//! An outage begins right after a sync or soon after a close. Random faults seldom hit these moments.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, ErrorCode, File, Result, fs};
use cairn_host::Env;

use crate::client::{at, config, root};
use crate::clock::SimulatedClock;
use crate::delegation_workload::{DelegationWorkload, rewrite_at_once};
use crate::event;
use crate::history::History;
use crate::machine::Id;
use crate::network::Net;
use crate::random::Random;

/// The directory above the delegated ones.
const TOP: &str = "outages";
/// The records of a log: from before the outage, from the client that is disconnected, and from the other one.
const FIRST: &str = "first|";
const UNSYNCED: &str = "unsynced|";
const OTHER: &str = "synced by the other client|";
/// The contents of a file that is being rewritten when the outage begins.
const OLD: &str = "old and longer content|";
const NEW: &str = "new|";

/// Parameters of the two clients.
pub struct Setup {
    /// The run's seed.
    pub seed: u64,
    /// All namenodes.
    pub namenodes: Vec<String>,
    /// The network.
    pub net: Net,
    /// The machines of all servers.
    pub servers: Range<Id>,
    /// The place in the network of the client that is disconnected.
    pub holder: Id,
    /// The place in the network of the other client.
    pub other: Id,
    /// The history that operations are recorded in.
    pub history: Arc<History>,
}

/// Runs one outage after the other until the history says stop.
pub async fn run(setup: Setup) {
    let mut random = Random::new(setup.seed, "outages");
    let mut clients = loop {
        match connect(&setup, &mut random).await {
            Ok(clients) => break clients,
            Err(error) => event!("cannot prepare outages: {:?}", error.code),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    };
    for round in (0..).take_while(|_| !setup.history.stopping()) {
        let ended = clients.run_outage(&setup, &format!("o{round}"), &mut random).await;
        event!("outage {round}: {:?}", ended.map_err(|error| error.code));
        tokio::time::sleep(random.millis(50, 300)).await;
    }
}

struct Clients {
    holder: DelegationWorkload,
    other: Cluster,
    /// Inode number of [`TOP`].
    top: u64,
}

async fn connect(setup: &Setup, random: &mut Random) -> Result<Clients> {
    let env = |id| Env { network: setup.net.of(id), clock: Arc::new(SimulatedClock::default()), tls: None };
    let other = Cluster::connect(config("other", &setup.namenodes, env(setup.other))).await?;
    let request = fs::Mkdir { at: Some(at(TOP)), mode: 0o1777, parents: true, ..Default::default() };
    let top = other.mkdir(&root(), request).await?.inode;
    // No client of the plan has the number 0.
    let holder = DelegationWorkload::open((0, random.below(2)), &setup.namenodes, env(setup.holder)).await?;
    if random.chance(50) {
        holder.cluster().assume_user(crate::client::ordinary_user());
    }
    Ok(Clients { holder: holder.below(TOP, top), other, top })
}

impl Setup {
    fn link_holder(&self, change: fn(&Net, Id, Id)) {
        for server in self.servers.clone() {
            change(&self.net, self.holder, server);
            change(&self.net, server, self.holder);
        }
    }
}

impl Clients {
    /// Runs and checks one outage. After an error, the outcome is unknown.
    async fn run_outage(&mut self, setup: &Setup, name: &str, random: &mut Random) -> Result<()> {
        let (history, holder) = (&*setup.history, self.holder.cluster().clone());
        let at = Some(fs::NodeRef { inode: self.top, path: name.to_owned().into() });
        let directory =
            holder.mkdir(&root(), fs::Mkdir { at, mode: 0o755, ..Default::default() }).await?.inode;
        let log = create_synced(&holder, directory, "log", FIRST).await?;
        let rewritten = create_synced(&holder, directory, "rewritten", OLD).await?;
        let pause = self.holder.run_last_operations(history, random).await?;
        log.append(UNSYNCED.into()).await?;
        let is_atomic = rewrite_at_once(&holder, &rewritten, NEW.into()).await?;
        tokio::time::sleep(pause).await;

        event!("outage {name} begins");
        setup.link_holder(Net::cut);
        let snapshot = self.check_snapshot(history, name).await;
        event!("snapshot {name}: {:?}", snapshot.map_err(|error| error.code));
        let log_path = format!("{TOP}/{name}/log");
        let appended = append_synced(&self.other, &log_path, OTHER).await;
        setup.link_holder(Net::heal);
        event!("outage {name} ends");
        let (is_log_synced, is_rewrite_synced) = (log.sync().await.is_ok(), rewritten.sync().await.is_ok());
        appended?;

        let mut logs = vec![[FIRST, UNSYNCED, OTHER].concat(), [FIRST, OTHER, UNSYNCED].concat()];
        logs.extend((!is_log_synced).then(|| [FIRST, OTHER].concat()));
        self.check_content(history, &log_path, &logs).await?;
        let mut contents = vec![NEW.to_owned()];
        if !is_rewrite_synced {
            contents.push(OLD.to_owned());
            contents.extend((!is_atomic || history.may_lack_datanodes()).then(String::new));
        }
        self.check_content(history, &format!("{TOP}/{name}/rewritten"), &contents).await
    }

    /// Takes a snapshot above the holder's directory, checks it, and removes it.
    async fn check_snapshot(&self, history: &History, name: &str) -> Result<()> {
        self.other.create_snapshot(&root(), at(TOP), name.to_owned().into()).await?;
        self.holder.check_snapshot(history, &self.other, name).await?;
        self.other.remove_snapshot(&root(), at(TOP), name.to_owned().into()).await.map(drop)
    }

    async fn check_content(&self, history: &History, path: &str, allowed: &[String]) -> Result<()> {
        let content = open(&self.other, path).await?.read_at(0, 1 << 10).await?;
        if !allowed.iter().any(|allowed| content == *allowed) {
            history.violation(format!("{path} is {content:?} after an outage, expected one of {allowed:?}"));
        }
        Ok(())
    }
}

async fn create_synced(
    cluster: &Cluster,
    directory: u64,
    name: &'static str,
    content: &'static str,
) -> Result<File> {
    let at = Some(fs::NodeRef { inode: directory, path: name.into() });
    let request = fs::CreateFile { at, mode: 0o644, exclusive: true, ..Default::default() };
    let created = cluster.create(&root(), request).await?;
    let attr =
        created.attr.ok_or_else(|| ErrorCode::Malformed.because("a created file has no attributes"))?;
    let file = cluster.open(&root(), attr);
    file.write_at(0, content.into()).await?;
    file.sync().await?;
    Ok(file)
}

async fn open(cluster: &Cluster, path: &str) -> Result<File> {
    Ok(cluster.open(&root(), cluster.stat(&root(), at(path), false).await?))
}

async fn append_synced(cluster: &Cluster, path: &str, record: &'static str) -> Result<()> {
    let file = open(cluster, path).await?;
    file.append(Bytes::from(record)).await?;
    file.sync().await.map(drop)
}
