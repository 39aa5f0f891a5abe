//! `cairn truncate`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::{ErrorCode, fs};
use cairn_transfer::pattern;
use clap::Args;

/// Arguments of `cairn truncate`.
#[derive(Args)]
pub struct Truncate {
    /// The new size, as 4096, 64M or 64MB (10^6 bytes each); +SIZE grows, -SIZE shrinks, <SIZE is the most, >SIZE the
    /// least, /SIZE rounds down to a multiple and %SIZE up
    #[arg(short, long, value_name = "SIZE", allow_hyphen_values = true)]
    size: String,
    /// Files to resize; missing ones are created
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Do not create missing files
    #[arg(short = 'c', long)]
    no_create: bool,
}

/// How a size changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Change {
    /// `+`, `-`, `<`, `>`, `/`, `%`, or `=` for a new size.
    operator: u8,
    bytes: u64,
}

impl Change {
    fn parse(text: &str) -> Result<Change, Usage> {
        let (operator, size) = match text.as_bytes().first() {
            Some(&operator) if b"+-<>/%".contains(&operator) => (operator, &text[1..]),
            _ => (b'=', text),
        };
        let bytes = output::parse_length(size)?;
        if matches!(operator, b'/' | b'%') && bytes == 0 {
            return Err(Usage(format!("{text}: sizes cannot be multiples of 0")));
        }
        Ok(Change { operator, bytes })
    }

    fn apply(self, old: u64) -> u64 {
        match self.operator {
            b'+' => old.saturating_add(self.bytes),
            b'-' => old.saturating_sub(self.bytes),
            b'<' => old.min(self.bytes),
            b'>' => old.max(self.bytes),
            b'/' => old - old % self.bytes,
            b'%' => old.checked_next_multiple_of(self.bytes).unwrap_or(old),
            _ => self.bytes,
        }
    }
}

/// Changes the sizes of files.
pub async fn run(client: Client, args: Truncate) -> Result<()> {
    let change = Change::parse(&args.size)?;

    let mut paths = Vec::new();
    for path in args.paths {
        // A name that matches nothing is that of a new file.
        paths.extend(pattern::names(&client, &path, false).await.unwrap_or_else(|_| vec![path]));
    }
    for path in &paths {
        client.report.ok(truncate(&client, path, args.no_create, change).await);
    }
    Ok(())
}

/// Changes the size of one file.
async fn truncate(
    client: &Client,
    path: &ClusterPath,
    no_create: bool,
    change: Change,
) -> Result<(), PathError> {
    let attr = match client.stat_file_if_exists(path).await? {
        Some(attr) if attr.is_dir() => return Err(path.fails(ErrorCode::IsDirectory)),
        Some(attr) => attr,
        None if no_create => return Ok(()),
        None => client.create(path, 0o666).await?,
    };
    let size = Some(change.apply(attr.size));
    client.files.set_attr(&attr, fs::SetAttr { size, ..Default::default() }).await.at(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_change_as_with_coreutils() {
        let changed = |text: &str| Change::parse(text).unwrap().apply(1_500);
        assert_eq!(
            [changed("10MB"), changed("1K"), changed("+1k"), changed("-2000")],
            [10_000_000, 1024, 2524, 0]
        );
        assert_eq!(
            [changed("<1000"), changed(">2000"), changed("/1000"), changed("%1000")],
            [1000, 2000, 1000, 2000]
        );
        assert!(Change::parse("/0").is_err() && Change::parse("+").is_err());
    }
}
