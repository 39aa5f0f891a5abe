//! Opens a log: finds its records and the place of the next one, and detects damage.
//!
//! A crash may tear the records that were being written. They were never acknowledged and are truncated. To
//! tell them from records that were damaged later, every frame states which records were on disk when it was
//! written. If a later frame, a later segment or the committed position proves that a damaged record was on
//! disk, the log does not open: the node must not start with less than it acknowledged.
//!
//! Purged records need not be intact: a broken one is skipped, and no record after it is lost. Nothing is
//! removed or truncated before it is certain that no acknowledged record goes with it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_host::disk::{self, Disk};

use super::hard_state::{self, HardState};
use super::record::{self, ALIGN, HEAD, Position};
use super::segment::{HEADER, Segment, parse_name};
use crate::fatal::REMEDY;

/// Reasons why a log does not open.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The directory or a file cannot be read or written.
    #[error("log: {0}")]
    Io(#[from] io::Error),
    /// A record that was on disk is damaged.
    #[error("log record {index} in {path} is damaged although it was written whole; {REMEDY}")]
    Damaged {
        /// Index of the record.
        index: u64,
        /// Its file.
        path: PathBuf,
    },
    /// Records are missing between two that are there.
    #[error("log records from {from} on are missing before {path}; a segment file was removed; {REMEDY}")]
    Missing {
        /// First missing record.
        from: u64,
        /// The segment file after the gap.
        path: PathBuf,
    },
}

/// Place of the next frame.
#[derive(Debug)]
pub struct Tail {
    /// The segment with room for it.
    pub segment: Arc<Segment>,
    /// End of the segment's last frame.
    pub offset: u32,
}

/// The result of opening a log.
#[derive(Debug)]
pub struct Recovered {
    pub hard_state: HardState,
    pub segments: BTreeMap<u64, Arc<Segment>>,
    pub tail: Option<Tail>,
    pub last: Option<Position>,
}

/// Reads the log in `dir`, truncates a torn end and removes unneeded files. Only the last `indexed` segments
/// are scanned, at least two: the others are old.
pub fn open(disk: &dyn Disk, dir: &Path, indexed: usize) -> Result<Recovered, LogError> {
    disk::create_dirs(disk, dir)?;
    let hard_state = hard_state::load(disk, dir)?;
    // Written again, although it was just read: an earlier process may have stopped or failed before the hard
    // state was on disk, and from here on it counts as promised.
    hard_state::save(disk, dir, &hard_state)?;
    let mut recovered =
        Recovered { last: hard_state.purged, segments: BTreeMap::new(), tail: None, hard_state };
    let kept = recovered.hard_state.purged.map_or(0, |purged| purged.index + 1);
    let mut next = kept;
    let files = segment_files(disk, dir)?;
    for (at, &first) in files.iter().enumerate() {
        let path = dir.join(super::segment::file_name(first));
        let following = files.get(at + 1).copied();
        if following.is_some_and(|following| following <= next) && recovered.segments.is_empty() {
            disk.remove(&path)?; // a purge was interrupted
            continue;
        }
        if first > next {
            return Err(LogError::Missing { from: next, path });
        }
        let segment = Arc::new(Segment::open(disk, path, first)?);
        if let Some(following) = following.filter(|_| at + indexed < files.len()) {
            recovered.segments.insert(first, Arc::new(segment.without_offsets(Some(following))));
            next = following;
            continue;
        }
        let content = segment.content()?;
        let run = scan(&segment, &content, kept, &mut recovered.last)?;
        let found = segment.next();
        let ends_early = following.is_some_and(|following| found < following);
        if ends_early || (found < next && covers(&recovered.hard_state, next)) {
            return Err(LogError::Damaged { index: found.max(next), path: segment.path().to_owned() });
        }
        if found < next {
            // The segment has only purged records, and the next record would leave a gap in it.
            recovered.last = recovered.hard_state.purged;
            disk.remove(segment.path())?;
            continue;
        }
        if following.is_none() {
            cut_tail(&segment, &content, run.end, &recovered.hard_state)?;
            write_again(&segment, &content, &run)?;
        }
        next = next.max(found);
        recovered.tail = Some(Tail { segment: segment.clone(), offset: run.end as u32 });
        recovered.segments.insert(first, segment);
    }
    disk.sync_dir(dir)?;
    if covers(&recovered.hard_state, next) {
        return Err(LogError::Damaged { index: next, path: dir.to_owned() });
    }
    Ok(recovered)
}

/// Returns an old segment with its offsets. Records before `kept` are purged.
pub fn scan_old(old: &Segment, kept: u64) -> io::Result<Arc<Segment>> {
    let damaged = |error| io::Error::new(io::ErrorKind::InvalidData, error);
    let segment = old.without_offsets(None);
    scan(&segment, &segment.content()?, kept, &mut None).map_err(damaged)?;
    let index = segment.next().max(kept);
    if index < old.next() {
        return Err(damaged(LogError::Damaged { index, path: old.path().to_owned() }));
    }
    Ok(Arc::new(segment))
}

/// Whether the committed position proves that record `index` existed.
fn covers(hard_state: &HardState, index: u64) -> bool {
    hard_state.committed.is_some_and(|committed| committed.index >= index)
}

