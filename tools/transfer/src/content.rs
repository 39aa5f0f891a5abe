//! Streams the content of a file of either side, without its holes.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::path_error::{At, PathError};
use cairn_engine::{Error, Metadata, fs};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use rustix::fs::SeekFrom::{Data, Hole};
use tokio::sync::mpsc;

use super::{MAX_INLINE_FILE, PIECE_BYTES, Side};

/// Minimum length in bytes of a hole that is preserved; shorter ones are copied as zeros.
const MIN_HOLE: u64 = 64 << 10;
/// Pieces of a local file that are read ahead.
const PIECES_AHEAD: usize = 4;

/// Pieces with their offsets, in order. An empty piece marks the end of a hole at the end.
pub type Content = BoxStream<'static, Result<(u64, Bytes), PathError>>;

/// Whether a file of this size that takes this much space has holes that are preserved.
pub fn has_holes(size: u64, space: u64) -> bool {
    space.saturating_add(MIN_HOLE) <= size
}

/// Streams the file `attr` from an offset on. Whether the user may read a file of a cluster is not checked.
pub async fn of(side: &Side, attr: fs::Attr, from: u64) -> Result<Content, PathError> {
    let (client, path) = match side {
        Side::Local(path) => return Ok(of_local(path.clone(), from, true)),
        Side::Cluster(client, path) => (client.clone(), path.clone()),
    };
    let mut ranges = Vec::from_iter((from < attr.size).then_some(from..attr.size));
    if has_holes(attr.size, attr.allocated) {
        let extents = client.layout(&Metadata::from(&attr)).await.at(&path)?.extents.into_iter();
        ranges = merged(extents.map(|it| it.file_offset..it.file_offset + it.length), attr.size);
    }
    // A file that is truncated while it is read stays short.
    let end = ranges.last().is_none_or(|last| last.end < attr.size).then(|| Ok((attr.size, Bytes::new())));
    let pieces = stream::iter(ranges).flat_map(move |range| {
        let mut at = range.start.max(from);
        client.cluster().read_stream(&attr, at, range.end.saturating_sub(at)).map_ok(move |piece| {
            at += piece.len() as u64;
            (at - piece.len() as u64, piece)
        })
    });
    Ok(pieces.chain(stream::iter(end)).map_err(move |error| path.fails(error)).boxed())
}

/// Lets `file` share the chunks of `original` from the offset `at` on. Returns the number of bytes.
pub async fn share(
    client: &Client,
    original: fs::Attr,
    file: &cairn_engine::File,
    at: u64,
) -> Result<u64, Error> {
    let (source, mut offset) = (client.cluster().open(client.cred(), original), 0);
    while offset < original.size {
        match source.clone_range(offset, file, at + offset, original.size - offset).await? {
            // The file was truncated while it was being copied.
            0 => break,
            length => offset += length,
        }
    }
    Ok(offset)
}

/// Streams a local file from an offset on: a small one in one piece, a larger one in pieces of 1 MiB.
pub fn of_local(path: PathBuf, from: u64, skips_holes: bool) -> Content {
    spawn_reader(path.clone(), move |send| {
        let mut file = File::open(path)?;
        let metadata = file.metadata()?;
        let size = metadata.len();
        // A compressed file also uses less space than its size; the file system then reports no holes.
        if !(skips_holes && metadata.is_file() && has_holes(size, metadata.blocks() * 512)) {
            // A pipe cannot seek.
            if from > 0 {
                file.seek(SeekFrom::Start(from))?;
            }
            let first = if size <= MAX_INLINE_FILE as u64 { size as usize + 1 } else { PIECE_BYTES };
            return read_pieces(file, from, first, send).map(drop);
        }
        let mut at = from;
        while let Some(data) = next_data(&file, at, size)? {
            file.seek(SeekFrom::Start(data.start))?;
            at = read_pieces((&file).take(data.end - data.start), data.start, PIECE_BYTES, send)?;
            if at < data.end {
                // The file was truncated while it was being read.
                return Ok(());
            }
        }
        send(size, Bytes::new())
    })
}

/// Streams standard input.
pub fn of_stdin() -> Content {
    spawn_reader("-".into(), |send| read_pieces(io::stdin().lock(), 0, PIECE_BYTES, send).map(drop))
}

/// Takes a piece. Fails if the receiver is gone.
type Sink<'a> = &'a dyn Fn(u64, Bytes) -> io::Result<()>;

/// Runs `read` outside the runtime's threads.
fn spawn_reader(name: PathBuf, read: impl FnOnce(Sink) -> io::Result<()> + Send + 'static) -> Content {
    let (send, mut receive) = mpsc::channel(PIECES_AHEAD);
    tokio::task::spawn_blocking(move || {
        let sink = |offset, bytes| send.blocking_send(Ok((offset, bytes))).map_err(io::Error::other);
        if let Err(error) = read(&sink) {
            let _ = send.blocking_send(Err(PathError::Local(name, error)));
        }
    });
    stream::poll_fn(move |context| receive.poll_recv(context)).boxed()
}

