//! State that the files of one cluster share: the leader, the lanes, the readers, the memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_proto::{DelegationConflict, Error, ErrorCode, Result, fs};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::chunk_allocator::NamenodeAllocator;
use super::policies::DirectoryPolicies;
use crate::connection::channel::Channel;
use crate::data_path::dirty_limit::DirtyLimit;
use crate::data_path::durable_chunks::DurableChunks;
use crate::data_path::read::{Pool, Reader, ShortCircuitReader};
use crate::data_path::write::{LanePools, ReplicaSync, WriteConfig};
use crate::delegation::{BufferedFile, Namespace};
use crate::open_files::read_ahead::ReadAhead;
use crate::open_files::registrations::{CLOSE_DELAY, Registrations};
use crate::open_files::table::OpenFiles;
use crate::quota::{Reservations, Truncations};
use crate::types::config::Config;
use crate::types::metrics::Counters;
use crate::types::patience::Patience;
use crate::write_back::window::Window;

/// Interval between checks for writes that are due to be committed.
const COMMIT_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// One client of a cluster, with the state that its files share.
pub(crate) struct Client {
    pub(crate) config: Config,
    pub(crate) counters: Arc<Counters>,
    pub(crate) channel: Channel,
    pub(crate) lanes: Arc<LanePools>,
    pub(crate) reader: Reader,
    pub(crate) read_ahead: ReadAhead,
    pub(crate) replica_sync: Arc<ReplicaSync>,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) open_files: Arc<OpenFiles>,
    pub(crate) registrations: Arc<Registrations>,
    /// Each [`crate::filesystem::File`] holds a read lock while it works in the background, as after a drop.
    pub(crate) dropped_files: Arc<tokio::sync::RwLock<()>>,
    dirty_limit: DirtyLimit,
    pub(crate) window: Mutex<Window>,
    /// Notified when an append of buffered bytes has ended.
    pub(crate) delivered: Notify,
    /// Approximate memory of known layouts, in bytes.
    pub(crate) layout_bytes: Arc<AtomicUsize>,
    pub(crate) reservations: Arc<Reservations>,
    pub(crate) claims: Claims,
    pub(crate) truncations: Truncations,
    pub(crate) durable: DurableChunks,
    pub(crate) policies: DirectoryPolicies,
}

/// The files that may have disk space from `fallocate`. Locked while one grows.
#[derive(Default)]
pub(crate) struct Claims(pub(super) tokio::sync::Mutex<BTreeSet<u64>>);

