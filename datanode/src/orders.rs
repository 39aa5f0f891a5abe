//! Execution of the leader's orders.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use cairn_host::blocking::run_blocking;
use cairn_proto::control::{
    ComputeReplica, CopyReplica, GatherReplica, Order, OrderResult, RelocateReplica, SealReplica, order,
};
use cairn_proto::fs::ScrubInfo;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot, watch};
use tokio::time::timeout;

use crate::copy;
use crate::gather;
use crate::limits::ConnectionLimits;
use crate::probe::probe;
use crate::rate_limit::RateLimiter;
use crate::scrub::Scrubber;
use crate::store::{Seal, Store};
use crate::stripe;

/// Maximum number of orders in a queue; more are refused, and the leader plans them again.
const MAX_QUEUED_ORDERS: usize = 4096;
/// Maximum number of copies that wait for disks that hang, besides those that hold slots: each keeps a
/// thread.
const HUNG_SLOTS: usize = 32;
/// Maximum number of copies that run at once, however many disks there are: each takes one of the runtime's 512 threads.
const MAX_COPIES: usize = 256;
/// Number of seals and deletions that run at once in each directory: a seal reads the whole chunk.
const FAST_SLOTS: usize = 2;
/// Time after which a seal or deletion releases its slot. If it takes longer, its disk hangs, or nearly so.
const SLOT_TIMEOUT: Duration = Duration::from_secs(60);

