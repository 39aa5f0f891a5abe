//! What the data plane gets from its machine: connections, threads and tasks. The simulation replaces them.
//!
//! Chains and workers block. A thread waits in a [`Socket`], in a sleep, or in [`Platform::block_on`], and holds no lock meanwhile
//! that others need, unless the wait is for room to send a few bytes: simulated threads take turns at these waits only.

use std::fmt::Debug;
use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Wake, Waker};
use std::thread::{self, Builder};
use std::time::{Duration, Instant};

use cairn_proto::Result;
use futures::future::BoxFuture;
use tokio::runtime::{self, Runtime};
use tokio::sync::oneshot;

use crate::limits::ConnectionLimits;
use crate::socket::Socket;
use crate::tcp;

/// Stack size of a thread, in bytes: nothing in the data plane recurses, and its buffers are on the heap.
const STACK_BYTES: usize = 256 << 10;

/// Threads that poll the connections of this process, and the workers. The runtime that sends the heartbeats is another.
static POLLER: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    let mut builder = runtime::Builder::new_multi_thread();
    // These threads also do all TLS handshakes.
    let pollers = std::thread::available_parallelism().map_or(2, |cores| (cores.get() / 4).clamp(2, 8));
    // Turns bound the workers. A bound here would let the disks that hang take all.
    builder.worker_threads(pollers).max_blocking_threads(1 << 20);
    builder.thread_name("data").thread_stack_size(STACK_BYTES).enable_all().build()
});

/// Connections and threads.
pub trait Platform: Debug + Send + Sync {
    /// Connects to the datanode at `address`.
    fn connect(&self, address: &str, settings: &ConnectionLimits) -> Result<Socket>;

    /// Runs `work` in a new thread.
    fn start_thread(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;

    /// Runs a future that never blocks, and may use timers and [`Transport::ready`](crate::socket::Transport::ready).
    fn start_task(&self, task: BoxFuture<'static, ()>) -> io::Result<()>;

    /// Runs `work` for a task, in a thread that has nothing else to do.
    fn start_worker(&self, work: Box<dyn FnOnce() + Send>);

    /// Blocks until a future that needs no runtime is ready, at most for `limit`.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>, limit: Option<Duration>);

    /// Called beside each access to a replica, without a lock: a simulated disk is slow here.
    fn delay_disk(&self) {}
}

/// The end of a thread: ready with an error if it has panicked.
pub type ThreadEnd = oneshot::Receiver<()>;

impl dyn Platform + '_ {
    /// Runs `work` in a new thread.
    pub fn spawn(&self, name: String, work: impl FnOnce() + Send + 'static) -> io::Result<ThreadEnd> {
        let (ended, end) = oneshot::channel();
        let work = move || {
            work();
            // The end is not always waited for.
            let _ = ended.send(());
        };
        self.start_thread(name, Box::new(work)).map(|()| end)
    }

    /// Blocks until a future that needs no runtime is ready, such as that of a channel; `None` after `limit`.
    pub fn wait<T>(&self, future: impl Future<Output = T>, limit: Option<Duration>) -> Option<T> {
        let mut output = None;
        self.block_on(pin!(async { output = Some(future.await) }), limit);
        output
    }
}

/// TCP, and the threads of the operating system.
#[derive(Debug)]
pub struct RealPlatform;

struct Unpark(thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

thread_local! {
    static WAKER: Waker = Arc::new(Unpark(thread::current())).into();
}

impl Platform for RealPlatform {
    fn connect(&self, address: &str, settings: &ConnectionLimits) -> Result<Socket> {
        tcp::connect(address, settings.connect, settings.trust.tls(), settings.tick(), settings.stall)
    }

    fn start_thread(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        Builder::new().name(name).stack_size(STACK_BYTES).spawn(work).map(drop)
    }

    fn start_task(&self, task: BoxFuture<'static, ()>) -> io::Result<()> {
        let poller = POLLER.as_ref().map_err(|error| io::Error::new(error.kind(), error.to_string()))?;
        poller.spawn(task);
        Ok(())
    }

    fn start_worker(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn block_on(&self, mut future: Pin<&mut dyn Future<Output = ()>>, limit: Option<Duration>) {
        let deadline = limit.map(|limit| Instant::now() + limit);
        while WAKER.with(|waker| future.as_mut().poll(&mut Context::from_waker(waker)).is_pending()) {
            match deadline.map(|deadline| deadline.saturating_duration_since(Instant::now())) {
                None => thread::park(),
                Some(Duration::ZERO) => return,
                Some(left) => thread::park_timeout(left),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_is_waited_for_until_it_ends_or_the_time_is_over() {
        let platform: &dyn Platform = &RealPlatform;
        let (go, may_go) = std::sync::mpsc::channel::<()>();
        let mut end = platform.spawn("waits".into(), move || may_go.recv().unwrap()).unwrap();
        assert_eq!(platform.wait(&mut end, Some(Duration::from_millis(1))), None);
        go.send(()).unwrap();
        assert_eq!(platform.wait(end, None), Some(Ok(())));
        let end = platform.spawn("panics".into(), || std::panic::resume_unwind(Box::new(()))).unwrap();
        assert!(matches!(platform.wait(end, None), Some(Err(_))));
    }
}
