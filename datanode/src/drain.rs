//! A thread that drains data directories into the others, as the configuration demands.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::{Builder, JoinHandle, park_timeout};
use std::time::Duration;

use cairn_proto::{ErrorCode, Result};

use crate::rate_limit::RateLimiter;
use crate::store::Store;

/// Interval between scans for remaining replicas: open replicas are moved once they are sealed, failed moves
/// are retried.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Interval at which a drainer that waits looks whether the datanode is registered.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(100);

/// The drainer of one datanode. Dropping it stops the thread; a partly moved replica stays where it was.
pub struct Drainer {
    stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drainer {
    /// Starts draining at up to `bytes_per_second`; 0: no limit. `node`: the datanode's number, 0 until it is registered.
    pub fn start(store: Arc<Store>, node: Arc<AtomicU32>, bytes_per_second: u64) -> Result<Drainer> {
        let stopping = Arc::new(AtomicBool::new(false));
        let stop = stopping.clone();
        let thread = Builder::new()
            .name("drain".into())
            .spawn(move || {
                wait_for_admission(&store, &node, &stop);
                run(&store, bytes_per_second, &stop);
            })
            .map_err(|error| ErrorCode::Unavailable.because(format!("draining: {error}")))?;
        Ok(Drainer { stopping, thread: Some(thread) })
    }
}

impl Drop for Drainer {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

/// Waits while the cluster may still refuse a directory. With a replica in it, it would not be refused any more.
fn wait_for_admission(store: &Store, node: &AtomicU32, stopping: &AtomicBool) {
    let is_undecided = || node.load(Ordering::Relaxed) == 0 && store.has_new_plain_directories();
    while is_undecided() && !stopping.load(Ordering::Acquire) {
        park_timeout(ADMISSION_INTERVAL);
    }
}

fn run(store: &Store, bytes_per_second: u64, stopping: &AtomicBool) {
    let is_running = || !stopping.load(Ordering::Acquire);
    let mut limiter = RateLimiter::new(bytes_per_second);
    let (mut next, mut had_replicas) = (0, true);
    while is_running() {
        if let Some(replica) = store.next_to_drain(next) {
            let chunk = replica.chunk();
            if let Err(error) = store.move_away(&replica, &mut |bytes| limiter.wait_while(bytes, is_running))
            {
                tracing::warn!(chunk, %error, "cannot move a replica out of a draining directory; retrying");
            }
            next = chunk.saturating_add(1);
            continue;
        }

        // Once for each pass: a new digest makes the leader compare all replicas.
        if next > 0 {
            store.refresh_class_digest();
        }
        next = 0;
        let has_replicas = store.draining().iter().any(|dir| dir.replicas > 0);
        if had_replicas && !has_replicas {
            tracing::info!("draining complete; the drained directories can be removed from `dirs`");
        }
        had_replicas = has_replicas;
        park_timeout(CHECK_INTERVAL);
    }
}
