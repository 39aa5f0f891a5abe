//! Sends a snapshot, and resumes it when the connection breaks or the receiver restarts.
//!
//! The sender keeps its view of the store, and the states of the encoder after the last parts. The same view gives the
//! same bytes, so it asks the receiver how many it has, and goes on from there. While a view is held, the store cannot
//! reuse any space: a transfer without progress is given up.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::blocking::run_blocking;
use cairn_host::disk::SharedDisk;
use cairn_metadata::store::{StoreError, View};
use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::{RaftBytes, SnapshotPart};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::contact::Contact;
use super::network::accept;
use super::retention::Hold;
use super::snapshot_receive::PART_TIMEOUT;
use super::wire::{Progress, Vote, decode};
use crate::store::snapshot_format::Encoder;

/// Number of parts buffered between the store's reader and the network.
const PARTS_AHEAD: usize = 16;
/// Number of recent parts at which a transfer can resume: 128 MiB, far more than is in flight or not synced.
const MARKS: usize = 512;
/// Pause before a broken transfer is resumed.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Longest time for which a transfer may make no progress: enough for a reboot.
pub const MAX_PATIENCE: Duration = Duration::from_secs(600);

/// Returns the time for which a transfer may make no progress after `sent` bytes: a second for each MiB at stake.
fn patience(sent: u64) -> Duration {
    Duration::from_secs(sent >> 20).clamp(PART_TIMEOUT, MAX_PATIENCE)
}

/// A view that stays with its owner if a read of it is abandoned.
type SharedView = Arc<Mutex<Box<dyn View + Send>>>;

/// Returns the part at which `encoder` stands, and the encoder after it.
async fn next_part(
    disk: &SharedDisk,
    view: &SharedView,
    mut encoder: Encoder,
) -> Result<(SnapshotPart, Encoder), StoreError> {
    let view = view.clone();
    let read = move || {
        let data = encoder.next_part(&**view.lock())?.into();
        Ok((SnapshotPart { data, ..SnapshotPart::default() }, encoder))
    };
    run_blocking(disk, read).await.map_err(|error| StoreError::Engine(error.to_string()))?
}

/// Sends the content of a view as parts of a snapshot, until `parts` is closed.
pub async fn send_parts(
    disk: SharedDisk,
    view: Box<dyn View + Send>,
    parts: mpsc::Sender<SnapshotPart>,
) -> Result<(), StoreError> {
    let (view, mut encoder) = (Arc::new(Mutex::new(view)), Encoder::default());
    while !encoder.has_ended() {
        let (part, after) = next_part(&disk, &view, encoder).await?;
        parts.send(part).await.map_err(|_| StoreError::Engine("the receiver is gone".into()))?;
        encoder = after;
    }
    Ok(())
}

/// The parts of a snapshot, from any recent place on.
pub struct Source {
    disk: SharedDisk,
    /// `None` once the receiver has all.
    view: Option<SharedView>,
    hold: Hold,
    /// The encoder after each of the last parts.
    marks: VecDeque<Encoder>,
    /// The most bytes that the receiver has reported.
    received: u64,
    /// Time at which the transfer last got further than before.
    progressed: Instant,
}

impl Source {
    /// Reads `view`, for as long as the log goes on from it.
    pub fn new(disk: SharedDisk, view: Box<dyn View + Send>, hold: Hold) -> Source {
        let view = Some(Arc::new(Mutex::new(view)));
        Source { disk, view, hold, marks: VecDeque::new(), received: 0, progressed: Instant::now() }
    }

    /// Returns the most bytes that were handed to a connection.
    fn reached(&self) -> u64 {
        self.marks.back().map_or(0, Encoder::offset)
    }

    /// Returns the last place to resume at for a receiver that has `received` bytes.
    fn resume_at(&mut self, received: u64) -> Encoder {
        if received > self.received {
            (self.received, self.progressed) = (received, Instant::now());
        }
        self.marks.iter().rfind(|mark| mark.offset() <= received).cloned().unwrap_or_default()
    }

    /// Sends the parts from `encoder` on. Returns early if the stream is closed: its answer has the reason.
    async fn feed(&mut self, mut encoder: Encoder, parts: mpsc::Sender<SnapshotPart>) -> Result<(), Status> {
        while !encoder.has_ended() {
            let view = self.view.as_ref().ok_or_else(|| Status::data_loss("the receiver has lost parts"))?;
            if self.hold.is_lost() {
                return Err(Status::resource_exhausted("no room for the log that follows the snapshot"));
            }
            let (part, after) = next_part(&self.disk, view, encoder).await.map_err(|error| {
                tracing::warn!(%error, "cannot read the store for a snapshot");
                Status::data_loss(error.to_string())
            })?;
            encoder = after;
            if !send(&parts, part).await? {
                return Ok(());
            }
            if encoder.offset() > self.reached() {
                self.marks.drain(..self.marks.len().saturating_sub(MARKS));
                self.marks.push_back(encoder.clone());
                self.progressed = Instant::now();
            }
        }
        if send(&parts, SnapshotPart { is_last: true, ..SnapshotPart::default() }).await? {
            drop(parts);
            // If the connection lasts that long, all parts have arrived. Installing them takes much longer.
            sleep(PART_TIMEOUT).await;
            self.view = None;
        }
        Ok(())
    }
}

/// Sends a part; false if the stream is closed.
async fn send(parts: &mpsc::Sender<SnapshotPart>, part: SnapshotPart) -> Result<bool, Status> {
    let stalled = |_| Status::deadline_exceeded("the receiver takes no more of the snapshot");
    Ok(timeout(PART_TIMEOUT, parts.send(part)).await.map_err(stalled)?.is_ok())
}

