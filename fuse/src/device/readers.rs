//! Stops the threads that read the kernel's requests, so that further requests stay with the kernel.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};
use parking_lot::{Condvar, Mutex};

/// The signal that ends a thread's wait for a request. By default it is ignored, so nobody sends it for another purpose.
const WAKE: Signal = Signal::SIGURG;
/// Interval at which it is sent: it may come just before the thread begins to wait.
const WAKE_INTERVAL: Duration = Duration::from_millis(1);

/// The reading threads of one mount.
#[derive(Default)]
pub(crate) struct Readers {
    is_paused: AtomicBool,
    /// Those that may read.
    running: Mutex<Vec<Arc<Thread>>>,
    unpaused: Condvar,
    /// Number of calls of [`Readers::catch_up`].
    epoch: AtomicU64,
}

/// One of them, until it is dropped.
pub(crate) struct Reader<'a>(&'a Readers, Arc<Thread>);

struct Thread {
    /// Its `pthread_t`.
    id: usize,
    /// The value of [`Readers::epoch`] before its latest read.
    epoch: AtomicU64,
}

impl Readers {
    /// Adds the calling thread.
    pub(crate) fn join(&self) -> Reader<'_> {
        // SAFETY: the call has no preconditions.
        let id = unsafe { libc::pthread_self() } as usize;
        let thread = Arc::new(Thread { id, epoch: AtomicU64::new(0) });
        self.running.lock().push(thread.clone());
        Reader(self, thread)
    }

    /// Returns when all threads have begun the requests that they have read, and read no more.
    pub(crate) async fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
        while self.wake_before(u64::MAX) {
            tokio::time::sleep(WAKE_INTERVAL).await;
        }
    }

    /// Returns when all requests that have been read by now are begun.
    pub(crate) async fn catch_up(&self) {
        let epoch = self.epoch.fetch_add(1, Ordering::SeqCst) + 1;
        while self.wake_before(epoch) {
            tokio::time::sleep(WAKE_INTERVAL).await;
        }
    }

    /// Ends the reads that began before `epoch`. Returns whether there may be any.
    fn wake_before(&self, epoch: u64) -> bool {
        static HANDLER: Once = Once::new();
        HANDLER.call_once(|| {
            extern "C" fn interrupt(_: libc::c_int) {}
            let action = SigAction::new(SigHandler::Handler(interrupt), SaFlags::empty(), SigSet::empty());
            // SAFETY: the handler does nothing.
            let _ = unsafe { sigaction(WAKE, &action) };
        });
        let mut has_woken = false;
        for thread in self.running.lock().iter().filter(|thread| thread.epoch.load(Ordering::SeqCst) < epoch)
        {
            // SAFETY: a thread leaves the list before it ends, and the list is locked.
            unsafe { libc::pthread_kill(thread.id as libc::pthread_t, WAKE as i32) };
            has_woken = true;
        }
        has_woken
    }

    /// Whether requests have to stay with the kernel.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::SeqCst)
    }

    /// Lets the threads read again.
    pub(crate) fn unpause(&self) {
        let _running = self.running.lock();
        self.is_paused.store(false, Ordering::SeqCst);
        self.unpaused.notify_all();
    }
}

impl Reader<'_> {
    /// Waits while reading is paused. To be called before each read.
    pub(crate) fn wait_for_turn(&self) {
        let Reader(readers, thread) = self;
        thread.epoch.store(readers.epoch.load(Ordering::SeqCst), Ordering::SeqCst);
        if readers.is_paused.load(Ordering::SeqCst) {
            let mut running = readers.running.lock();
            running.retain(|other| other.id != thread.id);
            readers.unpaused.wait_while(&mut running, |_| readers.is_paused.load(Ordering::SeqCst));
            running.push(thread.clone());
        }
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        self.0.running.lock().retain(|thread| thread.id != self.1.id);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::sync::{Arc, mpsc};

    use super::*;

    #[tokio::test]
    async fn a_paused_thread_leaves_its_read_and_takes_nothing_until_it_may() {
        let (readers, (mut from, mut to)) = (Arc::new(Readers::default()), std::io::pipe().unwrap());
        let (got, taken) = mpsc::channel();
        let (shared, mut beside) = (readers.clone(), from.try_clone().unwrap());
        let thread = std::thread::spawn(move || {
            let (reader, mut byte) = (shared.join(), [0]);
            while byte != [3] {
                reader.wait_for_turn();
                if from.read(&mut byte).is_ok() {
                    got.send(byte[0]).unwrap();
                }
            }
        });
        to.write_all(&[1]).unwrap();
        assert_eq!(taken.recv(), Ok(1));
        readers.pause().await;
        to.write_all(&[2, 3]).unwrap();
        let mut byte = [0];
        beside.read_exact(&mut byte).unwrap();
        readers.unpause();
        assert_eq!((byte, taken.recv()), ([2], Ok(3)));
        thread.join().unwrap();
    }
}
