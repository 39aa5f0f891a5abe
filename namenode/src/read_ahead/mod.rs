//! Reads the pages that the log's commands need before they are applied, on several threads, while the store is cold.
//!
//! `apply` is serial, so it would wait for one page after the other. Each command is therefore *rehearsed*: it runs on a
//! view of the store, and its writes only read the keys that they would change. What it finds, and whether it fails,
//! does not matter. A page that no rehearsal has read is read by `apply`, which never waits for this module.

mod rehearsal;
#[cfg(test)]
mod tests;
mod window;

use std::sync::Arc;

use cairn_proto::fs::CommandBatch;
use prost::Message;
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};

use self::rehearsal::{Ending, rehearse};
use self::window::Window;
use crate::log::Log;
use crate::raft;
use crate::store::RedbStore;

/// Maximum number of commands that are rehearsed at a time, each on a thread.
const THREADS: usize = 32;
/// Size of the log records that are decoded at a time, in bytes.
const SLICE_BYTES: usize = 256 << 10;

/// Reads ahead until it is dropped.
#[derive(Debug)]
pub struct ReadAhead(Option<AbortHandle>);

impl ReadAhead {
    /// Starts to follow `log`. A disk that does not block, such as the simulation's, has nothing to read ahead.
    pub fn start(store: &Arc<RedbStore>, log: &Log) -> ReadAhead {
        let spawn = || cairn_host::spawn(follow(Arc::clone(store), log.clone())).abort_handle();
        ReadAhead(store.disk().blocks().then(spawn))
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

/// A command as an entry of its own.
struct Upcoming {
    /// Index of the entry that it is a part of.
    index: u64,
    batch: CommandBatch,
}

async fn follow(store: Arc<RedbStore>, log: Log) {
    let demand = Arc::clone(store.demand());
    let window = Arc::new(Window::new(Arc::clone(&demand), store.cache_bytes()));
    let mut rehearsals = JoinSet::new();
    let mut next = 0;
    loop {
        if !demand.is_cold() {
            // The rehearsals that were waiting have ended.
            next = 0;
            demand.until(|| demand.is_cold()).await;
        }
        log.until_appended(next).await;

        let (log, start) = (log.clone(), next.max(demand.applying()));
        let Ok(slice) = spawn_blocking(move || Slice::read(&log, start)).await else { return };
        next = slice.end;

        for command in slice.commands {
            // A rehearsal that has panicked has only ended early.
            while rehearsals.len() >= THREADS {
                rehearsals.join_next().await;
            }
            if !demand.is_cold() {
                next = 0;
                break;
            }
            rehearsals.spawn(rehearse_in_window(Arc::clone(&store), Arc::clone(&window), command));
        }
    }
}

/// The commands of some consecutive entries.
struct Slice {
    commands: Vec<Upcoming>,
    /// Index after the last entry.
    end: u64,
}

impl Slice {
    /// Reads the entries from `start` on. Leaves out what cannot be read or decoded, which `apply` reports.
    fn read(log: &Log, start: u64) -> Slice {
        let records = log.read(start..u64::MAX, SLICE_BYTES).unwrap_or_default();
        let last = records.last().map(|record| record.at).or(log.last());

        let mut commands = Vec::new();
        for record in &records {
            let Some(Ok(mut batch)) = raft::batch_of(record).map(CommandBatch::decode) else { continue };
            for command in std::mem::take(&mut batch.commands) {
                let batch = CommandBatch { commands: vec![command], ..batch.clone() };
                commands.push(Upcoming { index: record.at.index, batch });
            }
        }
        Slice { commands, end: last.map_or(0, |last| last.index).max(start) + 1 }
    }
}

/// Rehearses a command when its pages have room. It holds no view while it waits, and begins again afterwards.
async fn rehearse_in_window(store: Arc<RedbStore>, window: Arc<Window>, command: Upcoming) {
    let command = Arc::new(command);
    loop {
        store.demand().until(|| !window.wants(command.index) || window.admits(command.index)).await;
        if !window.wants(command.index) {
            return;
        }

        let (store, window, command) = (Arc::clone(&store), Arc::clone(&window), Arc::clone(&command));
        let ending = spawn_blocking(move || rehearse(&store, &window, &command)).await;
        if !matches!(ending, Ok(Ending::Interrupted)) {
            return;
        }
    }
}
