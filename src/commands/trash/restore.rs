//! `cairn trash restore`: puts a selection back, and fails if anything is missing.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::paths::{ClusterPath, mounted};
use cairn_engine::fs::{RemovedCursor, RemovedNames, RemovedStep, RestoreFromTrash, RestoreRemoved};
use cairn_engine::{Error, ErrorCode};
use cairn_metadata::trash::selection::{Entry, Reach, Selection, Step};
use clap::Args;

use super::find::{Finder, Found, Paths, Scope};
use super::left_behind::Advice;
use super::list::shown_path;
use super::{MAX_REPORTED, contents, lost_data};

/// Arguments of `cairn trash restore`.
#[derive(Args)]
pub struct Restore {
    /// Numbers from `cairn trash ls`, or original paths, of the cluster or on a mount; a path selects the last removal of it or in
    /// it, and those that led up to that
    #[arg(value_name = "ITEM", required = true)]
    items: Vec<OsString>,
    /// Restore to this path, or into this directory [default: the original path]
    #[arg(long, value_name = "PATH")]
    to: Option<OsString>,
    /// Recreate missing parent directories
    #[arg(short, long)]
    parents: bool,
    /// Restore removed names into a directory that exists; without this, they are only listed
    #[arg(long)]
    merge: bool,
    /// Of a directory or a pattern, also restore the new files that other processes had removed, which may be temporary ones
    #[arg(long)]
    include_new: bool,
    /// Of a directory, restore the removal that ended with this number instead of the last one
    #[arg(long, value_name = "NUMBER")]
    item: Option<u64>,
    /// Print what would return, and change nothing
    #[arg(short = 'n', long)]
    dry_run: bool,
}

/// Restores items.
pub async fn restore(client: Client, args: Restore) -> Result<()> {
    let to = match &args.to {
        Some(to) => Some(destination(&client, to).await?),
        None => None,
    };
    let mut finder = Finder::open(&client, Paths::AlsoOnMounts).await?;
    let reach = if args.include_new { Reach::EarlierAndNew } else { Reach::Earlier };
    let mut found = Found::default();
    for argument in &args.items {
        finder.find(argument, Scope { number: args.item, reach }, &mut found).await?;
    }

    let into = match &to {
        Some(to) => client.is_directory(to).await?,
        None => false,
    };
    if to.is_some() && !into && found.selections.len() > 1 {
        return Err(Usage("--to must be a directory when several items are restored".into()).into());
    }

    let mut taken = BTreeSet::new();
    for mut selection in found.selections {
        // The selection of an earlier argument may have reached back to this one.
        let count = selection.entries.len();
        selection.entries.retain(|entry| !taken.contains(&entry.released_id()));
        if selection.entries.is_empty() && count > 0 {
            continue;
        }

        let from = ClusterPath::new(&selection.path);
        let to = to.as_ref().map(|to| if into { to.below(from.name().unwrap_or(b"")) } else { to.clone() });
        let restoring = Restoring { client: &client, args: &args, selection: &selection, from, to };
        if restoring.run().await? == Outcome::Taken {
            taken.extend(selection.entries.iter().map(Entry::released_id));
        }
    }

    let advice = Advice { report: &client.report, to: to.as_ref() };
    found.patterns.iter().for_each(|(pattern, matches)| advice.on_pattern(pattern, matches));
    Ok(())
}

/// Returns the path of `--to`. It is one on a mount, unless the cluster has its directory.
async fn destination(client: &Client, to: &OsStr) -> Result<ClusterPath> {
    let Some(on_mount) = mounted::in_cluster(client, to).await else { return Ok(ClusterPath::named(to)?) };
    let written = ClusterPath::new(to.as_bytes());
    let is_in_cluster = to.as_bytes().starts_with(b"/")
        && !written.parent().is_root()
        && client.is_directory(&written.parent()).await?;
    Ok(if is_in_cluster { written } else { on_mount })
}

/// What has become of a selection.
#[derive(PartialEq, Eq)]
enum Outcome {
    /// It is restored as far as it can be, or shown.
    Taken,
    Refused,
}

