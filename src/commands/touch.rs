//! `cairn touch`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_cli::times::parse_time_ns;
use cairn_engine::fs;
use cairn_transfer::pattern;
use clap::Args;

/// Arguments of `cairn touch`.
#[derive(Args)]
pub struct Touch {
    /// Files to create or update
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Do not create missing files
    #[arg(short = 'c', long)]
    no_create: bool,
    /// This time instead of now: 2026-03-31, "2026-03-31 14:56:20" or @SECONDS since 1970
    #[arg(short, long, value_name = "TIME", value_parser = parse_time_ns, allow_hyphen_values = true)]
    date: Option<i64>,
}

/// Creates empty files; existing files get the current time.
pub async fn run(client: Client, args: Touch) -> Result<()> {
    for path in &pattern::expand_existing(&client, args.paths.clone()).await {
        if let Err(error) = touch(&client, path, &args).await {
            client.report.failed(client.explained(error, true).await);
        }
    }
    Ok(())
}

async fn touch(client: &Client, path: &ClusterPath, args: &Touch) -> Result<(), PathError> {
    let (atime_ns, mtime_ns, now) = (args.date, args.date, args.date.is_none());
    let attr = match client.stat_file_if_exists(path).await? {
        Some(attr) => attr,
        None if args.no_create => return Ok(()),
        None if now => return client.create(path, 0o666).await.map(drop),
        None => client.create(path, 0o666).await?,
    };
    let change = fs::SetAttr { atime_now: now, mtime_now: now, atime_ns, mtime_ns, ..Default::default() };
    client.files.set_attr(&attr, change).await.at(path)
}
