//! Fails a direct read whose bytes would go into pages that a mapping no longer has.
//!
//! The kernel pins the caller's pages before its request, and drops them from their file regardless. A pinned page counts as
//! changed, so it is written back first. Only after such a sign is the caller looked up in `/proc`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use super::read_targets::{Target, targets_of};
use crate::device::request::Header;
use crate::mount_state::MountState;

/// Maximum number of threads that are remembered to read into other memory.
const MAX_THREADS: usize = 4096;
/// Interval between two looks at the replies that a notification waits for.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);
/// Delay of a refusal, after which most programs repeat the call at once.
const REFUSAL_DELAY: Duration = Duration::from_millis(10);

/// The direct reads that are not answered, and what happens meanwhile to the pages of files that can be mapped for writing.
#[derive(Default)]
pub(crate) struct DirectReads(Mutex<State>);

#[derive(Default)]
struct State {
    /// Number of signs that pages may be dropped.
    signs: u64,
    /// That number when a thread last read into other memory. It has pinned its next pages later.
    harmless: BTreeMap<u32, u64>,
    /// An inode for each notification under way.
    dropping: Vec<u64>,
    /// By the number of the request.
    reads: BTreeMap<u64, Read>,
}

#[derive(Default)]
struct Read {
    /// Its check has begun, and would miss a further notification.
    is_ending: bool,
    /// The pages that the kernel has asked for since, by inode. It did not have them.
    missed: Vec<(u64, Range<u64>)>,
}

/// One read, until it is dropped.
pub(crate) struct DirectRead(Arc<DirectReads>, u64);

/// A notification that drops pages, until this is dropped.
pub(super) struct Dropping(Arc<DirectReads>, u64);

impl Drop for DirectRead {
    fn drop(&mut self) {
        self.0.0.lock().reads.remove(&self.1);
    }
}

impl Drop for Dropping {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.signs += 1;
        if let Some(index) = state.dropping.iter().position(|inode| *inode == self.1) {
            state.dropping.swap_remove(index);
        }
    }
}

impl DirectReads {
    pub(crate) fn begin(self: &Arc<Self>, request: u64) -> DirectRead {
        self.0.lock().reads.insert(request, Read::default());
        DirectRead(Arc::clone(self), request)
    }

    pub(crate) fn note_write_back(&self) {
        self.0.lock().signs += 1;
    }

    /// Records a request for pages.
    pub(crate) fn note_missed(&self, request: u64, inode: u64, range: Range<u64>) {
        self.0
            .lock()
            .reads
            .range_mut(..request)
            .for_each(|(_, read)| read.missed.push((inode, range.clone())));
    }

    /// Announces a notification, and waits for the replies that are past their check.
    pub(super) async fn begin_drop(self: &Arc<Self>, inode: u64) -> Dropping {
        let ending: Vec<u64> = {
            let mut state = self.0.lock();
            state.dropping.push(inode);
            state.reads.iter().filter(|(_, read)| read.is_ending).map(|(request, _)| *request).collect()
        };
        let dropping = Dropping(Arc::clone(self), inode);
        while ending.iter().any(|request| self.0.lock().reads.contains_key(request)) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        dropping
    }

    /// Returns the signs so far and the inodes whose pages are being dropped, if the read needs a look at its thread.
    fn begin_check(&self, header: &Header) -> Option<(u64, Vec<u64>)> {
        let mut state = self.0.lock();
        state.reads.get_mut(&header.number())?.is_ending = true;
        let known = state.harmless.get(&header.caller.pid).copied().unwrap_or(0);
        (known < state.signs || !state.dropping.is_empty() || header.is_resent())
            .then(|| (state.signs, state.dropping.clone()))
    }

    fn note_harmless(&self, thread: u32, signs: u64) {
        let harmless = &mut self.0.lock().harmless;
        if harmless.len() >= MAX_THREADS {
            harmless.clear();
        }
        harmless.insert(thread, signs);
    }

    fn has_missed(&self, request: u64, target: &Target) -> bool {
        let overlaps = |(inode, range): &(u64, Range<u64>)| {
            *inode == target.inode && range.start < target.range.end && target.range.start < range.end
        };
        self.0.lock().reads.get(&request).is_some_and(|read| read.missed.iter().any(overlaps))
    }
}

impl MountState {
    /// To be called last before the reply to a direct read of this range.
    pub(crate) async fn check_direct_read(&self, header: &Header, range: Range<u64>) -> Result<()> {
        let (reads, thread) = (&self.direct_reads, header.caller.pid);
        let Some((signs, dropping)) = reads.begin_check(header) else { return Ok(()) };
        let targets = Box::pin(targets_of(thread, &self.device_number, header.node.inode(), range)).await;
        if targets.is_empty() {
            reads.note_harmless(thread, signs);
        }
        // Any reply with attributes would drop these pages, and cannot wait for reads.
        if targets.iter().any(|target| !self.keeps_pages(target.inode)) {
            return Err(ErrorCode::Io.because(
                "direct read refused: its buffer maps a file that was changed without its pages; read into other memory",
            ));
        }
        let is_lost = |target: &Target| {
            !target.is_present
                || dropping.contains(&target.inode)
                || reads.has_missed(header.number(), target)
        };
        if targets.iter().any(is_lost) {
            tokio::time::sleep(REFUSAL_DELAY).await;
            return Err(
                ErrorCode::Interrupted.because("the pages of the read's buffer were dropped; read again")
            );
        }
        targets.iter().for_each(|target| self.page_sessions.note_mapped(target.inode));
        Ok(())
    }
}
