//! How long operations wait for a cluster that is away.
//!
//! A wait is either part of a call, which a hard client continues past its timeout, or a *step* whose failure lets other work
//! go on, and which therefore always ends.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::{Error, ErrorCode, Result};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Number of failed attempts that it takes at least to use up the timeout of a hard client.
const MIN_ATTEMPTS: u32 = 4;

/// What calls do when their timeout is over, in the terms of NFS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// They fail.
    Soft,
    /// They wait until the cluster is back. They need no limit: if the session has ended meanwhile, the leader says so.
    Hard,
}

/// The timeout of a client, and its current [`Recovery`]. Clones share it.
#[derive(Clone)]
pub(crate) struct Patience {
    timeout: Duration,
    terms: Arc<watch::Sender<Terms>>,
}

/// What decides whether calls wait past their timeout.
#[derive(Clone, Copy)]
struct Terms {
    recovery: Recovery,
    /// All namenodes answer that they are of another cluster, so waiting is unlikely to help.
    is_cluster_replaced: bool,
}

impl Terms {
    fn is_hard(self) -> bool {
        self.recovery == Recovery::Hard && !self.is_cluster_replaced
    }
}

impl Patience {
    /// Starts with [`Recovery::Soft`].
    pub(crate) fn new(timeout: Duration) -> Patience {
        let terms = Terms { recovery: Recovery::Soft, is_cluster_replaced: false };
        Patience { timeout, terms: Arc::new(watch::Sender::new(terms)) }
    }

    /// Also applies to the calls that wait already.
    pub(crate) fn set_recovery(&self, recovery: Recovery) {
        self.terms.send_modify(|terms| terms.recovery = recovery);
    }

    /// Makes a hard client act as a soft one, which also keeps all acknowledged changes, or ends that.
    pub(crate) fn set_cluster_replaced(&self, is_replaced: bool) {
        self.terms.send_if_modified(|terms| {
            std::mem::replace(&mut terms.is_cluster_replaced, is_replaced) != is_replaced
        });
    }

    pub(crate) fn is_cluster_replaced(&self) -> bool {
        self.terms.borrow().is_cluster_replaced
    }

    pub(crate) fn recovery(&self) -> Recovery {
        self.terms.borrow().recovery
    }

    pub(crate) fn is_hard(&self) -> bool {
        self.terms.borrow().is_hard()
    }

    /// Returns the deadline of a call that begins now.
    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// Returns whether a call with this deadline has to fail now.
    pub(crate) fn is_over(&self, deadline: Instant) -> bool {
        Instant::now() >= deadline && !self.is_hard()
    }

    /// Waits for a part of a call. `None`: the call has to fail.
    pub(crate) async fn wait<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Option<T> {
        let over = async {
            sleep_until(deadline).await;
            Box::pin(self.until_soft()).await;
        };

        tokio::select! {
            biased;
            done = work => Some(done),
            () = over => None,
        }
    }

    async fn until_soft(&self) {
        drop(self.terms.subscribe().wait_for(|terms| !terms.is_hard()).await);
    }

    /// Runs a step, and cancels it after the timeout. On a soft client, its waits end by themselves, with a better cause.
    pub(crate) async fn step<T>(&self, name: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        let over = async {
            sleep_until(self.deadline()).await;
            if !self.is_hard() {
                std::future::pending().await
            }
        };

        tokio::select! {
            biased;
            done = work => done,
            () = over => Err(ErrorCode::Timeout.because(name)),
        }
    }

    /// Begins a series of attempts.
    pub(crate) fn attempts(&self) -> Attempts<'_> {
        let now = Instant::now();
        Attempts { patience: self, deadline: now + self.timeout, last: now, spent: Duration::ZERO }
    }
}

/// Why an attempt to use the replicas of a chunk has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// A datanode does not answer, and the leader has not declared it dead.
    Outage,
    /// Anything else, such as damaged replicas or dead datanodes. Waiting may never help.
    Fault,
}

impl Setback {
    /// Classifies the error of a datanode that is not declared dead.
    pub(crate) fn of(error: &Error) -> Setback {
        // A datanode verifies its replicas after a power failure.
        let may_pass = !error.code.is_final() || error.code == ErrorCode::Unverified;
        if may_pass { Setback::Outage } else { Setback::Fault }
    }
}

/// Decides when a call stops trying datanodes. A hard client does so only after faults for the length of its timeout.
pub(crate) struct Attempts<'a> {
    patience: &'a Patience,
    deadline: Instant,
    last: Instant,
    /// Time of the faults since the last outage.
    spent: Duration,
}

impl Attempts<'_> {
    /// Records a failed attempt, and returns whether it was the last.
    pub(crate) fn give_up_after(&mut self, setback: Setback) -> bool {
        let (now, timeout) = (Instant::now(), self.patience.timeout);
        let took = now - std::mem::replace(&mut self.last, now);
        self.spent = match setback {
            Setback::Outage => Duration::ZERO,
            // A long attempt has waited out an outage of the leader.
            Setback::Fault => self.spent + took.min(timeout / MIN_ATTEMPTS),
        };

        self.spent >= timeout || self.patience.is_over(self.deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);
    const DAY: Duration = Duration::from_secs(86_400);

    fn hard() -> Patience {
        let patience = Patience::new(TIMEOUT);
        patience.set_recovery(Recovery::Hard);
        patience
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_until_its_client_turns_soft_and_a_step_does_not() {
        let patience = hard();
        let mut call = Box::pin(patience.wait(patience.deadline(), pending::<()>()));
        assert!(timeout(DAY, &mut call).await.is_err());

        let step = patience.step("a step", pending::<Result<()>>()).await;
        assert_eq!(step.unwrap_err().code, ErrorCode::Timeout);

        patience.set_recovery(Recovery::Soft);
        assert_eq!(call.await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn only_lasting_faults_end_the_attempts_of_a_hard_client() {
        let (patience, soft) = (hard(), Patience::new(TIMEOUT));
        let (mut attempts, mut soft_attempts) = (patience.attempts(), soft.attempts());
        sleep(DAY).await;
        assert!(soft_attempts.give_up_after(Setback::Outage));
        assert!(!attempts.give_up_after(Setback::Outage));

        for attempt in 1..=MIN_ATTEMPTS {
            sleep(DAY).await;
            assert_eq!(attempts.give_up_after(Setback::Fault), attempt == MIN_ATTEMPTS);
        }
    }
}
