//! Scrubbing: all replicas are read and verified in the background, so that damage is found and repaired
//! while other replicas are good, even if clients never read the chunk.
//!
//! A thread for each directory reads its sealed replicas in order of their chunks, at a limited rate, and at a quarter
//! of it while clients use the same disk. Bad replicas are reported like those that a client's read finds. The
//! progress is saved in a small file in the directory, at most once a minute besides the beginning and the end of a pass.
//!
//! After a start, the same thread compares the replicas that only the index has described with their files, a few a second.
//! Between reads, it probes the disk once a minute, and once an hour searches for replicas whose files are missing or truncated.

mod progress;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cairn_proto::fs::ScrubInfo;
use cairn_proto::{ErrorCode, Result};
use parking_lot::{Condvar, Mutex};

use crate::rate_limit::RateLimiter;
use crate::store::{Directory, ReplicaState, Store, is_damage};
use progress::Progress;

/// Number of replicas that are compared with the index in each interval: a fifth of a hard disk's seeks.
const CONFIRMED_AT_ONCE: usize = 10;
/// Interval at which the scrubber checks whether a pass is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between probes of a disk. Nothing else tells that an idle one has failed, and its replicas would still count.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between searches for vanished replicas.
const SEARCH_INTERVAL: Duration = Duration::from_secs(3600);
/// Interval between writes of the progress file.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Factor by which a read counts more towards the rate limit while clients use the disk.
const BUSY_COST: usize = 4;

/// How often and how fast replicas are scrubbed.
#[derive(Debug, Clone)]
pub struct ScrubConfig {
    /// Time from the beginning of one pass to that of the next; zero: replicas are scrubbed only by request.
    pub period: Duration,
    /// Maximum number of bytes read per second from each disk; 0: no limit.
    pub bytes_per_second: u64,
}

/// The scrubber of one datanode.
pub struct Scrubber {
    store: Arc<Store>,
    period: Duration,
    /// In the order of the store's directories.
    workers: Vec<Arc<Worker>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

/// Scrubs one directory.
struct Worker {
    store: Arc<Store>,
    dir: Arc<Directory>,
    config: ScrubConfig,
    progress: Mutex<Progress>,
    wake: Condvar,
    stopping: AtomicBool,
}

impl Scrubber {
    /// Starts the scrubber, which continues where the last run stopped.
    pub fn start(store: Arc<Store>, config: ScrubConfig) -> Result<Scrubber> {
        Scrubber::start_probing(store, config, PROBE_INTERVAL)
    }

    /// Like [`Scrubber::start`], with this interval between probes.
    pub(crate) fn start_probing(
        store: Arc<Store>,
        config: ScrubConfig,
        interval: Duration,
    ) -> Result<Scrubber> {
        let saved: Vec<_> = store.dirs().iter().map(|dir| load(dir)).collect();
        // The counts only grow, so the highest belong to the newest findings.
        if let Some(newest) = saved.iter().flatten().max_by_key(|one| (one.found, one.mended)) {
            store
                .reports()
                .restore(newest.found, newest.mended, &newest.bad, |chunk| store.find(chunk).is_ok());
            store.reports().restore_found_ns(newest.found_ns);
        }
        // Earlier versions keep one file, with a position that holds for all directories.
        let common = Progress::inherited(saved.iter().flatten().next());
        let worker = |(dir, saved): (&Arc<Directory>, Option<Progress>)| {
            let mut progress = saved.unwrap_or_else(|| common.clone());
            progress.next.into_iter().for_each(|next| progress.resume(dir.count_from(next)));
            let sharing = store.dirs().iter().filter(|other| other.device() == dir.device()).count();
            Arc::new(Worker {
                store: store.clone(),
                dir: dir.clone(),
                config: ScrubConfig {
                    bytes_per_second: config.bytes_per_second.div_ceil(sharing as u64),
                    ..config
                },
                progress: Mutex::new(progress),
                wake: Condvar::new(),
                stopping: AtomicBool::new(false),
            })
        };
        let workers = store.dirs().iter().zip(saved).map(worker).collect();
        let scrubber = Scrubber { store, period: config.period, workers, threads: Mutex::default() };
        for worker in &scrubber.workers {
            let worker = worker.clone();
            let thread = Builder::new().name("scrub".into()).spawn(move || worker.run(interval));
            let thread =
                thread.map_err(|error| ErrorCode::Unavailable.because(format!("scrubbing: {error}")))?;
            scrubber.threads.lock().push(thread);
        }
        Ok(scrubber)
    }

    /// Queues these replicas for scrubbing, or starts a pass over all replicas when none is named.
    pub fn request(&self, chunks: &[u64]) {
        for &chunk in chunks {
            if let Some(number) = self.store.directory_of(chunk) {
                self.workers[number].progress.lock().request(&[chunk]);
            }
        }
        if chunks.is_empty() {
            let now = now_ns();
            self.workers
                .iter()
                .for_each(|worker| worker.progress.lock().begin(worker.dir.replica_count(), now));
            tracing::info!(replicas = self.store.replica_count(), "scrub of all replicas started by request");
        }
        for worker in &self.workers {
            worker.wake.notify_all();
        }
    }

    /// Returns the progress of scrubbing on the disks that work.
    pub fn info(&self) -> ScrubInfo {
        let (found, mended) = self.store.reports().counts();
        let working = self.workers.iter().filter(|worker| worker.dir.is_usable());
        let locked: Vec<_> = working.map(|worker| worker.progress.lock()).collect();
        let all: Vec<&Progress> = locked.iter().map(|progress| &**progress).collect();
        let found_ns = self.store.reports().found_ns();
        ScrubInfo { found, mended, found_ns, ..progress::summary(&all, self.period) }
    }

