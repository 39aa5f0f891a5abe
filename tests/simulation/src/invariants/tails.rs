//! A log has the bytes that were published before somebody looked at it, and none that its writers have not written.

use std::sync::atomic::Ordering;

use cairn_engine::{Cluster, Result};

use super::retry;
use crate::client::publishing::{DIRECTORY, LOGS};
use crate::client::{at, root};
use crate::history::History;
use crate::random::mix;

/// What one holder of a log's lock has written. All numbers but the first and the last are offsets in the log.
#[derive(Debug, Clone, Copy, Default)]
pub struct Turn {
    /// The owner of the lock.
    pub owner: u64,
    /// The size that the lock has shown.
    pub start: u64,
    /// End of the bytes whose write was started.
    pub written: u64,
    /// End of the published bytes; 0: none.
    pub published: u64,
    /// End of those that were published to disk.
    pub synced: u64,
    /// [`History::memory_losses`] at the start.
    pub memory_losses: u64,
}

impl Turn {
    /// Returns the byte that this writer has for an offset.
    pub fn byte(&self, offset: u64) -> u8 {
        mix(self.owner ^ offset) as u8
    }

    /// Returns the end of this writer's bytes in `content`.
    fn end_in(&self, content: &[u8]) -> u64 {
        let is_other = |offset: &u64| content.get(*offset as usize) != Some(&self.byte(*offset));
        (self.start..self.written).find(is_other).unwrap_or(self.written)
    }

    /// Returns the end of the bytes that the cluster has to have.
    pub fn promised(&self, history: &History) -> u64 {
        let is_spared = history.memory_losses.load(Ordering::Relaxed) == self.memory_losses;
        if is_spared { self.published } else { self.synced }
    }
}

/// Returns the turns at a log so far.
pub fn turns(history: &History, log: usize) -> Vec<Turn> {
    history.records().published[log].clone()
}

/// Reads a log in `directory`. `before`: its turns when the reader, or the snapshot, began.
pub async fn read(
    cluster: &Cluster,
    history: &History,
    (directory, log): (&str, usize),
    before: &[Turn],
) -> Result<()> {
    let path = format!("{directory}/{log}");
    let attr = cluster.stat(&root(), at(&path), false).await?;
    let content = cluster.open(&root(), attr).read_at(0, attr.size as usize).await?;
    for turn in before {
        let (end, promised) = (turn.end_in(&content), turn.promised(history));
        if end < promised {
            history.violation(format!("{path} lacks the published bytes {end}..{promised} of {turn:?}"));
        }
    }
    let mut all = turns(history, log);
    all.sort_by_key(|turn| turn.start);
    let follow = |end: u64, turn: &Turn| if turn.start <= end { end.max(turn.end_in(&content)) } else { end };
    let end = all.iter().fold(0, follow);
    if end < attr.size {
        history.violation(format!("{path} has bytes at {end} that none of its writers has written"));
    }
    Ok(())
}

/// Reads all logs.
pub async fn check(cluster: &Cluster, history: &History) {
    for log in 0..LOGS {
        let all = turns(history, log);
        if !all.is_empty()
            && let Err(error) = retry!(read(cluster, history, (DIRECTORY, log), &all))
        {
            history.violation(format!("{DIRECTORY}/{log} cannot be read: {error}"));
        }
    }
}
