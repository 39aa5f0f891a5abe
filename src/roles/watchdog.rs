//! Ends a process whose runtime makes no progress.
//!
//! A namenode notices by itself that its disk does not answer ([`cairn_namenode`]), as long as some of its
//! threads still run. But readers of the store wait for its writer: if a disk hangs, all threads of the
//! runtime may block, and its timers no longer fire. So the watchdog has a thread of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_cli::exit;
use tokio::runtime::Handle;

/// Time between checks. Checks are counted, not time: a process that was suspended did not hang meanwhile.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of checks without a beat that end the process: 1.5 times the time to notice a hung disk otherwise.
const MAX_MISSED_BEATS: u32 = 9;
/// Time between two beats.
const BEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Ends the process when `runtime` has made no progress for 45 seconds. Acknowledged
/// changes are on disk.
pub fn watch(runtime: &Handle) -> std::io::Result<()> {
    let _entered = runtime.enter();
    watch_every(CHECK_INTERVAL, BEAT_INTERVAL)
}

fn watch_every(step: Duration, beat: Duration) -> std::io::Result<()> {
    let beats = Arc::new(AtomicU64::new(0));
    let heart = beats.clone();
    cairn_host::spawn(async move {
        loop {
            heart.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(beat).await;
        }
    });
    let watcher = std::thread::Builder::new().name("watchdog".into());
    watcher.spawn(move || {
        let mut last_beat = LastBeat::default();
        while !last_beat.is_stalled(beats.load(Ordering::Relaxed)) {
            std::thread::sleep(step);
        }
        tracing::error!("watchdog: no progress, probably a hung disk; exiting");
        std::process::exit(i32::from(exit::FAILED));
    })?;
    Ok(())
}

#[derive(Default)]
struct LastBeat {
    beats: u64,
    steps: u32,
}

impl LastBeat {
    /// Whether too many checks have last_beat no beat.
    fn is_stalled(&mut self, beats: u64) -> bool {
        self.steps = if beats == self.beats { self.steps + 1 } else { 0 };
        self.beats = beats;
        self.steps >= MAX_MISSED_BEATS
    }
}

#[cfg(test)]
mod tests {
    use cairn_cli::subprocess_test;

    use super::*;

    #[test]
    fn each_beat_restarts_the_count() {
        let mut last_beat = LastBeat::default();
        for beat in 1..100 {
            let checks = (1..=MAX_MISSED_BEATS).map(|_| last_beat.is_stalled(beat)).collect::<Vec<_>>();
            assert!(!checks.contains(&true), "{beat}");
        }
        assert!(last_beat.is_stalled(99), "and one more check");
    }

    /// Run by the next test in a process of its own.
    #[test]
    #[ignore = "another test starts it, and sees how it ends"]
    fn a_runtime_all_of_whose_threads_wait() {
        if !subprocess_test::is_subprocess() {
            return;
        }
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        runtime.block_on(async {
            watch_every(Duration::from_millis(10), Duration::from_millis(1)).unwrap();
            for _ in 0..2 {
                tokio::spawn(async { std::thread::sleep(Duration::from_secs(600)) });
            }
            std::future::pending::<()>().await;
        });
    }

    #[test]
    fn a_process_without_progress_ends() {
        let name = "roles::watchdog::tests::a_runtime_all_of_whose_threads_wait";
        let ended = subprocess_test::command(name).output().unwrap();
        assert_eq!(ended.status.code(), Some(i32::from(exit::FAILED)), "{ended:?}");
    }
}
