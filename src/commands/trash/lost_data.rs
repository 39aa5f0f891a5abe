//! Finds restored files whose replicas were lost in the trash, where they raise no alarm.

use std::pin::pin;

use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::{DirEntry, Location};
use cairn_engine::{Result, fs};
use cairn_proto::redundancy::Redundancy;
use futures::{Stream, StreamExt, future, stream};

use super::MAX_REPORTED;
use super::contents::is_out_of_reach;

/// Number of files, and of trees, checked concurrently.
const AT_ONCE: usize = 64;

/// Fails for each file at or below these paths that lacks data, and if a check fails. What this user cannot read is not checked.
pub async fn report(client: &Client, tops: Vec<ClusterPath>) {
    let walks = stream::iter(tops).map(|top| files_at(client, top)).buffered(AT_ONCE);
    let checks = walks.flatten().map(|file| check(client, file)).buffered(AT_ONCE);
    let mut findings = pin!(checks.filter_map(future::ready).take(MAX_REPORTED));

    while let Some(finding) = findings.next().await {
        match finding {
            Ok(path) => client.report.failed(format!(
                "{path}: incomplete: no datanode has all of its data; start the dead ones, and run `cairn fsck` for all such files"
            )),
            Err(error) => {
                return client.report.failed(format!("{error}; it is restored, but may lack data: run `cairn fsck` on it"));
            }
        }
    }
}

/// An entry of a walk, or the path at which the walk has failed.
type Walked = std::result::Result<DirEntry, (ClusterPath, cairn_engine::Error)>;

async fn files_at(client: &Client, top: ClusterPath) -> impl Stream<Item = Walked> {
    match client.files.walk(Location::from(top.node()).with_path(top.as_os_str())).await {
        Ok(walk) => walk
            .map(|found| found.map_err(|failed| (ClusterPath::from(&*failed.path), failed.error)))
            .left_stream(),
        Err(error) => stream::iter([Err((top, error))]).right_stream(),
    }
}

/// Returns the path of a file that lacks data, or the error of its check.
async fn check(client: &Client, walked: Walked) -> Option<std::result::Result<ClusterPath, PathError>> {
    let (path, verdict) = match walked {
        Ok(file) if !file.metadata().is_file() || file.metadata().size == 0 => return None,
        Ok(file) => (ClusterPath::from(file.path()), lacks_data(client, file.metadata().number).await),
        Err((path, error)) => (path, Err(error)),
    };

    match verdict {
        Ok(lacks_data) => lacks_data.then_some(Ok(path)),
        Err(error) => (!is_out_of_reach(&error)).then(|| Err(path.fails(error))),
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
