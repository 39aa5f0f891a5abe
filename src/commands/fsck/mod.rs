//! `cairn fsck`: checks names, extents, chunks and replicas, and reports problems and the files they damage.
//! Changes nothing.

mod damage;
mod findings;
mod leaks;
mod show;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::Connection;
use cairn_cli::exit;
use cairn_cli::output;
use cairn_cli::path_error::PathError;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::{DirEntry, Location, WalkError};
use cairn_engine::{ErrorCode, fs};
use cairn_transfer::pattern;
use cairn_transfer::tree::{Entry, Walk};
use clap::Args;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;

use self::damage::{CheckResult, DamagedRanges, FileDamage, State};
use self::findings::{Find, Findings, Found, MAX_NAMED, MAX_REPORTED};
use crate::commands::snapshot;

/// Number of files checked concurrently.
const AT_ONCE: usize = 64;
/// Number of entries and chunks for each dot of progress.
const DOT: u64 = 1000;

/// Arguments of `cairn fsck`.
#[derive(Args)]
pub struct Fsck {
    /// Path to check
    #[arg(value_name = "PATH", default_value = "/")]
    path: ClusterPath,
    /// List every file
    #[arg(long)]
    files: bool,
    /// List the extents of every file with their chunks
    #[arg(long)]
    blocks: bool,
    /// With the datanodes of every chunk
    #[arg(long)]
    locations: bool,
    /// With the racks of these datanodes
    #[arg(long)]
    racks: bool,
    /// Print the summary and the damaged files as JSON, without the lists above
    #[arg(long)]
    json: bool,
}

impl Fsck {
    fn lists_blocks(&self) -> bool {
        self.blocks || self.locations || self.racks
    }
}

struct Check {
    client: Client,
    args: Fsck,
    findings: Mutex<Findings>,
    shows_dots: bool,
}

/// Runs the check; returns the exit code, which also tells the result.
pub async fn run(connection: Connection, mut args: Fsck) -> Result<u8> {
    let checked = async {
        let client = Client::connect("fsck", &connection).await?;
        args.path = match &pattern::expand(&client, vec![args.path.clone()], false).await[..] {
            [] => return Ok(CheckResult::Corrupt.exit_code()),
            [path] => path.clone(),
            found => bail!("{}: {} names match the pattern, and one is expected", args.path, found.len()),
        };
        let shows_dots = !args.json && io::stderr().is_terminal();
        Check { client, args, findings: Mutex::default(), shows_dots }.all().await
    };
    Ok(checked.await.unwrap_or_else(|error| exit::code_of_check("fsck", &error)))
}

impl Check {
    async fn all(&self) -> Result<u8> {
        self.client.stat(&self.args.path, true).await?;
        let status = self.client.cluster().status().await?;
        self.findings.lock().set_datanodes(&status.datanodes);
        // First, so that the leader has learnt of vanished replicas when it judges the files.
        let compared = match self.args.path.is_root() && self.may_check_all().await {
            true => Some(leaks::replicas(&self.client, &status.datanodes).await),
            false => None,
        };
        self.walk().await?;
        if let Some((mut found, silent)) = compared {
            let mut is_kept_lost = false;
            let visit = |chunk: &fs::ChunkInfo| {
                self.tick();
                if chunk.kept_bytes > 0 {
                    is_kept_lost |= damage::classify(chunk).is_lost();
                    self.findings.lock().count(chunk);
                }
            };
            let (garbage, in_records) = leaks::records(&self.client, visit).await?;
            if is_kept_lost {
                self.name_damage_in_snapshots(&status.mirrors).await?;
            }
            self.findings.lock().garbage = Some(garbage);
            self.findings.lock().add(in_records);
            let in_totals = leaks::owner_totals(&self.client).await?;
            self.findings.lock().add(in_totals);
            if status.restore.is_some() {
                found.retain(|one| one.find != findings::Find::StrayReplica);
                self.client.report.note("replicas without a record are kept until `cairn metadata accept`");
            }
            self.findings.lock().add(found);
            self.findings.lock().tally.unreadable += silent;
        } else if self.args.path.is_root() {
            self.client.report.note(
                "only root, and who runs the namenodes, may compare chunks and datanodes with their records",
            );
        }
        if self.shows_dots {
            exit::print_stderr("");
        }
        let findings = self.findings.lock();
        match self.args.json {
            true => output::print_json(&show::as_json(&self.args.path, &findings, &status))?,
            false => output::print(show::render(&self.args.path, &findings, &status))?,
        }
        Ok(findings.verdict().exit_code())
    }

