//! `cairn du`.

use std::collections::HashSet;
use std::io::Write;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::paths::ClusterPath;
use cairn_engine::Metadata;
use cairn_transfer::pattern;
use cairn_transfer::tree::{Entry, Walk};
use clap::Args;
use serde_json::json;

use super::du_reports;

/// Arguments of `cairn du`.
#[derive(Args)]
pub struct Du {
    /// Paths to measure
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<ClusterPath>,
    /// One line for each PATH, not for each entry in it
    #[arg(short, long)]
    summarize: bool,
    /// One line for each directory down to this level below PATH, which is level 0
    #[arg(short = 'd', long, value_name = "N", conflicts_with = "summarize")]
    max_depth: Option<usize>,
    /// Print a grand total
    #[arg(short = 'c', long, conflicts_with = "json")]
    total: bool,
    /// The N largest directories at any depth below the PATHs, with their bytes and names; no tree is walked
    #[arg(long, value_name = "N", conflicts_with_all = ["summarize", "max_depth", "total", "by_owner"])]
    largest: Option<usize>,
    /// One line for each owner, over all PATHs
    #[arg(long, conflicts_with_all = ["summarize", "max_depth", "total"])]
    by_owner: bool,
    /// Print sizes with units, such as 1.5G
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

/// Totals of a tree.
#[derive(Default, Clone, Copy)]
pub struct Sum {
    /// Number of files.
    pub files: u64,
    /// Number of directories.
    pub directories: u64,
    /// Sum of the file sizes in bytes.
    pub size: u64,
    /// Bytes on disks, with all replicas or the parity.
    pub disk: u64,
}

impl Sum {
    /// Counts an inode.
    pub fn add(&mut self, attr: &Metadata) {
        if attr.is_dir() {
            self.directories += 1;
            return;
        }
        self.files += 1;
        self.size = self.size.saturating_add(attr.size);
        self.disk = self.disk.saturating_add(attr.policy().on_disk(attr.allocated));
    }

    fn merge(&mut self, other: Sum) {
        self.files += other.files;
        self.directories += other.directories;
        self.size = self.size.saturating_add(other.size);
        self.disk = self.disk.saturating_add(other.disk);
    }
}

/// Prints for each path, as `hdfs dfs -du`: bytes, bytes on disks with all replicas, path.
pub async fn run(client: Client, mut args: Du) -> Result<()> {
    args.paths = pattern::expand(&client, args.paths, false).await;
    if let Some(count) = args.largest {
        return du_reports::largest(&client, args.paths, count, args.human_readable, args.json).await;
    }
    if args.by_owner {
        return du_reports::by_owner(&client, args.paths, args.human_readable, args.json).await;
    }
    let mut out = output::stdout();
    let mut objects = Vec::new();
    let mut total = Sum::default();
    for path in &args.paths {
        let rows = match args.max_depth {
            Some(depth) => {
                sums(&client, path, |it| it.depth == 0 || it.attr.is_dir() && it.depth <= depth).await
            }
            None => measure(&client, path, args.summarize).await,
        };
        let Some(mut rows) = rows else { continue };
        if rows.is_empty() {
            rows.push((path.clone(), Sum::default()));
        }
        // With levels, the last row is the PATH with all below it.
        let parts = if args.max_depth.is_some() { &rows[rows.len() - 1..] } else { &rows[..] };
        parts.iter().for_each(|(_, sum)| total.merge(*sum));
        for (path, sum) in rows {
            if args.json {
                let object = json!({
                    "path": path.text(), "size": sum.size, "disk": sum.disk,
                    "files": sum.files, "directories": sum.directories,
                });
                objects.push(output::with_bytes(object, "path", path.as_bytes()));
            } else {
                write_row(&mut out, &sum, path.as_bytes(), args.human_readable)?;
            }
        }
    }
    if args.total {
        write_row(&mut out, &total, b"total", args.human_readable)?;
    }
    if args.json { output::print_json(&objects.into()) } else { Ok(out.flush()?) }
}

fn write_row(out: &mut output::Out, sum: &Sum, name: &[u8], human: bool) -> Result<()> {
    let shown = |count| output::bytes(count, human);
    write!(out, "{:<14} {:<14} ", shown(sum.size), shown(sum.disk))?;
    output::write_name(out, name)
}

/// Returns one sum for the whole tree, or one for each entry of the directory. None: the path cannot be found.
pub async fn measure(client: &Client, path: &ClusterPath, whole: bool) -> Option<Vec<(ClusterPath, Sum)>> {
    let is_row = |entry: &Entry| {
        if entry.depth == 0 { whole || !entry.attr.is_dir() } else { !whole && entry.depth == 1 }
    };
    sums(client, path, is_row).await
}

/// Returns a sum for each entry that `is_row` accepts, after the sums of those in it, as du(1) does.
async fn sums(
    client: &Client,
    path: &ClusterPath,
    is_row: impl Fn(&Entry) -> bool,
) -> Option<Vec<(ClusterPath, Sum)>> {
    let (mut rows, mut open, mut seen) = (Vec::new(), Vec::<(Entry, Sum)>::new(), HashSet::new());
    let mut walk = Walk::new(client, vec![path.clone()]);
    let mut next = Some(walk.next_listed().await?);
    loop {
        let depth = next.as_ref().map_or(0, |entry| entry.depth);
        while let Some((row, sum)) = open.pop_if(|(row, _)| row.depth >= depth) {
            if let Some((_, above)) = open.last_mut() {
                above.merge(sum);
            }
            rows.push((row.path, sum));
        }
        let Some(entry) = next else { return Some(rows) };
        let attr = entry.attr;
        open.extend(is_row(&entry).then(|| (entry, Sum::default())));
        // A file with several names uses its space once.
        if let Some((_, sum)) = open.last_mut()
            && (attr.nlink <= 1 || attr.is_dir() || seen.insert(attr.number))
        {
            sum.add(&attr);
        }
        next = walk.next_listed().await;
    }
}
