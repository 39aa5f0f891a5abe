//! `cairn quota`: limits the names and bytes below a directory, and those of users and groups ([`owners`]).

mod owners;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::connection::WithConnection;
use cairn_cli::exit::Usage;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::fs::{OwnerLimit, SetOwnerQuota, SetQuota, TreeUsage};
use cairn_proto::sort::SharedSort;
use cairn_transfer::pattern;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::owners::OwnerArgs;

/// Commands of `cairn quota`.
#[derive(Subcommand)]
pub enum Quota {
    /// Set quotas of directories, users or groups (root only)
    Set(WithConnection<Set>),
    /// Remove quotas (root only)
    Clear(WithConnection<Clear>),
    /// Show the usage and quotas of directories, users or groups
    Get(WithConnection<Get>),
    /// List all directories with quotas, or all users and groups (root only)
    Ls(WithConnection<List>),
}

/// Arguments of `cairn quota set`.
#[derive(Args)]
pub struct Set {
    /// Directories
    #[arg(value_name = "PATH", required_unless_present = "owner")]
    paths: Vec<ClusterPath>,
    #[command(flatten)]
    owner: OwnerArgs,
    /// Maximum number of files and directories below each, at any depth, or of the owner
    #[arg(short, long = "inodes", value_name = "N")]
    names: Option<u64>,
    /// Maximum size of their files, such as 500M or 2T; replicas do not count
    #[arg(short, long, value_name = "SIZE", value_parser = output::parse_size)]
    bytes: Option<u64>,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn quota clear`.
#[derive(Args)]
pub struct Clear {
    /// Directories
    #[arg(value_name = "PATH", required_unless_present = "owner")]
    paths: Vec<ClusterPath>,
    #[command(flatten)]
    owner: OwnerArgs,
    /// Only the limit on files and directories
    #[arg(short, long = "inodes")]
    names: bool,
    /// Only the limit on bytes
    #[arg(short, long)]
    bytes: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn quota get`.
#[derive(Args)]
pub struct Get {
    /// Directories
    #[arg(value_name = "PATH", default_value = "/")]
    paths: Vec<ClusterPath>,
    #[command(flatten)]
    owner: OwnerArgs,
    /// Your own usage and limits instead of directories
    #[arg(long, conflicts_with_all = ["paths", "owner"])]
    me: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Arguments of `cairn quota ls`.
#[derive(Args)]
pub struct List {
    /// List the usage and limits of all users and groups instead
    #[arg(long)]
    owners: bool,
    /// Print a JSON array
    #[arg(long)]
    json: bool,
}

/// Sets limits.
pub async fn set(client: Client, args: Set) -> Result<()> {
    if args.names.is_none() && args.bytes.is_none() {
        return Err(Usage("a limit is missing: --inodes N, --bytes SIZE, or both".into()).into());
    }
    if args.owner.is_given() {
        let set = Some(OwnerLimit { max_bytes: args.bytes, max_inodes: args.names });
        let request = SetOwnerQuota { set, ..SetOwnerQuota::default() };
        return owners::change(&client, &args.owner, request, args.json).await;
    }
    let request = SetQuota { max_names: args.names, max_bytes: args.bytes, ..SetQuota::default() };
    change(client, args.paths, request, args.json).await
}

/// Removes limits.
pub async fn clear(client: Client, args: Clear) -> Result<()> {
    let both = args.names == args.bytes;
    let (clear_names, clear_bytes) = (args.names || both, args.bytes || both);
    if args.owner.is_given() {
        let request = SetOwnerQuota { clear_inodes: clear_names, clear_bytes, ..SetOwnerQuota::default() };
        return owners::change(&client, &args.owner, request, args.json).await;
    }
    let request = SetQuota { clear_names, clear_bytes, ..SetQuota::default() };
    change(client, args.paths, request, args.json).await
}

async fn change(client: Client, paths: Vec<ClusterPath>, request: SetQuota, json: bool) -> Result<()> {
    let mut changed = Vec::new();
    for path in &pattern::expand(&client, paths, false).await {
        let request = SetQuota { at: Some(path.node()), ..request.clone() };
        changed.extend(client.report.ok(client.cluster().set_quota(client.cred(), request).await.at(path)));
    }
    for tree in &changed {
        let shown = ClusterPath::new(&tree.path);
        exceeded(tree).into_iter().for_each(|what| client.report.note(format!("{shown}: {what}")));
    }
    show(&changed, json)
}

/// Shows an owner, or directories, each with the limits that apply to it.
pub async fn get(client: Client, args: Get) -> Result<()> {
    if args.me {
        return owners::get_own(&client, args.json).await;
    }
    if args.owner.is_given() {
        return owners::get(&client, &args.owner, args.json).await;
    }

    let mut rows: Vec<TreeUsage> = Vec::new();
    let mut objects = Vec::new();
    for path in &pattern::expand(&client, args.paths, false).await {
        let usage = client.cluster().usage(client.cred(), path.node()).await;
        let Some(usage) = client.report.ok(usage.at(path)) else { continue };
        let own = usage.tree.unwrap_or_default();
        let above: Vec<TreeUsage> =
            usage.limits.into_iter().filter(|limit| limit.inode != own.inode).collect();
        let mut object = value(&own);
        object["above"] = above.iter().map(value).collect();
        objects.push(object);
        for row in [own].into_iter().chain(above) {
            if !rows.iter().any(|shown| shown.inode == row.inode) {
                rows.push(row);
            }
        }
    }
    if args.json {
        return output::print_json(&Value::Array(objects));
    }
    show(&rows, false)
}

/// Lists the directories with limits, by their paths, or the owners.
pub async fn list(client: Client, args: List) -> Result<()> {
    if args.owners {
        return owners::list(&client, args.json).await;
    }

    let mut trees = client.cluster().quotas(client.cred()).await?;
    trees.shared_sort_by(|a, b| a.path.cmp(&b.path));
    if trees.is_empty() && !args.json {
        client.report.note("no directory has a quota (set one with `cairn quota set PATH`)");
        return Ok(());
    }
    show(&trees, args.json)
}

fn show(trees: &[TreeUsage], json: bool) -> Result<()> {
    if json {
        return output::print_json(&trees.iter().map(value).collect());
    }
    if trees.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&[">Inodes", ">Limit", ">Used%", ">Bytes", ">Limit", ">Used%", "Directory"]);
    for tree in trees {
        let limit = |most: Option<u64>, shown: fn(u64) -> String| most.map_or("-".into(), shown);
        table.row(vec![
            tree.names.to_string(),
            limit(tree.max_names, |most| most.to_string()),
            percent(tree.names, tree.max_names),
            output::size(tree.bytes),
            limit(tree.max_bytes, output::size),
            percent(tree.bytes, tree.max_bytes),
            output::path(&ClusterPath::new(&tree.path)),
        ]);
    }
    output::print(table.render(0))
}

/// Returns the used share, rounded down, so that only a full directory is shown as full.
fn percent(used: u64, most: Option<u64>) -> String {
    match most {
        None => "-".into(),
        Some(0) if used == 0 => "100%".into(),
        Some(most) => format!("{}%", u128::from(used) * 100 / u128::from(most.max(1))),
    }
}

/// Describes the limits that are already exceeded.
fn exceeded(tree: &TreeUsage) -> Vec<String> {
    let mut messages = Vec::new();
    if let Some(most) = tree.max_names.filter(|most| tree.names > *most) {
        messages.push(format!(
            "{} names are there already, {} over the limit: none can be added until so many are gone",
            tree.names,
            tree.names - most
        ));
    }
    if let Some(most) = tree.max_bytes.filter(|most| tree.bytes > *most) {
        messages.push(format!(
            "{} are there already, {} over the limit: nothing can be added until so much is gone",
            output::size(tree.bytes),
            output::size(tree.bytes - most)
        ));
    }
    messages
}

fn value(tree: &TreeUsage) -> Value {
    let path = ClusterPath::new(&tree.path);
    let object = json!({
        "path": path.text(),
        "names": tree.names,
        "max_names": tree.max_names,
        "bytes": tree.bytes,
        "max_bytes": tree.max_bytes,
    });
    output::with_bytes(object, "path", path.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_full_is_shown_as_full() {
        assert_eq!(percent(999, Some(1000)), "99%");
        assert_eq!(percent(1000, Some(1000)), "100%");
        assert_eq!(percent(0, Some(0)), "100%");
        assert_eq!(percent(3, Some(2)), "150%");
        assert_eq!(percent(3, None), "-");
    }

    #[test]
    fn exceeded_limits_are_reported() {
        let tree = TreeUsage { names: 5, max_names: Some(3), bytes: 10, ..TreeUsage::default() };
        assert_eq!(exceeded(&tree).len(), 1);
        assert!(exceeded(&tree)[0].contains("2 over"), "{:?}", exceeded(&tree));
    }
}
