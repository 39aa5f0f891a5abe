//! An append in progress: its bytes, and the callback that receives their chunk ranges.

use std::sync::Arc;

use bytes::Bytes;
use cairn_host::trace::RequestId;
use cairn_proto::{Error, Result, fs};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ChunkRange, FilePosition, Promise, UnplacedCommit};
use crate::connection::released_chunks::ReleasedChunks;

/// Called once, with the chunk ranges in order or with the error.
type Done = Box<dyn FnOnce(Result<Vec<ChunkRange>>) + Send>;

/// Bytes to append to some chunk, at most the payload of one frame.
pub(crate) struct Append {
    data: Bytes,
    sync: bool,
    job: Job,
    promise: Promise,
}

/// A part of an append that lies in one chunk; most appends have one.
pub(super) struct Piece {
    pub(super) data: Bytes,
    /// A caller will wait for the sync, so it follows the append at once.
    pub(super) sync: bool,
    /// Offset in the chunk of the chain that accepted the piece.
    pub(super) offset: u64,
    /// Offset in the append.
    at: usize,
    job: Arc<Job>,
    /// Empty while the piece occupies the grant of a chain.
    pub(super) promise: Promise,
}

struct Job {
    /// Request that the append belongs to.
    request: RequestId,
    deadline: Instant,
    lasting: bool,
    releases: Option<Arc<ReleasedChunks>>,
    commit: Option<Arc<UnplacedCommit>>,
    /// Where the bytes belong, if they follow each other in one file.
    position: Option<FilePosition>,
    length: usize,
    progress: Mutex<Progress>,
}

struct Progress {
    /// Ranges with their offsets in the append: chains finish in any order.
    places: Vec<(usize, ChunkRange)>,
    missing: usize,
    done: Option<Done>,
}

impl Append {
    /// Creates an append for the current request, which fails after `deadline`.
    pub(crate) fn new(
        data: Bytes,
        deadline: Instant,
        done: impl FnOnce(Result<Vec<ChunkRange>>) + Send + 'static,
    ) -> Append {
        let progress =
            Progress { places: Vec::with_capacity(1), missing: data.len(), done: Some(Box::new(done)) };
        let job = Job {
            request: RequestId::current(),
            deadline,
            lasting: false,
            releases: None,
            commit: None,
            position: None,
            length: data.len(),
            progress: Mutex::new(progress),
        };
        Append { data, sync: false, job, promise: Promise::default() }
    }

    /// Sets whether the bytes are synced at once, because a caller will wait for that.
    pub(crate) fn synced(self, sync: bool) -> Append {
        Append { sync, ..self }
    }

    /// Has the datanodes keep the commit of the bytes, if they all can, and if the bytes end up in one piece.
    pub(crate) fn with_commit(mut self, commit: Option<Arc<UnplacedCommit>>) -> Append {
        self.job.commit = commit;
        self
    }

    /// Tells where the first byte belongs, if all follow each other in one file.
    pub(crate) fn at(mut self, position: Option<FilePosition>) -> Append {
        self.job.position = position;
        self
    }

    /// Adds the space that was set aside for the bytes.
    pub(crate) fn promised(self, promise: Promise) -> Append {
        Append { promise, ..self }
    }

    /// Sets whether the append waits for free space, because its write was already acknowledged.
    pub(crate) fn lasting(mut self, lasting: bool) -> Append {
        self.job.lasting = lasting;
        self
    }

    /// `releases` keeps the chunks that receive the append from being released until it is committed.
    pub(super) fn into_piece(mut self, releases: &Arc<ReleasedChunks>) -> Piece {
        self.job.releases = Some(Arc::clone(releases));
        Piece {
            data: self.data,
            sync: self.sync,
            offset: 0,
            at: 0,
            job: Arc::new(self.job),
            promise: self.promise,
        }
    }
}

impl Piece {
    pub(super) fn length(&self) -> u64 {
        self.data.len() as u64
    }

    pub(super) fn end(&self) -> u64 {
        self.offset + self.length()
    }

    /// Returns where the first byte belongs, if all follow each other in one file.
    pub(super) fn position(&self) -> Option<FilePosition> {
        self.job.position.map(|first| FilePosition { offset: first.offset + self.at as u64, ..first })
    }

    pub(super) fn request(&self) -> RequestId {
        self.job.request
    }

    pub(super) fn deadline(&self) -> Instant {
        self.job.deadline
    }

    /// Returns whether the piece waits for free space.
    pub(super) fn is_lasting(&self) -> bool {
        self.job.lasting
    }

    /// Returns the record of the commit of the whole append, if it has one, for the chain of this chunk and session.
    pub(super) fn commit_record(&self, chunk: u64, session: u64) -> Option<fs::CommitRecord> {
        let commit = self.job.commit.as_ref().filter(|commit| commit.session == session)?;
        (self.data.len() == self.job.length).then(|| commit.place(chunk, self.offset, self.length()))?
    }

    /// Returns whether the append has a commit that is to be recorded.
    pub(super) fn has_commit(&self) -> bool {
        self.job.commit.is_some()
    }

    /// Splits the piece after `length` bytes; the rest goes to another chunk.
    pub(super) fn split(mut self, length: usize) -> (Piece, Piece) {
        let rest = Piece {
            promise: self.promise.take(self.length() - length as u64),
            data: self.data.split_off(length),
            sync: self.sync,
            offset: 0,
            at: self.at + length,
            job: Arc::clone(&self.job),
        };
        (self, rest)
    }

    /// Records that every replica of `chunk` has the piece.
    pub(super) fn placed(self, chunk: u64) {
        let hold = self.job.releases.as_ref().map(|releases| releases.hold(chunk));
        let place = ChunkRange { chunk, offset: self.offset, length: self.length(), hold };
        let mut progress = self.job.progress.lock();
        progress.missing = progress.missing.saturating_sub(self.data.len());
        progress.places.push((self.at, place));
        if progress.missing > 0 {
            return;
        }
        let Some(done) = progress.done.take() else { return };
        let mut places = std::mem::take(&mut progress.places);
        drop(progress);
        places.sort_by_key(|&(at, _)| at);
        done(Ok(places.into_iter().map(|(_, place)| place).collect()));
    }

    /// Fails the whole append.
    pub(super) fn failed(self, error: Error) {
        let done = self.job.progress.lock().done.take();
        if let Some(done) = done {
            done(Err(error));
        }
    }
}

impl Drop for Job {
    /// Reports an error to the callback if a lane is dropped with the append pending.
    fn drop(&mut self) {
        let progress = self.progress.get_mut();
        if let Some(done) = progress.done.take() {
            done(Err(cairn_proto::ErrorCode::Unavailable.because("the client is being closed")));
        }
    }
}
