//! One file of the log: a header, then frames, then zeros up to its fixed size.
//!
//! ```text
//! 0   "CRNLOG01"
//! 8   u64 index of the first record
//! 16  u32 CRC-32C of bytes 0..16
//! 20  zeros
//! 64  frames (see `record.rs`)
//! ```

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use cairn_host::disk::{Access, Disk, Handle};
use cairn_proto::checksum::crc32c;
use parking_lot::RwLock;

use super::record::{self, Record};
use super::version::{later_version, unknown_version};

/// Bytes before the first frame.
pub const HEADER: usize = 64;
const MAGIC: &[u8; 8] = b"CRNLOG01";
const SUFFIX: &str = ".log";
/// File name of a segment being prepared; the file is removed at start.
pub const SPARE: &str = "spare.tmp";

/// Number of bytes in the first read of a record, whose length is not known yet.
const FIRST_READ: usize = 4096;

/// Size of a block of the file system, in bytes.
const BLOCK: usize = 4096;

/// An open segment. Reads are positional, not through a mapping: with a mapping, a bad sector raises a signal
/// that ends the process, while a read returns an error that names the file.
#[derive(Debug)]
pub struct Segment {
    /// Index of its first record.
    pub first: u64,
    path: PathBuf,
    file: Handle,
    size: usize,
    /// Offset of each record's frame.
    offsets: RwLock<Vec<u32>>,
    /// The index after the last record, if the segment is *old*: it is full, and its offsets are not in memory.
    old_next: Option<u64>,
}

/// Returns the file name of the segment that starts at `first`.
pub fn file_name(first: u64) -> String {
    format!("{first:020}{SUFFIX}")
}

/// Returns the first index of a segment from its file name, or `None` if the name is not that of a segment.
pub fn parse_name(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX).filter(|digits| digits.len() == 20)?.parse().ok()
}