impl Client {
    pub(crate) fn start(config: Config, channel: Channel, counters: Arc<Counters>) -> Arc<Client> {
        let write_config = WriteConfig {
            lanes: config.lanes,
            window_bytes: config.window_bytes as u64,
            stall_timeout: config.stall_timeout,
            connect_timeout: config.read_timeout,
            idle: config.lane_idle,
            exclude_for: config.exclude_for,
        };
        let cluster_id = channel.namenodes().cluster_id().to_owned();
        let network = &config.machine.network;
        let local = config
            .short_circuit
            .then(|| ShortCircuitReader::new(cluster_id.clone(), config.read_timeout, Arc::clone(&counters)));
        let pool =
            Arc::new(Pool::new(cluster_id, Arc::clone(network), config.read_timeout, Arc::clone(&counters)));
        let replica_sync = Arc::new(ReplicaSync::new(channel.clone(), Arc::clone(&pool)));
        let open_files = Arc::new(OpenFiles::new(Arc::clone(channel.write_back())));
        let namespace = Arc::new(Namespace::new(&config, channel.clone(), open_files.clone()));
        let allocator = NamenodeAllocator::new(
            channel.clone(),
            Arc::clone(&replica_sync),
            Arc::clone(&namespace.delegations),
            config.host.clone(),
        );
        let client = Arc::new(Client {
            lanes: LanePools::new(
                Arc::new(allocator),
                Arc::clone(network),
                write_config,
                Arc::clone(&counters),
                Arc::clone(pool.suspects()),
            ),
            reader: Reader::new(pool, local, config.host.clone(), channel.clone(), Arc::clone(&counters)),
            read_ahead: ReadAhead::default(),
            replica_sync,
            reservations: Arc::clone(&namespace.delegations.reservations),
            namespace,
            registrations: Arc::clone(&open_files.registrations),
            open_files,
            dropped_files: Arc::default(),
            dirty_limit: DirtyLimit::new(config.dirty_bytes),
            window: Mutex::default(),
            delivered: Notify::new(),
            layout_bytes: Arc::default(),
            claims: Claims::default(),
            truncations: Truncations::default(),
            durable: DurableChunks::default(),
            policies: DirectoryPolicies::default(),
            channel,
            counters,
            config,
        });
        let weak = Arc::downgrade(&client);
        // Bytes get into chunks of the next session only after this, so none of the old one's can be committed.
        client.channel.on_expired(Box::new(move |session| {
            if let Some(client) = weak.upgrade() {
                client.end_session(session);
            }
        }));
        let weak = Arc::downgrade(&client);
        client.channel.on_recalled(Box::new(move |recalled| {
            if let Some(client) = weak.upgrade() {
                client.recalled(recalled);
            }
        }));
        let weak = Arc::downgrade(&client);
        client.channel.on_revoked(Box::new(move |revocations| {
            if let Some(client) = weak.upgrade() {
                client.revoked(revocations);
            }
        }));
        cairn_host::spawn(tend(Arc::downgrade(&client), Arc::clone(&client.reservations.return_due)));
        cairn_host::spawn(close_idle_files(
            Arc::downgrade(&client),
            Arc::clone(&client.registrations.close_due),
        ));
        client.namespace.start();
        client
    }

    /// Drops all uncommitted writes of a session that has expired. The cluster has gone on without this client, so they
    /// would overwrite what others have written since. Open files are registered again.
    ///
    /// It takes the lock of every file: one that has just buffered its first bytes is not listed as dirty yet.
    fn end_session(self: Arc<Client>, session: u64) {
        self.namespace.delegations.check_session();
        let lost = ErrorCode::SessionExpired.because(format!("writes were lost with session {session}"));
        self.open_files.files.all().into_iter().for_each(|file| file.abandon(lost.clone()));
        cairn_host::spawn(async move { self.registrations.register_again(&self).await });
    }

    /// Gives up what rests on being the only writer, after a lapse. The leader does not say which delegations it has revoked.
    fn revoked(&self, revocations: &fs::Revocations) {
        // First, so that no further append relies on a delegation.
        self.namespace.contest(revocations.lapse);
        std::mem::take(&mut *self.channel.write_back().fate_of_calls.lock()).contest(0);

        let recovered: BTreeMap<u64, u64> =
            revocations.recovered.iter().map(|file| (file.inode, file.size)).collect();
        for file in self.open_files.files.all() {
            file.contest(recovered.get(&file.number()).copied().unwrap_or(0));
        }

        revocations.reservations.iter().for_each(|&key| self.reservations.recall(key));
    }

    /// Returns the reservations and delegations that the leader has recalled.
    pub(crate) fn recalled(self: &Arc<Client>, mut recalled: Vec<u64>) {
        recalled.retain(|&number| {
            DelegationConflict::recalled_portion(number)
                .inspect(|&key| self.reservations.recall(key))
                .is_none()
        });
        if self.config.delegate {
            self.namespace.recalled(recalled);
        }
    }

    /// Waits until `bytes` more may be buffered.
    pub(crate) async fn reserve_bytes(&self, bytes: u64) -> Result<()> {
        if self.dirty_limit.try_take(bytes) {
            return Ok(());
        }
        // Buffered bytes of other files would otherwise hold the memory for ever.
        self.open_files.dirty().into_iter().for_each(|file| file.push());

        // The same future throughout, which keeps its place among the waiting writes.
        let mut taken = std::pin::pin!(self.dirty_limit.take(bytes));
        while tokio::time::timeout(self.config.operation_timeout, &mut taken).await.is_err() {
            self.check_late_write("written data does not drain to the datanodes")?;
        }
        Ok(())
    }

