//! A cluster of real namenodes and thin datanodes, and a client of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cairn_datanode::namenode_session::LeaderLink;
use cairn_engine::{Cluster, Config};
use cairn_host::Env;
use cairn_proto::ROOT_INODE;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{self, ClusterStatus, Cred, Liveness, NodeRef, file_commit, outcome};
use cairn_proto::limits::{CHUNK_SIZE, FEATURE_LEVEL};
use futures::{StreamExt, TryStreamExt};
use tempfile::TempDir;
use tokio::sync::watch;

use crate::namenodes::Namenode;
use crate::thin::{Tally, Thin};
use crate::wire::{Counted, Traffic};
use crate::{Arguments, filler};

/// Time after which a measurement gives up waiting.
const PATIENCE: Duration = Duration::from_secs(300);

pub struct Lab {
    pub namenodes: Vec<Namenode>,
    /// A datanode stops when its sender is dropped.
    pub datanodes: Vec<watch::Sender<bool>>,
    pub tally: Arc<Tally>,
    pub traffic: Arc<Traffic>,
    pub client: Cluster,
    _root: TempDir,
}

pub fn live(status: &ClusterStatus) -> usize {
    status.datanodes.iter().filter(|node| node.liveness() == Liveness::Live).count()
}

pub fn at(name: &str) -> Option<NodeRef> {
    Some(NodeRef { inode: ROOT_INODE, path: name.to_owned().into() })
}

impl Lab {
    /// Starts so many namenodes with these `settings` and a filled store, and waits until all datanodes are live.
    pub async fn start(arguments: &Arguments, namenodes: usize, settings: &str) -> Result<Lab> {
        let root = tempfile::Builder::new().prefix("cairn-scale.").tempdir()?;
        let mut namenodes = Namenode::group(&arguments.cairn, root.path(), namenodes, settings)?;
        namenodes.iter_mut().try_for_each(Namenode::start)?;
        let addresses: Vec<String> = namenodes.iter().map(|namenode| namenode.address.clone()).collect();
        let config = Config { namenodes: addresses.clone(), ..Config::default() };
        let client = Cluster::connect(config.clone()).await?;
        let mut lab = Lab {
            namenodes,
            datanodes: Vec::new(),
            tally: Arc::default(),
            traffic: Arc::default(),
            client,
            _root: root,
        };
        lab.until("the cluster forms", |status| {
            status.fs.as_ref().is_some_and(|fs| fs.feature_level == FEATURE_LEVEL)
        })
        .await?;
        lab.client.close().await?;
        // After a checkpoint of an idle group, each store fits all logs.
        tokio::time::sleep(Duration::from_secs(5)).await;
        lab.namenodes.iter_mut().for_each(Namenode::kill);
        let stores: Vec<_> = lab.namenodes.iter().map(|namenode| namenode.dir.join("store.redb")).collect();
        let held = filler::fill(&stores[0], arguments)?;
        for store in &stores[1..] {
            std::fs::copy(&stores[0], store)?;
            std::fs::File::open(store)?.sync_all()?;
        }
        let (replicas, mib) = (held.iter().map(Vec::len).sum::<usize>(), stores[0].metadata()?.len() >> 20);
        println!(
            "{} datanodes of {} disks, {replicas} replicas; a store of {mib} MiB",
            held.len(),
            arguments.disks
        );
        let thin =
            (1..).zip(held).map(|(node, chunks)| Thin::new(node, arguments.disks, chunks, lab.tally.clone()));
        let thin: Vec<Thin> = thin.collect();
        lab.namenodes.iter_mut().try_for_each(Namenode::start)?;
        lab.client = Cluster::connect(config).await?;
        let network = Arc::new(Counted(Env::default().network, lab.traffic.clone()));
        for node in thin {
            let (link, (stop, stopped)) =
                (LeaderLink::new(node, network.clone(), addresses.clone()), watch::channel(false));
            tokio::spawn(async move { link.run(stopped).await });
            lab.datanodes.push(stop);
        }
        let is_known = |status: &ClusterStatus| status.repair.is_some_and(|repair| !repair.counting);
        lab.until("all datanodes are live", |status| live(status) == lab.datanodes.len() && is_known(status))
            .await?;
        Ok(lab)
    }

    /// Waits until the cluster's status is as wanted, and returns it.
    pub async fn until(
        &self,
        what: &str,
        mut is_so: impl FnMut(&ClusterStatus) -> bool,
    ) -> Result<ClusterStatus> {
        let begun = Instant::now();
        loop {
            match self.client.status().await {
                Ok(status) if is_so(&status) => return Ok(status),
                last if begun.elapsed() > PATIENCE => {
                    bail!("waited in vain until {what}: {:?}", last.map(|status| status.repair))
                }
                _ => tokio::time::sleep(Duration::from_millis(200)).await,
            }
        }
    }

    /// Returns the index of the namenode that leads.
    pub async fn leader(&self) -> Result<usize> {
        let status = self.client.status().await?;
        let leader = status.namenodes.iter().find(|node| node.leader).context("no leader")?;
        self.namenodes
            .iter()
            .position(|namenode| namenode.address == leader.address)
            .context("a foreign leader")
    }

    pub async fn mutate(&self, op: Op) -> Result<outcome::Result> {
        Ok(self.client.mutate(&Cred::root(), op).await?)
    }

    /// Makes the files `f0`, `f1` and so on, each of the first `length` bytes of a full chunk of its own, as a client does.
    pub async fn write_files(&self, count: u64, length: u64, coding: u32) -> Result<()> {
        let write = async |number: u64| {
            let allocate = fs::AllocateChunk { replication: 3, without_records: true, ..Default::default() };
            let outcome::Result::Allocated(made) = self.mutate(Op::Allocate(allocate)).await? else {
                bail!("no chunk")
            };
            let chunk = made.chunk.context("no chunk")?.chunk;
            let create = fs::CreateFile {
                at: at(&format!("f{number}")),
                mode: 0o644,
                replication: 3,
                coding,
                ..Default::default()
            };
            let extents = vec![fs::Extent { file_offset: 0, chunk, chunk_offset: 0, length }];
            let file = fs::FileCommit {
                target: Some(file_commit::Target::Create(create)),
                extents,
                ..Default::default()
            };
            self.mutate(Op::Commit(fs::CommitExtents { files: vec![file] })).await?;
            self.mutate(Op::Seal(fs::SealChunk { chunk, length: CHUNK_SIZE })).await.map(drop)
        };
        futures::stream::iter(0..count).map(Ok).try_for_each_concurrent(64, write).await
    }
}
