//! `cairn trash restore`: puts items back, and says what may be missing.

use std::ops::RangeInclusive;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::fs::{RestoreFromTrash, RestoreRemoved};
use cairn_engine::{Error, ErrorCode};
use cairn_proto::trash::{self, MIN_AGE_SETTING};
use clap::Args;

use super::item::{Stored, find, selection};

/// Maximum number of names of one item that are printed.
const MAX_REPORTED: usize = 20;

/// Arguments of `cairn trash restore`.
#[derive(Args)]
pub struct Restore {
    /// Numbers from `cairn trash ls`, or original paths; a path selects the last removal of it, or in it
    #[arg(value_name = "ITEM", required = true)]
    items: Vec<String>,
    /// Restore to this path, or into this directory [default: the original path]
    #[arg(long, value_name = "PATH")]
    to: Option<ClusterPath>,
    /// Recreate missing parent directories
    #[arg(short, long)]
    parents: bool,
    /// Restore removed names into a directory that exists; without this, they are only listed
    #[arg(long)]
    merge: bool,
}

/// Restores items.
pub async fn restore(client: Client, args: Restore) -> Result<()> {
    let found = find(&client, &args.items).await?;
    let into = match &args.to {
        Some(to) => client.is_directory(to).await?,
        None => false,
    };
    if args.to.is_some() && !into && found.len() > 1 {
        return Err(Usage("--to must be a directory when several items are restored".into()).into());
    }
    let has_removed_names = found.iter().any(|item| matches!(item.stored, Stored::Removed { .. }));
    for item in found {
        let to = match &args.to {
            Some(to) if into => Some(to.below(item.path.name().unwrap_or(b""))),
            to => to.clone(),
        };
        let aim = to.clone().unwrap_or_else(|| item.path.clone());
        let restored = match item.stored {
            Stored::Moved { number, .. } => {
                let request =
                    RestoreFromTrash { item: number, to: to.map(|to| to.node()), parents: args.parents };
                restore_moved(&client, request).await
            }
            Stored::Removed { first, last } => {
                if !args.merge {
                    let Some(found) = client.report.ok(client.stat_if_exists(&aim, false).await) else {
                        continue;
                    };
                    if found.is_some_and(|found| found.is_dir()) {
                        refuse_merge(&client, &item.path, first..=last, &aim).await?;
                        continue;
                    }
                }

                let names = Some(selection(&item.path, first, last));
                let to = to.map(|to| to.as_bytes().to_vec()).unwrap_or_default();
                let request = RestoreRemoved { names, to: to.into(), parents: args.parents };
                let restored = restore_removed(&client, request, &aim).await;
                if restored.is_ok() && item.is_directory {
                    note_earlier_removals(&client, &item.path, first).await?;
                }
                restored
            }
        };
        if let Err(error) = restored {
            client.report.failed(refusal(&aim, error, args.parents));
        }
    }
    if has_removed_names && client.report.failures() == 0 {
        note_young_files(&client).await;
    }
    Ok(())
}

/// Lists what would come back into a directory that may be in use. Programs remove files on purpose, too, and an old
/// journal beside a database damages it. Only the user knows which removal was the mistake.
async fn refuse_merge(
    client: &Client,
    path: &ClusterPath,
    numbers: RangeInclusive<u64>,
    aim: &ClusterPath,
) -> Result<()> {
    let mut parts = client.cluster().list_removed(client.cred(), path.as_bytes()).await.at(path)?;
    parts.retain(|part| numbers.contains(&part.last));
    let removals = trash::joined(parts);
    for removal in removals.iter().take(MAX_REPORTED) {
        let time = output::local_time(removal.last_ns, false);
        client.report.note(format!("removed at {time}: {}", ClusterPath::new(&removal.path)));
    }
    if removals.len() > MAX_REPORTED {
        client.report.note(format!("and {} more; see `cairn trash ls`", removals.len() - MAX_REPORTED));
    }

    client.report.failed(format!(
        "{aim}: not restored: the directory exists, and programs may have removed some of this on purpose; name what you \
         want by paths or a pattern, or give --merge for all, or --to"
    ));
    Ok(())
}

/// Reports names below a restored path that were removed before number `first`: a pause divides an `rm -r`.
async fn note_earlier_removals(client: &Client, path: &ClusterPath, first: u64) -> Result<()> {
    let parts = client.cluster().list_removed(client.cred(), path.as_bytes()).await.at(path)?;
    if parts.iter().any(|part| part.last < first && part.files > 0) {
        client
            .report
            .note(format!("{path}: what was removed there earlier stays in the trash; see `cairn trash ls`"));
    }
    Ok(())
}

/// Reports the files that a restored tree may lack.
async fn note_young_files(client: &Client) {
    let settings = client.cluster().settings().await.unwrap_or_default();
    let min_age = settings.iter().find(|setting| setting.name == MIN_AGE_SETTING && setting.value > 0);
    if let Some(min_age) = min_age {
        let age = output::span(min_age.value);
        client.report.note(format!("files that were less than {age} old at their removal were not kept"));
    }
}

async fn restore_moved(client: &Client, request: RestoreFromTrash) -> Result<(), Error> {
    let restored = client.cluster().restore(client.cred(), request).await?;
    let part =
        if restored.is_kept { " in part: all but other users' protected files had expired" } else { "" };
    client.report.note(format!("{} is back{part}", ClusterPath::new(&restored.path)));
    Ok(())
}

async fn restore_removed(client: &Client, request: RestoreRemoved, aim: &ClusterPath) -> Result<(), Error> {
    let parents = request.parents;
    let done = client.cluster().restore_removed(client.cred(), request).await?;
    let staying = done.kept.len() as u64;
    for entry in done.kept.into_iter().take(MAX_REPORTED) {
        let error = Error::from(entry.error.unwrap_or_default());
        client.report.failed(refusal(&ClusterPath::new(&entry.path), error, parents));
    }

    // Not "is back": the trash may not have had all of the tree.
    let restored = format!("{aim}: restored {}, {}", output::entries(done.names), output::size(done.bytes));
    match (done.names, staying) {
        (0, 0) => client.report.failed(format!("{aim}: not restored: it has left the trash meanwhile")),
        (_, 0) => client.report.note(restored),
        _ => client.report.note(format!("{restored}; the rest stays in the trash")),
    }
    Ok(())
}

/// Describes why a path was not restored, with the option that helps.
fn refusal(path: &ClusterPath, error: Error, parents: bool) -> String {
    let way_out = match error.code {
        _ if error.detail.ends_with(" --to") => "",
        ErrorCode::Exists => " (name another place with --to)",
        ErrorCode::NotFound if !parents => {
            " (its directory is gone: recreate it with -p, or restore it elsewhere with --to)"
        }
        _ => "",
    };
    format!("{}{way_out}", path.fails(error))
}
