//! `cairn mkdir`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::ErrorCode;
use cairn_transfer::pattern;
use clap::Args;

use crate::mode::ModeChange;

/// Arguments of `cairn mkdir`.
#[derive(Args)]
pub struct Mkdir {
    /// Directories to create
    #[arg(value_name = "DIR", required = true)]
    paths: Vec<ClusterPath>,
    /// Create missing parents, and accept existing directories
    #[arg(short, long)]
    parents: bool,
    /// Permissions, as for chmod; missing parents get the usual ones
    #[arg(short, long, value_name = "MODE", value_parser = ModeChange::parse)]
    mode: Option<ModeChange>,
}

/// Creates directories.
pub async fn run(client: Client, args: Mkdir) -> Result<()> {
    let mode = args.mode.map(|change| change.apply(0o777, true, client.files.umask()));
    for path in &pattern::expand_existing(&client, args.paths).await {
        client.report.ok(make(&client, path, mode, args.parents).await);
    }
    Ok(())
}

/// Creates a directory. Neither does the umask apply to a requested `mode`, nor that to missing parents.
async fn make(
    client: &Client,
    path: &ClusterPath,
    mode: Option<u32>,
    parents: bool,
) -> Result<(), PathError> {
    let (mut files, parent) = (client.files.clone(), path.parent());
    if mode.is_some() {
        if parents && !parent.is_root() {
            files.create_dir_all(&parent).await.at(&parent)?;
        }
        files = files.with_umask(0);
    }
    match files.mkdir(path, mode.unwrap_or(0o777), parents).await {
        Err(error) if error.code == ErrorCode::NotFound && !parents => {
            Err(path.fails(error.code.because("its parent is missing: use -p")))
        }
        made => made.map(drop).at(path),
    }
}