/// Copies sealed replicas from other datanodes.
pub trait Copier: Send + Sync + 'static {
    /// Makes `store` hold the replica that the order names, unless `stop` is set meanwhile.
    fn copy(
        &self,
        store: Arc<Store>,
        order: CopyReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>>;

    /// Makes `store` hold a chunk made of pieces of others, unless `stop` is set meanwhile.
    fn gather(
        &self,
        store: Arc<Store>,
        order: GatherReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>>;

    /// Makes `store` hold a part of a stripe that is computed from the others, unless `stop` is set meanwhile.
    fn compute(
        &self,
        store: Arc<Store>,
        order: ComputeReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>>;

    /// Moves a replica of `store` to a disk of another class, unless `stop` is set meanwhile.
    fn relocate(
        &self,
        store: Arc<Store>,
        order: RelocateReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>> {
        let disk = store.disk().clone();
        let work = move || {
            let mut limiter = RateLimiter::new(order.bytes_per_second);
            let mut go_on = |bytes: usize| limiter.wait_while(bytes, || !stop.load(Ordering::Acquire));
            store.relocate(order.chunk, StorageClass::from_number(order.storage_class), &mut go_on)
        };
        Box::pin(async move { run_blocking(&disk, work).await.map_err(panicked)? })
    }
}

/// Copies over the data plane.
#[derive(Debug, Clone)]
pub struct NetworkCopier(pub Arc<ConnectionLimits>);

impl Copier for NetworkCopier {
    fn copy(
        &self,
        store: Arc<Store>,
        order: CopyReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>> {
        let (settings, disk) = (self.0.clone(), store.disk().clone());
        let work = move || copy::copy(&store, &order, &settings, &|| stop.load(Ordering::Acquire));
        Box::pin(async move { run_blocking(&disk, work).await.map_err(panicked)? })
    }

    fn gather(
        &self,
        store: Arc<Store>,
        order: GatherReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>> {
        let (settings, disk) = (self.0.clone(), store.disk().clone());
        let work = move || gather::gather(&store, &order, &settings, &|| stop.load(Ordering::Acquire));
        Box::pin(async move { run_blocking(&disk, work).await.map_err(panicked)? })
    }

    fn compute(
        &self,
        store: Arc<Store>,
        order: ComputeReplica,
        stop: Arc<AtomicBool>,
    ) -> BoxFuture<'static, Result<Seal>> {
        let (settings, disk) = (self.0.clone(), store.disk().clone());
        let work = move || stripe::compute(&store, &order, &settings, &|| stop.load(Ordering::Acquire));
        Box::pin(async move { run_blocking(&disk, work).await.map_err(panicked)? })
    }
}

fn panicked(error: tokio::task::JoinError) -> cairn_proto::Error {
    ErrorCode::Io.because(format!("order: {error}"))
}

fn stopping_error<E>(_: E) -> cairn_proto::Error {
    ErrorCode::Unavailable.because("the datanode stops")
}

/// Executes orders, a few at a time for each disk.
#[derive(Clone)]
pub struct Executor {
    inner: Arc<ExecutorState>,
}

struct ExecutorState {
    store: Arc<Store>,
    copier: Arc<dyn Copier>,
    copies: Arc<Semaphore>,
    hung_slots: Arc<Semaphore>,
    copy_queue: Semaphore,
    /// The orders in that queue.
    transfers: Mutex<BTreeSet<u64>>,
    /// One for each directory, and a last one for chunks that are in none.
    fast_queues: Vec<FastQueue>,
    stopping: Arc<AtomicBool>,
    scrubber: OnceLock<Arc<Scrubber>>,
    /// How to connect for a probe.
    probing: OnceLock<Arc<ConnectionLimits>>,
}

/// The seals and deletions of one directory.
struct FastQueue {
    places: Semaphore,
    slots: Semaphore,
}

/// Takes an order off the list of transfers when it ends, however it ends.
struct ListedTransfer<'a> {
    transfers: &'a Mutex<BTreeSet<u64>>,
    order: u64,
}

impl Drop for ListedTransfer<'_> {
    fn drop(&mut self) {
        self.transfers.lock().remove(&self.order);
    }
}

/// Takes a place in a queue. It is released at the end of the order, also when a broken stream drops it half way.
fn enqueue(places: &Semaphore) -> Result<SemaphorePermit<'_>> {
    places.try_acquire().map_err(|_| ErrorCode::Unavailable.because("too many orders wait"))
}

impl Executor {
    /// An executor that runs up to `copies` copies at once for each disk. The store gives each to a directory that has
    /// the fewest.
    pub fn new(store: Arc<Store>, copier: Arc<dyn Copier>, copies: usize) -> Executor {
        let targets = store.dirs().iter().filter(|dir| !dir.is_draining());
        let disks = targets.map(|dir| dir.device()).collect::<BTreeSet<_>>().len().max(1);
        let fast_queue =
            |_| FastQueue { places: Semaphore::new(MAX_QUEUED_ORDERS), slots: Semaphore::new(FAST_SLOTS) };
        let inner = ExecutorState {
            fast_queues: (0..=store.dirs().len()).map(fast_queue).collect(),
            store,
            copier,
            copies: Arc::new(Semaphore::new(copies.saturating_mul(disks).min(MAX_COPIES))),
            hung_slots: Arc::new(Semaphore::new(HUNG_SLOTS)),
            copy_queue: Semaphore::new(MAX_QUEUED_ORDERS),
            transfers: Mutex::default(),
            stopping: Arc::default(),
            scrubber: OnceLock::new(),
            probing: OnceLock::new(),
        };
        Executor { inner: Arc::new(inner) }
    }

    /// Sets the scrubber that executes orders to scrub.
    pub fn with_scrubber(self, scrubber: &Arc<Scrubber>) -> Executor {
        // The first one stays: a datanode has only one scrubber.
        let _ = self.inner.scrubber.set(scrubber.clone());
        self
    }

    /// Lets it execute orders to probe other datanodes.
    pub fn with_probes(self, settings: &Arc<ConnectionLimits>) -> Executor {
        self.inner.probing.get_or_init(|| settings.clone());
        self
    }

    /// Whether it executes such orders.
    pub fn probes(&self) -> bool {
        self.inner.probing.get().is_some()
    }

    /// Returns the progress of scrubbing; `None` without a scrubber.
    pub fn scrub_info(&self) -> Option<ScrubInfo> {
        self.inner.scrubber.get().map(|scrubber| scrubber.info())
    }

    /// Returns the orders to copy, gather, compute or relocate that will end by themselves, as a silent source fails them. There are
    /// none while a disk hangs: any of them may wait for it.
    pub fn transfers(&self) -> Vec<u64> {
        if self.inner.store.dirs().iter().any(|dir| dir.is_hung()) {
            return Vec::new();
        }
        self.inner.transfers.lock().iter().copied().collect()
    }

    /// Stops copies that are under way.
    pub fn stop(&self) {
        self.inner.stopping.store(true, Ordering::Release);
    }

    /// Executes one order and returns its result.
    pub async fn execute(&self, order: Order) -> OrderResult {
        let id = order.id;
        let placed = placed_chunk(&order);
        match self.inner.clone().run(order).await {
            Ok(done) => {
                let storage_class = placed.map_or(0, |chunk| self.inner.store.class_of(chunk).number());
                OrderResult { order: id, storage_class, ..done }
            }
            Err(error) => {
                tracing::warn!(order = id, %error, "order failed");
                OrderResult { order: id, error: Some(error.into()), ..OrderResult::default() }
            }
        }
    }
}

impl ExecutorState {
    async fn run(self: Arc<Self>, order: Order) -> Result<OrderResult> {
        let id = order.id;
        let kind = order.kind.ok_or_else(|| ErrorCode::NotSupported.because("unknown order"))?;
        let store = self.store.clone();
        let sealed = match kind {
            order::Kind::ReadCommits(read) => {
                return self.run_fast(read.chunk, move || end_writes(&store, read.chunk)).await;
            }
            order::Kind::Seal(order) => return self.run_fast(order.chunk, move || seal(&store, order)).await,
            order::Kind::Delete(delete) => {
                self.run_fast(delete.chunk, move || store.delete(delete.chunk).map(|()| None)).await
            }
            order::Kind::Copy(order) => {
                let chunk = order.chunk;
                self.run_copy(id, chunk, || self.copier.copy(store, order, self.stopping.clone())).await
            }
            order::Kind::Compute(order) => {
                let chunk = order.chunk;
                self.run_copy(id, chunk, || self.copier.compute(store, order, self.stopping.clone())).await
            }
            order::Kind::Gather(order) => {
                let chunk = order.chunk;
                self.run_copy(id, chunk, || self.copier.gather(store, order, self.stopping.clone())).await
            }
            order::Kind::Relocate(order) => {
                let chunk = order.chunk;
                let present = store.find(chunk)?.dir().class().number();
                if order.storage_class == 0 || order.storage_class == present {
                    // Nothing moves, so it waits for no slot.
                    return Ok(OrderResult::default());
                }
                self.run_copy(id, chunk, || self.copier.relocate(store, order, self.stopping.clone())).await
            }
            order::Kind::Probe(order) => {
                let settings = self.probing.get().ok_or(ErrorCode::NotSupported)?;
                // The fault is another datanode's, so only the leader logs it.
                let error = probe(order, store.cluster_id().unwrap_or_default(), settings).await.err();
                return Ok(OrderResult { error: error.map(Into::into), ..OrderResult::default() });
            }
            // The session sends the pages itself: they must keep their place in the stream.
            order::Kind::Inventory(_) => Ok(None),
            order::Kind::Scrub(scrub) => match self.scrubber.get() {
                Some(scrubber) => {
                    scrubber.request(&scrub.chunks);
                    Ok(None)
                }
                None => Err(ErrorCode::NotSupported.because("this datanode does not scrub")),
            },
        };
        Ok(sealed?.map_or_else(OrderResult::default, result_of))
    }

    /// Runs a copy, which holds its slot until it is done, also when the stream that ordered it breaks: the
    /// orders of the next stream wait for slots, too.
    async fn run_copy(
        &self,
        order: u64,
        chunk: u64,
        work: impl FnOnce() -> BoxFuture<'static, Result<Seal>>,
    ) -> Result<Option<Seal>> {
        let _place = enqueue(&self.copy_queue)?;
        self.transfers.lock().insert(order);
        let _listed = ListedTransfer { transfers: &self.transfers, order };

        let slot = self.copies.clone().acquire_owned().await.map_err(stopping_error)?;
        let (hangs, hung_slots) = (self.store.hangs(), self.hung_slots.clone());
        let work = work();
        self.run_detached(chunk, async move { run_in_slot(work, slot, hangs, hung_slots).await.map(Some) })
            .await
    }

    /// Runs a seal or deletion. If it is not done in time, or if its disk begins to hang, it goes on in the
    /// background, and its replica is reported when it is done. The orders behind it concern replicas on the same
    /// disk, and can be answered at once from then on.
    async fn run_fast<T: Send + 'static>(
        &self,
        chunk: u64,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let number = self.store.directory_of(chunk);
        let queue = &self.fast_queues[number.unwrap_or(self.store.dirs().len())];
        let _place = enqueue(&queue.places)?;
        let _slot = queue.slots.acquire().await.map_err(stopping_error)?;
        let mut hangs = self.store.hangs();
        let is_hung = || number.is_some_and(|number| self.store.dirs()[number].is_hung());
        let hung = async {
            // The sender lives as long as the store.
            while hangs.changed().await.is_ok() && !is_hung() {}
        };
        let disk = self.store.disk().clone();
        let running =
            self.run_detached(chunk, async move { run_blocking(&disk, work).await.map_err(panicked)? });
        let timed_out =
            || ErrorCode::Timeout.because(format!("chunk {chunk}: the disk has not answered yet"));
        tokio::select! {
            biased;
            done = timeout(SLOT_TIMEOUT, running) => done.unwrap_or_else(|_| Err(timed_out())),
            () = hung => Err(timed_out()),
        }
    }

    /// Runs `work` to its end even if the stream that ordered it breaks. The next stream's inventory may then
    /// have been sent before the replica was there, and no stream waits for the result: the replica is
    /// reported as changed.
    async fn run_detached<T: Send + 'static>(
        &self,
        chunk: u64,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let (sender, receiver) = oneshot::channel();
        let store = self.store.clone();
        cairn_host::spawn(async move {
            if sender.send(work.await).is_err() {
                store.reports().changed(chunk);
            }
        });
        receiver.await.map_err(stopping_error)?
    }
}

