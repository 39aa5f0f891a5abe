//! `cairn ls`.

use std::cmp::Reverse;
use std::io::Write;
use std::os::unix::ffi::OsStringExt;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Metadata;
use cairn_proto::protection::Protection;
use cairn_proto::sort::SharedSort;
use cairn_transfer::pattern;
use cairn_transfer::tree::{self, Entry};
use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use crate::mode;
use crate::names::Names;

/// Arguments of `cairn ls`.
#[derive(Args)]
pub struct Ls {
    /// Paths to list
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<ClusterPath>,
    /// Show mode, replicas, owner, group, size and time
    #[arg(short, long)]
    long: bool,
    /// Process directories recursively
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Print sizes with units, such as 1.5G
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// List directories themselves, not their contents
    #[arg(short, long)]
    directory: bool,
    /// Sort by modification time, newest first
    #[arg(short = 't')]
    by_time: bool,
    /// Sort by size, largest first
    #[arg(short = 'S', overrides_with = "by_time")]
    by_size: bool,
    /// Reverse the sort order
    #[arg(short, long)]
    reverse: bool,
    /// One name a line, which is always so
    #[arg(short = '1', hide = true)]
    one_a_line: bool,
    /// Include hidden files
    #[arg(short, short_alias = 'A', long)]
    all: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

impl Ls {
    /// Whether entries are listed in another order than that of their names.
    fn is_sorted(&self) -> bool {
        self.by_time || self.by_size || self.reverse
    }

    /// Sorts entries, which are in the order of their names.
    fn sort(&self, entries: &mut [Entry]) {
        if self.by_time {
            entries.shared_sort_by_key(|entry| Reverse(entry.attr.mtime_ns));
        } else if self.by_size {
            entries.shared_sort_by_key(|entry| Reverse(entry.attr.size));
        }
        if self.reverse {
            entries.reverse();
        }
    }
}

/// Lists files and directories.
pub async fn run(client: Client, mut args: Ls) -> Result<()> {
    args.paths = pattern::expand(&client, args.paths, false).await;
    let names = if args.long { Names::load(&client).await } else { Names::default() };
    let mut listing = Listing { client: &client, args: &args, out: output::stdout(), names, rows: 0 };
    if args.json {
        write!(listing.out, "[")?;
    }
    let mut named = Vec::new();
    for path in &args.paths {
        let found = client.stat(path, !args.long || path.must_be_directory()).await;
        named.extend(client.report.ok(found).map(|attr| Entry::named(path.clone(), attr)));
    }
    args.sort(&mut named);
    let (directories, files): (Vec<_>, Vec<_>) =
        named.into_iter().partition(|it| it.attr.is_dir() && !args.directory);

    for file in &files {
        listing.row(file, file.path.as_bytes()).await?;
    }
    let titled = args.paths.len() > 1 || args.recursive;
    // Only the directories beside the path down to the current one are in memory; the next one is the last.
    let mut waiting = Vec::from_iter(directories.into_iter().rev());
    let mut gap = if files.is_empty() { "" } else { "\n" };
    while let Some(directory) = waiting.pop() {
        if titled && !args.json {
            listing
                .out
                .write_all(&[gap.as_bytes(), &output::name(directory.path.as_bytes()), b":\n"].concat())?;
            gap = "\n";
        }
        waiting.extend(listing.directory(&directory).await?.into_iter().rev());
    }
    if args.json {
        writeln!(listing.out, "\n]")?;
    }
    Ok(listing.out.flush()?)
}

struct Listing<'a> {
    client: &'a Client,
    args: &'a Ls,
    out: output::Out,
    names: Names,
    rows: u64,
}

impl Listing<'_> {
    /// Lists a directory. Returns those in it that are to be listed, too.
    async fn directory(&mut self, Entry { path, attr, .. }: &Entry) -> Result<Vec<Entry>> {
        let mut entries = tree::list(self.client, path, attr);
        if self.args.is_sorted() {
            let mut all = tree::listed(self.client, path, attr).await;
            self.args.sort(&mut all);
            entries = stream::iter(all).map(Ok).boxed();
        }
        let mut below = Vec::new();
        while let Some(Some(entry)) = self.client.report.ok(entries.try_next().await) {
            let name = entry.path.name().unwrap_or(b"/");
            if self.args.all || !name.starts_with(b".") {
                self.row(&entry, name).await?;
                below.extend((self.args.recursive && entry.attr.is_dir()).then_some(entry));
            }
        }
        Ok(below)
    }

    async fn row(&mut self, entry: &Entry, name: &[u8]) -> Result<()> {
        let first = self.rows == 0;
        self.rows += 1;
        let mut target = None;
        if entry.attr.is_symlink() && (self.args.long || self.args.json) {
            target =
                self.client.files.read_link(&entry.at).await.ok().map(|it| it.into_os_string().into_vec());
        }
        if self.args.json {
            let mut object = super::stat::as_json(&entry.path, &entry.attr);
            if let Some(target) = target {
                object["target"] = json!(String::from_utf8_lossy(&target));
                object = output::with_bytes(object, "target", &target);
            }
            write!(self.out, "{}\n  {object}", if first { "" } else { "," })?;
            return Ok(());
        }
        if self.args.long {
            write_long(&mut self.out, &entry.attr, &mut self.names, self.args.human_readable)?;
        }
        if target.is_some() {
            self.out.write_all(&[&output::name(name)[..], b" -> "].concat())?;
        }
        output::write_name(&mut self.out, target.as_deref().unwrap_or(name))
    }
}

/// Writes the attributes before the name, which does not follow yet.
pub fn write_long(out: &mut output::Out, attr: &Metadata, names: &mut Names, human: bool) -> Result<()> {
    let replicas = match attr.policy() {
        _ if !attr.is_file() => "-".into(),
        Protection::Coded(coding) => coding.to_string(),
        _ => attr.replication.to_string(),
    };
    let size = output::bytes(attr.size, human);
    let acl = if attr.has_acl { '+' } else { ' ' };
    write!(out, "{}{acl} {replicas:>2} ", mode::shown(attr.file_type, attr.mode))?;
    write!(out, "{:<8} {:<8} ", names.user(attr.uid), names.group(attr.gid))?;
    Ok(write!(out, "{size:>12} {} ", output::local_time(attr.mtime_ns, false))?)
}
