//! `cairn tail`.

use std::future::ready;
use std::num::ParseIntError;
use std::time::Duration;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Metadata;
use cairn_transfer::pattern;
use clap::Args;
use futures::TryStreamExt;
use tokio::io::{AsyncWriteExt, Stdout};

use super::cat;

/// Number of bytes per read while searching backwards for line ends.
const STEP: u64 = 256 << 10;

/// Arguments of `cairn tail`.
#[derive(Args)]
pub struct Tail {
    /// Files to print
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// The last N lines; +N: from line N on
    #[arg(short = 'n', long, value_name = "N", default_value = "10", value_parser = lines)]
    lines: Reach,
    /// The last SIZE bytes, not lines; +SIZE: from that byte on, the first being 1
    #[arg(short = 'c', long, value_name = "SIZE", value_parser = bytes)]
    bytes: Option<Reach>,
    /// Keep printing data that is appended to the last PATH
    #[arg(short, long)]
    follow: bool,
}

/// Where the output begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// This many before the end.
    Last(u64),
    /// At this one, counted from one.
    From(u64),
}

fn lines(text: &str) -> Result<Reach, ParseIntError> {
    match text.strip_prefix('+') {
        Some(number) => number.parse().map(Reach::From),
        None => text.parse().map(Reach::Last),
    }
}

fn bytes(text: &str) -> Result<Reach, Usage> {
    match text.strip_prefix('+') {
        Some(number) => output::parse_length(number).map(Reach::From),
        None => output::parse_length(text).map(Reach::Last),
    }
}

/// Prints the ends of files.
pub async fn run(client: Client, args: Tail) -> Result<()> {
    let paths = pattern::expand(&client, args.paths, false).await;
    let mut out = tokio::io::stdout();
    let mut last = None;
    for (number, path) in paths.iter().enumerate() {
        let Some(attr) = client.report.ok(client.readable(path).await) else { continue };
        out.write_all(cat::title(&paths, number).as_bytes()).await?;
        let start = match (args.bytes, args.lines) {
            (Some(Reach::Last(bytes)), _) => attr.size.saturating_sub(bytes),
            (Some(Reach::From(byte)), _) => byte.saturating_sub(1).min(attr.size),
            (None, Reach::Last(lines)) => start_of_lines(&client, path, &attr, lines).await?,
            (None, Reach::From(line)) => {
                let skipped =
                    cat::first_lines(client.read(path, &attr, 0..attr.size), line.saturating_sub(1));
                skipped.try_fold(0, |sum, piece| ready(Ok(sum + piece.len() as u64))).await?
            }
        };
        cat::copy(&client, client.read(path, &attr, start..attr.size), &mut out).await?;
        last = Some((path, attr));
    }
    out.flush().await?;
    match last {
        Some((path, attr)) if args.follow => follow(&client, path, attr, &mut out).await,
        _ => Ok(()),
    }
}

/// Prints appended data until it is interrupted.
async fn follow(client: &Client, path: &ClusterPath, mut attr: Metadata, out: &mut Stdout) -> Result<()> {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if output::is_reader_gone() {
            return Err(std::io::Error::from(std::io::ErrorKind::BrokenPipe).into());
        }
        let fresh = client.stat(path, true).await?;
        let mut from = attr.size;
        if fresh.number != attr.number || fresh.size < attr.size {
            client.report.note(format!("{path}: file replaced or truncated"));
            from = 0;
        }
        if fresh.size > from {
            cat::copy(client, client.read(path, &fresh, from..fresh.size), out).await?;
            out.flush().await?;
        }
        attr = fresh;
    }
}

/// Returns the offset at which the last `lines` lines begin.
async fn start_of_lines(client: &Client, path: &ClusterPath, attr: &Metadata, lines: u64) -> Result<u64> {
    let mut wanted = lines;
    let mut end = attr.size;
    while end > 0 && wanted > 0 {
        let start = end.saturating_sub(STEP);
        let block = client.read(path, attr, start..end).try_collect::<Vec<_>>().await?.concat();
        match last_lines(&block, end == attr.size, wanted) {
            Ok(position) => return Ok(start + position as u64),
            Err(found) => wanted -= found,
        }
        end = start;
    }
    Ok(if lines == 0 { attr.size } else { 0 })
}

/// Returns the position at which the last `wanted` lines of `block` begin, or the number of its line ends.
fn last_lines(block: &[u8], at_end: bool, wanted: u64) -> Result<usize, u64> {
    // The end of the last line does not begin another.
    cat::after_nth(block.iter().enumerate().rev().skip(at_end.into()), wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plus_counts_from_the_beginning() {
        assert_eq!(lines("+2"), Ok(Reach::From(2)));
        assert_eq!(lines("2"), Ok(Reach::Last(2)));
        assert!(lines("+").is_err());
        assert_eq!(bytes("+1K").unwrap(), Reach::From(1024));
        assert_eq!(cat::after_lines(b"a\nb\nc", 1), Ok(2));
        assert_eq!(cat::after_lines(b"a\nb\nc", 3), Err(2));
    }

    #[test]
    fn lines_are_counted_from_the_end() {
        assert_eq!(last_lines(b"a\nb\nc\n", true, 1), Ok(4));
        assert_eq!(last_lines(b"a\nb\nc", true, 1), Ok(4));
        assert_eq!(last_lines(b"a\nb\nc\n", true, 3), Err(2));
        assert_eq!(last_lines(b"a\nb\n", false, 1), Ok(4));
        assert_eq!(last_lines(b"a\nb\n", false, 2), Ok(2));
    }
}
