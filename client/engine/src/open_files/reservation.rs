//! Reservations: room below a quota that the leader has set aside for the writes that this client buffers.
//!
//! Each buffered write takes its bytes from a reservation, and all of them are committed before that is replaced or returned.
//! They exceed a limit only if the client did not know it. The leader accepts them then, and says so.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::limits::{LEVEL_0_3, MAX_CLOSED_INODES, MAX_OVERDRAFT, MAX_OVERDRAFT_FOR_HOLES};
use cairn_proto::{Result, fs};
use parking_lot::Mutex;
use tokio::sync::RwLock;
use tokio::time::{Instant, timeout};

use crate::connection::channel::Channel;
use crate::delegation::commit_each;
use crate::open_files::client::Client;
use crate::types::messages::extract;

/// Time without a write after which a reservation is returned.
const IDLE: Duration = Duration::from_secs(10);
/// Time without a reservation after a recall, in which the client that needs the room repeats its request.
const PAUSE: Duration = Duration::from_secs(1);
/// Time for which a report counts, and for which none is asked for after a query without an answer.
const REPORT_TTL: Duration = Duration::from_secs(1);
/// Time for which a write waits for the first report on a file, and for a later one.
const FIRST_TIMEOUT: Duration = Duration::from_secs(10);
const LATER_TIMEOUT: Duration = Duration::from_millis(200);
/// Bytes of pages that a client stores beyond [`MAX_OVERDRAFT_FOR_HOLES`] before it refuses holes to all readers.
const MAX_LATE_PAGE_BYTES: u64 = 256 << 20;

/// The reservation below one quota.
pub(crate) struct Reservation {
    /// The directory with the limit.
    pub(crate) quota: u64,
    state: Mutex<State>,
    /// Shared by writes until they are buffered or committed. Taken alone to commit them all and replace the reservation.
    pub(crate) turn: Arc<RwLock<()>>,
}

#[derive(Default)]
struct State {
    left: u64,
    /// [`Channel::sessions_lost`] when it was asked for: it ends with its session.
    era: u64,
    /// Set while the leader may have a record of it, to the time of its last use.
    used: Option<Instant>,
    paused_until: Option<Instant>,
    is_returning: bool,
    /// By the latest report, the largest overdraft of this quota and those above it.
    overdraft: u64,
    /// Bytes of pages that were stored while mappings get no holes. Their programs have read the holes before they mapped them.
    late_page_bytes: u64,
}

impl State {
    fn set_overdraft(&mut self, overdraft: u64) {
        self.overdraft = overdraft;
        if overdraft < MAX_OVERDRAFT_FOR_HOLES {
            self.late_page_bytes = 0;
        }
    }
}

impl Reservation {
    /// Returns the bytes that are left.
    pub(crate) fn left(&self, channel: &Channel) -> u64 {
        let state = self.state.lock();
        if state.era == channel.sessions_lost() { state.left } else { 0 }
    }

    /// Takes bytes, if so many are left.
    pub(crate) fn take(&self, channel: &Channel, bytes: u64) -> bool {
        let mut state = self.state.lock();
        let has_room = state.era == channel.sessions_lost() && bytes <= state.left;
        if has_room {
            (state.left, state.used) = (state.left - bytes, Some(Instant::now()));
        }
        has_room
    }

    /// Returns whether the holes of a file must not be cached. That fails plain reads, too, so for a file without a known mapping it
    /// is the last resort. `is_bounded`: the leader rejects this client's bytes beyond [`MAX_OVERDRAFT`].
    pub(crate) fn refuses_holes(&self, is_mapped: bool, is_bounded: bool) -> bool {
        let State { overdraft, late_page_bytes, .. } = *self.state.lock();
        (is_mapped && overdraft >= MAX_OVERDRAFT_FOR_HOLES)
            || late_page_bytes >= MAX_LATE_PAGE_BYTES
            || (is_bounded && overdraft >= MAX_OVERDRAFT / 4 * 3)
    }

    /// Counts pages that are stored without room.
    pub(crate) fn note_overdrawing_pages(&self, bytes: u64) {
        let mut state = self.state.lock();
        if state.overdraft >= MAX_OVERDRAFT_FOR_HOLES {
            state.late_page_bytes += bytes;
        }
    }

    /// Leaves no bytes until the next renewal.
    pub(crate) fn clear(&self) {
        self.state.lock().left = 0;
    }

