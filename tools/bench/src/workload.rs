//! What the benchmarks have in common: the place where they work, the files that they create, and their tasks.

use anyhow::{Context, Result};
use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_engine::fs;
use clap::Args;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// Where a benchmark works, and how it shows what it saw.
#[derive(Args)]
pub struct Place {
    /// Parent of the benchmark's temporary directory
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub dir: ClusterPath,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// Returns the request to create an empty file, which must not exist yet.
pub fn new_file(client: &Client, at: impl Into<Location>) -> cairn_engine::Result<fs::CreateFile> {
    Ok(fs::CreateFile { exclusive: true, ..client.files.new_file(&at.into(), 0o644)? })
}

/// Returns incompressible bytes, the same at every call.
pub fn noise(length: usize) -> Bytes {
    let mut content = vec![0; length];
    SmallRng::seed_from_u64(7).fill_bytes(&mut content);
    content.into()
}

/// Waits until all tasks have ended; returns the first error, if any.
pub async fn all<T: Send + 'static>(tasks: Vec<tokio::task::JoinHandle<Result<T>>>) -> Result<Vec<T>> {
    let mut results = Vec::new();
    for task in tasks {
        results.push(task.await.context("a task of the benchmark ended").flatten());
    }
    // Only after all tasks have ended: a running one would create files while the directory is removed.
    results.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use anyhow::anyhow;

    use super::*;

    #[tokio::test]
    async fn a_failure_is_told_when_all_have_ended() {
        let ended = Arc::new(AtomicBool::new(false));
        let slow = ended.clone();
        let tasks: Vec<tokio::task::JoinHandle<Result<()>>> = vec![
            tokio::spawn(async { Err(anyhow!("no")) }),
            tokio::spawn(async move {
                tokio::task::yield_now().await;
                slow.store(true, Ordering::Relaxed);
                Ok(())
            }),
        ];
        assert!(all(tasks).await.is_err() && ended.load(Ordering::Relaxed));
    }
}
