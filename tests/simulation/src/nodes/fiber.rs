//! Simulated threads: code that blocks runs on a stack of its own, as a task of its machine's runtime.
//!
//! Where a thread would block, its fiber polls a future and hands the one real thread back to the runtime. So the runtime
//! orders fibers as repeatably as other tasks. When a machine crashes, its fibers are never resumed, and nothing on their stacks
//! is dropped, as in a process that is killed.

use std::any::Any;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::ptr;
use std::task::{Context, Poll, Waker};

use crate::machine;

/// Size of a stack in bytes. Only the pages that are used take memory.
const STACK_BYTES: usize = 2 << 20;
/// Size of its lower end, whose use ends the process.
const GUARD_BYTES: usize = 64 << 10;

thread_local! {
    /// The fiber that runs, or null.
    static RUNNING: Cell<*mut State> = const { Cell::new(ptr::null_mut()) };
}

/// A fiber. It stays at one address, because a context points into itself.
struct State {
    own: libc::ucontext_t,
    /// The task's, while the fiber runs.
    resumer: libc::ucontext_t,
    waker: Waker,
    /// Time of the run, which stands still while the fiber runs.
    now_ns: u64,
    work: Option<Box<dyn FnOnce() + Send>>,
    ended: Option<Result<(), Box<dyn Any + Send>>>,
}

/// The task that runs a fiber. Unless the fiber ends, its memory is never freed: timers of the runtime may lie on its stack.
struct Fiber {
    state: *mut State,
    stack: *mut libc::c_void,
}

// SAFETY: all runtimes of a run use the same thread.
unsafe impl Send for Fiber {}

/// Runs `work` as a thread of the running machine, from its next turn on.
pub fn spawn(work: Box<dyn FnOnce() + Send>) {
    // A fiber must not be made to yield at a point where a thread would not block: it may hold a lock.
    tokio::spawn(tokio::task::unconstrained(Fiber::new(work)));
}

/// Returns the time of the run in nanoseconds, if a fiber calls this.
pub fn now_ns() -> Option<u64> {
    // SAFETY: the state of the running fiber is valid.
    unsafe { RUNNING.get().as_ref() }.map(|state| state.now_ns)
}

/// Blocks the calling fiber until `future` is ready.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let state = RUNNING.get();
    assert!(!state.is_null(), "only a fiber can block");
    let mut future = pin!(future);
    loop {
        // SAFETY: the state is valid until its fiber has ended.
        let waker = unsafe { (*state).waker.clone() };
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        drop(waker);
        // SAFETY: `resumer` was saved by the poll that runs this fiber, and which has not returned.
        unsafe { libc::swapcontext(&raw mut (*state).own, &raw const (*state).resumer) };
    }
}

/// The first function on a fiber's stack. It returns to `resumer`.
extern "C" fn enter() {
    let state = RUNNING.get();
    // SAFETY: the state is valid until its fiber has ended, and no reference to it is kept while the work runs.
    unsafe {
        let work = (*state).work.take();
        let ended = catch_unwind(AssertUnwindSafe(|| work.into_iter().for_each(|work| work())));
        (*state).ended = Some(ended);
    }
}

impl Fiber {
    fn new(work: Box<dyn FnOnce() + Send>) -> Fiber {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_STACK;
        // SAFETY: the mapping is new, zeros are a valid context, and the state does not move after `getcontext`.
        unsafe {
            let stack =
                libc::mmap(ptr::null_mut(), STACK_BYTES, libc::PROT_READ | libc::PROT_WRITE, flags, -1, 0);
            assert!(stack != libc::MAP_FAILED, "no memory for a stack");
            assert_eq!(libc::mprotect(stack, GUARD_BYTES, libc::PROT_NONE), 0);
            let (own, resumer, waker) = (std::mem::zeroed(), std::mem::zeroed(), Waker::noop().clone());
            let state = State { own, resumer, waker, now_ns: 0, work: Some(work), ended: None };
            let state = Box::into_raw(Box::new(state));
            assert_eq!(libc::getcontext(&raw mut (*state).own), 0);
            (*state).own.uc_stack = libc::stack_t { ss_sp: stack, ss_flags: 0, ss_size: STACK_BYTES };
            (*state).own.uc_link = &raw mut (*state).resumer;
            libc::makecontext(&raw mut (*state).own, enter, 0);
            Fiber { state, stack }
        }
    }
}

impl Future for Fiber {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Fiber { state, stack } = *self;
        // SAFETY: the fiber has not ended, because a task is not polled after it was ready. So its state and its stack are
        // valid, and `own` is where it goes on. Once it has ended, nothing refers to either.
        let ended = unsafe {
            (*state).waker.clone_from(cx.waker());
            (*state).now_ns = machine::now();
            RUNNING.set(state);
            libc::swapcontext(&raw mut (*state).resumer, &raw const (*state).own);
            RUNNING.set(ptr::null_mut());
            let Some(ended) = (*state).ended.take() else { return Poll::Pending };
            drop(Box::from_raw(state));
            libc::munmap(stack, STACK_BYTES);
            ended
        };
        ended.unwrap_or_else(|panic| resume_unwind(panic));
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::time::{Duration, Instant};

    use super::*;
    use crate::machine::Machines;

    /// Reports when it is dropped.
    struct Guard(Sender<(&'static str, u128)>);

    impl Drop for Guard {
        fn drop(&mut self) {
            self.0.send(("dropped", 0)).unwrap();
        }
    }

    #[test]
    fn fibers_sleep_in_the_time_of_the_run_and_a_crash_runs_none_of_their_code() {
        let (report, reports) = channel();
        let mut machines = Machines::new(1);
        machines.start(1, "machine", async move {
            for (name, ms) in [("endless", 3_600_000), ("slow", 50), ("fast", 20)] {
                let guard = Guard(report.clone());
                spawn(Box::new(move || {
                    let began = Instant::now();
                    std::thread::sleep(Duration::from_millis(ms));
                    guard.0.send((name, began.elapsed().as_millis())).unwrap();
                }));
            }
        });
        (0..10).for_each(|_| machines.step());
        machines.crash(1);
        let expected = [("fast", 20), ("dropped", 0), ("slow", 50), ("dropped", 0)];
        assert_eq!(reports.try_iter().collect::<Vec<_>>(), expected);
    }
}