    /// Commits all that was taken, and asks for a reservation of at least `needed` bytes for a write to `inode`; 0: for none.
    /// The caller has the turn alone.
    pub(crate) async fn replace(
        &self,
        client: &Client,
        cred: &fs::Cred,
        inode: u64,
        needed: u64,
    ) -> Result<()> {
        let mut files = client.open_files.dirty();
        files.retain(|file| file.reserved_quota() == self.quota);
        for (_, committed) in commit_each(files).await {
            // The descriptors of a file report a final error. After any other, its bytes still need their room.
            committed.or_else(|error| if error.code.is_final() { Ok(()) } else { Err(error) })?;
        }
        let open_files = client.registrations.newest(if needed > 0 { MAX_CLOSED_INODES } else { 0 });
        let delegations = &client.namespace.delegations;
        // The leader has to know which of them were removed from a delegated directory.
        if open_files.iter().any(|&file| delegations.quota_of(file).is_none()) {
            delegations.wait_for_changes().await?;
        }
        let (channel, now) = (&client.channel, Instant::now());
        let is_supported = channel.supports_now(LEVEL_0_3).await;
        let needed = {
            let mut state = self.state.lock();
            let needed = if state.paused_until.is_some_and(|until| now < until) { 0 } else { needed };
            if !is_supported || (needed == 0 && state.used.is_none()) {
                return Ok(());
            }
            (state.left, state.era, state.used) = (0, channel.sessions_lost(), Some(now));
            needed
        };
        let request =
            fs::mutation::Op::ReserveQuota(fs::ReserveQuota { quota: self.quota, inode, needed, open_files });
        let reserved = match channel.mutate(cred, request).await {
            // The commit of the write meets the same error, and reports it.
            Err(error) if error.code.is_final() => return Ok(()),
            outcome => extract!(outcome?, fs::outcome::Result::Portion, "reserving room")?,
        };
        let mut state = self.state.lock();
        (state.left, state.used) = (reserved.bytes, reserved.is_held.then(Instant::now));
        if reserved.bytes > 0 {
            state.set_overdraft(0);
        }
        Ok(())
    }

    fn start_return(self: &Arc<Self>, client: &Arc<Client>) {
        if std::mem::replace(&mut self.state.lock().is_returning, true) {
            return;
        }
        let (this, client) = (Arc::clone(self), Arc::clone(client));
        tokio::spawn(async move {
            let _alone = this.turn.write().await;
            if let Err(error) = this.replace(&client, &fs::Cred::root(), 0, 0).await {
                tracing::debug!(quota = this.quota, %error, "reservation not returned; retrying");
            }
            this.state.lock().is_returning = false;
        });
    }
}

/// What is known of the quotas at an inode.
#[derive(Clone)]
pub(crate) struct Report {
    /// That of the nearest quota of bytes; `None`: the bytes have no limit.
    pub(crate) reservation: Option<Arc<Reservation>>,
    at: Instant,
    /// [`Reservations::overdrafts`] at that time.
    overdrafts: u64,
}

/// The reservations of a client, and its latest reports.
#[derive(Default)]
pub(crate) struct Reservations {
    by_quota: Mutex<BTreeMap<u64, Arc<Reservation>>>,
    /// When a file without names was last closed, whose bytes count until the leader has deleted it.
    pub(crate) removed_file_closed: Mutex<Option<Instant>>,
    /// Files of which mapped pages were kept without room.
    pub(crate) overdrawing: Mutex<BTreeSet<u64>>,
    recent: Mutex<Recent>,
    /// Number of own commits that have exceeded a quota.
    overdrafts: AtomicU64,
}

#[derive(Default)]
struct Recent {
    /// By inode, so that the files of a directory share one query.
    reports: BTreeMap<u64, Report>,
    swept: Option<Instant>,
    failed: Option<Instant>,
}

impl Reservations {
    /// Returns a report as of now.
    pub(crate) fn new_report(&self, reservation: Option<Arc<Reservation>>) -> Report {
        Report { reservation, at: Instant::now(), overdrafts: self.overdrafts.load(Ordering::Relaxed) }
    }

    pub(crate) fn is_current(&self, report: &Report) -> bool {
        report.at.elapsed() < REPORT_TTL && !self.is_refuted(report)
    }

    fn is_refuted(&self, report: &Report) -> bool {
        report.overdrafts != self.overdrafts.load(Ordering::Relaxed)
    }

