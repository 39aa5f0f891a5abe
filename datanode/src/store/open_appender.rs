//! Opening a replica for a chain: creates it, or takes it over from a chain that has died.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};

use super::choose_directory::Purpose;
use super::open_log::OpenLog;
use super::replica::{self, State};
use super::{Appender, Directory, Replica, Store, Upstream, format};

/// Time for which a new chain waits for the old one to release the replica.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The place of a datanode in a write chain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ChainPosition {
    /// It gets the bytes from the client, and keeps them in the page cache: a job usually reads what the one before it wrote.
    Head,
    /// It gets them from another datanode.
    #[default]
    Downstream,
}

/// How a chain wants a replica that does not exist yet.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NewReplica {
    /// The replica goes to this class if that has room for a grant of `needed` bytes.
    pub class: StorageClass,
    pub needed: u64,
    pub position: ChainPosition,
}

impl Store {
    /// Opens a chunk for appending, for the chain with the connection `upstream`. Creates the replica if
    /// there is none and `length` is 0; otherwise `length` must be the replica's length.
    pub fn open_appender<U: Upstream + 'static>(
        &self,
        chunk: u64,
        length: u64,
        upstream: &Arc<U>,
    ) -> Result<Appender> {
        self.open_appender_on(NewReplica::default(), chunk, length, upstream)
    }

    /// As [`Store::open_appender`], with wishes for a new replica.
    pub(crate) fn open_appender_on<U: Upstream + 'static>(
        &self,
        new: NewReplica,
        chunk: u64,
        length: u64,
        upstream: &Arc<U>,
    ) -> Result<Appender> {
        self.check_accepts_appends()?;
        self.check_responding(chunk)?;
        let lock = self.lock_chunk(chunk)?;
        let replica = match self.get_locked(&lock) {
            Ok(replica) => replica,
            Err(error) if error.code == ErrorCode::ChunkNotFound && length == 0 => {
                self.ended_chunks.lock().check(chunk)?;
                self.create_replica(chunk, new)?
            }
            Err(error) => return Err(error),
        };
        if let Some(writer) = replica.writer() {
            wait_for_dead_writer(&replica, &writer)?;
        }
        let appender = replica.take_writer(Arc::<U>::downgrade(upstream))?;
        if appender.length() != length {
            let had = appender.length();
            return Err(
                ErrorCode::OffsetMismatch.because(format!("chunk {chunk}: opened at {length}, length {had}"))
            );
        }
        Ok(appender)
    }

    fn create_replica(&self, chunk: u64, new: NewReplica) -> Result<Arc<Replica>> {
        let (dir, _writing) = self.choose_directory(new.class, new.needed, Purpose::Chain)?;
        let bypass_page_cache = self.bypass_page_cache && new.position == ChainPosition::Downstream;
        let log = create_files(&dir, chunk, bypass_page_cache).inspect_err(|_| {
            // These files are in no inventory, so no order would remove them before the next start.
            let _ = dir.remove_files(chunk);
        })?;
        let replica = Arc::new(Replica::new(chunk, dir, State::Open(log), 0));
        self.insert(replica.clone());
        // The chunk may have been purged meanwhile, if its writer was asleep.
        self.reports.changed(chunk);
        Ok(replica)
    }
}

/// Creates the files of an open replica.
fn create_files(dir: &Directory, chunk: u64, bypass_page_cache: bool) -> Result<Box<OpenLog>> {
    dir.index.revoke(dir, chunk)?;
    let path = dir.data_path(chunk);
    let data = if bypass_page_cache { dir.create_direct(&path)? } else { dir.create(&path)? };
    let sums = dir.create(&dir.sums_path(chunk))?;
    let header = format::Header { chunk, kind: format::Kind::Open };
    dir.write_at(&*sums, &header.encode(), 0)?;
    Ok(Box::new(OpenLog::empty(data, sums)))
}

/// Cuts the connection of a dead chain and gives its thread a moment to end; a live chain stays the writer.
fn wait_for_dead_writer(replica: &Arc<Replica>, writer: &replica::Writer) -> Result<()> {
    if let Some(upstream) = writer.upstream.upgrade() {
        if !upstream.has_hung_up() {
            return Err(ErrorCode::ChunkBusy.because(format!("chunk {}", replica.chunk())));
        }
        upstream.cut();
    }
    let deadline = Instant::now() + TAKEOVER_TIMEOUT;
    while replica.writer().is_some() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok(())
}
