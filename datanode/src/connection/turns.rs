//! Bounds on the threads and the memory that requests take, however many connections have one.
//!
//! A request waits for its turn without a thread. Each disk has queues of its own, so one that hangs holds up its own
//! requests only.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::store::ReadBuffers;

/// Maximum number of requests of one queue that are served at a time.
pub const TURNS: usize = 16;
/// Maximum number of workers that wait for the connection that they have just served.
pub const MAX_LINGERING: usize = 32;
/// Maximum number of answers to clients that are being made or sent. Each takes up to 1 MiB.
const MAX_ANSWERS: usize = 1024;
/// Maximum number of buffers that are kept for later reads.
const MAX_SPARE: usize = 32;

/// Requests that wait for each other, in the order of their arrival.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Queue {
    /// Tells the disk that they use from others; 0: they use none.
    pub disk: usize,
    /// Their kind.
    pub class: Class,
}

/// Kinds of requests that do not wait for each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Reads of clients.
    Read,
    /// Reads that are computed from a stripe. They wait for reads at other datanodes, which must not wait for them.
    Computed,
    /// What keeps data safe: reads of other datanodes, and syncs.
    Urgent,
}

/// The right to make one answer.
pub struct Turn {
    _thread: OwnedSemaphorePermit,
    memory: Option<OwnedSemaphorePermit>,
}

impl Turn {
    /// Ends the turn, and returns what has to be kept until the answer is sent.
    pub fn end(self) -> Option<OwnedSemaphorePermit> {
        self.memory
    }
}

/// The queues of a datanode.
pub struct Turns {
    queues: Mutex<BTreeMap<Queue, Arc<Semaphore>>>,
    answers: Arc<Semaphore>,
    lingering: Arc<Semaphore>,
    spare: Arc<Mutex<Vec<ReadBuffers>>>,
}

impl Default for Turns {
    fn default() -> Turns {
        let [answers, lingering] = [MAX_ANSWERS, MAX_LINGERING].map(|count| Arc::new(Semaphore::new(count)));
        Turns { queues: Mutex::default(), answers, lingering, spare: Arc::default() }
    }
}

impl Turns {
    /// Returns what a turn takes, in this order: requests that wait for a disk must not hold the memory of others.
    fn needs(&self, queue: Queue) -> (Arc<Semaphore>, Option<Arc<Semaphore>>) {
        let threads =
            self.queues.lock().entry(queue).or_insert_with(|| Arc::new(Semaphore::new(TURNS))).clone();
        (threads, (queue.class != Class::Urgent).then(|| self.answers.clone()))
    }

    /// Returns a turn if no other request waits for it.
    pub fn try_take(&self, queue: Queue) -> Option<Turn> {
        let (threads, answers) = self.needs(queue);
        let _thread = threads.try_acquire_owned().ok()?;
        Some(Turn { _thread, memory: answers.map(Semaphore::try_acquire_owned).transpose().ok()? })
    }

    /// Waits for a turn.
    pub async fn take(&self, queue: Queue) -> Option<Turn> {
        let (threads, answers) = self.needs(queue);
        let _thread = threads.acquire_owned().await.ok()?;
        let Some(answers) = answers else { return Some(Turn { _thread, memory: None }) };
        Some(Turn { _thread, memory: answers.acquire_owned().await.ok() })
    }

    /// Returns the right to keep a worker between requests, if few others have it.
    pub fn try_linger(&self) -> Option<OwnedSemaphorePermit> {
        self.lingering.clone().try_acquire_owned().ok()
    }

    /// Returns a buffer for a read: a used one if possible, because new memory is slow.
    pub fn piece(&self) -> Piece {
        let buffers = self.spare.lock().pop().unwrap_or_default();
        Piece { buffers, range: 0..0, spare: self.spare.clone() }
    }
}

/// Bytes that were read. Their buffer serves another read afterwards.
pub struct Piece {
    /// What to read into.
    pub buffers: ReadBuffers,
    range: Range<usize>,
    spare: Arc<Mutex<Vec<ReadBuffers>>>,
}

impl Piece {
    /// Returns a range of the buffer, without a copy.
    pub fn into_bytes(mut self, range: Range<usize>) -> Bytes {
        self.range = range;
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        self.buffers.bytes(self.range.clone())
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        let mut spare = self.spare.lock();
        if spare.len() < MAX_SPARE {
            spare.push(std::mem::take(&mut self.buffers));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_holds_up_no_other_and_unsent_answers_no_urgent_request() {
        let turns = Turns::default();
        let take = |disk, class| turns.try_take(Queue { disk, class });
        let hung: Vec<_> = std::iter::from_fn(|| take(1, Class::Read)).collect();
        assert_eq!(hung.len(), TURNS);
        assert!(take(2, Class::Read).is_some() && take(1, Class::Computed).is_some());
        let unsent: Vec<_> = std::iter::from_fn(|| take(2, Class::Read).map(Turn::end)).collect();
        assert_eq!(unsent.len(), MAX_ANSWERS - TURNS);
        assert!(take(1, Class::Urgent).is_some());
    }
}
