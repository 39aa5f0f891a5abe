//! Moving the content of files to the end of another one. No byte is copied.
//!
//! One transaction removes the sources and shares their chunks with the target, so all of it happens, or nothing. A call
//! that is too large for one is checked as a whole first, and then takes several, each with whole sources: wherever it
//! ends, each byte is in one file.

use std::collections::HashSet;
use std::ops::Range;

use cairn_engine::FileSystem;
use cairn_engine::filesystem::Access;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{Attr, CloneRange, ExpectedInode, NodeRef, Unlink, clone_range, outcome};
use cairn_proto::inode_rules::StickyRule;
use cairn_proto::limits::MAX_TRANSACTION;
use cairn_proto::path::by_inode;
use cairn_proto::{Error, ErrorCode, Result, snapshot};

/// Number of extents that one mutation shares: half of what the namenodes take, because compaction may split some.
const EXTENTS_PER_RANGE: usize = 2048;

/// A file whose content is moved.
struct Source {
    at: NodeRef,
    attr: Attr,
    /// Its content, in ranges for one mutation each.
    ranges: Vec<Range<u64>>,
}

/// A concatenation that has changed nothing yet.
pub struct Concat {
    files: FileSystem,
    target: u64,
    sources: Vec<Source>,
    inodes: HashSet<u64>,
}

/// A concatenation that has failed.
pub struct Stopped {
    /// The number of sources that were moved before.
    pub moved: usize,
    /// The cause.
    pub error: Error,
}

impl Concat {
    /// Begins a concatenation to the file with this inode.
    pub fn new(files: FileSystem, target: u64) -> Concat {
        Concat { files, target, sources: Vec::new(), inodes: HashSet::from([target]) }
    }

    /// Adds a source that the user may read, and that nobody writes.
    pub async fn add(&mut self, at: NodeRef, attr: Attr) -> Result<()> {
        if snapshot::is_inside(attr.inode) {
            return Err(ErrorCode::ReadOnly.into());
        }
        if !self.inodes.insert(attr.inode) {
            return Err(ErrorCode::Invalid.because("the file is named twice"));
        }
        // This fails for a symbolic link, whose file would stay.
        let layout = self.files.cluster().layout(self.files.cred(), at.clone(), false, 0, attr.size).await?;
        let starts: Vec<u64> = layout.extents.iter().map(|extent| extent.file_offset).collect();
        let ranges = ranges(&starts, attr.size);
        if ranges.len() >= MAX_TRANSACTION {
            return Err(
                ErrorCode::TooLarge.because("too many extents to be moved in one step; copy the file first")
            );
        }
        self.sources.push(Source { at, attr, ranges });
        Ok(())
    }

    /// Moves the sources. The caller holds the lease of the target. `call`: the number under which the outcome is kept for
    /// a repetition, or 0.
    pub async fn run(&self, call: u64) -> Result<(), Stopped> {
        let (steps, refused) = (steps(&self.sources), |error| Stopped { moved: 0, error });
        if steps.len() > 1 {
            self.check_removable().await.map_err(refused)?;
        }
        // Taking the lease has given the target a new version.
        let mut target = Attr::from(&self.files.metadata(by_inode(self.target)).await.map_err(refused)?);
        let mut moved = 0;
        for step in steps {
            let call = if moved + step.len() == self.sources.len() { call } else { 0 };
            let joined = self.files.cluster().once(call, join(&self.files, &target, step)).await;
            target = joined.map_err(|error| Stopped { moved, error })?;
            moved += step.len();
        }
        Ok(())
    }

    async fn check_removable(&self) -> Result<()> {
        for Source { at, attr, .. } in &self.sources {
            let end = at.path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
            let parent = NodeRef { inode: at.inode, path: at.path.slice(..end) };
            let parent = self.files.access(parent, Access::WRITE | Access::EXECUTE).await?;
            let sticky = StickyRule { mode: parent.mode, uid: parent.uid };
            if sticky.forbids(self.files.cred(), attr.uid) {
                return Err(ErrorCode::NotPermitted.because("the directory of a source is sticky"));
            }
        }
        Ok(())
    }
}

/// Divides a file whose extents begin at `starts`.
fn ranges(starts: &[u64], size: u64) -> Vec<Range<u64>> {
    let cuts = starts.iter().copied().step_by(EXTENTS_PER_RANGE).skip(1);
    let bounds: Vec<u64> = [0].into_iter().chain(cuts).chain([size]).collect();
    bounds.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

/// Divides the sources into as few transactions as possible.
fn steps(sources: &[Source]) -> Vec<&[Source]> {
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
async fn join(files: &FileSystem, target: &Attr, sources: &[Source]) -> Result<Attr> {
    if target.nlink == 0 {
        return Err(ErrorCode::NotFound.into());
    }
    let unchanged =
        |at, attr: &Attr| ExpectedInode { at: Some(at), inode: attr.inode, version: attr.version };
    let mut expected = vec![unchanged(by_inode(target.inode), target)];
    let (mut ops, mut offset) = (Vec::new(), target.size);
    for source in sources {
        expected.push(unchanged(source.at.clone(), &source.attr));
        // The name goes first, so that the bytes never count twice for a quota. The namenodes keep a file without a name
        // until the leader finds that nobody has it open.
        ops.push(Op::Unlink(Unlink {
            at: Some(source.at.clone()),
            skip_trash: true,
            remover: 0,
            is_journal: false,
        }));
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
    let joined = match files.cluster().transact(files.cred(), expected, ops).await?.pop() {
        Some(outcome::Result::Range(done)) => done.attr,
        _ => None,
    };
    joined.ok_or_else(|| ErrorCode::Malformed.because("the namenode's answer to a clone"))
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
