//! `cairn trash restore`: puts items back, and fails if anything is missing.

use std::collections::BTreeSet;
use std::slice;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_engine::fs::{EventKind, Gap, GapCause, Removal, RemovedStep, RestoreFromTrash, RestoreRemoved};
use cairn_engine::{Error, ErrorCode};
use cairn_proto::trash::{self, OPT_OUT_XATTR};
use clap::Args;

use super::item::{Item, Stored, find, selection};
use super::{MAX_REPORTED, lost_data};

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
    /// Of a directory or a pattern, also restore the new files that other processes have removed, such as journals
    #[arg(long)]
    include_new: bool,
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

    let (doubtful, found): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|item| item.is_doubtful && !args.include_new);
    for item in found {
        let to = match &args.to {
            Some(to) if into => Some(to.below(item.path.name().unwrap_or(b""))),
            to => to.clone(),
        };
        let restore = Restoring { client: &client, args: &args, item: &item, to };
        if let Err(error) = restore.run().await {
            client.report.failed(refusal(restore.aim(), error, args.parents));
        }
    }
    report_doubtful(&client, &args, &Vec::from_iter(doubtful.into_iter().map(|item| item.path)));
    Ok(())
}

/// The restore of one item.
struct Restoring<'a> {
    client: &'a Client,
    args: &'a Restore,
    item: &'a Item,
    /// The path that it gets, if the user has chosen one.
    to: Option<ClusterPath>,
}

impl Restoring<'_> {
    fn aim(&self) -> &ClusterPath {
        self.to.as_ref().unwrap_or(&self.item.path)
    }

    async fn run(&self) -> Result<(), Error> {
        let removals = match &self.item.stored {
            Stored::Moved { number, .. } => {
                let to = self.to.as_ref().map(ClusterPath::node);
                let request = RestoreFromTrash { item: *number, to, parents: self.args.parents };
                return restore_moved(self.client, request).await;
            }
            Stored::Removed(removal) => slice::from_ref(removal),
            Stored::Emptied(removals) => removals,
        };

        if !self.args.merge {
            let Some(found) = self.client.report.ok(self.client.stat_if_exists(self.aim(), false).await)
            else {
                return Ok(());
            };
            if found.is_some_and(|found| found.is_dir()) {
                refuse_merge(self.client, removals, self.aim());
                return Ok(());
            }
        }

        match self.item.stored {
            Stored::Emptied(_) => self.restore_emptied(removals).await?,
            _ => self.restore_removals(removals).await?,
        }
        self.note_other_removals(removals).await
    }

    /// Restores what several commands may have removed from a directory.
    async fn restore_emptied(&self, removals: &[Removal]) -> Result<(), Error> {
        // A process that has removed nothing but new files may have cleaned up after itself.
        let main_remover = trash::main_remover(removals);
        let is_wanted = |removal: &&Removal| self.args.include_new || !removal.may_be_temporary(main_remover);
        let processes = BTreeSet::from_iter(removals.iter().filter(is_wanted).map(Removal::remover));
        let (wanted, doubtful): (Vec<_>, Vec<_>) =
            removals.iter().cloned().partition(|removal| processes.contains(&removal.remover()));

        self.restore_removals(&trash::by_process(self.item.path.as_bytes(), wanted)).await?;
        report_doubtful(
            self.client,
            self.args,
            &Vec::from_iter(doubtful.iter().map(|removal| ClusterPath::new(&removal.path))),
        );

        // No directory has counted these entries, so only the events tell that some may be gone.
        let begin_ns = removals.iter().map(|removal| removal.first_ns).min().unwrap_or(0);
        let events = self.client.cluster().events(0).await?;
        if events.iter().any(|event| event.kind() == EventKind::TrashPurgedEarly && event.time_ns >= begin_ns)
        {
            self.client.report.failed(format!(
                "{}: may be incomplete: its files were removed one by one, and the trash has purged files since; see `cairn events`",
                self.aim()
            ));
        }
        Ok(())
    }

    /// Restores removals at or below the path of the item, and reports their sum.
    async fn restore_removals(&self, removals: &[Removal]) -> Result<(), Error> {
        let mut sum = RemovedStep::default();
        for removal in removals {
            let path = ClusterPath::new(&removal.path);
            let rest = self.item.path.way_to(&path).unwrap_or_default();
            let moved = self.to.as_ref().map(|to| if rest.is_empty() { to.clone() } else { to.below(rest) });

            // After `rm d/*`, no removal makes the chosen directory.
            let parents = self.args.parents || (moved.is_some() && !rest.is_empty());
            let to = moved.as_ref().map(|to| to.as_bytes().to_vec()).unwrap_or_default().into();
            let request = RestoreRemoved { names: Some(selection(removal)), to, parents };
            let done = self.client.cluster().restore_removed(self.client.cred(), request).await?;
            if done.bytes > 0 {
                lost_data::report(self.client, moved.as_ref().unwrap_or(&path)).await;
            }

            sum.names += done.names;
            sum.bytes += done.bytes;
            sum.kept.extend(done.kept);
            sum.gaps.extend(done.gaps);
        }
        self.report(sum);
        Ok(())
    }

    fn report(&self, done: RemovedStep) {
        let (report, aim) = (&self.client.report, self.aim());
        let staying = done.kept.len() as u64;
        for entry in done.kept.into_iter().take(MAX_REPORTED) {
            let error = Error::from(entry.error.unwrap_or_default());
            report.failed(refusal(&ClusterPath::new(&entry.path), error, self.args.parents));
        }
        done.gaps.iter().for_each(|gap| report.failed(describe_gap(gap)));

        let restored =
            format!("{aim}: restored {}, {}", output::entries(done.names), output::size(done.bytes));
        match (done.names, staying) {
            (0, 0) => report.failed(format!("{aim}: not restored: it has left the trash meanwhile")),
            (_, 0) => report.note(restored),
            _ => report.note(format!("{restored}; the rest stays in the trash")),
        }
    }

    /// Reports what was removed below a restored directory before: several commands may have removed one tree.
    async fn note_other_removals(&self, selected: &[Removal]) -> Result<(), Error> {
        if !self.item.is_directory {
            return Ok(());
        }

        let path = self.item.path.as_bytes();
        let parts = self.client.cluster().list_removed(self.client.cred(), path).await?;
        let others = trash::earlier_parts(path, selected, &parts);
        if let Some(newest) = others.iter().max_by_key(|part| part.last) {
            self.client.report.note(format!(
                "{}: the trash keeps {} from there that other programs had removed before, perhaps on purpose, last {}; restore \
                 those that you need by their paths (`cairn trash ls`)",
                self.item.path,
                output::entries(others.iter().map(|part| part.names).sum()),
                ClusterPath::new(&newest.path),
            ));
        }
        Ok(())
    }
}