/// Sends a piece of up to `want` bytes, then pieces of 1 MiB. Returns the offset after the last one.
fn read_pieces(mut from: impl Read, mut at: u64, mut want: usize, send: Sink) -> io::Result<u64> {
    loop {
        let mut piece = Vec::with_capacity(want);
        let length = from.by_ref().take(want as u64).read_to_end(&mut piece)?;
        if length > 0 {
            send(at, piece.into())?;
        }
        at += length as u64;
        if length < want {
            return Ok(at);
        }
        want = PIECE_BYTES;
    }
}

/// Returns the next data of a local file from `from` on, if any. Holes that are not reported count as data.
fn next_data(file: &File, from: u64, size: u64) -> io::Result<Option<Range<u64>>> {
    let seek = |to| match rustix::fs::seek(file, to) {
        Err(rustix::io::Errno::NXIO) => Ok(None),
        at => at.map(Some),
    };
    let Some(start) = seek(Data(from))? else { return Ok(None) };
    let mut end = start;
    loop {
        end = seek(Hole(end))?.unwrap_or(size).max(end);
        match seek(Data(end))? {
            Some(next) if next - end < MIN_HOLE => end = next,
            _ => return Ok(Some(start..end)),
        }
    }
}

/// Merges ranges that are close to each other, and cuts them at `size`. They must be in order.
fn merged(ranges: impl Iterator<Item = Range<u64>>, size: u64) -> Vec<Range<u64>> {
    let mut merged: Vec<Range<u64>> = Vec::new();
    for range in ranges.map(|range| range.start..range.end.min(size)).filter(|range| !range.is_empty()) {
        match merged.last_mut() {
            Some(last) if range.start < last.end.saturating_add(MIN_HOLE) => {
                last.end = last.end.max(range.end)
            }
            _ if range.start < MIN_HOLE => merged.push(0..range.end),
            _ => merged.push(range),
        }
    }
    if let Some(last) = merged.last_mut()
        && size - last.end < MIN_HOLE
    {
        last.end = size;
    }
    merged
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;

    #[test]
    fn ranges_close_to_each_other_are_merged() {
        const K: u64 = 1 << 10;
        let of = |ranges: &[(u64, u64)], size: u64| {
            let merged = merged(ranges.iter().map(|(start, end)| start * K..end * K), size * K);
            merged.into_iter().map(|range| (range.start / K, range.end / K)).collect::<Vec<_>>()
        };
        assert_eq!(of(&[(4, 8), (70, 71), (200, 201)], 300), [(0, 71), (200, 201)]);
        assert_eq!(of(&[(100, 101)], 110), [(100, 110)]);
        assert_eq!(of(&[(100, 200), (300, 400)], 150), [(100, 150)]);
        assert!(of(&[], 300).is_empty());
    }

    #[test]
    fn data_is_found_between_holes() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(8 << 20).unwrap();
        assert_eq!(next_data(&file, 0, 8 << 20).unwrap(), None);
        file.write_all_at(&[1; 4096], 1 << 20).unwrap();
        file.write_all_at(&[1; 4096], (1 << 20) + (16 << 10)).unwrap();
        file.write_all_at(&[1; 4096], 4 << 20).unwrap();
        let first = next_data(&file, 0, 8 << 20).unwrap().unwrap();
        assert!(
            first.start <= 1 << 20 && (1 << 20) + (20 << 10) <= first.end && first.end <= 2 << 20,
            "{first:?}"
        );
        let second = next_data(&file, first.end, 8 << 20).unwrap().unwrap();
        assert!(second.contains(&(4 << 20)) && second.start > first.end, "{second:?}");
        assert_eq!(next_data(&file, second.end, 8 << 20).unwrap(), None);
    }

    #[tokio::test]
    async fn small_files_come_in_one_piece_and_large_ones_whole() {
        let dir = tempfile::tempdir().unwrap();
        for (size, count) in [(0, 0), (1, 1), (3 << 20, 1), (MAX_INLINE_FILE, 1), (MAX_INLINE_FILE + 5, 9)] {
            let (path, content) = (dir.path().join("f"), Vec::from_iter((0..size).map(|i| (i % 251) as u8)));
            std::fs::write(&path, &content).unwrap();
            let pieces: Vec<Bytes> = of_local(path, 0, true).map_ok(|it| it.1).try_collect().await.unwrap();
            assert!(pieces.len() == count && pieces.concat() == content, "{size}");
        }
    }

    #[tokio::test]
    async fn holes_are_told_and_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(64 << 20).unwrap();
        file.as_file().write_all_at(&[7; 100], 40 << 20).unwrap();
        let from = |offset| of_local(file.path().into(), offset, true).try_collect::<Vec<_>>();
        let pieces = from(0).await.unwrap();
        let [(offset, bytes), end] = &pieces[..] else { panic!("{} pieces", pieces.len()) };
        let start = ((40 << 20) - offset) as usize;
        assert!(bytes.len() <= 1 << 20 && bytes[start..start + 100] == [7; 100]);
        assert_eq!(*end, (64 << 20, Bytes::new()));
        assert_eq!(from(50 << 20).await.unwrap(), pieces[1..]);
    }

    #[tokio::test]
    async fn a_missing_file_is_an_error_with_its_name() {
        let error = of_local("/no/such".into(), 0, true).next().await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "/no/such: no such file or directory");
    }
}
