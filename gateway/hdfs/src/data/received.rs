//! Packets that have arrived and wait to be committed.
//!
//! One task reads them, another one commits all that are there. So each commit covers as many packets as arrived during
//! the last one, and a writer who sends one packet at a time waits for that one only. Content that arrives during a
//! commit is written ahead, so that network and disks work while the namenodes do.

use std::collections::VecDeque;

use bytes::BytesMut;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::packet::Part;
use super::wire::Failure;

/// Maximum number of bytes in one commit: the first of them should not wait for too long.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// Maximum size of the pieces that packets are joined to: the cluster stores so many bytes at a time.
const MAX_PIECE_BYTES: usize = 1 << 20;
/// Maximum number of packets that wait. The limit for their content does not cover empty ones, nor those written ahead.
const MAX_PACKETS: usize = 1024;

/// A packet.
pub struct Received {
    pub seqno: i64,
    /// Offset of the content in the file.
    pub offset: u64,
    /// Content.
    pub parts: Vec<Part>,
    /// The writer wants the bytes on all disks.
    pub sync: bool,
    /// The block ends here.
    pub is_last: bool,
}

/// Packets to commit together.
#[derive(Default)]
pub struct Batch {
    pub seqnos: Vec<i64>,
    /// The content that was not written ahead.
    pub content: Pieces,
    pub sync: bool,
    pub is_last: bool,
}

/// Content of packets, with the right to keep it in memory.
#[derive(Default)]
pub struct Pieces {
    /// Bytes, with their offsets in the file.
    pub pieces: Vec<(u64, BytesMut)>,
    permits: Vec<OwnedSemaphorePermit>,
}

impl Pieces {
    /// Takes the content out of a packet.
    fn take_from(&mut self, packet: &mut Received) {
        for Part { data, permit } in packet.parts.drain(..) {
            let length = data.len() as u64;
            self.permits.push(permit);
            join(&mut self.pieces, packet.offset, data);
            packet.offset += length;
        }
    }
}

/// What the committing task does next.
pub enum Event {
    Batch(Batch),
    /// The writer asks for a sign of life.
    Heartbeat,
    /// No more packets come. With a failure, the writer is told about it.
    End(Option<(i64, Failure)>),
}

impl Received {
    fn length(&self) -> usize {
        self.parts.iter().map(|part| part.data.len()).sum()
    }
}

/// The queue between the two tasks.
pub struct Queue {
    state: Mutex<State>,
    arrived: Notify,
    content_arrived: Notify,
    /// One permit for each packet that may still be added.
    room: Semaphore,
}

impl Default for Queue {
    fn default() -> Queue {
        Queue {
            state: Mutex::default(),
            arrived: Notify::new(),
            content_arrived: Notify::new(),
            room: Semaphore::new(MAX_PACKETS),
        }
    }
}

#[derive(Default)]
struct State {
    packets: VecDeque<Received>,
    has_heartbeat: bool,
    end: Option<Option<(i64, Failure)>>,
}

impl Queue {
    /// Adds a packet; waits while the queue is full.
    pub async fn push(&self, packet: Received) {
        // The semaphore is never closed.
        if let Ok(permit) = self.room.acquire().await {
            permit.forget();
        }
        self.state().packets.push_back(packet);
        self.content_arrived.notify_one();
        self.arrived.notify_one();
    }

    pub fn heartbeat(&self) {
        self.state().has_heartbeat = true;
        self.arrived.notify_one();
    }

    /// Ends the queue. What is in it is committed first.
    pub fn end(&self, failure: Option<(i64, Failure)>) {
        self.state().end = Some(failure);
        self.arrived.notify_one();
    }

    /// Waits for something to do.
    pub async fn next(&self) -> Event {
        loop {
            {
                let mut state = self.state();
                if std::mem::take(&mut state.has_heartbeat) {
                    return Event::Heartbeat;
                }
                if !state.packets.is_empty() {
                    let batch = take_batch(&mut state.packets);
                    self.room.add_permits(batch.seqnos.len());
                    return Event::Batch(batch);
                }
                if let Some(failure) = state.end.take() {
                    return Event::End(failure);
                }
            }
            self.arrived.notified().await;
        }
    }

    /// Waits until the packets have enough content to write it ahead, and takes it. The packets stay for the next batch.
    pub async fn next_content(&self) -> Pieces {
        while self.state().packets.iter().map(Received::length).sum::<usize>() < MAX_PIECE_BYTES {
            self.content_arrived.notified().await;
        }
        let mut content = Pieces::default();
        self.state().packets.iter_mut().for_each(|packet| content.take_from(packet));
        content
    }

