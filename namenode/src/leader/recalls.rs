//! Recalls delegations from sessions when another client needs the directory.
//!
//! Recalls are not stored and may get lost: a waiting request repeats its recall until the delegation is
//! returned or revoked, or until the session is over.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::DelegationConflict;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use crate::leader::lapses::Need;
use crate::leader::sessions::Sessions;
use crate::replication::ReplicationManager;

/// Time for which a request waits for the answer to a recall. Then its client has to retry.
pub const RECALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of unsent recalls per client stream.
const MAX_PENDING_RECALLS: usize = 256;
/// Maximum time between two checks of a waiting request.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The streams of sessions whose clients are connected to this namenode.
#[derive(Debug, Default)]
pub struct Recalls {
    streams: Mutex<HashMap<u64, SessionStream>>,
    /// Number of streams so far, which gives each a unique number, whatever its session.
    numbered: AtomicU64,
    changed: Notify,
}

#[derive(Debug)]
struct SessionStream {
    number: u64,
    recalls: mpsc::Sender<u64>,
}

/// Registration of one stream; its recalls arrive in the receiver that was created with it.
pub struct Registration {
    all: Arc<Recalls>,
    sender: mpsc::Sender<u64>,
    session: u64,
    number: u64,
}

impl Recalls {
    /// Registers a new stream, which has no session yet.
    pub fn register(self: &Arc<Recalls>) -> (Registration, mpsc::Receiver<u64>) {
        let (sender, recalled) = mpsc::channel(MAX_PENDING_RECALLS);
        let number = self.numbered.fetch_add(1, Ordering::Relaxed);
        (Registration { all: Arc::clone(self), sender, session: 0, number }, recalled)
    }

    /// Works towards the end of what a request has met: a delegation, or a tail.
    pub fn resolve(
        &self,
        conflict: DelegationConflict,
        sessions: &Sessions,
        replication: &ReplicationManager,
    ) {
        match conflict.tail_chunk {
            0 => {
                let need = DelegationConflict::recalled_portion(conflict.directory)
                    .map_or(Need::Delegation(conflict.directory), Need::Reservation);
                sessions.revoke(conflict.session, need);
                self.send(conflict, sessions);
            }
            chunk => drop(replication.seal_tail(chunk, false)),
        }
    }

    /// Recalls a directory from the session that has it; `sessions` follow how long that takes.
    pub fn send(&self, conflict: DelegationConflict, sessions: &Sessions) {
        sessions.recalled(conflict, Instant::now());
        self.request(conflict.session, conflict.directory);
    }

    /// Recalls a directory that nobody waits for, so the session may take any time to return it.
    pub fn request(&self, session: u64, directory: u64) {
        if let Some(stream) = self.lock().get(&session) {
            // If the queue is full, or the session has no stream now, the recall is repeated later.
            let _ = stream.recalls.try_send(directory);
        }
    }

    /// Wakes the waiting requests after a delegation may have been returned, or a session has ended.
    pub fn changed(&self) {
        self.changed.notify_waiters();
    }

    /// Waits for such a change, at most for `CHECK_INTERVAL`.
    pub async fn wait(&self) {
        let _ = timeout(CHECK_INTERVAL, self.changed.notified()).await;
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<u64, SessionStream>> {
        self.streams.lock()
    }
}

impl Registration {
    /// Assigns the stream to `session`.
    pub fn set_session(&mut self, session: u64) {
        if session == self.session {
            return;
        }
        self.leave();
        self.session = session;
        let stream = SessionStream { number: self.number, recalls: self.sender.clone() };
        // A client that reconnects has a new stream before the end of the old one is noticed.
        self.all.lock().insert(session, stream);
    }

    fn leave(&mut self) {
        let mut streams = self.all.lock();
        if streams.get(&self.session).is_some_and(|own| own.number == self.number) {
            streams.remove(&self.session);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sessions() -> Sessions {
        Sessions::new(Duration::ZERO, Duration::ZERO)
    }

    #[test]
    fn the_newest_conversation_of_a_session_is_asked() {
        let recalls = Arc::new(Recalls::default());
        let conflict = DelegationConflict { directory: 77, session: 5, tail_chunk: 0 };
        recalls.send(conflict, &sessions());
        let (mut old, mut heard_by_old) = recalls.register();
        old.set_session(5);
        let (mut new, mut heard_by_new) = recalls.register();
        new.set_session(5);
        recalls.send(conflict, &sessions());
        drop(old);
        recalls.send(conflict, &sessions());
        assert_eq!((heard_by_new.try_recv(), heard_by_new.try_recv()), (Ok(77), Ok(77)));
        assert!(heard_by_old.try_recv().is_err());
        drop(new);
        assert!(recalls.lock().is_empty());
    }

    #[test]
    fn an_old_conversation_that_ends_late_takes_no_newer_one_along() {
        let recalls = Arc::new(Recalls::default());
        let (mut first, _heard_by_first) = recalls.register();
        first.set_session(5);
        let (mut second, _heard_by_second) = recalls.register();
        second.set_session(5);
        drop(second);
        let (mut third, mut heard_by_third) = recalls.register();
        third.set_session(5);
        drop(first);
        recalls.send(DelegationConflict { directory: 77, session: 5, tail_chunk: 0 }, &sessions());
        assert_eq!(heard_by_third.try_recv(), Ok(77));
    }

    #[test]
    fn a_client_that_does_not_listen_holds_up_nobody() {
        let recalls = Arc::new(Recalls::default());
        let (mut deaf, _heard) = recalls.register();
        deaf.set_session(5);
        (0..10 * MAX_PENDING_RECALLS as u64).for_each(|directory| {
            recalls.send(DelegationConflict { directory, session: 5, tail_chunk: 0 }, &sessions())
        });
    }
}