    /// Has all further writes ask the leader again if a commit has exceeded a quota.
    pub(crate) fn note_commit(&self, outcome: &fs::outcome::Result) {
        if matches!(outcome, fs::outcome::Result::Commit(done) if done.files.iter().any(|file| file.is_overdrawn))
        {
            self.by_quota.lock().values().for_each(|reservation| reservation.clear());
            self.recent.lock().failed = None;
            self.overdrafts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns a current report for `inode`. `last` stays in force while no leader answers.
    pub(crate) async fn report(&self, channel: &Channel, inode: u64, last: Option<Report>) -> Report {
        if let Some(held) = self.by_quota.lock().get(&inode).filter(|held| held.left(channel) > 0) {
            return self.new_report(Some(Arc::clone(held)));
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < REPORT_TTL);
        let last = {
            let recent = self.recent.lock();
            let known = recent.reports.get(&inode).cloned();
            match known.clone().filter(|report| self.is_current(report)) {
                Some(report) => return report,
                None if is_recent(recent.failed) => {
                    return last.or(known).unwrap_or_else(|| self.new_report(None));
                }
                None => last.or(known),
            }
        };
        let can_fall_back = last.as_ref().is_some_and(|last| !self.is_refuted(last));
        let patience = if can_fall_back { LATER_TIMEOUT } else { FIRST_TIMEOUT };
        let answer = timeout(patience, stats_at(channel, inode)).await;
        let (mut recent, now) = (self.recent.lock(), Instant::now());
        let reservation = match answer {
            Ok(Ok(stats)) => {
                let overdraft = stats.limits.iter().map(|tree| tree.overdraft).max().unwrap_or(0);
                let nearest = stats.limits.iter().find(|tree| tree.max_bytes.is_some());
                nearest
                    .map(|tree| self.of(tree.inode))
                    .inspect(|held| held.state.lock().set_overdraft(overdraft))
            }
            // The commit meets the same error, and reports it.
            Ok(Err(_)) => last.and_then(|last| last.reservation),
            Err(_) => {
                recent.failed = Some(now);
                last.and_then(|last| last.reservation)
            }
        };
        if !is_recent(recent.swept) {
            recent.reports.retain(|_, report| self.is_current(report));
            recent.swept = Some(now);
        }
        let report = self.new_report(reservation);
        recent.reports.insert(inode, report.clone());
        report
    }

    /// Returns the reservation below a directory with a limit.
    pub(crate) fn of(&self, quota: u64) -> Arc<Reservation> {
        let new = || Arc::new(Reservation { quota, state: Mutex::default(), turn: Arc::default() });
        Arc::clone(self.by_quota.lock().entry(quota).or_insert_with(new))
    }

    /// Starts to return a reservation whose room another change needs.
    pub(crate) fn recall(&self, client: &Arc<Client>, quota: u64) {
        let (reservation, now) = (self.of(quota), Instant::now());
        let mut state = reservation.state.lock();
        (state.used, state.paused_until) = (Some(now), Some(now + PAUSE));
        drop(state);
        reservation.start_return(client);
    }

    /// Starts to return the reservations that are not used, and forgets those that nothing refers to.
    pub(crate) fn return_idle(&self, client: &Arc<Client>) {
        let has_session = client.channel.live_session().is_some();
        self.by_quota.lock().retain(|_, reservation| {
            let used = reservation.state.lock().used.filter(|_| has_session);
            if used.is_some_and(|at| at.elapsed() >= IDLE) {
                reservation.start_return(client);
            }
            used.is_some()
                || Arc::strong_count(reservation) > 1
                || reservation.state.lock().late_page_bytes > 0
        });
    }
}

/// Returns the space of the cluster, with the quotas at an inode.
pub(crate) async fn stats_at(channel: &Channel, inode: u64) -> Result<fs::FsStats> {
    let answer = channel.query(&fs::Cred::root(), fs::query::Op::StatFs(fs::StatFs { inode })).await?;
    extract!(answer, fs::answer::Result::Fs, "statfs")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_known_mapping_is_the_last_to_get_no_holes() {
        let held = Reservations::default().of(1);
        let refused = |overdraft, pages| {
            held.state.lock().set_overdraft(overdraft);
            held.note_overdrawing_pages(pages);
            [(true, false), (false, true), (false, false)]
                .map(|(is_mapped, is_bounded)| held.refuses_holes(is_mapped, is_bounded))
        };
        assert_eq!(refused(MAX_OVERDRAFT_FOR_HOLES, 1), [true, false, false]);
        assert_eq!(refused(MAX_OVERDRAFT - 1, 1), [true, true, false]);
        assert_eq!(refused(MAX_OVERDRAFT_FOR_HOLES, MAX_LATE_PAGE_BYTES), [true; 3]);
        assert_eq!(refused(1, MAX_LATE_PAGE_BYTES), [false; 3]);
    }
}
