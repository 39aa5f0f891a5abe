//! `cairn cluster rm`: says what will be deleted, asks, and deletes it.

use std::io::{self, IsTerminal};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit;
use cairn_cli::output;
use cairn_cli::prompt::confirm;
use clap::Args;

use super::local::LocalCluster;
use super::note;
use super::place::InDir;
use super::ready;
use super::show;
use super::spec::{ClusterSpec, Role};

/// Arguments of `cairn cluster rm`.
#[derive(Args)]
pub struct Remove {
    #[command(flatten)]
    place: InDir,
    /// Skip the confirmation, which appears only on a terminal
    #[arg(short, long)]
    yes: bool,
}

/// What a cluster holds.
#[derive(Debug, PartialEq, Eq)]
enum Content {
    /// Files and directories, and the bytes in the files.
    Files { names: u64, bytes: u64 },
    /// Bytes on the disks of a cluster that does not respond.
    Disk(u64),
}

impl std::fmt::Display for Content {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Content::Files { names: 0, .. } => f.write_str("no files"),
            Content::Files { names, bytes } => {
                write!(f, "{} with {}", output::entries(*names), output::size(*bytes))
            }
            Content::Disk(bytes) => {
                write!(f, "{} on disk (it does not run, so its files are not counted)", output::size(*bytes))
            }
        }
    }
}

/// Stops a cluster and deletes its data. Returns the exit code.
pub async fn remove(args: Remove) -> Result<u8> {
    let dir = args.place.existing()?.canonicalize()?;
    let layout = ClusterSpec::read(&dir)?;
    let what = format!("the cluster in {}: {}", dir.display(), content(&dir, &layout).await);
    if !args.yes && io::stdin().is_terminal() && !confirm(format!("Delete {what}?")).await? {
        note("nothing was deleted");
        return Ok(exit::FAILED);
    }
    let cluster = LocalCluster::open(&dir)?;
    cluster.down()?;
    cluster.delete()?;
    note(format_args!("deleted {what}"));
    Ok(0)
}

async fn content(dir: &Path, layout: &ClusterSpec) -> Content {
    let on_disk = || layout.of_role(Role::Datanode).map(|node| disk_usage(&dir.join(&node.name))).sum();
    files(dir, layout).await.unwrap_or_else(|| Content::Disk(on_disk()))
}

/// Asks a running cluster for its content.
async fn files(dir: &Path, layout: &ClusterSpec) -> Option<Content> {
    let usage = async {
        let client =
            Client::from_cluster(ready::connect(dir, layout, show::STATUS_TIMEOUT).await.ok()?, "cluster");
        let tree = client.usage("/").await.ok();
        client.close(false).await;
        tree
    };
    let tree = tokio::time::timeout(show::STATUS_TIMEOUT, usage).await.ok()??;
    Some(Content::Files { names: tree.names, bytes: tree.bytes })
}

/// Returns the space that the files below a directory take.
fn disk_usage(dir: &Path) -> u64 {
    cairn_transfer::local::files(dir).map(|(_, it)| it.blocks() * 512).sum()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_question_names_what_is_lost() {
        assert_eq!(Content::Files { names: 0, bytes: 0 }.to_string(), "no files");
        let files = Content::Files { names: 3, bytes: 1536 };
        assert_eq!(files.to_string(), "3 files and directories with 1.5 KiB");
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("below")).unwrap();
        fs::write(dir.path().join("below/chunk"), [1; 10_000]).unwrap();
        assert!(disk_usage(dir.path()) >= 10_000);
    }
}
