//! A file as an ordered stream, read ahead in parallel.

use bytes::Bytes;
use cairn_proto::{ErrorCode, Result};
use futures::{Stream, StreamExt};

use super::File;
use super::read_window::ReadWindow;
use super::task::Task;

/// Length of one read, in bytes: a frame's payload, so that frames need not be joined.
const READ_BYTES: u64 = 1 << 20;

/// Streams `[offset, offset + length)` of `file`, with at most `ahead` bytes in flight beside those of its window.
pub(crate) fn stream(
    file: File,
    offset: u64,
    length: u64,
    ahead: usize,
) -> impl Stream<Item = Result<Bytes>> + Send + 'static {
    let end = offset.saturating_add(length);
    let file = File { window: ReadWindow::until(end), ..file };
    let pieces = std::iter::successors(Some(offset), |at| Some((at / READ_BYTES + 1) * READ_BYTES))
        .take_while(move |&at| at < end)
        .map(move |at| (at, ((at / READ_BYTES + 1) * READ_BYTES).min(end) - at));
    let ahead = file.inode.client.channel.traffic().read_ahead(file.user, ahead);
    let in_flight = (ahead / READ_BYTES as usize).max(1);
    let pieces = futures::stream::iter(pieces)
        .map(move |(at, length)| {
            let file = file.clone();
            let read = async move { file.read_at(at, length as usize).await };
            let ahead = Task::spawn(read);
            async move {
                let read = ahead.join().await;
                let read = read
                    .unwrap_or_else(|error| Err(ErrorCode::Io.because(format!("reading ahead: {error}"))));
                (length, read)
            }
        })
        .buffered(in_flight);
    until_short(pieces)
}

/// Ends the stream after the first piece that is shorter than requested, which is the end of the file. The
/// file may have grown before the next piece was read, which would then not follow on the short one.
fn until_short(pieces: impl Stream<Item = (u64, Result<Bytes>)>) -> impl Stream<Item = Result<Bytes>> {
    pieces.scan(false, |ended, (wanted, read)| {
        let goes_on = !*ended && !matches!(&read, Ok(bytes) if bytes.is_empty());
        *ended = !matches!(&read, Ok(bytes) if bytes.len() as u64 == wanted);
        std::future::ready(goes_on.then_some(read))
    })
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;

    #[test]
    fn the_stream_ends_after_a_short_piece() {
        let read = |pieces: Vec<(u64, Result<Bytes>)>| -> Vec<Result<Bytes>> {
            block_on(until_short(futures::stream::iter(pieces)).collect())
        };
        let piece = |text: &'static [u8]| (4, Ok(Bytes::from_static(text)));
        let whole = |text: &'static [u8]| Ok(Bytes::from_static(text));
        assert_eq!(read(vec![piece(b"abcd"), piece(b"ef"), piece(b"ijkl")]), [whole(b"abcd"), whole(b"ef")]);
        assert_eq!(read(vec![piece(b"abcd"), piece(b""), piece(b"ijkl")]), [whole(b"abcd")]);
        let failed = || ErrorCode::Io.because("test");
        assert_eq!(read(vec![(4, Err(failed())), piece(b"efgh")]), [Err(failed())]);
    }
}
