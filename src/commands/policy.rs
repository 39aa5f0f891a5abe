//! `cairn policy`: how the data below a directory is protected, its storage classes, and how it ages.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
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
    /// Show the storage policy of files and directories, and with a class or aging, how much data has yet to move
    Get(WithConnection<Get>),
    /// List the directories whose policy differs from their parent's, with the datanodes that it needs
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
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn policy set`.
#[derive(Args)]
pub struct Set {
    /// 2x or 3x for replicas, ec-4+2, ec-6+3 or ec-8+3 for erasure coding, or `default`. With a storage class: 3x@ssd, or
    /// 3x@ssd+hdd for one replica on ssd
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
    /// Do not walk the trees to count the data that has yet to move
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
    let mut found = Vec::new();
    for path in pattern::expand(&client, args.paths, false).await {
        let Some(attr) = client.report.ok(client.stat(&path, true).await) else { continue };
        let is_counted = attr.tiering.is_some() && !args.no_progress;
        let progress = if is_counted { Some(progress_below(&client, &path).await?) } else { None };
        found.push(Found { path, policy: attr.storage_policy(), progress });
    }
    if args.json {
        return output::print_json(&Value::Array(found.iter().map(Found::json).collect()));
    }

    let has_progress = found.iter().any(|found| found.progress.is_some());
    let mut table = match has_progress {
        true => Table::new(&["Policy", ">Size", ">Aged", ">Pending", ">Uncoded", "Path"]),
        false => Table::new(&["Policy", "Path"]),
    };
    for Found { path, policy, progress } in found {
        let mut row = vec![policy.to_string()];
        match progress {
            Some(sum) => {
                let sizes = [sum.bytes, sum.aged_bytes, sum.pending_bytes, sum.uncoded_bytes];
                row.extend(sizes.map(units::size));
            }
            None if has_progress => row.extend(["-"; 4].map(String::from)),
            None => {}
        }
        row.push(output::path(&path));
        table.row(row);
    }
    output::print(table.render(0))
}

/// What `cairn policy get` shows of one path.
struct Found {
    path: ClusterPath,
    policy: policy::Policy,
    progress: Option<fs::PolicyProgress>,
}

impl Found {
    fn json(&self) -> Value {
        let mut object = json!({ "path": self.path.text(), "policy": self.policy.to_string() });
        if let Some(progress) = &self.progress {
            object["bytes"] = progress.bytes.into();
            object["aged_bytes"] = progress.aged_bytes.into();
            object["pending_bytes"] = progress.pending_bytes.into();
            object["uncoded_bytes"] = progress.uncoded_bytes.into();
        }
        output::with_bytes(object, "path", self.path.as_bytes())
    }
}

/// Adds up the progress of all files of a tree, each by its own policy.
async fn progress_below(client: &Client, top: &ClusterPath) -> Result<fs::PolicyProgress> {
    let mut sum = fs::PolicyProgress::default();
    let mut walk = Walk::unreserved(client, vec![top.clone()], true);
    while let Some(Entry { path, attr, depth, .. }) = walk.next_listed().await {
        // The answer for a directory includes its files.
        if depth > 0 && !attr.is_dir() {
            continue;
        }

        let part = match client.cluster().policy_progress(client.cred(), Location::from(&attr).node()?).await
        {
            // It was removed meanwhile.
            Err(error) if matches!(error.code, ErrorCode::Stale | ErrorCode::NotFound) => continue,
            part => client.report.ok(part.at(&path)).unwrap_or_default(),
        };
        sum.bytes += part.bytes;
        sum.aged_bytes += part.aged_bytes;
        sum.pending_bytes += part.pending_bytes;
        sum.uncoded_bytes += part.uncoded_bytes;
    }
    Ok(sum)
}

/// Lists where the policy changes in trees.
pub async fn list(client: Client, args: Ls) -> Result<()> {
    let default = client.cluster().fs_stats().await?.default_replication;
    let mut walk = Walk::unreserved(&client, pattern::expand(&client, args.paths, false).await, true);
    let (mut table, mut objects) = (Table::new(&["Policy", ">Datanodes", "Path"]), Vec::new());
    // The policies of the directories above the entry.
    let mut above: Vec<policy::Policy> = Vec::new();
    while let Some(Entry { path, attr, depth, .. }) = walk.next_listed().await {
        above.truncate(depth);
        let policy = attr.storage_policy();
        let is_listed = match above.last() {
            None => true,
            Some(parent) if attr.is_dir() => *parent != policy,
            Some(parent) => args.files && attr.is_file() && parent.for_files(default) != policy,
        };
        above.push(policy);
        let datanodes = needed_datanodes(policy.for_files(default));
        if is_listed && args.json {
            let object = json!({ "path": path.text(), "policy": policy.to_string(), "datanodes": datanodes });
            objects.push(output::with_bytes(object, "path", path.as_bytes()));
        } else if is_listed {
            table.row(vec![policy.to_string(), datanodes.to_string(), output::path(&path)]);
        }
    }
    if args.json {
        return output::print_json(&Value::Array(objects));
    }
    output::print(table.render(0))
}

#[cfg(test)]
mod tests {
    use super::*;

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