    /// Waits for a heartbeat, while a batch is being committed.
    pub async fn next_heartbeat(&self) {
        while !std::mem::take(&mut self.state().has_heartbeat) {
            self.arrived.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Takes packets from the queue, at least one, and joins their contents.
fn take_batch(packets: &mut VecDeque<Received>) -> Batch {
    let mut batch = Batch::default();
    let mut bytes = 0;
    while let Some(mut packet) = packets.pop_front() {
        bytes += packet.length();
        batch.seqnos.push(packet.seqno);
        batch.sync |= packet.sync;
        batch.is_last = packet.is_last;
        batch.content.take_from(&mut packet);
        let next_bytes = packets.front().map_or(0, Received::length);
        if packet.is_last || bytes + next_bytes > MAX_BATCH_BYTES {
            break;
        }
    }
    batch
}

/// Adds content to the pieces: to the last one, if it follows there in the file and in memory, so that nothing is copied.
fn join(pieces: &mut Vec<(u64, BytesMut)>, offset: u64, data: BytesMut) {
    if let Some((start, last)) = pieces.last_mut()
        && *start + last.len() as u64 == offset
        && last.as_ptr().wrapping_add(last.len()) == data.as_ptr()
        && last.len() + data.len() <= MAX_PIECE_BYTES
    {
        last.unsplit(data);
        return;
    }
    pieces.push((offset, data));
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;

    use super::*;
    use crate::proto::Status;

    fn packet(seqno: i64, offset: u64, data: BytesMut) -> Received {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let parts = if data.is_empty() { Vec::new() } else { vec![Part { data, permit }] };
        Received { seqno, offset, parts, sync: false, is_last: false }
    }

    #[tokio::test]
    async fn all_packets_that_arrived_are_committed_together() {
        let queue = Queue::default();
        let mut memory = BytesMut::from(&[1; 100][..]);
        queue.push(packet(0, 0, memory.split_to(40))).await;
        queue.push(packet(2, 40, memory)).await;
        queue.push(Received { sync: true, ..packet(3, 64, BytesMut::from(&b"overlap"[..])) }).await;
        queue.push(Received { is_last: true, ..packet(5, 100, BytesMut::new()) }).await;
        queue.push(packet(6, 100, BytesMut::new())).await;
        let Event::Batch(batch) = queue.next().await else { panic!("no batch") };
        assert_eq!(batch.seqnos, [0, 2, 3, 5], "the block ends there");
        let pieces: Vec<_> =
            batch.content.pieces.iter().map(|(offset, data)| (*offset, data.len())).collect();
        assert_eq!(pieces, [(0, 100), (64, 7)]);
        assert!(batch.sync && batch.is_last);
    }

    #[tokio::test]
    async fn batches_have_a_limit() {
        let queue = Queue::default();
        for n in 0..10 {
            queue.push(packet(n, n as u64 * 1_000_000, BytesMut::zeroed(1_000_000))).await;
        }
        let Event::Batch(batch) = queue.next().await else { panic!("no batch") };
        assert_eq!(batch.seqnos.len(), 8);
    }

    #[tokio::test]
    async fn heartbeats_come_first_and_the_end_last() {
        let queue = Queue::default();
        queue.push(packet(1, 0, BytesMut::new())).await;
        queue.heartbeat();
        queue.end(Some((2, Failure::new(Status::ErrorChecksum, "damaged"))));
        assert!(matches!(queue.next().await, Event::Heartbeat));
        assert!(matches!(queue.next().await, Event::Batch(_)));
        assert!(matches!(queue.next().await, Event::End(Some((2, _)))));
    }

    #[tokio::test]
    async fn packets_that_are_written_ahead_stay_for_the_next_commit() {
        let (queue, half) = (Queue::default(), MAX_PIECE_BYTES / 2);
        let offsets = |content: Pieces| content.pieces.iter().map(|(offset, _)| *offset).min();
        queue.push(packet(0, 0, BytesMut::zeroed(half))).await;
        assert!(queue.next_content().now_or_never().is_none());
        queue.push(packet(1, half as u64, BytesMut::zeroed(half))).await;
        assert_eq!(offsets(queue.next_content().await), Some(0));
        queue.push(packet(2, 2 * half as u64, BytesMut::zeroed(1))).await;
        let Event::Batch(batch) = queue.next().await else { panic!("no batch") };
        assert_eq!((batch.seqnos, offsets(batch.content)), (vec![0, 1, 2], Some(2 * half as u64)));
    }

    #[tokio::test]
    async fn empty_packets_do_not_fill_the_memory() {
        let queue = Queue::default();
        let push = || tokio::task::unconstrained(queue.push(packet(0, 0, BytesMut::new()))).now_or_never();
        assert_eq!((0..2 * MAX_PACKETS).filter_map(|_| push()).count(), MAX_PACKETS);
        queue.next().await;
        assert!(push().is_some());
    }
}