    /// Whether this user administers the cluster, and may compare all records.
    async fn may_check_all(&self) -> bool {
        let asked = self.client.cluster().check_chunks(self.client.cred(), u64::MAX).await;
        !matches!(asked, Err(error) if error.code == ErrorCode::NotPermitted)
    }

    /// Prints a dot now and then to show progress.
    fn tick(&self) {
        let mut findings = self.findings.lock();
        findings.dots += 1;
        if self.shows_dots && findings.dots.is_multiple_of(DOT) {
            let _ = io::stderr().write_all(b".");
        }
    }

    async fn walk(&self) -> Result<()> {
        let entries = Walk::new(&self.client, vec![self.args.path.clone()]).into_stream();
        // Lists are printed page by page as they arrive, so files are checked one after the other.
        let at_once = if self.args.lists_blocks() { 1 } else { AT_ONCE };
        let mut checked = entries.map(|entry| self.entry(entry)).buffered(at_once);
        while let Some(lines) = checked.try_next().await? {
            output::print(lines)?;
        }
        Ok(())
    }

    /// Names the files of snapshots that have lost bytes. That takes a walk of each snapshot, so it is done only after a loss.
    async fn name_damage_in_snapshots(&self, mirrors: &[fs::Mirror]) -> Result<()> {
        for found in self.client.cluster().snapshots(self.client.cred(), None).await? {
            let mirror = mirrors.iter().find(|mirror| mirror.directory == found.directory);
            if mirror.is_some_and(|mirror| mirror.shown == found.seq) {
                // The walk of the tree has been there.
                continue;
            }
            let before = self.findings.lock().tally.damaged_files;
            self.name_damage_in(&found).await?;
            if mirror.is_some() && self.findings.lock().tally.damaged_files > before {
                let path = snapshot::place(&found);
                self.client.report.note(format!(
                    "{path} is an earlier state of a mirror; `cairn mirror run --keep 1s` removes it"
                ));
            }
        }
        Ok(())
    }

    async fn name_damage_in(&self, found: &fs::SnapshotInfo) -> Result<()> {
        // By number, because no path leads to the states of a mirror.
        let (top, path) = (fs::NodeRef { inode: found.inode, ..Default::default() }, snapshot::place(found));
        let entries = match self.client.files.walk(Location::from(top).with_path(path.as_os_str())).await {
            Ok(entries) => entries,
            Err(error) if error.code == ErrorCode::Stale => return Ok(()),
            Err(error) => return self.unreadable(path.fails(error)).map(drop),
        };
        let check = |entry: Result<DirEntry, WalkError>| async move {
            self.tick();
            match entry {
                Ok(entry) if entry.metadata().is_file() => {
                    self.damage_of(&Entry::named(entry.path().into(), *entry.metadata()), false, false).await
                }
                Err(failed) if !failed.is_removed() => {
                    self.unreadable(ClusterPath::from(&*failed.path).fails(failed.error))
                }
                _ => Ok(String::new()),
            }
        };
        let mut checked = entries.map(check).buffered(AT_ONCE);
        while let Some(lines) = checked.try_next().await? {
            output::print(lines)?;
        }
        Ok(())
    }

    /// Reports what could not be checked. There is no text to print for it.
    fn unreadable(&self, error: PathError) -> Result<String> {
        self.client.report.note(error);
        self.findings.lock().tally.unreadable += 1;
        Ok(String::new())
    }