/// The header of a segment.
fn header(first: u64) -> [u8; HEADER] {
    let mut bytes = [0; HEADER];
    bytes[..8].copy_from_slice(MAGIC);
    bytes[8..16].copy_from_slice(&first.to_le_bytes());
    let crc = crc32c(&bytes[..16]);
    bytes[16..20].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Creates a file of zeros and syncs it, so that an fsync of later data need not write metadata.
pub fn prepare(disk: &dyn Disk, path: &Path, size: u32) -> io::Result<Handle> {
    let file = disk.open(path, Access::Create)?;
    let size = size as usize;
    let zeros = vec![0; size.min(1 << 20)];
    let mut at = 0;
    while at < size {
        let part = (size - at).min(zeros.len());
        file.write_at(&zeros[..part], at as u64)?;
        at += part;
    }
    file.sync_all()?;
    Ok(file)
}

impl Segment {
    /// Turns a prepared file into the segment that starts at `first`, with `content` as its first frames.
    pub fn adopt(
        disk: &dyn Disk,
        file: Handle,
        from: &Path,
        first: u64,
        content: &[u8],
    ) -> io::Result<Segment> {
        file.write_at(&header(first), 0)?;
        file.write_at(content, HEADER as u64)?;
        file.sync_data()?;
        let dir = from.parent().unwrap_or(from);
        let path = dir.join(file_name(first));
        disk.rename(from, &path)?;
        disk.sync_dir(dir)?;
        Segment::new(path, file, first)
    }

    /// Opens an existing segment without reading its records.
    pub fn open(disk: &dyn Disk, path: PathBuf, first: u64) -> io::Result<Segment> {
        let file = disk.open(&path, Access::Write).map_err(|error| named(&path, &error))?;
        let segment = Segment::new(path, file, first)?;
        let mut head = [0; HEADER];
        let mut magic = [0; MAGIC.len()];
        if segment.size >= HEADER
            && segment.read_exact(&mut magic, 0).is_ok()
            && let Some(version) = later_version(&magic, MAGIC, 6)
        {
            return Err(unknown_version(&segment.path, version));
        }
        if segment.size < HEADER || segment.read_exact(&mut head, 0).map(|()| head)? != header(first) {
            let what = format!("{} has no valid header", segment.path.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        Ok(segment)
    }

    fn new(path: PathBuf, file: Handle, first: u64) -> io::Result<Segment> {
        let size = file.length()? as usize;
        Ok(Segment { first, path, file, size, offsets: RwLock::default(), old_next: None })
    }

    /// Returns the same file without offsets: as an old segment that ends before `old_next`, or to be scanned.
    pub fn without_offsets(&self, old_next: Option<u64>) -> Segment {
        let (path, file) = (self.path.clone(), self.file.clone());
        Segment { first: self.first, path, file, size: self.size, offsets: RwLock::default(), old_next }
    }

    /// Whether the segment has to be scanned before its records can be read.
    pub fn is_old(&self) -> bool {
        self.old_next.is_some()
    }

    /// Returns the term of the first record, unless that is broken.
    pub fn first_term(&self) -> io::Result<Option<u64>> {
        let frame = self.frame(HEADER)?;
        Ok(record::decode(&frame).filter(|frame| frame.at.index == self.first).map(|frame| frame.at.term))
    }

    fn read_exact(&self, buffer: &mut [u8], offset: usize) -> io::Result<()> {
        self.file.read_exact_at(buffer, offset as u64).map_err(|error| named(&self.path, &error))
    }

    /// Returns the size of the file in bytes.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the whole content of the file.
    pub fn content(&self) -> io::Result<Vec<u8>> {
        let mut content = vec![0; self.size];
        self.read_exact(&mut content, 0)?;
        Ok(content)
    }

    /// Reads the frame at `offset` without verifying it. Returns no bytes if its length is not plausible.
    pub fn frame(&self, offset: usize) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; FIRST_READ.min(self.size.saturating_sub(offset))];
        self.read_exact(&mut frame, offset)?;
        let length = record::frame_length(&frame).filter(|&length| length <= self.size - offset);
        let Some(length) = length else { return Ok(Vec::new()) };
        let read = frame.len().min(length);
        frame.resize(length, 0);
        self.read_exact(&mut frame[read..], offset + read)?;
        Ok(frame)
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the index after the last published record.
    pub fn next(&self) -> u64 {
        self.old_next.unwrap_or_else(|| self.first + self.offsets.read().len() as u64)
    }

    /// Returns the offset of record `index`, if this segment has published it.
    pub fn offset_of(&self, index: u64) -> Option<u32> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.offsets.read().get(at).copied()
    }

    /// Makes records readable whose frames start at `offsets`.
    pub fn publish(&self, offsets: impl IntoIterator<Item = u32>) {
        self.offsets.write().extend(offsets);
    }

    /// Writes frames; they are on disk after [`Segment::sync`].
    pub fn write(&self, bytes: &[u8], offset: u32) -> io::Result<()> {
        self.file.write_at(bytes, u64::from(offset))
    }

    /// Writes frames behind all others, with the zeros that follow them in their last block. The kernel would read a
    /// block that is written in part and no longer cached, and a client would wait for that read.
    pub fn append(&self, mut frames: Vec<u8>, offset: u32) -> io::Result<()> {
        let start = offset as usize;
        let end = start + frames.len();
        frames.resize(end.next_multiple_of(BLOCK).min(self.size).max(end) - start, 0);
        self.write(&frames, offset)
    }

    /// Waits until the written frames are on disk.
    pub fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Reads the record `index`, if this segment has published it.
    pub fn read(&self, index: u64) -> io::Result<Option<Record>> {
        let Some(offset) = self.offset_of(index) else { return Ok(None) };
        let bytes = Bytes::from(self.frame(offset as usize)?);
        match record::decode(&bytes) {
            Some(frame) if frame.at.index == index => {
                Ok(Some(Record { at: frame.at, payload: bytes.slice_ref(frame.payload) }))
            }
            _ => {
                let what = format!("log record {index} in {} is damaged", self.path.display());
                Err(io::Error::new(io::ErrorKind::InvalidData, what))
            }
        }
    }
}

fn named(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("reading {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_append_writes_its_last_block_whole_and_stays_in_the_segment() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), cairn_host::disk::real());
        let (path, size) = (dir.path().join(SPARE), 2 * BLOCK + 100);
        let file = prepare(&*disk, &path, size as u32).unwrap();
        // Ones in the place of the zeros show what is written.
        let segment = Segment::adopt(&*disk, file, &path, 1, &vec![1; size - HEADER]).unwrap();
        segment.append(vec![7; BLOCK], HEADER as u32).unwrap();
        let expected = [vec![7; BLOCK], vec![0; BLOCK - HEADER], vec![1; 100]].concat();
        assert!(segment.content().unwrap()[HEADER..] == expected);
        segment.append(vec![7; 8], 2 * BLOCK as u32).unwrap();
        let content = std::fs::read(segment.path()).unwrap();
        assert_eq!(content[2 * BLOCK..], [vec![7; 8], vec![0; 92]].concat());
    }
}
