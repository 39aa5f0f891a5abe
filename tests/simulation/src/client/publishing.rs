//! Logs whose writers publish each record and take the lock from each other, as HDFS's gateways do for `hflush`. Most
//! records are in a tail. Others read the logs, and take snapshots of them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_engine::{Cluster, ErrorCode, File, Result, fs};

use super::turns::take_lock;
use super::{Client, OpResult, Setup, at, config, directory, result_code, root, snapshots};
use crate::event;
use crate::history::History;
use crate::invariants::tails::{self, Turn};
use crate::random::Random;

/// The directory of the logs, which are named by their numbers.
pub const DIRECTORY: &str = "published";
/// Number of logs: several, so that the bytes of one follow the tail of another in a lane.
pub const LOGS: usize = 3;
/// Number of clients that write them. More would take the lock from each other before a tail begins.
const WRITERS: u64 = 2;

/// Takes turns at the logs, on a connection of its own, until the history says stop.
pub async fn run(setup: &Setup) {
    let (history, name) = (&*setup.history, format!("{}-logs", directory(setup.incarnation)));
    let (mut random, mut connection) = (Random::new(setup.seed, &name), None);
    while setup.publishes && setup.incarnation.0 <= WRITERS && !history.stopping() {
        tokio::time::sleep(random.millis(0, 800)).await;
        if connection.is_none() {
            connection = Cluster::connect(config(&name, &setup.namenodes, setup.env.clone())).await.ok();
        }
        let Some(cluster) = &connection else { continue };
        let written = take_turn(cluster, history, &mut random).await;
        event!("turn at a log: {}", result_code(&written));
        // As if the writer had died: its tail is left to the leader.
        connection.take_if(|_| random.chance(30));
    }
}

async fn take_turn(cluster: &Cluster, history: &History, random: &mut Random) -> Result<()> {
    let request = fs::Mkdir { at: Some(at(DIRECTORY)), mode: 0o755, parents: true, ..Default::default() };
    cluster.mkdir(&root(), request).await?;
    let log = random.below(LOGS as u64) as usize;
    let (before, path) = (tails::turns(history, log), format!("{DIRECTORY}/{log}"));
    let owner = 1 + random.below(u64::MAX - 1);
    let Some((file, start)) = take_lock(cluster, &path, owner).await? else { return Ok(()) };
    if let Some(turn) = before.iter().find(|turn| start < turn.promised(history)) {
        history.violation(format!("the lock of {path} shows {start} bytes after {turn:?}"));
    }
    file.set_sequential();
    file.expect_size(start);
    let memory_losses = history.memory_losses.load(Ordering::Relaxed);
    let turn = Turn { owner, start, written: start, memory_losses, ..Turn::default() };
    let written = write(&file, (log, turn), history, random).await;
    // Nothing more may come from this writer.
    file.abandon(ErrorCode::Busy.into());
    written
}

/// Publishes records. A part of the writers then commits them, as for a close.
async fn write(
    file: &File,
    (log, mut turn): (usize, Turn),
    history: &History,
    random: &mut Random,
) -> Result<()> {
    let note = |turn: Turn| {
        let turns = &mut history.records().published[log];
        turns.retain(|other| other.owner != turn.owner);
        turns.push(turn);
    };
    let synced_percent = *random.pick(&[0, 20, 100]);
    for _ in (0..random.between(8, 50)).take_while(|_| !history.stopping()) {
        let offset = turn.written;
        turn.written += random.between(1, 1_000);
        note(turn);
        file.write_at(offset, (offset..turn.written).map(|at| turn.byte(at)).collect()).await?;
        let to_disk = random.chance(synced_percent);
        if file.publish(to_disk).await? < turn.written {
            return Err(ErrorCode::Io.because("the log lacks the record"));
        }
        turn.published = turn.written;
        turn.synced = if to_disk { turn.written } else { turn.synced };
        note(turn);
        let place = if file.dirty_bytes() > 0 { "a tail" } else { "a commit" };
        event!("published log {log} up to {} in {place}, to disk: {to_disk}", turn.written);
        tokio::time::sleep(random.millis(0, 60)).await;
    }
    if random.chance(50) {
        file.flush().await?;
    }
    Ok(())
}

impl Client {
    /// Reads a log, or a new snapshot of it.
    pub(super) async fn read_published(&mut self) {
        let log = self.random.below(LOGS as u64) as usize;
        let before = tails::turns(&self.history, log);
        if before.is_empty() {
            return;
        }
        let snapshot = self.random.chance(30).then(|| format!("{}-{}", self.directory, self.operation));
        let (cluster, history) = (&self.cluster, &*self.history);
        let read = async {
            let Some(name) = snapshot else {
                return tails::read(cluster, history, (DIRECTORY, log), &before).await;
            };
            cluster.create_snapshot(&root(), at(DIRECTORY), Bytes::from(name.clone())).await?;
            tails::read(cluster, history, (&snapshots::path(DIRECTORY, &name), log), &before).await?;
            cluster.remove_snapshot(&root(), at(DIRECTORY), name.into()).await.map(drop)
        };
        if let OpResult::Failed(error) = self.record_result("read a log", read.await) {
            self.violation(format!("reading {DIRECTORY}/{log}: {error}"));
        }
    }
}
