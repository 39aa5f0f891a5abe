//! A file that is fragmented, and then overwritten while the leader defragments it. No write may be undone.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, File, Result, fs};

use crate::client::{Setup, at, config, directory, root};
use crate::event;
use crate::random::Random;

/// Share of the runs in which the first client does this, in percent.
const RUNS_PERCENT: u64 = 20;
/// Size of the file, and the most that one overwrite has, in bytes.
const FILE_BYTES: u64 = 12_000;
const WRITE_BYTES: u64 = 100;
/// Number of overwrites that fragment it.
const FIRST_WRITES: usize = 8;
/// Time between later ones: less than a defragmentation takes.
const PAUSE: Duration = Duration::from_millis(300);

/// Ages files until the history says stop, if the seed has chosen this client. After a failure, it begins another.
pub async fn run(setup: &Setup) {
    if setup.incarnation.0 != 1 || !Random::new(setup.seed, "aging").chance(RUNS_PERCENT) {
        return;
    }
    for count in (0..).take_while(|_| !setup.history.stopping()) {
        let name = format!("aging-{}-{count}", directory(setup.incarnation));
        if let Err(error) = age(setup, &name).await {
            event!("{name} is abandoned: {:?}", error.code);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn age(setup: &Setup, name: &str) -> Result<()> {
    let connect = || Cluster::connect(config(name, &setup.namenodes, setup.env.clone()));
    let mut random = Random::new(setup.seed, name);
    let mut content = bytes(&mut random, FILE_BYTES);
    let first = connect().await?;
    let request = fs::CreateFile { at: Some(at(name)), mode: 0o644, ..Default::default() };
    first.put_small(&root(), request, content.clone().into(), None, false).await?;
    overwrite(&open(&first, name).await?, FIRST_WRITES, &mut content, &mut random).await?;
    // That seals the chunk.
    first.close().await?;
    let second = connect().await?;
    let file = open(&second, name).await?;
    while !setup.history.stopping() {
        overwrite(&file, 1, &mut content, &mut random).await?;
        tokio::time::sleep(PAUSE).await;
    }
    file.close().await?;
    second.close().await?;
    // A connection that has no layout of the file yet.
    let reader = connect().await?;
    let found = open(&reader, name).await?.read_at(0, content.len() + 1).await?;
    let may_have_lost = first.sessions_lost() + second.sessions_lost() > 0
        || setup.history.chains_at_risk.load(Ordering::Relaxed);
    if found != content && !may_have_lost {
        let at = content.iter().zip(&found).take_while(|(written, read)| written == read).count();
        setup.history.violation(format!("{name}: a write is undone at byte {at}"));
    }
    event!("{name} is read");
    reader.close().await
}

fn bytes(random: &mut Random, length: u64) -> Vec<u8> {
    (0..length).map(|_| random.any() as u8).collect()
}

async fn open(cluster: &Cluster, name: &str) -> Result<File> {
    Ok(cluster.open(&root(), cluster.stat(&root(), at(name), false).await?))
}

/// Overwrites random ranges of a file and of its expected content, and commits them.
async fn overwrite(file: &File, count: usize, content: &mut [u8], random: &mut Random) -> Result<()> {
    for _ in 0..count {
        let (offset, length) = (random.below(FILE_BYTES - WRITE_BYTES), random.between(1, WRITE_BYTES));
        let written = bytes(random, length);
        content[offset as usize..][..written.len()].copy_from_slice(&written);
        file.write_at(offset, Bytes::from(written)).await?;
    }
    file.flush().await.map(drop)
}
