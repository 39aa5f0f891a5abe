//! Benchmark of one large file, written and read sequentially.

use std::pin::pin;
use std::time::Instant;

use anyhow::{Result, anyhow, ensure};
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use clap::Args;
use futures::StreamExt;

use super::figures::{Line, Times};
use super::workload::{Place, new_file, noise};

/// Size of one write in bytes.
const PIECE: usize = 1 << 20;

/// Arguments of `cairn bench data`.
#[derive(Args)]
pub struct Data {
    /// Bytes to write and read
    #[arg(long, value_name = "SIZE", default_value = "1G", value_parser = output::parse_size)]
    size: u64,
    #[command(flatten)]
    pub place: Place,
}

/// Writes, syncs and reads back; the bytes read are compared with those written.
pub async fn run(client: &Client, dir: &ClusterPath, args: &Data) -> Result<Vec<Line>> {
    let path = dir.join(b"file");
    let failed = |error: cairn_engine::Error| anyhow!("{path}: {error}");
    let cred = client.cred();
    let request = new_file(client, &path)?;
    let created = client.cluster().create(cred, request).await.map_err(failed)?;
    let file = client.cluster().open(cred, created.attr.unwrap_or_default());
    let content = noise(PIECE);
    let line = |what, began: Instant, times, bytes| Line {
        what,
        clients: 1,
        elapsed: began.elapsed(),
        times: Times::joined([times]),
        each: 1.0,
        bytes: Some(bytes),
    };
    let (began, mut times, mut at) = (Instant::now(), Times::default(), 0);
    while at < args.size {
        let piece = content.slice(..PIECE.min((args.size - at) as usize));
        let length = piece.len() as u64;
        times.measure(file.write_at(at, piece)).await.map_err(failed)?;
        at += length;
    }
    file.flush().await.map_err(failed)?;
    let written = line("write", began, times, args.size);
    let mut sync = Times::default();
    sync.measure(file.sync()).await.map_err(failed)?;
    let synced = line("write and sync", began, sync, args.size);
    let (began, mut times, mut at) = (Instant::now(), Times::default(), 0);
    let mut pieces = pin!(client.cluster().read_stream(&file.attr(), 0, args.size));
    while let Some(piece) = times.measure(pieces.next()).await {
        let piece = piece.map_err(failed)?;
        ensure!(same(&piece, &content, at), "{path}: read other bytes than were written");
        at += piece.len() as u64;
    }
    ensure!(at == args.size, "{path}: {at} of {} bytes came back", args.size);
    Ok(vec![written, synced, line("read", began, times, args.size)])
}

/// Whether `piece`, read at offset `at`, matches `content`, which repeats every [`PIECE`] bytes.
fn same(piece: &[u8], content: &[u8], at: u64) -> bool {
    let start = (at % PIECE as u64) as usize;
    let first = piece.len().min(PIECE - start);
    piece[..first] == content[start..start + first]
        && piece[first..].chunks(PIECE).all(|part| part == &content[..part.len()])
}
