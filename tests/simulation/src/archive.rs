//! Files that nobody touches after a backup of the metadata, and the checks after that backup is restored.
//!
//! Most of their neighbours are removed just before the backup, so that compaction moves them after it. Some are coded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, ErrorCode, Result, fs};
use cairn_host::Env;

use crate::check::{self, Setup};
use crate::client::{CODING, at, config, root};
use crate::event;
use crate::history::History;
use crate::invariants::{durability, garbage, retry, tails};
use crate::nodes::namenode::GRACE_MS;
use crate::random::Random;

/// Number of files in each of the two directories, and the interval of those that stay.
const FILES: u64 = 16;
const KEPT_EVERY: u64 = 4;
/// Size of a file, in bytes.
const FILE_BYTES: u64 = 4_000;

/// A backup of the metadata, and files that it has.
#[derive(Debug, Clone)]
pub struct Archive {
    /// The backup.
    pub backup: Vec<u8>,
    files: BTreeMap<String, Bytes>,
}

/// Writes the files and takes the backup, under the faults or else after them, and records both in the history.
pub async fn make(seed: u64, namenodes: Vec<String>, env: Env, history: Arc<History>) {
    let mut random = Random::new(seed, "archive");
    tokio::time::sleep(random.millis(0, 4_000)).await;
    for attempt in 0.. {
        let made = async {
            let cluster = Cluster::connect(config("archive", &namenodes, env.clone())).await?;
            crate::check::give_up_lost_replicas(&cluster, &history).await;
            write(&cluster, &format!("archive{attempt}"), &mut random).await
        };
        match made.await {
            Ok(archive) => return history.records().archive = Some(archive),
            Err(error) => event!("no archive yet: {:?}", error.code),
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

async fn write(cluster: &Cluster, top: &str, random: &mut Random) -> Result<Archive> {
    let (mut files, mut removed) = (BTreeMap::new(), Vec::new());
    for (directory, replication, coding) in [("replicated", 3, 0), ("coded", 2, CODING)] {
        let directory = format!("{top}/{directory}");
        let request =
            fs::Mkdir { at: Some(at(&directory)), mode: 0o755, parents: true, ..Default::default() };
        cluster.mkdir(&root(), request).await?;
        cluster.set_policy(&root(), at(&directory), replication, coding).await?;
        let mut puts = Vec::new();
        for number in 0..FILES {
            let path = format!("{directory}/{number}");
            let content: Bytes = (0..FILE_BYTES / 8).flat_map(|_| random.any().to_le_bytes()).collect();
            let request = fs::CreateFile { at: Some(at(&path)), mode: 0o644, ..Default::default() };
            puts.push((request, content.clone()));
            if coding != 0 || number.is_multiple_of(KEPT_EVERY) {
                files.insert(path, content);
            } else {
                removed.push(at(&path));
            }
        }
        let cred = root();
        let puts = puts.into_iter().map(|(ask, content)| cluster.put_small(&cred, ask, content, None, true));
        futures::future::try_join_all(puts).await?;
    }
    let cred = root();
    futures::future::try_join_all(removed.into_iter().map(|name| cluster.unlink(&cred, name))).await?;
    let mut backup = Vec::new();
    cluster.snapshot_metadata(&mut backup).await?;
    event!("backup of {} bytes", backup.len());
    Ok(Archive { backup, files })
}

/// Checks a cluster with a new group of namenodes. `is_complete`: the group has begun with all changes of the old one.
pub async fn check(setup: Setup, is_complete: bool) {
    // The state that a group begins with is held like a backup.
    let setup = Setup { holds_garbage: true, ..setup };
    let replicas = |setup: &Setup| -> BTreeSet<(u64, String)> {
        let all = garbage::replicas_on(&setup.datanodes).into_iter();
        all.flat_map(|(chunk, addresses)| addresses.into_iter().map(move |at| (chunk, at.to_owned())))
            .collect()
    };
    let before = replicas(&setup);
    let Some(cluster) = check::connect(&setup).await else { return };
    let history = &setup.history;
    tokio::time::sleep(Duration::from_millis(3 * GRACE_MS)).await;
    if let Some((chunk, address)) = before.difference(&replicas(&setup)).next() {
        return history
            .violation(format!("chunk {chunk} was deleted on {address} before the restore was accepted"));
    }
    verify(&cluster, history).await;
    if let Err(error) = retry!(accept(&cluster)) {
        return history.violation(format!("the restore cannot be accepted: {error}"));
    }
    check::await_healing(&cluster, &setup).await;
    verify(&cluster, history).await;
    if is_complete {
        durability::check(&cluster, history).await;
        tails::check(&cluster, history).await;
    }
}

async fn accept(cluster: &Cluster) -> Result<()> {
    let restore = cluster.status().await?.restore;
    let incarnation = restore.ok_or_else(|| ErrorCode::Invalid.because("status shows none"))?.incarnation;
    let request = fs::AcceptRestore { incarnation, uid: None };
    cluster.mutate(&root(), fs::mutation::Op::AcceptRestore(request)).await.map(drop)
}

async fn verify(cluster: &Cluster, history: &History) {
    let files = history.records().archive.as_ref().map(|archive| archive.files.clone());
    for (path, content) in files.unwrap_or_default() {
        let read = || async {
            let attr = cluster.stat(&root(), at(&path), false).await?;
            cluster.open(&root(), attr).read_at(0, content.len() + 1).await
        };
        match retry!(read()) {
            Ok(found) if found == content => {}
            Ok(_) => return history.violation(format!("{path} has other bytes after the restore")),
            Err(error) => return history.violation(format!("{path} is lost after the restore: {error}")),
        }
    }
}
