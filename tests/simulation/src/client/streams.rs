//! Files that are written to several chains at once and read ahead. With windows this small, a few KiB are a large file.

use bytes::Bytes;
use cairn_engine::{Cluster, Config, Result, fs};

use super::{Setup, at, config, directory, result_code, root};
use crate::event;
use crate::history::History;
use crate::invariants::streams::{self, RUN, byte};
use crate::random::Random;

/// Number of files of one start of the writer.
const FILES: u64 = 2;

/// Writes files and reads them back, on a connection of its own. One client does, in runs without logs that are published.
pub async fn run(setup: &Setup) {
    if setup.publishes || setup.incarnation.0 != 1 {
        return;
    }
    let (history, name) = (&*setup.history, format!("{}-streams", directory(setup.incarnation)));
    let mut random = Random::new(setup.seed, &name);
    for number in 0..FILES {
        tokio::time::sleep(random.millis(0, 3_000)).await;
        let config = config(&name, &setup.namenodes, setup.env.clone());
        let config = Config { window_bytes: 2 * RUN, read_ahead_bytes: 8 * RUN, ..config };
        if !history.stopping()
            && let Ok(cluster) = Cluster::connect(config).await
        {
            let written = write(&cluster, history, &format!("{name}-{number}"), &mut random).await;
            event!("stream {name}-{number}: {}", result_code(&written));
        }
    }
}

async fn write(cluster: &Cluster, history: &History, path: &str, random: &mut Random) -> Result<()> {
    // Four datanodes have two separate chains.
    let request = fs::CreateFile { at: Some(at(path)), mode: 0o644, replication: 2, ..Default::default() };
    let file = cluster.open(&root(), cluster.create(&root(), request).await?.attr.unwrap_or_default());
    history.records().streams.insert(path.to_owned(), 0);
    file.set_sequential();
    let length = random.between(8, 14) * RUN as u64;
    let written = async {
        for offset in (0..length).step_by(RUN) {
            file.write_at(offset, (offset..offset + RUN as u64).map(byte).collect::<Bytes>()).await?;
            // Sends the run, and commits what has arrived while later ones are on their way.
            let file = file.clone();
            tokio::spawn(async move { file.commit().await });
            tokio::time::sleep(random.millis(0, 1)).await;
        }
        file.sync().await
    };
    written.await.inspect_err(|error| file.abandon(error.clone()))?;
    history.records().streams.insert(path.to_owned(), length);
    streams::read(cluster, history, path, length).await
}
