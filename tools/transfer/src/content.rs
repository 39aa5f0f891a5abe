//! Streams the content of a file of either side, without its holes.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::PathBuf;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_engine::{Error, ErrorCode, fs};
use cairn_proto::path::by_inode;
use cairn_proto::snapshot::is_inside;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use rustix::fs::SeekFrom::{Data, Hole};
use tokio::sync::mpsc;

use super::{MAX_INLINE_FILE, PIECE_BYTES, local, pieces};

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

/// Content whose beginning was read.
pub(super) enum Begun {
    /// All of a small file without holes.
    Whole(Bytes),
    /// Any other, from its beginning.
    Pieces(Content),
}

/// Reads content until it is clear whether one mutation can store it.
pub(super) async fn begin(mut content: Content) -> Result<Begun, PathError> {
    let (mut head, mut held) = (Vec::<(u64, Bytes)>::new(), 0);
    while held <= MAX_INLINE_FILE as u64 {
        let Some((offset, bytes)) = content.try_next().await? else {
            let mut pieces: Vec<Bytes> = head.into_iter().map(|(_, bytes)| bytes).collect();
            return Ok(Begun::Whole(if pieces.len() == 1 {
                pieces.remove(0)
            } else {
                pieces.concat().into()
            }));
        };
        held = if offset == held { held + bytes.len() as u64 } else { u64::MAX };
        head.push((offset, bytes));
    }
    Ok(Begun::Pieces(stream::iter(head).map(Ok).chain(content).boxed()))
}

/// Compares two contents up to their first difference. A hole equals zeros.
pub(super) async fn are_equal(one: Content, other: Content) -> Result<bool, PathError> {
    let [mut one, mut other] =
        [one, other].map(|content| Cursor { content, at: 0, piece: Bytes::new(), end: 0 });
    loop {
        futures::future::try_join(one.fill(), other.fill()).await?;
        if other.at < one.at {
            std::mem::swap(&mut one, &mut other);
        }
        let is_equal = if one.piece.is_empty() {
            return Ok(one.end == other.end);
        } else if one.at < other.at {
            one.take((other.at - one.at).min(one.piece.len() as u64) as usize).iter().all(|byte| *byte == 0)
        } else {
            let length = one.piece.len().min(other.piece.len());
            one.take(length) == other.take(length)
        };
        if !is_equal {
            return Ok(false);
        }
    }
}

/// A position in a content.
struct Cursor {
    content: Content,
    /// The offset of `piece`; `u64::MAX` after the last one.
    at: u64,
    piece: Bytes,
    /// The size, as far as it is known.
    end: u64,
}

impl Cursor {
    async fn fill(&mut self) -> Result<(), PathError> {
        while self.piece.is_empty() && self.at != u64::MAX {
            match self.content.try_next().await? {
                Some((at, piece)) => (self.at, self.end, self.piece) = (at, at + piece.len() as u64, piece),
                None => self.at = u64::MAX,
            }
        }
        Ok(())
    }

    fn take(&mut self, length: usize) -> Bytes {
        self.at += length as u64;
        self.piece.split_to(length)
    }
}

/// Creates a file that shares the present version of the inode `source`. `Busy`: that is being overwritten. `Stale`: with
/// `is_exact`, it is not the given one.
pub(super) async fn share_at_once(
    client: &Client,
    source: &fs::Attr,
    is_exact: bool,
    create: fs::CreateFile,
    mtime_ns: Option<i64>,
) -> Result<fs::Attr, Error> {
    let target = Some(fs::clone_range::Target::Create(create));
    let clone = fs::CloneRange {
        source: source.inode,
        length: u64::MAX,
        target,
        mtime_ns,
        refuses_rewrite: true,
        ..Default::default()
    };
    let (cluster, op, inode) = (client.cluster(), fs::mutation::Op::CloneRange(clone), source.inode);
    let outcome = if is_exact && !is_inside(inode) {
        let expected = fs::ExpectedInode { at: Some(by_inode(inode)), inode, version: source.version };
        cluster.transact(client.cred(), vec![expected], vec![op]).await?.pop()
    } else {
        Some(cluster.mutate(client.cred(), op).await?)
    };
    match outcome {
        Some(fs::outcome::Result::Range(fs::RangeDone { attr: Some(attr), .. })) => Ok(attr),
        _ => Err(ErrorCode::Malformed.because("the outcome of a clone")),
    }
}

/// Lets `file` share the chunks of `original`. Returns the number of bytes.
pub(super) async fn share(
    client: &Client,
    original: fs::Attr,
    file: &cairn_engine::File,
) -> Result<u64, Error> {
    let (source, mut offset) = (client.cluster().open(client.cred(), original), 0);
    while offset < original.size {
        match source.clone_range(offset, file, offset, original.size - offset).await? {
            // The file was truncated while it was being copied.
            0 => break,
            length => offset += length,
        }
    }
    Ok(offset)
}

/// Streams a pipe, or a local file that nobody changes.
pub fn of_local(path: PathBuf) -> Content {
    spawn_reader(move |send| {
        let read = |file: File| read_file(&file, &local::plain(&file.metadata()?).attr, 0..u64::MAX, send);
        File::open(&path).and_then(read).map_err(|error| PathError::Local(path, error))
    })
}

/// Streams standard input.
pub fn of_stdin() -> Content {
    spawn_reader(|send| {
        read_pieces(io::stdin().lock(), 0, PIECE_BYTES, send)
            .map(drop)
            .map_err(|error| PathError::Local("-".into(), error))
    })
}

