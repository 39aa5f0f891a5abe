//! The content of files, streamed to clients of any speed.

use std::sync::Arc;

use bytes::Bytes;
use cairn_engine::version::is_intact;
use cairn_engine::{Cluster, File};
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::{ErrorCode, Result};
use futures::{Stream, StreamExt};
use tokio::sync::Semaphore;

/// Reads files for a server's responses. Few at a time are read ahead, so that slow clients do not fill the memory.
#[derive(Debug)]
pub struct ContentReader {
    read_ahead: Arc<Semaphore>,
    single_read_bytes: u64,
}

impl Default for ContentReader {
    fn default() -> ContentReader {
        ContentReader::new(32, 1 << 20)
    }
}

impl ContentReader {
    /// Creates a reader that reads ahead for `streams` at a time, some 8 MiB for each. The others are read in pieces that end
    /// at multiples of `single_read_bytes`.
    pub fn new(streams: usize, single_read_bytes: u64) -> ContentReader {
        ContentReader { read_ahead: Arc::new(Semaphore::new(streams)), single_read_bytes }
    }

    /// Streams a range of a file. `on_read` gets the number of bytes of each piece. If the file is shortened or overwritten
    /// meanwhile, the stream fails before it would return bytes of another version.
    pub fn stream<F: Fn(usize) + Send + 'static>(
        &self,
        cluster: &Cluster,
        file: &Attr,
        offset: u64,
        length: u64,
        on_read: F,
    ) -> impl Stream<Item = Result<Bytes>> + Send + 'static + use<F> {
        let (unit, end) = (self.single_read_bytes, offset + length);
        let piece_end = move |start: u64| (start + 1).next_multiple_of(unit).min(end);
        let permit = (piece_end(offset) < end).then(|| Arc::clone(&self.read_ahead).try_acquire_owned());
        let (open, version) = (cluster.open(&Cred::root(), *file), *file);
        let pieces = match permit {
            // The permit is given back with the stream.
            Some(Ok(permit)) => {
                cluster.read_stream(file, offset, length).inspect(move |_| _ = &permit).boxed()
            }
            _ => {
                let read = move |(file, start): (File, u64)| async move {
                    let wanted = piece_end(start) - start;
                    let piece = file.read_at(start, wanted as usize).await?;
                    // The file ends with a short piece, even if it grows again.
                    let next = if piece.len() as u64 == wanted { start + wanted } else { end };
                    Ok((!piece.is_empty()).then_some((piece, (file, next))))
                };
                futures::stream::try_unfold((open.clone(), offset), read).boxed()
            }
        };
        // Each layout comes with the attributes, so this needs no request.
        let pieces = pieces.map(move |piece| match is_intact(&version, &open.attr()) {
            true => piece,
            false => Err(ErrorCode::Busy.because("the file was overwritten while it was read")),
        });
        let mut missing = length;
        let ended = pieces.map(Some).chain(futures::stream::iter([None]));
        ended.filter_map(move |piece| {
            if let Some(Ok(bytes)) = &piece {
                missing = missing.saturating_sub(bytes.len() as u64);
                on_read(bytes.len());
            }
            let shortened = || ErrorCode::OutOfRange.because("the file was shortened while it was read");
            std::future::ready(piece.or_else(|| (missing > 0).then(|| Err(shortened()))))
        })
    }
}