/// Returns the first indexes of the segments in ascending order, and removes unfinished files.
fn segment_files(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u64>> {
    let mut firsts = Vec::new();
    for name in disk.list(dir)? {
        let path = dir.join(&name);
        let name = name.to_string_lossy();
        if name.ends_with(".tmp") {
            disk.remove(&path)?;
        } else if let Some(first) = parse_name(&name) {
            firsts.push(first);
        }
    }
    firsts.sort_unstable();
    Ok(firsts)
}

/// A run of intact records.
struct IntactRecords {
    /// Offset of the first one: the segment's start, or after a broken purged record.
    start: usize,
    /// Offset after the last one.
    end: usize,
}

/// Publishes the intact records from the segment's start on. Those before `kept` are purged: if one of them
/// is broken, it is skipped together with the purged records after it, whose offsets do not matter.
fn scan(
    segment: &Segment,
    content: &[u8],
    kept: u64,
    last: &mut Option<Position>,
) -> Result<IntactRecords, LogError> {
    let end = publish_run(segment, content, HEADER, last);
    let broken = segment.next();
    if broken >= kept {
        return Ok(IntactRecords { start: HEADER, end });
    }
    match behind(content.get(end..).unwrap_or_default(), kept, kept - broken) {
        AfterDamage::Nothing => Ok(IntactRecords { start: HEADER, end }),
        AfterDamage::Kept(distance) => {
            let start = end + distance;
            segment.publish((broken..kept).map(|_| start as u32));
            let end = publish_run(segment, content, start, last);
            Ok(IntactRecords { start, end })
        }
        AfterDamage::Unclear => Err(LogError::Damaged { index: kept, path: segment.path().to_owned() }),
    }
}

/// Publishes the intact records from `offset` on and returns the offset after the last one.
fn publish_run(segment: &Segment, content: &[u8], mut offset: usize, last: &mut Option<Position>) -> usize {
    let mut offsets = Vec::new();
    let mut expected = segment.next();
    while let Some(frame) = content.get(offset..).and_then(record::decode) {
        if frame.at.index != expected {
            break;
        }
        offsets.push(offset as u32);
        if last.is_none_or(|last| last.index < frame.at.index) {
            *last = Some(frame.at);
        }
        expected += 1;
        offset += record::framed(frame.payload.len());
    }
    segment.publish(offsets);
    offset
}

/// Result of the search behind a broken purged record.
enum AfterDamage {
    /// All records there are purged.
    Nothing,
    /// Distance in bytes to the first record that is not purged.
    Kept(usize),
    /// There are records that are not purged, but the first of them is missing or ambiguous.
    Unclear,
}

/// Returns every possible record, with its offset, in bytes that begin with a broken one.
fn whole_frames(rest: &[u8]) -> impl Iterator<Item = (usize, record::Frame<'_>)> {
    (0..rest.len()).step_by(ALIGN).filter_map(|at| record::decode(&rest[at..]).map(|frame| (at, frame)))
}

/// Searches `rest`, which begins with a broken record, for `kept`, the first record that is not purged.
/// `purged` records precede it, including the broken one, whose length is unknown.
fn behind(rest: &[u8], kept: u64, purged: u64) -> AfterDamage {
    let all = whole_frames(rest).map(|(at, frame)| (at, frame.at.index));
    let found: Vec<(usize, u64)> = all.filter(|(_, index)| *index >= kept).collect();
    let mut firsts = found.iter().filter(|(_, index)| *index == kept);
    match (firsts.next(), firsts.next()) {
        (None, _) if found.is_empty() => AfterDamage::Nothing,
        // A payload may contain bytes that look like a record; then there are two candidates.
        (Some(&(at, _)), None) if (at / HEAD) as u64 >= purged => AfterDamage::Kept(at),
        _ => AfterDamage::Unclear,
    }
}

/// Clears the bytes after the last intact record of the last segment. If there was an acknowledged record
/// among them, the function fails instead.
fn cut_tail(segment: &Segment, content: &[u8], end: usize, hard_state: &HardState) -> Result<(), LogError> {
    let rest = content.get(end..).unwrap_or_default();
    // A comparison of slices is a `memcmp` in any build, and most of a new segment is zeros.
    const ZEROS: [u8; 4096] = [0; 4096];
    if rest.chunks(ZEROS.len()).all(|part| ZEROS.starts_with(part)) {
        return Ok(());
    }
    let lost = segment.next();
    let was_synced = whole_frames(rest).any(|(_, frame)| frame.at.index >= lost && frame.flushed > lost);
    if was_synced || covers(hard_state, lost) {
        return Err(LogError::Damaged { index: lost, path: segment.path().to_owned() });
    }
    tracing::warn!(
        index = lost,
        path = %segment.path().display(),
        "torn record at the end of the Raft log; truncating it"
    );
    segment.write(&vec![0; rest.len()], end as u32)?;
    segment.sync()?;
    Ok(())
}

/// Rewrites the records that no later record proves to be on disk. An earlier process may have written them
/// without a sync, or its sync may have failed: then the kernel still shows them and considers them clean,
/// and only writing them again brings them to the disk.
fn write_again(segment: &Segment, content: &[u8], run: &IntactRecords) -> io::Result<()> {
    let content = content.get(..run.end).unwrap_or_default();
    let mut flushed = segment.first;
    let mut offset = run.start;
    while let Some(frame) = content.get(offset..).and_then(record::decode) {
        flushed = flushed.max(frame.flushed);
        offset += record::framed(frame.payload.len());
    }
    if let Some(from) = segment.offset_of(flushed) {
        segment.write(&content[from as usize..], from)?;
    }
    segment.sync()
}