/// Takes a piece. Fails if no more are wanted.
pub(super) type Sink<'a> = &'a mut dyn FnMut(u64, Bytes) -> io::Result<()>;

/// Runs `read` outside the runtime's threads.
pub(super) fn spawn_reader(read: impl FnOnce(Sink) -> Result<(), PathError> + Send + 'static) -> Content {
    let (send, mut receive) = mpsc::channel(PIECES_AHEAD);
    let reader = tokio::task::spawn_blocking(move || {
        read(&mut |offset, bytes| send.blocking_send((offset, bytes)).map_err(io::Error::other))
    });
    // A reader that panics must not look like the end of its file.
    let end =
        async { reader.await.unwrap_or_else(|error| Err(PathError::Local("reader".into(), error.into()))) };
    ending_with(stream::poll_fn(move |context| receive.poll_recv(context)).map(Ok).boxed(), end)
}

/// Returns content that fails after its last piece if `check` does.
pub(super) fn ending_with(
    content: Content,
    check: impl Future<Output = Result<(), PathError>> + Send + 'static,
) -> Content {
    content
        .chain(stream::once(check).filter_map(|checked| std::future::ready(checked.err().map(Err))))
        .boxed()
}

/// Sends a range of a local file: a small one in one piece, a larger one in pieces of 1 MiB. The range may end behind
/// `attr.size`, which is 0 for the files in /proc.
pub(super) fn read_file(mut file: &File, attr: &fs::Attr, range: Range<u64>, send: Sink) -> io::Result<()> {
    let (size, mut at) = (attr.size, range.start);
    // A compressed file also uses less space than its size; the file system then reports no holes.
    if !has_holes(size, attr.allocated) {
        // A pipe cannot seek.
        if size > 0 && attr.kind() == fs::FileKind::File {
            file.seek(SeekFrom::Start(at))?;
        }
        let first = if size <= MAX_INLINE_FILE as u64 { size as usize + 1 } else { PIECE_BYTES };
        return read_pieces(file.take(range.end - at), at, first, send).map(drop);
    }
    while let Some(data) = next_data(file, at, size)?.filter(|data| data.start < size) {
        let end = data.end.min(size);
        file.seek(SeekFrom::Start(data.start))?;
        at = read_pieces(file.take(end - data.start), data.start, PIECE_BYTES, send)?;
        if at < end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    send(size, Bytes::new())
}

/// Sends a piece of up to `want` bytes, then pieces of 1 MiB. Returns the offset after the last one.
fn read_pieces(mut from: impl Read, mut at: u64, mut want: usize, send: Sink) -> io::Result<u64> {
    loop {
        let piece = pieces::read(&mut from, want)?;
        let length = piece.len();
        if length > 0 {
            send(at, piece)?;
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
pub(super) fn merged(ranges: impl Iterator<Item = Range<u64>>, size: u64) -> Vec<Range<u64>> {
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
            let pieces: Vec<Bytes> = of_local(path).map_ok(|it| it.1).try_collect().await.unwrap();
            assert!(pieces.len() == count && pieces.concat() == content, "{size}");
        }
    }

    #[tokio::test]
    async fn holes_are_told_and_not_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(64 << 20).unwrap();
        file.as_file().write_all_at(&[7; 100], 40 << 20).unwrap();
        let pieces: Vec<_> = of_local(file.path().into()).try_collect().await.unwrap();
        let [(offset, bytes), end] = &pieces[..] else { panic!("{} pieces", pieces.len()) };
        let start = ((40 << 20) - offset) as usize;
        assert!(bytes.len() <= 1 << 20 && bytes[start..start + 100] == [7; 100]);
        assert_eq!(*end, (64 << 20, Bytes::new()));
        let (attr, mut rest) = (local::plain(&file.as_file().metadata().unwrap()).attr, Vec::new());
        let mut collect = |offset, bytes| {
            rest.push((offset, bytes));
            Ok(())
        };
        read_file(file.as_file(), &attr, 50 << 20..u64::MAX, &mut collect).unwrap();
        assert_eq!(rest, pieces[1..]);
    }

    #[tokio::test]
    async fn contents_are_equal_however_they_are_cut() {
        let of = |pieces: &[(u64, &'static str)]| {
            stream::iter(Vec::from_iter(pieces.iter().map(|&(at, text)| Ok((at, Bytes::from(text)))))).boxed()
        };
        let dense = [(0, "ab\0\0c\0")];
        for (pieces, is_equal) in [
            (&[(0, "a"), (1, "b"), (4, "c"), (6, "")][..], true),
            (&[(0, "ab"), (4, "c")], false),
            (&[(0, "ab"), (4, "c"), (7, "")], false),
            (&[(0, "ab"), (6, "")], false),
            (&[(0, "ab"), (3, "xc\0")], false),
            (&[], false),
        ] {
            assert_eq!(are_equal(of(&dense), of(pieces)).await.unwrap(), is_equal, "{pieces:?}");
            assert_eq!(are_equal(of(pieces), of(&dense)).await.unwrap(), is_equal, "{pieces:?}");
        }
    }

    #[tokio::test]
    async fn a_missing_file_is_an_error_with_its_name() {
        let error = of_local("/no/such".into()).next().await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "/no/such: no such file or directory");
    }
}