/// The restore of one selection.
struct Restoring<'a> {
    client: &'a Client,
    args: &'a Restore,
    selection: &'a Selection,
    from: ClusterPath,
    /// The path that it gets, if the user has chosen one.
    to: Option<ClusterPath>,
}

impl Restoring<'_> {
    fn aim(&self) -> &ClusterPath {
        self.to.as_ref().unwrap_or(&self.from)
    }

    /// Returns the path that something of the selection gets.
    fn aim_of(&self, former: &[u8]) -> ClusterPath {
        self.aim().below(self.from.way_to(&ClusterPath::new(former)).unwrap_or_default())
    }

    /// Whether the top comes back by one rename, which merges with nothing.
    fn is_item(&self) -> bool {
        self.selection.entries.first().is_some_and(|top| top.is_item() && top.path == self.selection.path)
    }

    async fn run(&self) -> Result<Outcome> {
        let advice = Advice { report: &self.client.report, to: self.to.as_ref() };
        if self.selection.entries.is_empty() {
            advice.on_total_loss(self.selection);
            return Ok(Outcome::Refused);
        }

        if self.args.dry_run {
            self.show().await?;
        } else if !self.may_enter().await {
            return Ok(Outcome::Refused);
        } else if let Err(error) = self.put_back().await {
            self.client.report.failed(self.item_refusal(self.aim(), error));
            return Ok(Outcome::Refused);
        }
        advice.on_selection(self.selection);
        Ok(Outcome::Taken)
    }

    /// Prints the former paths of what would return.
    async fn show(&self) -> Result<()> {
        let mut names = 0;
        for entry in &self.selection.entries {
            let inside = match entry.is_item() && entry.is_directory {
                true => contents::entries_of(self.client, entry, &ClusterPath::new(&entry.path)).await,
                false => Vec::new(),
            };
            [entry].into_iter().chain(&inside).try_for_each(|entry| output::print_line(shown_path(entry)))?;
            names += entry.names;
        }

        let bytes = self.selection.entries.iter().map(|entry| entry.bytes).sum();
        let exists = matches!(self.client.stat_if_exists(self.aim(), false).await, Ok(Some(_)));
        let condition = match self.selection.is_directory() && !self.is_item() {
            _ if !exists => "",
            true if self.args.merge => "",
            true => "; the directory exists, so that needs --merge or --to",
            false => "; the path exists, so that needs --to",
        };
        self.client.report.note(format!(
            "{}: would restore {}{condition}",
            self.aim(),
            self.summary(names, bytes)
        ));
        Ok(())
    }

    fn summary(&self, names: u64, bytes: u64) -> String {
        format!("{}, {}, as of {}", output::entries(names), output::size(bytes), self.moment())
    }

    fn moment(&self) -> String {
        output::local_time(self.selection.moment_ns, true)
    }

    /// Refuses a directory that may be in use, and lists what would come back into it. Programs remove files on purpose, too, and
    /// an old journal beside a database damages it. Only the user knows which removal was the mistake.
    async fn may_enter(&self) -> bool {
        let report = &self.client.report;
        if self.args.merge || self.is_item() {
            return true;
        }
        let Some(found) = report.ok(self.client.stat_if_exists(self.aim(), false).await) else {
            return false;
        };
        if !found.is_some_and(|found| found.is_dir()) {
            return true;
        }

        let tops = self.selection.tops();
        for top in tops.iter().take(MAX_REPORTED) {
            report.note(format!(
                "removed at {}: {}",
                output::local_time(top.time_ns, false),
                ClusterPath::new(&top.path)
            ));
        }
        if tops.len() > MAX_REPORTED {
            report.note(format!("and {} more; --dry-run lists all", tops.len() - MAX_REPORTED));
        }
        report.failed(format!(
            "{}: not restored: the directory exists, and an old journal would damage a database in it; restore to another \
             place with --to, name what you want, or give --merge for all",
            self.aim()
        ));
        false
    }

    async fn put_back(&self) -> Result<(), Error> {
        let mut sum = RemovedStep::default();
        let mut failed = 0;
        for step in self.selection.steps() {
            let (number, path) = match step {
                Step::Item { number, path } => (number, path),
                Step::Names(names) => {
                    self.put_back_names(names, &mut sum).await?;
                    continue;
                }
            };

            // Nothing else may go into the directory that is in the way of the top.
            match self.put_back_item(number, &path, &mut sum).await {
                Err(error) if path == self.selection.path => return Err(error),
                Err(error) => {
                    failed += 1;
                    self.client.report.failed(self.item_refusal(&self.aim_of(&path), error));
                }
                Ok(()) => {}
            }
        }

        let has_data = sum.bytes > 0;
        self.report(sum, failed);
        if has_data {
            let has_files = |top: &&Entry| top.is_directory || top.bytes > 0;
            let tops = self.selection.tops().into_iter().filter(has_files).map(|top| self.aim_of(&top.path));
            lost_data::report(self.client, tops.collect()).await;
        }
        Ok(())
    }

    /// After `rm d/*`, nothing of the selection makes the chosen directory.
    fn makes_parents_of(&self, former: &[u8]) -> bool {
        self.args.parents || (self.to.is_some() && former != self.selection.path)
    }

    async fn put_back_names(&self, names: RemovedNames, sum: &mut RemovedStep) -> Result<(), Error> {
        let to =
            self.to.as_ref().map(|_| self.aim_of(&names.path).as_bytes().to_vec()).unwrap_or_default().into();
        let parents = self.makes_parents_of(&names.path);

        // The directories of all steps get their former mtimes.
        let cursor = (sum.first_inode != 0)
            .then(|| RemovedCursor { first_inode: sum.first_inode, ..Default::default() });
        let request = RestoreRemoved { names: Some(RemovedNames { cursor, ..names }), to, parents };
        let done = self.client.cluster().restore_removed(self.client.cred(), request).await?;

        sum.first_inode = done.first_inode;
        sum.names += done.names;
        sum.bytes += done.bytes;
        sum.kept.extend(done.kept);
        Ok(())
    }

    async fn put_back_item(&self, item: u64, former: &[u8], sum: &mut RemovedStep) -> Result<(), Error> {
        let to = self.to.as_ref().map(|_| self.aim_of(former).node());
        let request = RestoreFromTrash { item, to, parents: self.makes_parents_of(former) };
        let restored = self.client.cluster().restore(self.client.cred(), request).await?;
        if restored.is_kept {
            self.client.report.failed(format!(
                "{}: incomplete: all but other users' protected files had expired; look for the rest in a snapshot",
                ClusterPath::new(&restored.path)
            ));
        }

        sum.names += restored.names;
        sum.bytes += restored.bytes;
        Ok(())
    }

    /// As [`refusal`], for an item. The namenodes name the options for a missing directory only if a removed name needs it.
    fn item_refusal(&self, path: &ClusterPath, error: Error) -> String {
        if error.code != ErrorCode::NotFound || self.args.parents {
            return refusal(path, error);
        }
        let way_out = "its directory is gone: recreate it with -p, or restore it elsewhere with --to";
        format!("{} ({way_out})", path.fails(error))
    }

    /// Reports the sum of all steps. `failed` items have been reported.
    fn report(&self, done: RemovedStep, failed: usize) {
        let (report, aim) = (&self.client.report, self.aim());
        let staying = done.kept.len() + failed;
        for entry in done.kept.into_iter().take(MAX_REPORTED) {
            let error = Error::from(entry.error.unwrap_or_default());
            report.failed(refusal(&ClusterPath::new(&entry.path), error));
        }

        let restored = format!("{aim}: restored {}", self.summary(done.names, done.bytes));
        match (done.names, staying) {
            (0, 0) => report.failed(format!("{aim}: not restored: it has left the trash meanwhile")),
            (_, 0) if self.is_item() && self.selection.entries.len() == 1 => {
                report.note(format!("{aim} is back, as of {}", self.moment()));
            }
            (_, 0) => report.note(restored),
            _ => report.note(format!("{restored}; the rest stays in the trash")),
        }
    }
}

/// Describes why a path was not restored, with the option that helps.
fn refusal(path: &ClusterPath, error: Error) -> String {
    let way_out = if error.code == ErrorCode::Exists { " (name another place with --to)" } else { "" };
    format!("{}{way_out}", path.fails(error))
}
