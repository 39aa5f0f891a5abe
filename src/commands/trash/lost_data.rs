//! Finds restored files whose replicas were lost in the trash, where they raise no alarm.

use cairn_cli::client::Client;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::{DirEntry, Location};
use cairn_engine::{Result, fs};
use cairn_proto::redundancy::Redundancy;
use futures::{StreamExt, future};

use super::MAX_REPORTED;

/// Number of files checked concurrently.
const AT_ONCE: usize = 64;

/// Fails for each file at or below a path that lacks data. What this user cannot read is not checked.
pub async fn report(client: &Client, top: &ClusterPath) {
    let Ok(entries) = client.files.walk(Location::from(top.node()).with_path(top.as_os_str())).await else {
        return;
    };
    let has_content = |entry: &DirEntry| entry.metadata().is_file() && entry.metadata().size > 0;
    let files = entries.filter_map(|entry| future::ready(entry.ok().filter(has_content)));

    let check = |file: DirEntry| async move {
        let is_damaged = lacks_data(client, file.metadata().number).await == Ok(true);
        is_damaged.then(|| ClusterPath::from(file.path()))
    };
    let mut damaged = files.map(check).buffered(AT_ONCE).filter_map(future::ready).take(MAX_REPORTED);
    while let Some(path) = damaged.next().await {
        client.report.failed(format!(
            "{path}: incomplete: no datanode has all of its data; start the dead ones, and run `cairn fsck` for all such files"
        ));
    }
}

async fn lacks_data(client: &Client, inode: u64) -> Result<bool> {
    let mut offset = 0;
    loop {
        let file = fs::NodeRef { inode, ..fs::NodeRef::default() };
        let page = client.cluster().check_file(client.cred(), file, offset).await?;
        if page.chunks.iter().any(|chunk| Redundancy::of_chunk(chunk).survives.is_none()) {
            return Ok(true);
        }

        match page.extents.last() {
            Some(last) if !page.end => offset = last.file_offset.saturating_add(last.length),
            _ => return Ok(false),
        }
    }
}
