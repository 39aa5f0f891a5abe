//! Machines and their virtual time.
//!
//! Each process has its own runtime, whose clock stands still unless it is driven. Time advances in steps. In
//! each step every machine runs up to the end of the step, one after the other in a random order, and jumps
//! from timer to timer. Each message takes at least one step. So a machine cannot affect another one within a
//! step, and the order of the machines does not matter to them. A crash drops the runtime with all its tasks.
//! A frozen machine is not run, and its timers fire late afterwards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::random::Random;

/// Length of a time step and minimum latency of a message, in nanoseconds.
pub const STEP_NS: u64 = 10_000_000;

/// The number of a machine.
pub type Id = usize;

thread_local! {
    static NOW: Cell<u64> = const { Cell::new(0) };
    static RUNNING: Cell<Option<(u64, Instant)>> = const { Cell::new(None) };
    static NAME: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Returns the nanoseconds since the start of the run: exact inside a machine, otherwise as of the last step.
pub fn now() -> u64 {
    match RUNNING.get() {
        Some((base, instant)) => base + Instant::now().duration_since(instant).as_nanos() as u64,
        None => NOW.get(),
    }
}

/// Converts a time of the run to an instant on the clock of the running machine.
pub fn instant_of(time: u64) -> Instant {
    let (base, instant) = RUNNING.get().unwrap_or_else(|| (NOW.get(), Instant::now()));
    instant + Duration::from_nanos(time.saturating_sub(base))
}

/// Returns the name of the running machine. It is empty when none runs.
pub fn current_name() -> String {
    NAME.with_borrow(Clone::clone)
}

struct Machine {
    name: String,
    running: Option<(Runtime, u64, Instant)>,
    frozen_until: u64,
}

/// All machines of a run.
pub struct Machines {
    random: Random,
    all: BTreeMap<Id, Machine>,
}

impl Machines {
    /// Sets the time to 0 and creates an empty set of machines.
    pub fn new(seed: u64) -> Machines {
        NOW.set(0);
        RUNNING.set(None);
        Machines { random: Random::new(seed, "machines"), all: BTreeMap::new() }
    }

    /// Starts a process on a machine. The previous process there must have ended.
    pub fn start(&mut self, id: Id, name: &str, process: impl Future<Output = ()> + Send + 'static) {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs no resources of the system");
        let base = runtime.block_on(async { Instant::now() });
        let machine = self.all.entry(id).or_insert_with(|| Machine {
            name: name.to_owned(),
            running: None,
            frozen_until: 0,
        });
        assert!(machine.running.is_none(), "{name} is already running");
        machine.frozen_until = 0;
        let started = NOW.get();
        Self::enter(name, (started, base), || runtime.spawn(process));
        machine.running = Some((runtime, started, base));
    }

    /// Ends a machine's process immediately.
    pub fn crash(&mut self, id: Id) {
        let Some(machine) = self.all.get_mut(&id) else { return };
        if let Some((runtime, ..)) = machine.running.take() {
            NAME.with_borrow_mut(|current| machine.name.clone_into(current));
            drop(runtime);
            NAME.with_borrow_mut(String::clear);
        }
    }

    /// Returns whether the machine has a process that was started and not crashed.
    pub fn is_up(&self, id: Id) -> bool {
        self.all.get(&id).is_some_and(|machine| machine.running.is_some())
    }

    /// Suspends a machine for the given time.
    pub fn freeze(&mut self, id: Id, time: Duration) {
        if let Some(machine) = self.all.get_mut(&id) {
            machine.frozen_until = NOW.get() + time.as_nanos() as u64;
        }
    }

    /// Resumes all frozen machines.
    pub fn thaw(&mut self) {
        self.all.values_mut().for_each(|machine| machine.frozen_until = 0);
    }

    /// Advances time by one step.
    pub fn step(&mut self) {
        let (from, until) = (NOW.get(), NOW.get() + STEP_NS);
        let mut order: Vec<Id> = self.all.keys().copied().collect();
        self.random.shuffle(&mut order);
        for id in order {
            let Some(machine) = self.all.get_mut(&id) else { continue };
            let Some((runtime, started, base)) = &machine.running else { continue };
            if machine.frozen_until > from {
                continue;
            }
            let (start, end) =
                (*base + Duration::from_nanos(from - started), *base + Duration::from_nanos(until - started));
            Self::enter(&machine.name, (*started, *base), || {
                runtime.block_on(async move {
                    let lag = start.saturating_duration_since(Instant::now());
                    if !lag.is_zero() {
                        // The machine was frozen: all its timers are due at once.
                        tokio::time::advance(lag).await;
                    }
                    tokio::time::sleep_until(end).await;
                });
            });
        }
        NOW.set(until);
    }

    fn enter<T>(name: &str, base: (u64, Instant), work: impl FnOnce() -> T) -> T {
        NAME.with_borrow_mut(|current| name.clone_into(current));
        RUNNING.set(Some(base));
        let result = work();
        RUNNING.set(None);
        NAME.with_borrow_mut(String::clear);
        result
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        let all: Vec<Id> = self.all.keys().copied().collect();
        all.into_iter().for_each(|id| self.crash(id));
    }
}
