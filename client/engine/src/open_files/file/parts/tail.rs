//! What the only writer of a growing file knows about its tail (`docs/internals/decisions/0030-tails.md`).

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs;
use tokio::time::Instant;

use crate::data_path::write::{Chain, FilePosition, LanePools, Promise};

/// Number of flushes that commit before a file gets a lane for a tail. Most files have no more.
const FLUSHES_BEFORE: u32 = 2;
/// Shortest and longest time without a tail after one has ended early: each reader costs a chunk.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(64));

/// What the writer of a file knows about its tail.
#[derive(Default)]
pub(crate) struct Tail {
    /// Number of calls of [`crate::File::publish`] since the last flush.
    flushes: u32,
    /// The chain that takes no other bytes, because the namenodes may know of a tail in it.
    chain: Option<Arc<Chain>>,
    phase: Phase,
    last_pause: Option<Pause>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Absent,
    /// The namenodes have granted the tail, and no uncommitted write was dropped since.
    Granted,
    /// Moreover, no commit that ends it is under way: bytes in it count as published.
    Open,
}

#[derive(Clone, Copy)]
struct Pause {
    end: Instant,
    length: Duration,
}

impl Tail {
    /// Has a commit of all placed bytes end the present tail, and begin the next one if that is wanted.
    pub(crate) fn prepare(&mut self, commit: &mut fs::FileCommit, inode: u64, lanes: Option<&LanePools>) {
        debug_assert!(self.phase == Phase::Absent || self.chain.is_some(), "a tail has its chain");
        commit.ends_tail = self.phase != Phase::Absent;
        let last = commit.extents.last().copied().unwrap_or_default();
        let continues_tail = self.chain.as_ref().is_some_and(|chain| chain.chunk == last.chunk);
        if !continues_tail {
            self.close();
        }
        let is_wanted =
            self.flushes > FLUSHES_BEFORE && self.last_pause.is_none_or(|pause| pause.end <= Instant::now());
        let position = FilePosition { inode, offset: last.file_offset + last.length };
        let chain = lanes.filter(|_| is_wanted).and_then(|lanes| lanes.chain(last.chunk));
        match chain.filter(|chain| chain.begin_tail(position, last.chunk_offset + last.length)) {
            // An earlier chain has ended, or ends with the next bytes that its lane gets.
            Some(chain) => {
                (self.chain, commit.begins_tail, commit.tail_ends_chunk) = (Some(chain), true, true)
            }
            None => self.close(),
        }
    }

    /// Follows the outcome of a commit.
    pub(crate) fn committed(&mut self, commit: &fs::FileCommit, file: &fs::Attr) {
        if commit.begins_tail && file.has_tail {
            self.phase = match self.chain {
                // It was given up meanwhile.
                None => Phase::Absent,
                Some(_) if self.flushes > FLUSHES_BEFORE => Phase::Open,
                Some(_) => Phase::Granted,
            };
            return;
        }
        self.close();
        self.phase = Phase::Absent;
        // The chain stays closed to other bytes: a restored state may still have the tail.
        self.chain = None;
    }

    /// Leaves the tail to the leader: it may have published bytes that no commit will name.
    pub(crate) fn give_up(&mut self) {
        // The chain stays closed to other bytes.
        self.chain = None;
        self.phase = Phase::Absent;
    }

    /// Sets space aside in the chain of the tail, whose grant is for this file alone.
    pub(crate) fn promise(&self, bytes: u64) -> Option<Promise> {
        self.chain.as_ref()?.grant_pool()?.promise(bytes)
    }

    /// Returns whether the writer publishes its bytes, so that it has a tail or may get one.
    pub(crate) fn is_in_use(&self) -> bool {
        self.flushes > 0
    }

    /// Counts a flush. Returns whether there have been enough for a tail.
    pub(crate) fn count_flush(&mut self) -> bool {
        self.flushes = self.flushes.saturating_add(1);
        self.flushes > FLUSHES_BEFORE
    }

    pub(crate) fn is_absent(&self) -> bool {
        self.phase == Phase::Absent
    }

    /// Returns whether bytes in the tail count as published.
    pub(crate) fn is_open(&self) -> bool {
        self.phase == Phase::Open
    }

    /// Returns the chain of the tail while that is open.
    pub(crate) fn open_chain(&self) -> Option<Arc<Chain>> {
        self.chain.clone().filter(|_| self.is_open())
    }

    /// Has the next commit end the tail, and begin none.
    pub(crate) fn stop(&mut self) {
        self.flushes = 0;
        self.end_publishing();
    }

    /// Returns whether the tail was open.
    fn end_publishing(&mut self) -> bool {
        let was_open = self.phase == Phase::Open;
        if was_open {
            self.phase = Phase::Granted;
        }
        was_open
    }

    /// Publishes no more bytes in the tail. Pauses, unless its chunk was used up.
    fn close(&mut self) {
        if self.end_publishing() && self.chain.as_ref().is_some_and(|chain| !chain.nearly_full()) {
            let now = Instant::now();
            let recent = self.last_pause.filter(|pause| now < pause.end + PAUSE.1);
            let length = recent.map_or(PAUSE.0, |pause| (pause.length * 2).min(PAUSE.1));
            self.last_pause = Some(Pause { end: now + length, length });
        }
    }
}
