//! `cairn cat` and `cairn head`.

use anyhow::Result;
use cairn_cli::client::{Client, Pieces, WHOLE};
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_transfer::pattern;
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Arguments of `cairn cat`.
#[derive(Args)]
pub struct Cat {
    /// Files to print
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Number all lines
    #[arg(short, long)]
    number: bool,
}

/// Arguments of `cairn head`.
#[derive(Args)]
pub struct Head {
    /// Files to print
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Number of lines to print
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    lines: u64,
    /// Number of bytes to print, instead of lines
    #[arg(short = 'c', long, value_name = "SIZE", value_parser = output::parse_length)]
    bytes: Option<u64>,
}

/// Prints files.
pub async fn run(client: Client, args: Cat) -> Result<()> {
    let paths = pattern::expand(&client, args.paths, false).await;
    if args.number { print_numbered(&client, &paths).await } else { print(&client, &paths).await }
}

/// Prints files to stdout, one after the other.
pub async fn print(client: &Client, paths: &[ClusterPath]) -> Result<()> {
    let mut out = tokio::io::stdout();
    for path in paths {
        let Some(attr) = client.report.ok(client.readable(path).await) else { continue };
        copy(client, client.read(path, &attr, WHOLE), &mut out).await?;
    }
    Ok(out.flush().await?)
}

/// Prints files with the numbers of their lines, which go on from file to file.
async fn print_numbered(client: &Client, paths: &[ClusterPath]) -> Result<()> {
    let mut out = tokio::io::BufWriter::new(tokio::io::stdout());
    let (mut line, mut at_start) = (0_u64, true);
    for path in paths {
        let Some(attr) = client.report.ok(client.readable(path).await) else { continue };
        let mut pieces = client.read(path, &attr, WHOLE);
        while let Ok(Some(piece)) = pieces.try_next().await.map_err(|error| client.report.failed_at(error)) {
            for part in piece.split_inclusive(|&byte| byte == b'\n') {
                if at_start {
                    line += 1;
                    out.write_all(format!("{line:>6}\t").as_bytes()).await?;
                }
                out.write_all(part).await?;
                at_start = part.ends_with(b"\n");
            }
        }
    }
    Ok(out.flush().await?)
}

/// Copies pieces to `out`. A failure of the cluster is reported; a failure of `out` ends the command.
pub async fn copy(client: &Client, mut pieces: Pieces, out: &mut (impl AsyncWrite + Unpin)) -> Result<()> {
    while let Ok(Some(piece)) = pieces.try_next().await.map_err(|error| client.report.failed_at(error)) {
        out.write_all(&piece).await?;
    }
    Ok(())
}

/// Returns the line before the file `number`, if there are several.
pub fn title(paths: &[ClusterPath], number: usize) -> String {
    let gap = if number > 0 { "\n" } else { "" };
    if paths.len() > 1 { format!("{gap}==> {} <==\n", output::path(&paths[number])) } else { String::new() }
}

/// Prints the beginnings of files.
pub async fn run_head(client: Client, args: Head) -> Result<()> {
    let paths = pattern::expand(&client, args.paths, false).await;
    let mut out = tokio::io::stdout();
    for (number, path) in paths.iter().enumerate() {
        let Some(attr) = client.report.ok(client.readable(path).await) else { continue };
        out.write_all(title(&paths, number).as_bytes()).await?;
        let pieces = client.read(path, &attr, 0..args.bytes.unwrap_or(WHOLE.end));
        copy(&client, if args.bytes.is_some() { pieces } else { first_lines(pieces, args.lines) }, &mut out)
            .await?;
    }
    Ok(out.flush().await?)
}

/// Ends a stream after so many lines.
pub fn first_lines(pieces: Pieces, lines: u64) -> Pieces {
    let next = |(mut pieces, left): (Pieces, u64)| async move {
        let piece = if left > 0 { pieces.try_next().await? } else { None };
        Ok(piece.map(|piece| match after_lines(&piece, left) {
            Ok(end) => (piece.slice(..end), (pieces, 0)),
            Err(found) => (piece, (pieces, left - found)),
        }))
    };
    stream::try_unfold((pieces, lines), next).boxed()
}

/// Returns the position in `block` after `wanted` line ends, or the number of line ends if there are fewer.
pub fn after_lines(block: &[u8], wanted: u64) -> Result<usize, u64> {
    after_nth(block.iter().enumerate(), wanted)
}

/// As [`after_lines`], among bytes with their positions, in any order.
pub fn after_nth<'a>(bytes: impl Iterator<Item = (usize, &'a u8)>, wanted: u64) -> Result<usize, u64> {
    let mut found = 0;
    for (position, _) in bytes.filter(|&(_, &byte)| byte == b'\n') {
        found += 1;
        if found == wanted {
            return Ok(position + 1);
        }
    }
    Err(found)
}
