//! `cairn policy`: how the data below a directory is protected, its storage classes, and how it ages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_engine::{ErrorCode, FileType, Metadata, fs};
use cairn_proto::policy::{self, Aging, Tier};
use cairn_proto::protection::Protection;
use cairn_proto::units;
use cairn_transfer::pattern;
use cairn_transfer::tree::{Entry, Walk};
use clap::{Args, Subcommand};
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Commands of `cairn policy`.
#[derive(Subcommand)]
pub enum Policy {
    /// Set the storage policy; on a directory, it applies to existing and new files
    Set(WithConnection<Set>),
    /// Show the storage policy of files and directories, how many files differ, and how much data has yet to move
    Get(WithConnection<Get>),
    /// List the directories whose policy differs from their parent's, and mark the policies that are not met
    Ls(WithConnection<Ls>),
}

/// Arguments of `cairn policy ls`.
#[derive(Args)]
pub struct Ls {
    /// Where to search; these are always listed
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<ClusterPath>,
    /// Also files whose policy differs from their directory's
    #[arg(long)]
    files: bool,
    /// Do not count the data that has yet to move
    #[arg(long)]
    no_progress: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn policy set`.
#[derive(Args)]
pub struct Set {
    /// 2x or 3x for replicas, ec-2+1, ec-4+2, ec-6+3 or ec-8+3 for erasure coding, or `default`. With a storage class:
    /// 3x@ssd, or 3x@ssd+hdd for one replica on ssd
    #[arg(value_name = "POLICY")]
    policy: policy::Policy,
    /// Time without modification after which a file gets the policy of --then, such as 12h or 30d
    #[arg(long, value_name = "AGE", requires = "then", value_parser = policy::parse_age)]
    after: Option<Duration>,
    /// Policy of files that are older than --after, such as ec-4+2@hdd
    #[arg(long, value_name = "POLICY", requires = "after")]
    then: Option<Tier>,
    /// Files and directories
    #[arg(value_name = "PATH", required = true)]
    paths: Vec<ClusterPath>,
}

impl Set {
    /// Returns the policy with the aging of the options.
    fn whole_policy(&self) -> Result<policy::Policy, Usage> {
        let Some((after, tier)) = self.after.zip(self.then) else { return Ok(self.policy) };
        if self.policy.aging.is_some() {
            return Err(Usage(format!("{} has an age already; omit --after and --then", self.policy)));
        }

        let policy = policy::Policy { aging: Some(Aging { after, tier }), ..self.policy };
        policy.check().map_err(Usage)?;
        Ok(policy)
    }
}

/// Arguments of `cairn policy get`.
#[derive(Args)]
pub struct Get {
    /// Files and directories
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<ClusterPath>,
    /// Do not walk the trees to count the files that differ and the data that has yet to move
    #[arg(long)]
    no_progress: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Sets the policy of files, and of what is made in directories.
pub async fn set(client: Client, args: Set) -> Result<()> {
    // A policy that the cluster cannot meet is refused once, and not for each file.
    let policy = args.whole_policy()?;
    client.cluster().check_storage_policy(policy).await?;

    let status = client.cluster().status().await?;
    let walk = Walk::new(&client, pattern::expand(&client, args.paths, false).await);
    let files = &client.files;
    let default = status.fs.as_ref().map_or(0, |stats| stats.default_replication);
    let is_data_weakened = &AtomicBool::new(false);
    let former = Mutex::new(FormerPolicies::default());
    let change = |attr: Metadata| async move {
        match attr.file_type {
            FileType::Directory => files.set_storage_policy(&attr, policy).await,
            FileType::File => {
                let policy = policy.for_files(default);
                let is_weakened =
                    attr.size > 0 && policy.tiers().any(|tier| weakens(attr.policy(), tier.protection));
                is_data_weakened.fetch_or(is_weakened, Ordering::Relaxed);
                files.set_storage_policy(&attr, policy).await
            }
            _ => Ok(()),
        }
    };
    super::for_each(&client, walk, |path, attr| {
        let directory = attr.is_dir().then(|| (path.clone(), attr.storage_policy()));
        let former = &former;
        async move {
            change(attr).await?;
            if let Some((path, old)) = directory {
                former.lock().add(&path, old);
            }
            Ok(())
        }
    })
    .await;
    for note in former.into_inner().notes(policy) {
        client.report.note(note);
    }

    let (needed, datanodes) = (needed_datanodes(policy), super::status_text::usable(&status));
    if datanodes < needed {
        client.report.note(format!(
            "{policy} needs {needed} datanodes, and there are {datanodes}: until you add datanodes, files keep the replicas \
             that are possible"
        ));
    }
    if client.report.failures() > 0 {
        bail!("some files keep their policy");
    }
    if is_data_weakened.load(Ordering::Relaxed) && status.fs.as_ref().is_some_and(|stats| stats.snapshots > 0)
    {
        client.report.note(
            "if snapshots contain these files, their data keeps the stronger policy; set the policy again after removing those snapshots",
        );
    }
    Ok(())
}

/// The policies that directories had, each with the first directory and the number of further ones.
#[derive(Default)]
struct FormerPolicies(BTreeMap<String, (ClusterPath, u64)>);

impl FormerPolicies {
    fn add(&mut self, path: &ClusterPath, policy: policy::Policy) {
        let entry = self.0.entry(policy.to_string());
        entry.and_modify(|(_, further)| *further += 1).or_insert_with(|| (path.clone(), 0));
    }

    /// Names what `new` replaces, if the directories differed: the user may know only the policy of the top.
    fn notes(mut self, new: policy::Policy) -> Vec<String> {
        if self.0.len() < 2 {
            return Vec::new();
        }
        self.0.remove(&new.to_string());
        let note = |(old, (path, further)): (String, (ClusterPath, u64))| match further {
            0 => format!("{path} had the policy {old}"),
            _ => format!("{path} and {further} more had the policy {old}"),
        };
        self.0.into_iter().map(note).collect()
    }
}

fn needed_datanodes(policy: policy::Policy) -> usize {
    policy.tiers().map(|tier| tier.protection.datanodes()).max().unwrap_or(1)
}

/// Whether a snapshot with a file's `old` policy would keep the `new` one from taking effect.
fn weakens(old: Protection, new: Protection) -> bool {
    match new {
        Protection::Replicas(replicas) => replicas < old.numbers().0,
        _ => new != old,
    }
}

/// Shows the policy of files, and of what is made in directories.
pub async fn get(client: Client, args: Get) -> Result<()> {
    let default = client.cluster().fs_stats().await?.default_replication;
    let mut found = Vec::new();
    for path in pattern::expand(&client, args.paths, false).await {
        let Some(attr) = client.report.ok(client.stat(&path, true).await) else { continue };
        let mut one = Found { path, policy: attr.storage_policy(), progress: None, differing_files: None };
        if !args.no_progress {
            one.count(&client, default).await;
        }
        found.push(one);
    }
    if args.json {
        return output::print_json(&Value::Array(found.iter().map(Found::json).collect()));
    }

    let has_progress = found.iter().any(|found| found.progress.is_some());
    let has_differing = found.iter().any(|found| found.differing_files > Some(0));
    let mut headers = vec!["Policy"];
    if has_progress {
        headers.extend([">Size", ">Aged", ">Pending", ">Uncoded"]);
    }
    headers.extend(has_differing.then_some(">Differing"));
    headers.push("Path");

    let mut table = Table::new(&headers);
    for Found { path, policy, progress, differing_files } in found {
        let mut row = vec![policy.to_string()];
        match progress {
            Some(sum) => {
                let sizes = [sum.bytes, sum.aged_bytes, sum.pending_bytes, sum.uncoded_bytes];
                row.extend(sizes.map(units::size));
            }
            None if has_progress => row.extend(["-"; 4].map(String::from)),
            None => {}
        }
        row.extend(differing_files.filter(|_| has_differing).map(|count| count.to_string()));
        row.push(output::path(&path));
        table.row(row);
    }
    output::print(table.render(0))
}

/// What `cairn policy get` shows of one path.
struct Found {
    path: ClusterPath,
    policy: policy::Policy,
    /// Of all files of the tree, each by its own policy; `None` without a class or aging.
    progress: Option<fs::PolicyProgress>,
    /// Number of files of the tree that have another policy.
    differing_files: Option<u64>,
}

impl Found {
    /// Walks the tree for its numbers.
    async fn count(&mut self, client: &Client, default_replication: u32) {
        let for_files = self.policy.for_files(default_replication);
        let mut differing_files = 0;
        self.progress = self.policy.tiering().map(|_| fs::PolicyProgress::default());

        let mut walk = Walk::unreserved(client, vec![self.path.clone()], true);
        while let Some(next) = walk.next().await {
            // A user may ask for the protection of a directory without the right to read all of it.
            if let Err(error) = &next
                && error.is_denied()
                && self.progress.is_none()
            {
                client.report.note(format!("{error}; its files are not counted"));
                continue;
            }
            let Some(entry) = client.report.ok(next) else { continue };
            differing_files += u64::from(entry.attr.is_file() && entry.attr.storage_policy() != for_files);

            // The answer for a directory includes its files.
            if let Some(sum) = &mut self.progress
                && (entry.depth == 0 || entry.attr.is_dir())
            {
                let part = progress_of(client, &entry).await;
                sum.bytes += part.bytes;
                sum.aged_bytes += part.aged_bytes;
                sum.pending_bytes += part.pending_bytes;
                sum.uncoded_bytes += part.uncoded_bytes;
            }
        }
        self.differing_files = Some(differing_files);
    }

    fn json(&self) -> Value {
        let mut object = json!({ "path": self.path.text(), "policy": self.policy.to_string() });
        if let Some(progress) = &self.progress {
            object["bytes"] = progress.bytes.into();
            object["aged_bytes"] = progress.aged_bytes.into();
            object["pending_bytes"] = progress.pending_bytes.into();
            object["uncoded_bytes"] = progress.uncoded_bytes.into();
        }
        if let Some(count) = self.differing_files {
            object["differing_files"] = count.into();
        }
        output::with_bytes(object, "path", self.path.as_bytes())
    }
}

/// Returns the progress of a file, or of the files directly in a directory.
async fn progress_of(client: &Client, entry: &Entry) -> fs::PolicyProgress {
    let asked =
        async { client.cluster().policy_progress(client.cred(), Location::from(&entry.attr).node()?).await };
    let answer = asked.await.at(&entry.path);

    // The walk reports a directory that cannot be read.
    if answer.as_ref().is_err_and(PathError::is_denied) {
        return fs::PolicyProgress::default();
    }
    entry.outcome(client, answer).unwrap_or_default()
}

/// Lists where the policy changes in trees.
pub async fn list(client: Client, args: Ls) -> Result<()> {
    let status = client.cluster().status().await?;
    let default = status.fs.as_ref().map_or(0, |stats| stats.default_replication);
    let mut regions = regions(&client, &args, default).await;

    let datanodes = super::status_text::usable(&status);
    let mut is_refused = BTreeMap::new();
    for region in &mut regions {
        let name = region.policy.to_string();
        if !is_refused.contains_key(&name) {
            is_refused.insert(name.clone(), lacks_class(&client, region.policy).await?);
        }
        region.lacks_class = is_refused[&name];
        region.lacks_datanodes = datanodes < region.datanodes;
    }
    if args.json {
        return output::print_json(&Value::Array(regions.iter().map(Region::json).collect()));
    }

    let has_unmet = regions.iter().any(|region| !region.unmet().is_empty());
    let mut table = match has_unmet {
        true => Table::new(&["Policy", ">Datanodes", "Unmet", "Path"]),
        false => Table::new(&["Policy", ">Datanodes", "Path"]),
    };
    for region in regions {
        let unmet = region.unmet();
        let mark = if unmet.is_empty() { "-".to_owned() } else { unmet.join(",") };
        let mut row = vec![region.policy.to_string(), region.datanodes.to_string()];
        row.extend(has_unmet.then_some(mark));
        row.push(output::path(&region.path));
        table.row(row);
    }
    output::print(table.render(0))
}

/// A path that `cairn policy ls` lists, with all below it down to the next listed directories.
struct Region {
    path: ClusterPath,
    policy: policy::Policy,
    /// Number of datanodes that the policy needs.
    datanodes: usize,
    lacks_datanodes: bool,
    lacks_class: bool,
    has_differing_files: bool,
    has_pending_data: bool,
}

impl Region {
    fn new(entry: &Entry, default_replication: u32) -> Region {
        let policy = entry.attr.storage_policy();
        Region {
            path: entry.path.clone(),
            policy,
            datanodes: needed_datanodes(policy.for_files(default_replication)),
            lacks_datanodes: false,
            lacks_class: false,
            has_differing_files: false,
            has_pending_data: false,
        }
    }

    /// Returns a word for each reason why the policy is not met.
    fn unmet(&self) -> Vec<&'static str> {
        let reasons = [
            self.lacks_datanodes.then_some("datanodes"),
            self.lacks_class.then_some("class"),
            self.has_differing_files.then_some("differing"),
            self.has_pending_data.then_some("pending"),
        ];
        reasons.into_iter().flatten().collect()
    }

    fn json(&self) -> Value {
        let object = json!({
            "path": self.path.text(), "policy": self.policy.to_string(),
            "datanodes": self.datanodes, "unmet": self.unmet(),
        });
        output::with_bytes(object, "path", self.path.as_bytes())
    }
}

/// Walks the trees, and returns what is to be listed with the state of its files.
async fn regions(client: &Client, args: &Ls, default_replication: u32) -> Vec<Region> {
    let mut walk = Walk::unreserved(client, pattern::expand(client, args.paths.clone(), false).await, true);
    let mut regions: Vec<Region> = Vec::new();
    // For each directory above the entry, the index of its region.
    let mut above: Vec<usize> = Vec::new();
    while let Some(entry) = walk.next_listed().await {
        above.truncate(entry.depth);
        let policy = entry.attr.storage_policy();
        let is_listed = match above.last().map(|index| &mut regions[*index]) {
            None => true,
            Some(parent) if entry.attr.is_dir() => parent.policy != policy,
            Some(parent) => {
                let differs = entry.attr.is_file() && parent.policy.for_files(default_replication) != policy;
                parent.has_differing_files |= differs;
                args.files && differs
            }
        };

        let index = above.last().copied().filter(|_| !is_listed).unwrap_or(regions.len());
        regions.extend(is_listed.then(|| Region::new(&entry, default_replication)));
        above.push(index);

        // The answer for a directory includes its files, and one pending byte is enough for the mark.
        let is_asked = !args.no_progress && policy.tiering().is_some() && (is_listed || entry.attr.is_dir());
        if is_asked && !regions[index].has_pending_data {
            regions[index].has_pending_data = progress_of(client, &entry).await.pending_bytes > 0;
        }
    }
    regions
}

/// Whether too few datanodes, hosts or racks have the storage classes of a policy.
async fn lacks_class(client: &Client, policy: policy::Policy) -> Result<bool> {
    match client.cluster().check_storage_policy(policy).await {
        Err(error) if error.code == ErrorCode::Invalid => Ok(true),
        checked => Ok(checked.map(|()| false)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_names_each_code_of_the_guide() {
        let guide = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/erasure-coding.md");
        let guide = std::fs::read_to_string(guide).unwrap();
        let rows = guide.lines().filter(|line| line.starts_with("| `ec-"));
        let codes = Vec::from_iter(rows.filter_map(|row| row.split('`').nth(1)));
        let help = Set::augment_args(clap::Command::new("set")).render_help().to_string();
        assert!(!codes.is_empty() && codes.iter().all(|code| help.contains(code)), "{codes:?}: {help}");
    }

    #[test]
    fn after_and_then_add_the_aging() {
        let whole = |first: &str, then: &str| {
            let after = Some(Duration::from_secs(60));
            let args = Set {
                policy: first.parse().unwrap(),
                after,
                then: Some(then.parse().unwrap()),
                paths: Vec::new(),
            };
            args.whole_policy().ok().map(|policy| policy.to_string())
        };
        assert_eq!(whole("3x@ssd", "ec-4+2@hdd").unwrap(), "3x@ssd,1m:ec-4+2@hdd");
        for (first, then) in [("default", "2x"), ("3x", "default"), ("3x,1d:2x", "1x")] {
            assert_eq!(whole(first, then), None, "{first} then {then}");
        }
    }

    #[test]
    fn replaced_policies_are_named_if_the_directories_differed() {
        let notes = |directories: &[(&str, &str)]| {
            let mut former = FormerPolicies::default();
            for (path, policy) in directories {
                former.add(&ClusterPath::new(path.as_bytes()), policy.parse().unwrap());
            }
            former.notes("2x".parse().unwrap())
        };
        assert!(notes(&[("/", "3x"), ("/a", "3x")]).is_empty());
        assert_eq!(
            notes(&[("/", "2x"), ("/db", "3x@ssd"), ("/db/log", "3x@ssd"), ("/old", "ec-4+2")]),
            ["/db and 1 more had the policy 3x@ssd", "/old had the policy ec-4+2"]
        );
    }

    #[test]
    fn only_fewer_replicas_or_a_new_coding_are_held_back_by_snapshots() {
        let from = |old: &str| {
            ["2x", "3x", "4x", "ec-4+2"].map(|new| weakens(old.parse().unwrap(), new.parse().unwrap()))
        };
        assert_eq!(from("3x"), [true, false, false, true]);
        assert_eq!(from("ec-4+2"), [true, false, false, false]);
    }
}
