//! One thread for Raft, the first connections and their short queries.
//!
//! A change passes through a dozen tasks. In a runtime with several workers, many of these steps wake another thread,
//! which costs more than the step. So these tasks have a runtime with one worker. Further connections and the leader's
//! background work stay in the process's main runtime, which uses all cores.
//!
//! The worker sends the heartbeats, so nothing may keep it for long. The cost of a query or a command shows only in its
//! course. Once it has read many records or needs the disk, it keeps its thread, and another one becomes the worker.
//!
//! Without [`start_raft_thread`], as in the simulation, everything runs in the caller's runtime.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::sync::{OnceLock, mpsc};
use std::time::Duration;

use tokio::runtime::{Builder, EnterGuard, Handle, Runtime};

/// Number of records after which a view or a transaction leaves the Raft thread.
const MAX_RECORDS: usize = 512;
/// Time limit for the next worker to show that it runs. It may be waiting for a lock that the old one holds.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(if cfg!(test) { 60_000 } else { 10 });

static RUNTIME: OnceLock<Runtime> = OnceLock::new();

thread_local! {
    /// The budget with which work begins on this thread: [`MAX_RECORDS`] if it belongs to [`RUNTIME`].
    static FULL_BUDGET: Cell<Option<usize>> = const { Cell::new(None) };
    /// Number of records that the running work may still read; `None`: it delays no heartbeat.
    static BUDGET: Cell<Option<usize>> = const { Cell::new(None) };
}

/// Starts the thread on which this process's namenode will run Raft, and returns its runtime. Call it at most once.
pub fn start_raft_thread() -> io::Result<Handle> {
    assert!(RUNTIME.get().is_none(), "a process has one Raft thread");
    let runtime = new_runtime()?;
    Ok(RUNTIME.get_or_init(|| runtime).handle().clone())
}

fn new_runtime() -> io::Result<Runtime> {
    // A current-thread runtime cannot pass its tasks to another thread.
    Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("raft")
        .on_thread_start(|| FULL_BUDGET.set(Some(MAX_RECORDS)))
        .enable_all()
        .build()
}

/// Puts new tasks, sockets and timers on the Raft thread, until the guard is dropped.
pub fn enter() -> Option<EnterGuard<'static>> {
    RUNTIME.get().map(Runtime::enter)
}

/// Awaits `work`, with [`enter`] around each poll before which `condition` holds.
pub async fn enter_while<F: Future>(condition: impl Fn() -> bool, work: F) -> F::Output {
    let mut work = Box::pin(work);
    poll_fn(move |context| {
        let _entered = condition().then(enter);
        work.as_mut().poll(context)
    })
    .await
}

/// Runs a view or a transaction, in which [`count_record`] and [`leave`] take effect.
pub fn with_budget<T>(work: impl FnOnce() -> T) -> T {
    let outer = BUDGET.replace(FULL_BUDGET.get());
    let result = work();
    BUDGET.set(outer);
    result
}

/// Runs `work` on a thread of the blocking pool, which has no tasks to pass on.
pub fn without_budget<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(Option<usize>);
    impl Drop for Restore {
        fn drop(&mut self) {
            // The thread may become the worker later.
            FULL_BUDGET.set(self.0);
        }
    }

    let _outer = Restore(FULL_BUDGET.take());
    work()
}

/// Counts a record that is read, and leaves the Raft thread if the budget is spent.
pub fn count_record() {
    match BUDGET.get() {
        Some(0) => leave(),
        Some(left) => BUDGET.set(Some(left - 1)),
        None => {}
    }
}

/// Passes the Raft thread's other tasks to another thread. The calling task joins them when it next waits.
pub fn leave() {
    if BUDGET.take().is_none() {
        return;
    }

    // At its end, `block_in_place` takes the tasks back unless another thread has begun to run them.
    tokio::task::block_in_place(|| {
        let (ran, has_run) = mpsc::channel();
        cairn_host::spawn(async move { ran.send(()) });
        // After a timeout, the work goes on either way.
        let _ = has_run.recv_timeout(HANDOVER_TIMEOUT);
    });
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use cairn_metadata::store::{Durability, Store, StoreError, Table, View};

    use super::*;
    use crate::store::RedbStore;

    /// Runs `test` as a task of a Raft thread, with a store of one record.
    fn on_raft_thread(test: fn(&RedbStore) -> Result<(), StoreError>) {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("s"), 1 << 20, cairn_host::disk::real()).unwrap();
        store.write(Durability::Applied, &mut |txn| txn.put(Table::Inode, b"key", b"value")).unwrap();

        // Fills the engine's cache, so that only the number of records counts.
        store.read(&mut scan).unwrap();
        let runtime = new_runtime().unwrap();
        runtime.block_on(runtime.spawn(async move { test(&store) })).unwrap().unwrap();
    }

    fn scan(view: &dyn View) -> Result<(), StoreError> {
        view.scan(Table::Inode, b"", b"", &mut |_, _| ControlFlow::Continue(()))
    }

    /// Repeats `read` beyond the budget, and waits for another task without yielding.
    fn assert_leaves(read: impl Fn() -> Result<(), StoreError>) -> Result<(), StoreError> {
        for _ in 0..=MAX_RECORDS {
            read()?;
        }

        let (ran, has_run) = mpsc::channel();
        tokio::spawn(async move { ran.send(()) });
        has_run.recv_timeout(HANDOVER_TIMEOUT).expect("another thread is the worker");
        Ok(())
    }

    #[test]
    fn other_tasks_run_during_a_long_query() {
        on_raft_thread(|store| store.read(&mut |view| assert_leaves(|| scan(view))));
    }

    #[test]
    fn other_tasks_run_during_a_long_transaction() {
        on_raft_thread(|store| {
            store.write(Durability::Applied, &mut |txn| {
                assert_leaves(|| txn.get(Table::Inode, b"key").map(drop))
            })
        });
    }

    #[test]
    fn short_queries_stay_on_the_raft_thread() {
        on_raft_thread(|store| {
            let other = tokio::spawn(async {});
            for _ in 0..2 * MAX_RECORDS {
                store.read(&mut |view| view.get(Table::Inode, b"key").map(drop))?;
            }
            assert!(!other.is_finished());
            Ok(())
        });
    }
}
