//! `-df`, `-du` and `-count`.

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_engine::fs::TreeUsage;
use cairn_transfer::tree::Entry;

use super::columns::{size, table};
use super::syntax::Request;
use super::{expand, named, shown};
use crate::commands::du::{Sum, measure};

/// Prints the space of the cluster.
pub async fn df(client: &Client, request: &Request) -> Result<()> {
    let status = client.cluster().status().await?;
    let stats = client.cluster().fs_stats().await?;
    let used: u64 = status.datanodes.iter().map(|node| node.used).sum();
    let leader = status.namenodes.iter().find(|node| node.leader);
    let human = request.has("h");
    let percent = u128::from(used) * 100 / u128::from(stats.capacity.max(1));
    let rows = [
        ["Filesystem", "Size", "Used", "Available", "Use%"].map(String::from).to_vec(),
        vec![
            format!("cairn://{}", leader.map_or("", |node| &node.address)),
            size(stats.capacity, human),
            size(used, human),
            size(stats.available, human),
            format!("{percent}%"),
        ],
    ];
    output::print(table(&rows, true))
}

/// Prints the space of files: their bytes, and those of all replicas.
pub async fn du(client: &Client, request: &Request) -> Result<()> {
    let mut rows = Vec::new();
    if request.has("v") {
        rows.push(
            ["SIZE", "DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS", "FULL_PATH_NAME"].map(String::from).to_vec(),
        );
    }
    for path in expand(client, &request.arguments).await? {
        for (path, sum) in measure(client, &path, request.has("s")).await.unwrap_or_default() {
            let [bytes, disk] = [sum.size, sum.disk].map(|bytes| size(bytes, request.has("h")));
            rows.push(vec![bytes, disk, String::from_utf8_lossy(&shown(request, &path)).into()]);
        }
    }
    output::print(table(&rows, false))
}

/// Prints the numbers of directories, files and bytes, and quotas.
pub async fn count(client: &Client, request: &Request) -> Result<()> {
    let (human, only_quotas) = (request.has("h"), request.has("u"));
    let with_quotas = request.has("q") || only_quotas;
    let mut text = String::new();
    if request.has("v") {
        if with_quotas {
            text += &format!(
                "{:>12} {:>15} {:>15} {:>15} ",
                "QUOTA", "REM_QUOTA", "SPACE_QUOTA", "REM_SPACE_QUOTA"
            );
        }
        if !only_quotas {
            text += &format!("{:>12} {:>12} {:>18} ", "DIR_COUNT", "FILE_COUNT", "CONTENT_SIZE");
        }
        text += "PATHNAME\n";
    }
    for Entry { path, .. } in named(client, &request.arguments).await? {
        if with_quotas {
            let Some(tree) = client.report.ok(client.usage(&path).await.at(&path)) else { continue };
            text += &quotas(&tree, human);
        }
        if !only_quotas {
            let rows = measure(client, &path, true).await.unwrap_or_default();
            text += &counts(rows.first().map(|(_, sum)| *sum).unwrap_or_default(), human);
        }
        text += &format!("{}\n", String::from_utf8_lossy(&shown(request, &path)));
    }
    output::print(&text)
}

/// Returns the columns of the quotas of a directory. Hadoop's widths are those of its headers.
fn quotas(tree: &TreeUsage, human: bool) -> String {
    let columns = |limit: Option<u64>, used: u64| match limit {
        Some(limit) => (size(limit, human), size(limit.saturating_sub(used), human)),
        None => ("none".to_owned(), "inf".to_owned()),
    };
    let (names, names_left) = columns(tree.max_names, tree.names);
    let (bytes, bytes_left) = columns(tree.max_bytes, tree.bytes);
    format!("{names:>12} {names_left:>15} {bytes:>15} {bytes_left:>15} ")
}

fn counts(sum: Sum, human: bool) -> String {
    let shown = |count| size(count, human);
    format!("{:>12} {:>12} {:>18} ", shown(sum.directories), shown(sum.files), shown(sum.size))
}
