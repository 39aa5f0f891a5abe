//! A file can be read and synced while as many datanodes are silent as its policy survives.
//!
//! The clients' files are seldom in a stripe by then, so the check writes one that is. The datanodes are in maintenance,
//! so that no repair hides a reader that waits for them.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::fs::{AdminState, Attr, CreateFile, Liveness};
use cairn_engine::{Cluster, Result, control};
use cairn_proto::coding::Coding;
use cairn_proto::policy::Policy;

use super::retry;
use crate::check::Setup;
use crate::client::{at, config, directory, root};
use crate::event;
use crate::history::History;
use crate::machine::Id;
use crate::network::{Net, machine_at};
use crate::nodes::namenode::COMPACT_AFTER_MS;

/// Duration of the maintenance, in milliseconds: longer than any check.
const MAINTENANCE_MS: u64 = 600_000;

/// The datanodes that fall silent.
#[derive(Clone)]
pub struct Silence {
    /// The network.
    pub net: Net,
    /// Their machines. The first is the one whose disk may have damage that nobody has noticed.
    pub datanodes: Vec<Id>,
    /// The machines that they do not answer.
    pub all: Range<Id>,
}

/// Returns the number of failures that the policy of a file survives, whether or not it is coded or has aged yet.
fn survives(file: &Attr) -> usize {
    let of_tier = |(replication, coding): (u32, u32)| {
        let replicas = replication as usize - 1;
        Coding::from_number(coding).map_or(replicas, |coding| coding.parity().min(replicas))
    };
    let first = of_tier((file.replication, file.coding));
    Policy::of(file).aging.map_or(first, |aging| first.min(of_tier(aging.tier.protection.numbers())))
}

/// Reads the files of all clients before and during the silence.
pub async fn check(cluster: &Cluster, setup: &Setup) {
    if let Err(error) = run(cluster, setup).await {
        setup.history.violation(format!("a healthy cluster has failed around a maintenance: {error}"));
    }
}

async fn run(cluster: &Cluster, setup: &Setup) -> Result<()> {
    let Setup { history, silence, .. } = setup;
    let mut files = files(cluster, history).await?;
    files.extend(coded_file(cluster, setup).await?);
    files.retain(|(_, attr, _)| survives(attr) >= silence.datanodes.len());
    let mut nodes = retry!(cluster.status())?.datanodes;
    let is_silent = |address| machine_at(address).is_some_and(|id| silence.datanodes.contains(&id));
    nodes.retain(|info| info.liveness() == Liveness::Live);
    let nodes: Vec<u32> =
        nodes.iter().filter(|info| is_silent(&info.address)).map(|info| info.node).collect();
    set_state(cluster, &nodes, AdminState::Maintenance).await?;
    for &silent in &silence.datanodes {
        for other in silence.all.clone().filter(|other| *other != silent) {
            silence.net.cut(silent, other);
            silence.net.cut(other, silent);
        }
    }
    event!("datanodes {nodes:?} are silent for {} files", files.len());
    for (path, attr, content) in files {
        let file = cluster.open(&root(), attr);
        // Without a retry: the library's own have to suffice.
        let used = async { Ok((file.read_at(0, content.len()).await?, file.sync().await?)) };
        match used.await as Result<_> {
            Ok((read, _)) if read == content => {}
            Ok(_) => history.violation(format!("{path} has other bytes without datanodes {nodes:?}")),
            Err(error) => {
                history.violation(format!("{path} is unusable without datanodes {nodes:?}: {error}"))
            }
        }
    }
    silence.net.heal_all();
    set_state(cluster, &nodes, AdminState::Normal).await
}

async fn files(cluster: &Cluster, history: &History) -> Result<Vec<(String, Attr, Bytes)>> {
    let directories: Vec<String> = {
        let records = history.records();
        records.models.iter().filter(|(_, model)| model.created).map(|(id, _)| directory(*id)).collect()
    };
    let mut files = Vec::new();
    for directory in directories {
        for entry in retry!(cluster.list(&root(), at(&directory), Bytes::new(), 1000))?.entries {
            let path = format!("{directory}/{}", String::from_utf8_lossy(&entry.name));
            let attr = retry!(cluster.stat(&root(), at(&path), false))?;
            let content = retry!(cluster.open(&root(), attr).read_at(0, attr.size as usize))?;
            files.push((path, attr, content));
        }
    }
    Ok(files)
}

/// Writes a file with a parity for each silent datanode, if there are enough others, and gives it time to be coded.
async fn coded_file(cluster: &Cluster, setup: &Setup) -> Result<Option<(String, Attr, Bytes)>> {
    let parity = setup.silence.datanodes.len() as u32;
    let Some(coding) = Coding::new(2, parity).filter(|coding| coding.parts() <= setup.datanodes.len()) else {
        return Ok(None);
    };
    let (path, length) = ("coded".to_owned(), 2 * setup.chunk_size);
    let content: Bytes = (0..length).map(|at| (at % 251) as u8).collect();
    let request = CreateFile {
        at: Some(at(&path)),
        mode: 0o644,
        truncate: true,
        replication: parity + 1,
        coding: coding.number(),
        ..CreateFile::default()
    };
    // Another client, so that the reader does not know the chunks to be on disk, and so that they are sealed.
    let writer = Cluster::connect(config("coded", &setup.namenodes, setup.env.clone())).await?;
    let attr = retry!(writer.put_small(&root(), request.clone(), content.clone(), None, true))?;
    writer.close().await?;
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(COMPACT_AFTER_MS / 2)).await;
        let layout = retry!(cluster.layout(&root(), at(&path), false, 0, length))?;
        if layout.chunks.iter().all(|chunk| chunk.coding != 0) {
            event!("{path} is in a stripe of {coding}");
            break;
        }
    }
    Ok(Some((path, attr, content)))
}

async fn set_state(cluster: &Cluster, nodes: &[u32], state: AdminState) -> Result<()> {
    let maintenance_ms = if state == AdminState::Maintenance { MAINTENANCE_MS } else { 0 };
    for &node in nodes {
        let ask = control::SetDatanodeRequest {
            node,
            state: state.into(),
            maintenance_ms,
            force: true,
            ..Default::default()
        };
        retry!(cluster.set_datanode(ask.clone()))?;
    }
    Ok(())
}
