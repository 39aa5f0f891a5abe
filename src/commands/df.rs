//! `cairn df`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output::{self, Table};
use cairn_cli::paths::ClusterPath;
use cairn_ops::classes;
use cairn_proto::policy::Tier;
use cairn_proto::protection::Protection;
use clap::Args;
use serde_json::json;

/// Arguments of `cairn df`.
#[derive(Args)]
pub struct Df {
    /// Print sizes with units, such as 1.5G
    #[arg(short = 'h', long)]
    human_readable: bool,
    /// Show the usable space under the storage policy of these paths [default: the default replication]
    #[arg(value_name = "PATH")]
    paths: Vec<ClusterPath>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    help: Option<bool>,
}

/// Shows the cluster's space: raw, and as files with the policies of the paths can use it.
pub async fn run(client: Client, args: Df) -> Result<()> {
    let stats = client.cluster().fs_stats().await?;
    let default_replication = stats.default_replication.max(1);
    let default = Protection::Replicas(default_replication);
    let mut tiers = Vec::new();
    for path in &args.paths {
        let policy = client.stat(path, true).await?.storage_policy().for_files(default_replication);
        for tier in policy.tiers() {
            if !tiers.contains(&tier) {
                tiers.push(tier);
            }
        }
    }
    if tiers.is_empty() {
        tiers.push(Tier::from(default));
    }
    let rooms = tiers.into_iter().map(|tier| (tier, classes::room_for(tier, &stats)));

    // What others have on the same disks is neither used by the cluster nor available to it.
    let used = stats.used.unwrap_or_else(|| stats.capacity.saturating_sub(stats.available));
    if args.json {
        return output::print_json(&json!({
            "cluster_id": stats.cluster_id,
            "capacity": stats.capacity,
            "used": used,
            "compression_saved_bytes": stats.saved_bytes,
            "available": stats.available,
            "available_to_files": default.content_of(stats.available),
            "live_bytes": stats.live_bytes,
            "removed_bytes": stats.removed_bytes,
            "snapshots": stats.snapshots,
            "kept_bytes": stats.kept_bytes,
            "inodes": stats.inodes,
            "chunks": stats.chunks,
            "default_replication": stats.default_replication,
            "chunk_size": stats.chunk_size,
            "classes": classes::as_json(&stats),
            "policies": rooms.map(|(tier, [capacity, available])| json!({
                "policy": tier.to_string(),
                "capacity": capacity,
                "available": available,
            })).collect::<Vec<_>>(),
        }));
    }

    // The raw space, in total and by class.
    let shown = |count| output::bytes(count, args.human_readable);
    let raw = |name: String, capacity: u64, used: u64, available: u64| {
        let usable = u128::from(used) + u128::from(available);
        let percent = (u128::from(used) * 100).div_ceil(usable.max(1));
        vec![name, shown(capacity), shown(used), shown(available), format!("{percent}%")]
    };
    let mut table = Table::new(&["Space", ">Size", ">Used", ">Available", ">Use%"]);
    table.row(raw("raw".into(), stats.capacity, used, stats.available));
    for space in classes::listed(&stats) {
        let name = format!("raw@{}", classes::label(space.storage_class));
        table.row(raw(name, space.capacity, space.used, space.available));
    }

    // The space for files. Their bytes are not counted by class, and those in the trash count as available.
    let in_files = stats.live_bytes.saturating_sub(stats.trash_bytes + stats.removed_bytes);
    for (tier, [capacity, available]) in rooms {
        let name = match tier.protection {
            Protection::Replicas(replicas) if tier.classes.is_any() => format!("{replicas} replicas"),
            _ => tier.to_string(),
        };
        let used = if tier.classes.is_any() { shown(in_files) } else { "-".into() };
        table.row(vec![name, shown(capacity), used, shown(available), String::new()]);
    }
    output::print(table.render(0))?;

    if stats.saved_bytes > 0 {
        let saved = output::size(stats.saved_bytes);
        client.report.note(format!("compression saves at least {saved} of the used raw space"));
    }
    for path in &args.paths {
        note_quota(&client, path).await;
    }
    Ok(())
}

/// Names the quota that leaves least at `path`. It is no row of the table, whose last one scripts read.
async fn note_quota(client: &Client, path: &ClusterPath) {
    // The table is right without the note, also for a user who may not read the directory.
    let limits = client.cluster().usage(client.cred(), path.node()).await.unwrap_or_default().limits;
    let left =
        limits.iter().filter_map(|tree| Some((tree.max_bytes?.saturating_sub(tree.bytes), &tree.path)));
    if let Some((left, directory)) = left.min() {
        let (left, directory) = (output::size(left), ClusterPath::new(directory));
        client.report.note(format!("{path}: the quota of {directory} leaves {left}; see `cairn quota get`"));
    }
}
