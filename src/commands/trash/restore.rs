//! `cairn trash restore`: puts items back, and fails if anything is missing.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::fs::{Gap, GapCause, Removal, RestoreFromTrash, RestoreRemoved};
use cairn_engine::{Error, ErrorCode};
use cairn_proto::trash::{self, OPT_OUT_XATTR};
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
    for item in found {
        let to = match &args.to {
            Some(to) if into => Some(to.below(item.path.name().unwrap_or(b""))),
            to => to.clone(),
        };
        let aim = to.clone().unwrap_or_else(|| item.path.clone());
        let restored = match &item.stored {
            Stored::Moved { number, .. } => {
                let request =
                    RestoreFromTrash { item: *number, to: to.map(|to| to.node()), parents: args.parents };
                restore_moved(&client, request).await
            }
            Stored::Removed(removal) => {
                if !args.merge {
                    let Some(found) = client.report.ok(client.stat_if_exists(&aim, false).await) else {
                        continue;
                    };
                    if found.is_some_and(|found| found.is_dir()) {
                        refuse_merge(&client, removal, &aim).await?;
                        continue;
                    }
                }

                let names = Some(selection(removal));
                let to = to.map(|to| to.as_bytes().to_vec()).unwrap_or_default();
                let request = RestoreRemoved { names, to: to.into(), parents: args.parents };
                let restored = restore_removed(&client, request, &aim).await;
                if restored.is_ok() && item.is_directory {
                    note_other_removals(&client, removal).await?;
                }
                restored
            }
        };
        if let Err(error) = restored {
            client.report.failed(refusal(&aim, error, args.parents));
        }
    }
    Ok(())
}

/// Lists what would come back into a directory that may be in use. Programs remove files on purpose, too, and an old
/// journal beside a database damages it. Only the user knows which removal was the mistake.
async fn refuse_merge(client: &Client, wanted: &Removal, aim: &ClusterPath) -> Result<()> {
    let mut parts = client.cluster().list_removed(client.cred(), &wanted.path).await.at(aim)?;
    parts.retain(|part| {
        (wanted.first..=wanted.last).contains(&part.last)
            && wanted.remover.is_none_or(|own| own == part.remover())
    });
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

/// Reports what was removed below a restored path before: several commands may have removed one tree. Programs remove young
/// files all the time.
async fn note_other_removals(client: &Client, restored: &Removal) -> Result<()> {
    let path = ClusterPath::new(&restored.path);
    let parts = client.cluster().list_removed(client.cred(), &restored.path).await.at(&path)?;
    let is_other = |part: &Removal| part.last < restored.first || part.remover() != restored.remover();
    if parts
        .iter()
        .any(|part| part.first < restored.last && is_other(part) && part.files > 0 && !part.is_young)
    {
        client.report.note(format!(
            "{path}: what was removed there earlier, or by another process, stays in the trash; see `cairn trash ls`"
        ));
    }
    Ok(())
}

async fn restore_moved(client: &Client, request: RestoreFromTrash) -> Result<(), Error> {
    let restored = client.cluster().restore(client.cred(), request).await?;
    let path = ClusterPath::new(&restored.path);
    if restored.is_kept {
        client.report.failed(format!(
            "{path}: incomplete: all but other users' protected files had expired; look for the rest in a snapshot"
        ));
    } else {
        client.report.note(format!("{path} is back"));
    }
    Ok(())
}

/// Describes a directory that has come back without some entries.
fn describe_gap(gap: &Gap) -> String {
    let cause = match gap.cause() {
        GapCause::Exempt => format!("it has the attribute {OPT_OUT_XATTR}"),
        GapCause::Permission => "you lack the permission; have root restore the rest with --merge".into(),
        GapCause::Expired => "expired".into(),
        GapCause::Purged | GapCause::Unspecified => {
            "purged early, by the cluster (see `cairn events`) or by `cairn trash empty`".into()
        }
    };
    format!(
        "{}: incomplete, {} missing: {cause}",
        ClusterPath::new(&gap.path),
        output::entries(gap.entries.unsigned_abs())
    )
}

async fn restore_removed(client: &Client, request: RestoreRemoved, aim: &ClusterPath) -> Result<(), Error> {
    let parents = request.parents;
    let done = client.cluster().restore_removed(client.cred(), request).await?;
    let staying = done.kept.len() as u64;
    for entry in done.kept.into_iter().take(MAX_REPORTED) {
        let error = Error::from(entry.error.unwrap_or_default());
        client.report.failed(refusal(&ClusterPath::new(&entry.path), error, parents));
    }

    done.gaps.iter().for_each(|gap| client.report.failed(describe_gap(gap)));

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
