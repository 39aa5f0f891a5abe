//! `cairn chmod`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Metadata;
use cairn_engine::filesystem::Location;
use cairn_transfer::pattern;
use cairn_transfer::tree::Walk;
use clap::Args;

use crate::mode::ModeChange;

/// Arguments of `cairn chmod`.
#[derive(Args)]
pub struct Chmod {
    /// 644, or u+x,go-w
    #[arg(value_name = "MODE", allow_hyphen_values = true)]
    mode: String,
    /// Paths to change
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
}

/// Changes permissions.
pub async fn run(client: Client, args: Chmod) -> Result<()> {
    let (change, files) = (ModeChange::parse(&args.mode)?, &client.files);
    let walk = Walk::unreserved(&client, pattern::expand(&client, args.paths, false).await, args.recursive);
    let mode = |attr: &Metadata| change.apply(attr.mode, attr.is_dir(), files.umask());
    super::for_each(&client, walk, |_, attr| files.set_permissions(Location::from(&attr), mode(&attr))).await;
    Ok(())
}