/// Fails for new files that stay in the trash. Only the user knows whether their removal was a mistake.
fn report_doubtful(client: &Client, args: &Restore, paths: &[ClusterPath]) {
    for path in paths.iter().take(MAX_REPORTED) {
        client.report.note(format!("left out: {path}"));
    }
    if !paths.is_empty() {
        // The path of `--to` may be a directory by now, so that the same command would restore into it.
        let repetition =
            if args.to.is_none() { ", or repeat the command with --merge --include-new" } else { "" };
        client.report.failed(format!(
            "{} not restored: other processes have removed these new files, and an old journal would damage a database; if you \
             need them, name them{repetition}",
            output::entries(paths.len() as u64)
        ));
    }
}

/// Lists what would come back into a directory that may be in use. Programs remove files on purpose, too, and an old
/// journal beside a database damages it. Only the user knows which removal was the mistake.
fn refuse_merge(client: &Client, removals: &[Removal], aim: &ClusterPath) {
    for removal in removals.iter().take(MAX_REPORTED) {
        let time = output::local_time(removal.last_ns, false);
        client.report.note(format!("removed at {time}: {}", ClusterPath::new(&removal.path)));
    }
    if removals.len() > MAX_REPORTED {
        client.report.note(format!("and {} more; see `cairn trash ls`", removals.len() - MAX_REPORTED));
    }

    client.report.failed(format!(
        "{aim}: not restored: the directory exists, and an old journal would damage a database in it; restore to another \
         place with --to, name what you want, or give --merge for all"
    ));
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

    lost_data::report(client, &path).await;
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
