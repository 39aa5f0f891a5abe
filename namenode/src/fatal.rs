//! Stops a namenode that can no longer keep its guarantees.

use std::any::Any;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::task::AbortHandle;

/// Advice to the operator of a namenode with damaged records.
pub(crate) const REMEDY: &str = "if a majority of the other namenodes is up, move this namenode's directory away and \
                                 start it empty, so that it joins again from them; else restore it from a backup";

/// Returns the message of a panic that was caught.
pub(crate) fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// Raised once, by the component that finds that the namenode must not continue to answer.
#[derive(Debug, Clone)]
pub struct FatalSignal(Arc<State>);

#[derive(Debug)]
struct State {
    reason: watch::Sender<Option<String>>,
    /// The namenode is stopping, so tasks end on purpose.
    disarmed: AtomicBool,
}

impl Default for FatalSignal {
    fn default() -> FatalSignal {
        FatalSignal(Arc::new(State { reason: watch::Sender::new(None), disarmed: AtomicBool::new(false) }))
    }
}

impl FatalSignal {
    /// Stops the namenode. The first reason is kept.
    pub fn raise(&self, why: impl Into<String>) {
        if self.0.disarmed.load(Ordering::Acquire) {
            return;
        }
        let why = why.into();
        self.0.reason.send_if_modified(|reason| {
            let first = reason.is_none();
            if first {
                tracing::error!(%why, "fatal error; the namenode stops");
            }
            reason.get_or_insert(why);
            first
        });
    }

    /// Starts a background task. If it panics, the namenode stops: a leader would otherwise continue with
    /// only a part of its duties.
    pub fn spawn(&self, what: &'static str, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let guard = PanicGuard { alarm: self.clone(), what };
        let guarded = async move {
            let _guard = guard;
            task.await;
        };
        cairn_host::spawn(guarded).abort_handle()
    }

    /// Ignores later calls of [`FatalSignal::raise`], because tasks end on purpose from now on.
    pub fn disarm(&self) {
        self.0.disarmed.store(true, Ordering::Release);
    }

    /// Waits until the namenode must stop, and returns the reason.
    pub async fn raised(&self) -> String {
        let mut watch = self.0.reason.subscribe();
        // The sender lives in `self`: waiting does not fail.
        let reason = watch.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_default()
    }
}

/// Raises the signal when its task panics. Any other end of a task was requested, or reports its reason.
#[derive(Debug)]
struct PanicGuard {
    alarm: FatalSignal,
    what: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.alarm.raise(format!("{} panicked", self.what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn panics() {
        panic!("on purpose");
    }

    #[tokio::test]
    async fn a_task_that_panics_stops_the_namenode_and_one_that_is_told_to_end_does_not() {
        let alarm = FatalSignal::default();
        alarm.spawn("a task that is aborted", std::future::pending()).abort();
        alarm.spawn("a task that ends", std::future::ready(()));
        alarm.spawn("a task", panics());
        assert_eq!(alarm.raised().await, "a task panicked");
    }
}