    /// Stops the scrubber and saves its progress.
    pub fn stop(&self) {
        for worker in &self.workers {
            worker.stopping.store(true, Ordering::Release);
            worker.wake.notify_all();
        }
        for thread in self.threads.lock().drain(..) {
            let _ = thread.join();
        }
    }
}

fn load(dir: &Directory) -> Option<Progress> {
    dir.check_usable().ok()?;
    Progress::decode(dir.scrub_progress()?)
}

impl Drop for Scrubber {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Worker {
    fn run(&self, probe_interval: Duration) {
        let mut saved_at = Instant::now();
        let mut saved = self.progress.lock().clone();
        let mut limiter = RateLimiter::new(self.config.bytes_per_second);
        let (mut unconfirmed, mut confirmed_at) = (Some(0), Instant::now());
        let (mut probed_at, mut searched_at) = (Instant::now(), Instant::now());
        while !self.stopping.load(Ordering::Acquire) {
            if probed_at.elapsed() >= probe_interval {
                // An error that proves a failure has fenced the disk, and the others say nothing about it.
                let _ = self.dir.probe();
                probed_at = Instant::now();
            }
            if searched_at.elapsed() >= SEARCH_INTERVAL {
                self.store.report_vanished(&self.dir, || self.stopping.load(Ordering::Acquire));
                searched_at = Instant::now();
            }
            if confirmed_at.elapsed() >= CHECK_INTERVAL && self.dir.is_usable() {
                for _ in 0..CONFIRMED_AT_ONCE {
                    unconfirmed = unconfirmed.and_then(|first| self.store.confirm_next(&self.dir, first));
                }
                confirmed_at = Instant::now();
            }
            let (worked, pass_changed) = self.step(&mut limiter);
            // A pass that was requested, or a finding, would not be repeated after a crash.
            let has_news = self.progress.lock().began_ns != saved.began_ns
                || self.store.reports().counts().0 != saved.found;
            if pass_changed
                || (has_news && saved_at.elapsed() >= CHECK_INTERVAL)
                || saved_at.elapsed() >= SAVE_INTERVAL
            {
                self.save(&mut saved);
                saved_at = Instant::now();
            }
            if !worked {
                self.wake.wait_for(&mut self.progress.lock(), CHECK_INTERVAL);
            }
        }
        self.save(&mut saved);
    }

    /// Reads one replica, if one is due. Returns whether there was work, and whether a pass began or ended.
    fn step(&self, limiter: &mut RateLimiter) -> (bool, bool) {
        if !self.dir.is_usable() {
            return (false, false);
        }
        let directory = self.dir.path().display();
        let mut progress = self.progress.lock();
        if let Some(chunk) = progress.take_requested() {
            drop(progress);
            self.verify(chunk, limiter);
            return (true, false);
        }
        let Some(next) = progress.next else {
            let due = !self.config.period.is_zero() && progress.is_due(self.config.period, now_ns());
            if due {
                progress.begin(self.dir.replica_count(), now_ns());
                tracing::info!(%directory, replicas = progress.total, "scrub of all replicas started");
            }
            return (due, due);
        };
        let Some(chunk) = self.store.next_sealed(&self.dir, next) else {
            progress.finish(now_ns());
            tracing::info!(%directory, replicas = progress.verified, "scrub of all replicas finished");
            return (true, true);
        };
        let began = progress.began_ns;
        drop(progress);
        let done = self.verify(chunk, limiter);
        let mut progress = self.progress.lock();
        // Another pass may have been requested meanwhile.
        if done && progress.began_ns == began && progress.next == Some(next) {
            progress.passed(chunk);
        }
        (true, false)
    }

    /// Verifies a replica; `false` when the datanode stops before the replica's end.
    fn verify(&self, chunk: u64, limiter: &mut RateLimiter) -> bool {
        let Ok(replica) = &self.store.get(chunk) else { return true };
        let mut last_activity = replica.dir().activity();
        let result = replica.verify(&mut |bytes| {
            let activity = replica.dir().activity();
            let busy = std::mem::replace(&mut last_activity, activity) != activity;
            // In short waits, so that a stop does not have to wait for a slow rate.
            limiter.wait_while(if busy { bytes * BUSY_COST } else { bytes }, || {
                !self.stopping.load(Ordering::Acquire)
            })
        });
        match result {
            Ok(whole) => whole,
            Err(error) => {
                let is_bad = is_damage(error.code);
                if is_bad && replica.phase() == ReplicaState::Sealed {
                    self.store.report_bad(replica, &format!("scrubbing: {error}"));
                } else {
                    tracing::debug!(chunk = replica.chunk(), %error, "replica not scrubbed");
                }
                true
            }
        }
    }

    fn save(&self, saved: &mut Progress) {
        let reports = self.store.reports();
        let progress = {
            let mut progress = self.progress.lock();
            (progress.found, progress.mended) = reports.counts();
            progress.found_ns = reports.found_ns();
            progress.bad = reports.all_bad();
            progress.clone()
        };
        if progress == *saved || !self.dir.is_usable() {
            return;
        }
        match self.dir.replace(&self.dir.path().join(Directory::SCRUB_FILE), &progress.encode()) {
            Ok(_) => *saved = progress,
            Err(error) => {
                tracing::warn!(%error, "cannot save scrub progress; after a restart scrubbing starts over")
            }
        }
    }
}

fn now_ns() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}
