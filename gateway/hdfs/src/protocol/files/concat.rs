//! Moving the content of files to the end of another one. No byte is copied.
//!
//! One transaction removes the sources and shares their chunks with the target, so all of it happens, or nothing. A call
//! that is too large for one is checked as a whole first, and then takes several, each with whole sources: wherever it
//! ends, each byte is in one file.

use std::collections::HashSet;
use std::ops::Range;

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, CloneRange, Cred, ExpectedInode, NodeRef, Unlink, clone_range, outcome};
use cairn_proto::limits::MAX_TRANSACTION;
use cairn_proto::{Error, ErrorCode, snapshot};

use super::{author, file_at};
use crate::exception::{At, Exception, Result};
use crate::paths;
use crate::protocol::Hdfs;
use crate::protocol::permission::{READ, Required, WRITE};

/// Number of extents that one mutation shares: half of what the namenodes take, because compaction may split some.
const EXTENTS_PER_RANGE: usize = 2048;

/// A file whose content is moved.
struct Source<'a> {
    path: &'a str,
    at: NodeRef,
    attr: Attr,
    /// Its content, in ranges for one mutation each.
    ranges: Vec<Range<u64>>,
}

impl Hdfs<'_> {
    /// Moves the content of files to the end of another one, and deletes them.
    pub async fn concat(self, trg: &str, srcs: &[String]) -> Result<()> {
        let target = file_at(self.gateway, self.caller, trg, WRITE).await?;
        if srcs.is_empty() {
            return Err(Exception::illegal_argument(format!("{trg}: there are no files to concatenate")));
        }
        let (mut sources, mut named) = (Vec::new(), HashSet::from([target.inode]));
        for src in srcs {
            let source = source(self, src).await?;
            if !named.insert(source.attr.inode) {
                return Err(Exception::illegal_argument(format!("{src}: the file is named twice")));
            }
            sources.push(source);
        }
        let steps = steps(&sources);
        if steps.len() > 1 {
            check_removable(self, &sources).await?;
        }
        let join = async |target: Attr| {
            // Taking the file has given it a new version.
            let found = self.cluster.stat(&Cred::default(), paths::by_inode(target.inode), false).await;
            let mut target = found.at(trg)?;
            for (done, step) in steps.iter().enumerate() {
                let call = if done + 1 == steps.len() { self.caller.call } else { 0 };
                target = match self.cluster.once(call, join(self, &target, step)).await {
                    Ok(target) => target,
                    Err(error) if done == 0 => return Err(refusal(self, trg, step, error).await),
                    Err(error) => {
                        let next = step.first().map_or("", |source| source.path);
                        return Err(Exception::io(format!(
                            "{trg}: concat stopped: {error}; the sources before {next} are moved, repeat it with those that are left"
                        )));
                    }
                };
            }
            Ok(())
        };
        // Clients of this call have no name.
        self.gateway.writers.exclusively(&author(self.caller, trg, "concat"), target.inode, join).await
    }
}

/// Returns a source. As in HDFS, the caller needs to read it, and to write its directory.
async fn source<'a>(hdfs: Hdfs<'_>, path: &'a str) -> Result<Source<'a>> {
    let (at, root) = (paths::node(path)?, Cred::default());
    let attr = file_at(hdfs.gateway, hdfs.caller, path, READ).await?;
    if snapshot::is_inside(attr.inode) {
        return Err(ErrorCode::ReadOnly.into()).at(path);
    }
    let (is_written, layout) = tokio::join!(
        hdfs.gateway.writers.is_written(attr.inode),
        hdfs.cluster.layout(&root, at.clone(), false, 0, attr.size)
    );
    if is_written.at(path)? {
        return Err(Exception::illegal_argument(format!("{path} is being written")));
    }
    // This fails for a symbolic link, whose file would stay.
    let starts: Vec<u64> = layout.at(path)?.extents.iter().map(|extent| extent.file_offset).collect();
    let ranges = ranges(&starts, attr.size);
    if ranges.len() >= MAX_TRANSACTION {
        return Err(Exception::io(format!(
            "{path} has too many extents to be moved in one step; copy it first"
        )));
    }
    Ok(Source { path, at, attr, ranges })
}

