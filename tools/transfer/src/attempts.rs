//! Decides whether a step that has failed is repeated: after a pause of this process, or a change by another one.

use std::io::ErrorKind;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cairn_cli::path_error::{Change, PathError};
use cairn_engine::version::Mixed;
use cairn_engine::{Cluster, ErrorCode};
use parking_lot::Mutex;

use super::Side;

/// The waits before the further attempts at a file that has changed, in milliseconds.
const WAITS_MS: [u64; 3] = [0, 100, 400];
/// Time without a turn on a processor from which the process counts as paused.
const PAUSE: Duration = Duration::from_secs(2);

/// Returns how often this process was paused, as by Ctrl-Z. Its time limits run out meanwhile.
fn pauses() -> u64 {
    static SEEN: LazyLock<Mutex<(Instant, u64)>> = LazyLock::new(|| {
        std::thread::spawn(|| {
            loop {
                std::thread::sleep(PAUSE / 4);
                pauses();
            }
        });
        Mutex::new((Instant::now(), 0))
    });
    let (last, count) = &mut *SEEN.lock();
    let now = Instant::now();
    *count += u64::from(now - std::mem::replace(last, now) > PAUSE);
    *count
}

/// The attempts at one step.
pub struct Attempts {
    clusters: Vec<Cluster>,
    /// The pauses and lost sessions before the present attempt.
    interruptions: u64,
    /// The attempts that others have spoiled.
    spoiled: usize,
    /// An attempt was interrupted, and may have taken effect although it has failed.
    pub is_in_doubt: bool,
}

impl Attempts {
    /// Begins the first attempt at a step that involves these paths.
    pub fn new(sides: &[&Side]) -> Attempts {
        let clusters = Vec::from_iter(sides.iter().filter_map(|side| Some(side.client()?.cluster().clone())));
        Attempts { interruptions: interruptions(&clusters), clusters, spoiled: 0, is_in_doubt: false }
    }

    /// Whether an interruption explains the error. Each one allows a further attempt; a cluster that is down allows none.
    pub fn was_interrupted(&mut self, error: &PathError) -> bool {
        let before = std::mem::replace(&mut self.interruptions, interruptions(&self.clusters));
        let was = matches!(error, PathError::Remote(..)) && before != self.interruptions
            || error.is(ErrorCode::SessionExpired) && self.spend().is_some();
        self.is_in_doubt |= was;
        was
    }

    /// Returns whether another attempt follows, once it is due. `overwrites`: a name that was taken meanwhile is replaced.
    pub async fn allow(&mut self, error: &PathError, overwrites: bool) -> bool {
        if self.was_interrupted(error) {
            return true;
        }
        if let PathError::Changed(_, Change::Modified | Change::Mixed(Mixed::InOverwrite)) = error {
            let Some(wait) = self.spend() else { return false };
            tokio::time::sleep(wait).await;
            return true;
        }
        let is_taken = error.is(ErrorCode::Exists) || error.is_local(ErrorKind::AlreadyExists);
        (error.is_gone() || is_taken && overwrites) && self.spend().is_some()
    }

    /// Whether no attempt follows if others spoil the present one.
    pub fn is_last(&self) -> bool {
        self.spoiled >= WAITS_MS.len()
    }

    fn spend(&mut self) -> Option<Duration> {
        self.spoiled += 1;
        WAITS_MS.get(self.spoiled - 1).copied().map(Duration::from_millis)
    }
}

fn interruptions(clusters: &[Cluster]) -> u64 {
    pauses() + clusters.iter().map(Cluster::sessions_lost).sum::<u64>()
}

/// Does an idempotent step, again after each interruption.
pub async fn uninterrupted<T, F>(sides: &[&Side], step: impl Fn() -> F) -> Result<T, PathError>
where
    F: Future<Output = Result<T, PathError>>,
{
    let mut attempts = Attempts::new(sides);
    loop {
        match step().await {
            Err(error) if attempts.was_interrupted(&error) => {}
            done => return done,
        }
    }
}
