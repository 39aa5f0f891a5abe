//! Reads every file back and compares digests.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use tokio::task::JoinSet;

use super::demo_cluster::target;
use super::source::{Sample, Source};
use crate::console::Console;

/// Number of files read concurrently.
const IN_FLIGHT: usize = 8;

/// Result of a verification.
#[derive(Debug, Default, Clone)]
pub struct Verified {
    /// Number of files with the expected content.
    pub good: u64,
    /// The other files, with the reason.
    pub bad: Vec<String>,
    /// Bytes read.
    pub bytes: u64,
    /// Duration of the verification.
    pub took: Duration,
}

/// Verifies through the mount if there is one, else through the client.
pub async fn verify(
    client: &Client,
    source: &Arc<Source>,
    mount: Option<&Path>,
    console: &mut Console,
) -> Result<Verified> {
    let began = Instant::now();

    let mut verified = Verified::default();
    let mut running: JoinSet<Result<u64, String>> = JoinSet::new();
    let mut files = source.files.iter();
    loop {
        while running.len() < IN_FLIGHT
            && let Some(sample) = files.next()
        {
            let (client, sample) = (client.clone(), sample.clone());
            match mount.map(|mount| mount.join("tree").join(&sample.path)) {
                Some(path) => running.spawn_blocking(move || through_mount(path, &sample)),
                None => running.spawn(async move { through_client(&client, &sample).await }),
            };
        }
        match running.join_next().await {
            Some(Ok(Ok(bytes))) => {
                verified.good += 1;
                verified.bytes += bytes;
            }
            Some(Ok(Err(why))) => verified.bad.push(why),
            Some(Err(error)) => verified.bad.push(format!("internal error: {error}")),
            None => break,
        }
        let done = verified.good + verified.bad.len() as u64;
        console.progress(&format!(
            "verifying: {done} of {} files, {}",
            source.files.len(),
            output::size(verified.bytes)
        ));
    }
    verified.took = began.elapsed();
    Ok(verified)
}

fn through_mount(path: PathBuf, sample: &Sample) -> Result<u64, String> {
    let (size, digest) = hash_uncached(&path).at(&path).map_err(|error| error.to_string())?;
    compare(sample, size, digest)
}

/// Hashes a file without its cached pages, because the content in the cluster is to be verified.
fn hash_uncached(path: &Path) -> io::Result<(u64, blake3::Hash)> {
    let file = File::open(path)?;
    let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
    let mut hasher = blake3::Hasher::new();
    io::copy(&mut io::BufReader::with_capacity(1 << 20, file), &mut hasher)?;
    Ok((hasher.count(), hasher.finalize()))
}

async fn through_client(client: &Client, sample: &Sample) -> Result<u64, String> {
    let path = target(&sample.path);
    let attr = client.stat(&path, false).await.map_err(|error| error.to_string())?;
    let hash = client.digest(&path, &attr).await.map_err(|error| error.to_string())?;

    compare(sample, attr.size, hash)
}

fn compare(sample: &Sample, size: u64, digest: blake3::Hash) -> Result<u64, String> {
    if digest == sample.digest {
        Ok(size)
    } else {
        let path = sample.path.display();
        Err(format!("{path}: {size} bytes with another digest; {} bytes were stored", sample.size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_is_found_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, b"stone").unwrap();
        let sample = Sample { path: "f".into(), size: 5, digest: blake3::hash(b"stone") };

        assert_eq!(through_mount(path.clone(), &sample), Ok(5));
        std::fs::write(&path, b"store").unwrap();
        assert!(through_mount(path.clone(), &sample).unwrap_err().contains("another digest"));
        std::fs::remove_file(&path).unwrap();
        assert!(through_mount(path, &sample).unwrap_err().contains("no such file"));
    }
}