/// Divides a file whose extents begin at `starts`.
fn ranges(starts: &[u64], size: u64) -> Vec<Range<u64>> {
    let cuts = starts.iter().copied().step_by(EXTENTS_PER_RANGE).skip(1);
    let bounds: Vec<u64> = [0].into_iter().chain(cuts).chain([size]).collect();
    bounds.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

/// Divides the sources into as few transactions as possible.
fn steps<'a>(sources: &'a [Source<'a>]) -> Vec<&'a [Source<'a>]> {
    let (mut steps, mut first, mut mutations) = (Vec::new(), 0, 0);
    for (at, source) in sources.iter().enumerate() {
        let needed = 1 + source.ranges.len();
        if mutations + needed > MAX_TRANSACTION {
            steps.push(&sources[first..at]);
            (first, mutations) = (at, 0);
        }
        mutations += needed;
    }
    steps.push(&sources[first..]);
    steps
}

/// Moves sources in one transaction, unless a file has changed since it was looked at. Returns the target as it is then.
async fn join(hdfs: Hdfs<'_>, target: &Attr, sources: &[Source<'_>]) -> Result<Attr, Error> {
    if target.nlink == 0 {
        return Err(ErrorCode::NotFound.into());
    }
    let unchanged =
        |at, attr: &Attr| ExpectedInode { at: Some(at), inode: attr.inode, version: attr.version };
    let mut expected = vec![unchanged(paths::by_inode(target.inode), target)];
    let (mut ops, mut offset) = (Vec::new(), target.size);
    for source in sources {
        expected.push(unchanged(source.at.clone(), &source.attr));
        // The name goes first, so that the bytes never count twice for a quota. The namenodes keep a file without a name
        // until the leader finds that nobody has it open.
        ops.push(Op::Unlink(Unlink { at: Some(source.at.clone()) }));
        ops.extend(source.ranges.iter().map(|range| {
            Op::CloneRange(CloneRange {
                source: source.attr.inode,
                source_offset: range.start,
                length: range.end - range.start,
                target: Some(clone_range::Target::Inode(target.inode)),
                offset: offset + range.start,
                whole: true,
                ..CloneRange::default()
            })
        }));
        offset += source.attr.size;
    }
    let joined = match hdfs.cluster.transact(hdfs.cred, expected, ops).await?.pop() {
        Some(outcome::Result::Range(done)) => done.attr,
        _ => None,
    };
    joined.ok_or_else(|| ErrorCode::Malformed.because("the namenode's answer to a clone"))
}

async fn check_removable(hdfs: Hdfs<'_>, sources: &[Source<'_>]) -> Result<()> {
    for source in sources {
        hdfs.check(source.path, Required::REMOVE).await?;
    }
    Ok(())
}

/// Returns the exception for a transaction that has changed nothing.
async fn refusal(hdfs: Hdfs<'_>, trg: &str, sources: &[Source<'_>], error: Error) -> Exception {
    match error.code {
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted => {
            check_removable(hdfs, sources).await.err().unwrap_or_else(|| Exception::at(trg, error))
        }
        ErrorCode::Stale => Exception::retriable(format!("{trg}: a file changed during concat; retry")),
        _ => Exception::at(trg, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_cover_a_file_with_its_holes() {
        let bounds = |starts: &[u64], size| -> Vec<_> {
            ranges(starts, size).into_iter().map(|range| (range.start, range.end)).collect()
        };
        assert_eq!(bounds(&[], 0), [(0, 0)]);
        assert_eq!(bounds(&[5], 9), [(0, 9)]);
        let starts: Vec<u64> = (1..=5000).map(|extent| extent * 10).collect();
        assert_eq!(bounds(&starts, 60_000), [(0, 20_490), (20_490, 40_970), (40_970, 60_000)]);
    }

    #[test]
    fn a_step_has_whole_sources() {
        let lengths = |ranges: &[usize]| {
            let source = |count: &usize| Source {
                path: "",
                at: NodeRef::default(),
                attr: Attr::default(),
                ranges: vec![0..1; *count],
            };
            let sources: Vec<Source> = ranges.iter().map(source).collect();
            steps(&sources).iter().map(|step| step.len()).collect::<Vec<_>>()
        };
        assert_eq!(lengths(&[1; 128]), [128]);
        assert_eq!(lengths(&[1; 300]), [128, 128, 44]);
        assert_eq!(lengths(&[1, 255, 1]), [1, 1, 1]);
    }
}