/// Returns the chunk whose storage class the result of an order tells.
fn placed_chunk(order: &Order) -> Option<u64> {
    match order.kind.as_ref()? {
        order::Kind::Seal(SealReplica { chunk, .. })
        | order::Kind::Copy(CopyReplica { chunk, .. })
        | order::Kind::Gather(GatherReplica { chunk, .. })
        | order::Kind::Compute(ComputeReplica { chunk, .. })
        | order::Kind::Relocate(RelocateReplica { chunk, .. }) => Some(*chunk),
        _ => None,
    }
}

fn result_of(seal: Seal) -> OrderResult {
    OrderResult {
        length: seal.length,
        blake3: Bytes::copy_from_slice(&seal.blake3),
        ..OrderResult::default()
    }
}

/// Ends the chain of an open chunk. For a replica that is not open, the result has what is known beside the error.
fn end_writes(store: &Store, chunk: u64) -> Result<OrderResult> {
    store.end_writes(chunk).or_else(|error| {
        let known = match error.code {
            ErrorCode::Corrupt if store.is_blank(chunk) => {
                OrderResult { is_blank: true, ..OrderResult::default() }
            }
            ErrorCode::ChunkSealed => {
                let replica = store.get(chunk)?;
                // Without a digest, the seal is damaged and the length is a guess.
                OrderResult {
                    sealed_length: replica.digest().map_or(0, |_| replica.length()),
                    ..OrderResult::default()
                }
            }
            _ => return Err(error),
        };
        Ok(OrderResult { error: Some(error.into()), ..known })
    })
}

fn seal(store: &Store, SealReplica { chunk, length, verify }: SealReplica) -> Result<OrderResult> {
    match store.seal(chunk, length) {
        Ok(seal) if verify => store.verify(chunk).map(|()| result_of(seal)),
        Err(error) if verify => {
            let Some(digest) = store.unverified_digest(chunk, length) else { return Err(error) };
            let unverified_blake3 = Bytes::copy_from_slice(&digest);
            Ok(OrderResult { error: Some(error.into()), unverified_blake3, ..OrderResult::default() })
        }
        sealed => sealed.map(result_of),
    }
}

/// Runs `work`, which holds its slot until a disk begins to hang: it may be waiting for that disk. Later
/// copies go to other disks, and must not wait for this one.
async fn run_in_slot(
    mut work: BoxFuture<'static, Result<Seal>>,
    slot: OwnedSemaphorePermit,
    mut hangs: watch::Receiver<u64>,
    hung_slots: Arc<Semaphore>,
) -> Result<Seal> {
    tokio::select! {
        biased;
        done = &mut work => return done,
        Ok(()) = hangs.changed() => {}
    }
    // If too many copies are stuck, this one keeps its slot.
    let _slot = hung_slots.try_acquire_owned().unwrap_or(slot);
    work.await
}
