//! `cairn du --largest` and `cairn du --by-owner`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output::{self, Table};
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_cli::quoting::one_line;
use cairn_engine::Metadata;
use cairn_engine::fs::TreeUsage;
use cairn_proto::sort::SharedSort;
use cairn_transfer::tree::{self, Walk};
use futures::future::ready;
use futures::{StreamExt, TryStreamExt};
use serde_json::json;

use super::du::Sum;
use crate::names::Names;

/// Number of directories whose usage is requested at once.
const AT_ONCE: usize = 32;

/// A directory with its usage.
struct Measured {
    path: ClusterPath,
    attr: Metadata,
    usage: TreeUsage,
}

async fn measure(client: &Client, path: ClusterPath, attr: Metadata) -> Result<Measured, PathError> {
    Ok(Measured { usage: client.usage(&attr).await.at(&path)?, path, attr })
}

/// Prints the `count` largest directories below `paths`. The leader knows the usage of each directory, and none is larger than
/// its parent: so only the directories that are printed have to be listed.
pub async fn largest(
    client: &Client,
    paths: Vec<ClusterPath>,
    count: usize,
    human: bool,
    json: bool,
) -> Result<()> {
    let mut unlisted = Vec::new();
    for path in paths {
        let measured = async { measure(client, path.clone(), client.stat(&path, true).await?).await };
        unlisted.extend(client.report.ok(measured.await));
    }
    let (mut found, mut candidates) = (Vec::new(), BTreeMap::new());
    let mut listed = HashSet::new();
    while found.len() < count {
        for Measured { path, attr, .. } in unlisted.drain(..).filter(|it| listed.insert(it.attr.number)) {
            let directories = tree::list(client, &path, &attr).try_filter(|entry| ready(entry.attr.is_dir()));
            let measured = directories.map_ok(|entry| measure(client, entry.path, entry.attr));
            let mut measured = std::pin::pin!(measured.try_buffered(AT_ONCE));
            while let Some(next) = measured.next().await {
                if next.as_ref().is_err_and(PathError::is_gone) {
                    continue;
                }
                let Some(next) = client.report.ok(next) else { continue };
                candidates.insert((next.usage.bytes, next.usage.names, Reverse(next.attr.number)), next);
                if candidates.len() > count {
                    candidates.pop_first();
                }
            }
        }
        let Some((_, next)) = candidates.pop_last() else { break };
        found.push((next.path.clone(), next.usage.bytes, next.usage.names));
        unlisted.push(next);
    }
    if json {
        let object = |(path, bytes, names): &(ClusterPath, u64, u64)| {
            let object = json!({ "path": path.text(), "bytes": bytes, "names": names });
            output::with_bytes(object, "path", path.as_bytes())
        };
        return output::print_json(&found.iter().map(object).collect());
    }
    let mut table = Table::new(&[">bytes", ">names", "directory"]);
    for (path, bytes, names) in found {
        table.row(vec![output::bytes(bytes, human), names.to_string(), output::path(&path)]);
    }
    output::print(table.render(0))
}

/// Prints what each user owns at and below `paths`, the one with the most bytes on disks first.
pub async fn by_owner(client: &Client, paths: Vec<ClusterPath>, human: bool, json: bool) -> Result<()> {
    let (mut sums, mut seen) = (BTreeMap::<u32, Sum>::new(), HashSet::new());
    let mut walk = Walk::new(client, paths);
    while let Some(tree::Entry { attr, .. }) = walk.next_listed().await {
        // Each once: a file with several names, and a directory below two of the paths.
        if (attr.nlink <= 1 && !attr.is_dir()) || seen.insert(attr.number) {
            sums.entry(attr.uid).or_default().add(&attr);
        } else if attr.is_dir() {
            walk.skip();
        }
    }
    let mut sums: Vec<(u32, Sum)> = sums.into_iter().collect();
    sums.shared_sort_by_key(|(_, sum)| Reverse(sum.disk));
    let mut names = Names::load(client).await;
    if json {
        let object = |(uid, sum): &(u32, Sum)| {
            json!({
                "uid": uid, "owner": names.user(*uid), "size": sum.size, "disk": sum.disk,
                "files": sum.files, "directories": sum.directories,
            })
        };
        return output::print_json(&sums.iter().map(object).collect());
    }
    let mut table = Table::new(&[">size", ">disk", ">files", ">directories", "owner"]);
    for (uid, Sum { files, directories, size, disk }) in sums {
        let [size, disk] = [size, disk].map(|bytes| output::bytes(bytes, human));
        table.row(vec![size, disk, files.to_string(), directories.to_string(), one_line(&names.user(uid))]);
    }
    output::print(table.render(0))
}