/// A snapshot on its way to one member.
pub struct Transfer {
    pub client: RaftClient<Channel>,
    pub contact: Contact,
    /// The message with the vote and the snapshot's metadata, which identify the transfer.
    pub head: RaftBytes,
    pub source: Source,
}

impl Transfer {
    /// Sends the snapshot until it is installed, and returns the receiver's vote.
    pub async fn run(mut self) -> Result<Vote, Status> {
        loop {
            let attempt = match self.ask().await {
                Ok(Progress::Installed(vote)) => Ok(vote),
                Ok(Progress::Received { bytes, is_busy }) => self.resume(bytes, is_busy).await,
                Err(status) => Err(status),
            };
            match attempt {
                Ok(vote) => {
                    self.source.hold.pass_to(self.head.to);
                    return Ok(vote);
                }
                Err(status) if self.may_resume(&status) => sleep(RETRY_AFTER).await,
                Err(status) => return Err(status),
            }
        }
    }

    fn may_resume(&self, failure: &Status) -> bool {
        let is_refusal = [Code::DataLoss, Code::FailedPrecondition, Code::ResourceExhausted];
        let sent = self.source.reached();
        sent > 0 && !is_refusal.contains(&failure.code()) && self.source.progressed.elapsed() < patience(sent)
    }

    async fn ask(&mut self) -> Result<Progress, Status> {
        let asked = timeout(PART_TIMEOUT, self.client.snapshot_progress(self.head.clone())).await;
        self.read(asked.map_err(|_| Status::deadline_exceeded("no answer"))??.into_inner())
    }

    async fn resume(&mut self, received: u64, is_busy: bool) -> Result<Vote, Status> {
        let from = self.source.resume_at(received);
        if from.has_ended() {
            self.source.view = None;
        }
        if is_busy {
            if self.source.view.is_none() {
                // It verifies and installs the snapshot.
                self.source.progressed = Instant::now();
            }
            return Err(Status::unavailable("the receiver is busy with a snapshot"));
        }
        self.stream(from).await
    }

    async fn stream(&mut self, from: Encoder) -> Result<Vote, Status> {
        let _busy = self.contact.busy_with_snapshot(self.head.to);
        let (parts, outgoing) = mpsc::channel(PARTS_AHEAD);
        let (head, offset) = (Some(self.head.clone()), Some(from.offset()));
        send(&parts, SnapshotPart { head, offset, ..SnapshotPart::default() }).await?;
        let answer = tokio::select! {
            biased;
            answer = self.client.snapshot(ReceiverStream::new(outgoing)) => answer,
            Err(status) = self.source.feed(from, parts) => Err(status),
        };
        if self.source.view.is_none() {
            self.source.progressed = Instant::now();
        }
        self.read(answer?.into_inner())
    }

    fn read<T: serde::de::DeserializeOwned>(&self, answer: RaftBytes) -> Result<T, Status> {
        let answer = accept(answer, &self.contact, self.head.to)?;
        decode(&answer.payload).map_err(|error| Status::data_loss(format!("Raft message: {error}")))
    }
}

#[cfg(test)]
mod tests {
    use cairn_metadata::memory::MemoryStore;
    use cairn_metadata::store::{Durability, Store, Table};
    use cairn_simulated_disk::SimulatedDisk;

    use super::super::retention::Retention;
    use super::*;
    use crate::membership::features::RequiredLevel;
    use crate::membership::peer_client;

    /// Returns a source of five parts.
    fn source() -> Source {
        let store = MemoryStore::default();
        let value = vec![7; 300 << 10];
        store
            .write(Durability::Applied, &mut |txn| {
                (0..4).try_for_each(|key| txn.put(Table::Inode, &[key], &value))
            })
            .unwrap();
        let disk = Arc::new(SimulatedDisk::new(1).mount());
        Source::new(disk, store.snapshot().unwrap(), Retention::default().hold(1))
    }

    #[tokio::test(start_paused = true)]
    async fn a_part_that_nobody_takes_ends_an_attempt_and_the_next_goes_on_from_the_receiver() {
        let mut source = source();
        let (parts, mut taken) = mpsc::channel(2);
        let stalled = source.feed(Encoder::default(), parts).await.unwrap_err();
        assert_eq!(stalled.code(), Code::DeadlineExceeded);
        let (first, second) = (taken.recv().await.unwrap().data, taken.recv().await.unwrap().data);
        let from = source.resume_at(first.len() as u64 + 5);
        assert_eq!(from.offset(), first.len() as u64);
        let (parts, mut taken) = mpsc::channel(8);
        source.feed(from, parts).await.unwrap();
        assert!(taken.recv().await.unwrap().data == second);
        assert!(source.view.is_none(), "the view does not wait for the installation");
        assert!(source.resume_at(source.reached()).has_ended());
    }

    #[tokio::test(start_paused = true)]
    async fn the_view_is_let_go_when_the_receiver_stays_away() {
        let mut source = source();
        let (parts, _taken) = mpsc::channel(1);
        source.feed(Encoder::default(), parts).await.unwrap_err();
        source.progressed = Instant::now();
        let view = Arc::downgrade(source.view.as_ref().unwrap());
        // It accepts connections and answers nothing.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let channel = peer_client::connect_lazily(&cairn_host::Env::default().network, &address).unwrap();
        let contact = Contact::new(RequiredLevel::new(source.disk.clone(), "/node".into()));
        let transfer =
            Transfer { client: RaftClient::new(channel), contact, head: RaftBytes::default(), source };
        timeout(MAX_PATIENCE, transfer.run()).await.unwrap().unwrap_err();
        assert_eq!(view.strong_count(), 0);
        assert_eq!([0, 100 << 20, 100 << 30].map(|sent| patience(sent).as_secs()), [30, 100, 600]);
    }
}