    /// Fails a write that has waited for room in a buffer until its timeout. A hard client waits on, unless the disks are full.
    pub(crate) fn check_late_write(&self, cause: &str) -> Result<()> {
        match self.lanes.full() {
            Some(full) => Err(full),
            None if self.patience().is_hard() => Ok(()),
            None => Err(ErrorCode::Timeout.because(cause)),
        }
    }

    pub(crate) fn patience(&self) -> &Patience {
        self.channel.patience()
    }

    /// Releases the bytes that [`Client::reserve_bytes`] has acquired.
    pub(crate) fn release(&self, bytes: u64) {
        self.dirty_limit.release(bytes);
    }

    /// Returns the limit, for callers that release bytes later and do not hold the client.
    pub(crate) fn dirty_limit(&self) -> DirtyLimit {
        self.dirty_limit.clone()
    }

    /// Clears layouts while they take too much memory, those not used lately first; never that of `keep`,
    /// which is being read.
    pub(crate) fn trim_layouts(&self, keep: u64) {
        for in_any_case in [false, true] {
            if self.layout_bytes.load(Ordering::Relaxed) <= self.config.layout_bytes {
                return;
            }
            for file in self.open_files.files.all().iter().filter(|file| file.number() != keep) {
                file.sweep_layout(in_any_case);
            }
        }
    }

    /// Returns the directory that the client's certificate is confined to.
    pub(crate) fn subdir(&self) -> Option<std::path::PathBuf> {
        self.config.machine.tls.as_ref()?.own().subdir().map(Into::into)
    }

    /// Returns the time of day, in nanoseconds since 1970.
    pub(crate) fn now_ns(&self) -> i64 {
        self.config.machine.clock.now_ns()
    }

    /// Returns a loss of bytes or of delegated operations that was not reported, and marks all as reported.
    pub(crate) fn take_unreported_error(&self) -> Option<Error> {
        // In this order: the delegations may find that their session has ended, and drop bytes.
        let changes = self.namespace.delegations.take_unreported_error();
        self.open_files.take_unreported_error().or(changes)
    }

    /// Closes the lanes and drops uncommitted writes.
    pub(crate) fn close(&self) {
        self.namespace.delegations.stop();
        self.lanes.close();
        self.open_files.forget_dirty();
    }
}

/// Commits writes before they get old: chunks without a committed byte are purged, and a crash loses
/// uncommitted writes. Also drops replica files and bytes that were cached for long enough, and returns reservations.
async fn tend(client: Weak<Client>, return_due: Arc<Notify>) {
    loop {
        let _ = tokio::time::timeout(COMMIT_CHECK_INTERVAL, return_due.notified()).await;
        let Some(client) = client.upgrade() else { return };
        client.reader.sweep();
        client.read_ahead.sweep();
        client.namespace.return_due_reservations();
        if let Some(log) = client.channel.log() {
            log.sweep();
        }
        let mut due = client.open_files.dirty();
        // The writers on a mount wait unless the commit has ended by then.
        let age = client.config.commit_after.mul_f64(if client.acknowledges_buffered() { 0.6 } else { 1.0 });
        due.retain(|file| file.dirty_for() >= age);
        // All bytes are sent before the first sync, so that one covers them.
        due.iter().for_each(|file| Arc::clone(file).push());
        due.into_iter().for_each(|file| file.commit_soon());
    }
}

/// Tells the namenodes of files that have had no handle for a while, and of all without one when that is `due`.
async fn close_idle_files(client: Weak<Client>, due: Arc<Notify>) {
    loop {
        let is_due = tokio::time::timeout(CLOSE_DELAY / 2, due.notified()).await.is_ok();
        let Some(client) = client.upgrade() else { return };
        if is_due {
            client.release_files().await;
        } else {
            client.registrations.close_idle(&client, CLOSE_DELAY).await;
        }
    }
}