    /// Checks one entry and returns the text to print for it.
    async fn entry(&self, entry: Result<Entry, PathError>) -> Result<String> {
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) => return self.unreadable(error),
        };
        self.tick();
        let attr = &entry.attr;
        self.findings.lock().tally.entry(attr);
        if !attr.is_file() {
            let lists = self.args.files && !self.args.json && entry.attr.is_dir();
            return Ok(if lists { format!("{} <dir>\n", output::path(&entry.path)) } else { String::new() });
        }
        let lists = self.args.lists_blocks() && !self.args.json;
        if lists {
            output::print(show::file_line(&entry.path, attr, None))?;
        }
        self.damage_of(&entry, lists, self.args.files && !lists && !self.args.json).await
    }

    /// Checks a file and returns the text to print for it. `lists`: prints its extents; `names`: also names it if it is fine.
    async fn damage_of(&self, entry: &Entry, lists: bool, names: bool) -> Result<String> {
        let (worst, damage) = match self.file(entry, lists).await {
            Ok(found) => found,
            // An error that is not the cluster's is one of stdout, and ends the check.
            Err(error) => match error.downcast::<cairn_proto::Error>()? {
                // The file was deleted meanwhile.
                error if error.code == ErrorCode::Stale => return Ok(String::new()),
                error => return self.unreadable(entry.path.fails(error)),
            },
        };

        // One dead datanode can affect most files, so only the first are named unasked.
        let mut is_named = names;
        if worst == State::Under {
            let mut findings = self.findings.lock();
            findings.under_replicated_files += 1;
            is_named |= !lists && !self.args.json && findings.under_replicated_files <= MAX_NAMED;
        }

        let mut lines = String::new();
        if is_named {
            lines.push_str(&show::file_line(&entry.path, &entry.attr, Some(worst)));
        }
        if !damage.is_empty() {
            let path = entry.path.text();
            if !self.args.json {
                damage.iter().for_each(|damaged| lines.push_str(&show::damage_line(&path, damaged)));
            }
            let mut findings = self.findings.lock();
            findings.tally.damaged_files += 1;
            let room = MAX_REPORTED.saturating_sub(findings.damage.len());
            findings.damage.extend(damage.into_iter().take(room).map(|damaged| (path.clone(), damaged)));
        }
        Ok(lines)
    }

    /// Checks the extents of a file, a page at a time. Returns the state of its worst chunk, and the damaged ranges.
    async fn file(&self, entry: &Entry, lists: bool) -> Result<(State, Vec<DamagedRanges>)> {
        let at = Location::from(&entry.attr).node()?;
        let (mut damage, mut offset) = (FileDamage::default(), 0);
        let mut worst = State::Fine;
        let is_in_trash = entry.path.as_bytes().starts_with(b"/.trash/");
        loop {
            let mut page = self.client.cluster().check_file(self.client.cred(), at.clone(), offset).await?;
            // The leader's survey of the trash learns late of a restore.
            page.chunks.iter_mut().for_each(|chunk| chunk.is_removed &= is_in_trash);

            let chunks: BTreeMap<u64, &fs::ChunkInfo> =
                page.chunks.iter().map(|chunk| (chunk.chunk, chunk)).collect();
            let mut findings = self.findings.lock();
            page.chunks.iter().for_each(|chunk| findings.count(chunk));
            let problems = page.problems.iter().map(|what| format!("{}: {what}", entry.path.text()));
            findings.add(problems.map(|what| Found { find: Find::Record, chunk: 0, node: 0, what }));
            for extent in &page.extents {
                let chunk = chunks.get(&extent.chunk);
                let state = chunk.map_or(State::Unknown, |chunk| findings.state_of(chunk));
                worst = worst.max(state);
                if state.is_lost() {
                    damage.add(extent, state);
                }
                if lists {
                    let line = show::extent_line(extent, chunk.copied(), state, &self.args);
                    output::print(line)?;
                }
            }
            match page.extents.last() {
                Some(last) if !page.end => offset = last.file_offset.saturating_add(last.length),
                _ => return Ok((worst, damage.into_all().collect())),
            }
        }
    }
}
