//! `hdfs fsck`: asks over HTTP, and prints what it gets.

mod report;

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::fs::{ClusterStatus, Cred, Layout};
use futures::{StreamExt, stream};
use http::Response;
use tokio::sync::mpsc;

use super::listing;
use super::query::Query;
use super::response::{self, Body};
use crate::exception::{At, Exception, Result};
use crate::gateway::Gateway;
use crate::locate::locate;
use crate::method::Caller;
use crate::paths;
use crate::proto::HdfsFileStatus;
use crate::proto::hdfs_file_status::FileType;
use crate::protocol::Hdfs;
use report::Totals;

/// Number of names after which a dot shows that the check goes on: clients give up after 60 s without a byte.
const NAMES_PER_DOT: usize = 1000;
/// Number of files that are looked up at the same time.
const LOOKUPS: usize = 32;

/// What the client wants to see.
#[derive(Clone, Copy)]
struct Options {
    files: bool,
    blocks: bool,
    locations: bool,
    /// Only the files that have lost data.
    corrupt: bool,
}

/// Checks what lies below a path, and reports it while the check goes on.
pub async fn respond(gateway: &Arc<Gateway>, caller: Caller, query: &Query) -> Result<Response<Body>> {
    let path = query.text("path").unwrap_or("/").to_owned();
    let has = |name| query.text(name).is_some();
    let options = Options {
        files: has("files"),
        blocks: has("blocks"),
        locations: has("locations") || has("racks"),
        corrupt: has("listcorruptfileblocks"),
    };
    let hdfs = Hdfs::new(gateway, &caller);
    let (top, status) = (hdfs.status(&path).await?, hdfs.cluster_status().await?);
    let (lines, received) = mpsc::channel(16);
    let gateway = Arc::clone(gateway);
    cairn_host::spawn(async move {
        let check = Check { hdfs: Hdfs::new(&gateway, &caller), options, lines: &lines, status: &status };
        // The client is gone if this fails.
        _ = match top {
            Some(top) => check.run(&path, top).await,
            None => check.print(format!("\n\nPath '{path}' does not exist")).await,
        };
    });
    let lines = stream::unfold(received, async |mut received| Some((Ok(received.recv().await?), received)));
    Ok(response::text(lines))
}

struct Check<'a> {
    hdfs: Hdfs<'a>,
    options: Options,
    lines: &'a mpsc::Sender<Bytes>,
    status: &'a ClusterStatus,
}

impl Check<'_> {
    async fn print(&self, text: String) -> Result<()> {
        let gone = |_| Exception::io("the client has gone");
        if text.is_empty() { Ok(()) } else { self.lines.send(text.into()).await.map_err(gone) }
    }

    async fn run(&self, path: &str, top: HdfsFileStatus) -> Result<()> {
        let Caller { user, address, .. } = self.hdfs.caller;
        self.print(format!("FSCK started by {user} from /{address} for path {path}\n")).await?;
        let mut totals = Totals::default();
        if top.file_type() == FileType::IsDir {
            self.walk(path, &mut totals).await?;
        } else {
            self.files(vec![(path.to_owned(), top)], &mut totals).await?;
        }
        let replication = self.hdfs.gateway.blocks.default_replication;
        self.print(match self.options.corrupt {
            // Clients ask for more until a line ends in one of these ways.
            true if totals.missing == 0 => {
                format!("\n\nThe filesystem under path '{path}' has no CORRUPT files")
            }
            true => format!("\n\nThe filesystem under path '{path}' has no more CORRUPT files"),
            false => report::summary(path, &totals, self.status, replication),
        })
        .await
    }

    async fn walk(&self, path: &str, totals: &mut Totals) -> Result<()> {
        let mut waiting = vec![path.to_owned()];
        let mut names = 0;
        while let Some(directory) = waiting.pop() {
            totals.directories += 1;
            if self.options.files {
                self.print(format!("{directory} <dir>\n")).await?;
            }
            let (mut after, mut below) = (Bytes::new(), Vec::new());
            loop {
                let Ok(page) = listing::page(self.hdfs, &directory, after).await else {
                    totals.skipped += 1;
                    break;
                };
                let next = listing::last_name(&page);
                let dots = (names + page.partial_listing.len()) / NAMES_PER_DOT - names / NAMES_PER_DOT;
                names += page.partial_listing.len();
                if !self.options.files && !self.options.corrupt {
                    self.print(".".repeat(dots)).await?;
                }
                let named = page
                    .partial_listing
                    .into_iter()
                    .map(|entry| (paths::join(&directory, &String::from_utf8_lossy(&entry.path)), entry));
                let (directories, files): (Vec<_>, Vec<_>) =
                    named.partition(|(_, entry)| entry.file_type() == FileType::IsDir);
                self.files(files, totals).await?;
                below.extend(directories.into_iter().map(|(path, _)| path));
                let Some(next) = next else { break };
                after = next;
            }
            // The last one is the next one.
            waiting.extend(below.into_iter().rev());
        }
        Ok(())
    }

    /// Counts files. The chunks of each are looked at only if some chunk of the cluster lacks replicas.
    async fn files(&self, files: Vec<(String, HdfsFileStatus)>, totals: &mut Totals) -> Result<()> {
        let repair = self.status.repair.unwrap_or_default();
        let is_whole = repair.missing == 0 && repair.under_replicated == 0 && !repair.counting;
        let look_up = async |(path, file): (String, HdfsFileStatus)| {
            if is_whole && !self.options.files {
                return (path, file, None);
            }
            // A file that is gone has no problem.
            let layout = self.layout(&file).await.ok();
            let replicas = layout.map(|layout| report::replicas(&file, &layout));
            (path, file, replicas)
        };
        let mut found = stream::iter(files).map(look_up).buffered(LOOKUPS);
        while let Some((path, file, replicas)) = found.next().await {
            totals.add_file(&file, replicas.as_deref());
            if let Some(replicas) = replicas {
                self.print(self.file(&path, &file, &replicas).await?).await?;
            }
        }
        Ok(())
    }

    /// Returns the extents of a file, and its chunks with their stripes.
    async fn layout(&self, file: &HdfsFileStatus) -> cairn_proto::Result<Layout> {
        let (at, mut layout) = (paths::by_inode(file.file_id()), Layout::default());
        while !layout.end {
            let offset = layout.extents.last().map_or(0, |last| last.file_offset + last.length);
            let page = self.hdfs.gateway.cluster.check_file(&Cred::root(), at.clone(), offset).await?;
            layout.end = page.end || page.extents.is_empty();
            layout.extents.extend(page.extents);
            layout.chunks.extend(page.chunks);
        }
        Ok(layout)
    }

    async fn file(&self, path: &str, file: &HdfsFileStatus, replicas: &[u64]) -> Result<String> {
        let Options { files, blocks, locations, corrupt } = self.options;
        let is_corrupt = replicas.contains(&0);
        if corrupt {
            return Ok(if is_corrupt { format!("{path}\n") } else { String::new() });
        }
        if !files && !is_corrupt {
            return Ok(String::new());
        }
        if !blocks {
            return Ok(report::file(path, file, replicas, None, false));
        }
        let Hdfs { gateway, caller, .. } = self.hdfs;
        let attr = gateway.cluster.stat(&Cred::root(), paths::by_inode(file.file_id()), false).await;
        let located = locate(gateway, caller, &attr.at(path)?, 0, u64::MAX).await?;
        Ok(report::file(path, file, replicas, Some(&located), locations))
    }
}
