//! Opening and closing the sessions of a channel, and the callbacks that report on them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_proto::{ErrorCode, Result, fs};
use tokio::time::Instant;

use super::{Channel, Kind, OnRevoked, SessionCallback, expired};
use crate::connection::session::Session;
use crate::types::messages::extract;

/// Time for which a client without a session waits at its end, so that the leader gets its last counts.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(300);
/// Time for which a listing waits for a session: a new leader answers no mutation for about half of it.
const OPENING_WAIT: Duration = Duration::from_secs(1);

/// Why a session is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// To begin new work, which needs a feature level that this version serves.
    Begin,
    /// To go on with the work of another process. A refusal would lose the changes that it has acknowledged.
    Succeed,
}

impl Channel {
    /// Returns the session, opened now if there is none, within the timeout of an operation.
    pub(crate) async fn session_in_time(&self) -> Result<Arc<Session>> {
        self.session_in_time_for(Purpose::Begin).await
    }

    /// As [`Channel::session_in_time`], at any feature level, for a client that takes over the sessions of another process.
    pub(crate) async fn successor_session(&self) -> Result<Arc<Session>> {
        self.session_in_time_for(Purpose::Succeed).await
    }

    async fn session_in_time_for(&self, purpose: Purpose) -> Result<Arc<Session>> {
        let opened = self.patience().wait(self.patience().deadline(), self.session_for(purpose)).await;
        opened.ok_or_else(|| self.timeout_error())?
    }

    /// Opens a session if there is none, and never another: when the cluster ends it, this client changes nothing any more.
    pub(crate) async fn keep_to_one_session(&self) -> Result<()> {
        self.session_in_time().await?;
        self.shared.is_last_session.store(true, Ordering::Release);
        Ok(())
    }

    /// Opens a session in the background if there is none: the leader gives leases to sessions only.
    pub(super) fn open_session_soon(&self) {
        // While one is being opened, the lock is taken.
        if self.live_session().is_none() && self.shared.opening.try_lock().is_ok() {
            let channel = self.clone();
            cairn_host::spawn(async move { channel.session_in_time().await });
        }
    }

    /// Waits a moment for a session that is being opened, so that the next answer comes with its leases.
    pub(crate) async fn wait_for_opening(&self) {
        if self.shared.config.leases && self.live_session().is_none() {
            drop(tokio::time::timeout(OPENING_WAIT, self.shared.opening.lock()).await);
        }
    }

    /// Returns the session, opened now if there is none.
    pub(crate) async fn session(&self) -> Result<Arc<Session>> {
        self.session_for(Purpose::Begin).await
    }

    async fn session_for(&self, purpose: Purpose) -> Result<Arc<Session>> {
        if let Some(session) = self.live_session() {
            return Ok(session);
        }
        let _one_at_a_time = self.shared.opening.lock().await;
        if let Some(session) = self.live_session() {
            return Ok(session);
        }
        if self.shared.is_last_session.load(Ordering::Acquire) {
            return Err(ErrorCode::SessionExpired.because("the client has lost its only session"));
        }
        // Also beforehand, so that repeated attempts leave no unused sessions.
        self.check_not_excluded(u64::MAX).await?;
        let session = Box::pin(self.open_if_served(purpose)).await?;
        self.check_not_excluded(session.id()).await?;
        let mut current = self.shared.session();
        if let Some(log) = self.log() {
            log.set_session(session.id());
        }
        if let Some(callback) = self.shared.on_opened.get() {
            callback(session.id());
        }
        *current = Some(Arc::clone(&session));
        Ok(session)
    }

    /// Has the leader open a session, unless its feature level is too low for this version.
    async fn open_if_served(&self, purpose: Purpose) -> Result<Arc<Session>> {
        // So repeated attempts add nothing to the log.
        if purpose == Purpose::Begin && self.was_too_old() {
            self.check_level().await?;
        }

        // Both calls travel together. The answer to the first also tells of safe mode, before any change is made locally.
        let (served, opened) = futures::join!(self.check_level(), self.open());
        let session = opened?;

        // The level may be that of a leader which was replaced before the session was opened.
        if purpose == Purpose::Begin
            && served.is_err()
            && let Err(error) = self.check_level().await
        {
            let close = fs::mutation::Op::CloseSession(fs::CloseSession {});
            // After an error, the session expires.
            let _ = self.mutate_in(&session, &fs::Cred::root(), close).await;
            return Err(error);
        }
        Ok(session)
    }

    async fn open(&self) -> Result<Arc<Session>> {
        let open = fs::OpenSession { client: self.shared.config.name.clone(), ..Default::default() };
        let op = fs::mutation::Op::OpenSession(open);
        let (outcome, sent) =
            self.write(&fs::Cred::root(), None, op, self.shared.config.operation_timeout).await?;
        let opened = extract!(outcome, fs::outcome::Result::Session, "opening a session")?;
        Ok(Session::new(opened.session, sent))
    }

    /// Returns whether the current session has not been renewed for half its lease.
    pub(crate) fn fenced(&self) -> bool {
        self.shared.session().as_ref().is_some_and(|session| session.fenced(Instant::now()))
    }

    /// Returns the number of sessions that have expired.
    pub(crate) fn sessions_lost(&self) -> u64 {
        self.shared.lost.load(Ordering::Acquire)
    }

    /// As [`crate::Cluster::on_session_opened`].
    pub(crate) fn on_session_opened(&self, callback: SessionCallback) {
        // Under the lock, so that a session which is being opened finds the callback.
        let current = self.shared.session();
        let callback = self.shared.on_opened.get_or_init(|| callback);
        if let Some(session) = current.as_ref() {
            callback(session.id());
        }
    }

    /// Sets the callback for each session that expires. It runs before another session is opened.
    pub(crate) fn on_session_lost(&self, callback: SessionCallback) {
        // The first callback stays.
        let _ = self.shared.on_lost.set(callback);
    }

    /// As [`Channel::on_session_lost`], for the client's own callback, which runs before that of its user.
    pub(crate) fn on_expired(&self, callback: SessionCallback) {
        // The first callback stays.
        let _ = self.shared.on_expired.set(callback);
    }

    /// Sets the client's own callback for revocations. No later mutation is executed before the callbacks have returned.
    pub(crate) fn on_revoked(&self, callback: OnRevoked) {
        let _ = self.shared.on_revoked[0].set(callback);
    }

    /// As [`Channel::on_revoked`], for the callback of the client's user. Without one, a revocation ends the session.
    pub(crate) fn report_revoked(&self, callback: OnRevoked) {
        let _ = self.shared.on_revoked[1].set(callback);
    }

    /// Closes the session, if there is one: its chunks are sealed and its open files closed at once.
    pub(crate) async fn close(&self, timeout: Duration) -> Result<()> {
        let Some(session) = self.live_session() else {
            if self.shared.traffic.report_interval().is_some() {
                // Any call takes the last counts along. After an error, only they are lost.
                let _ = self
                    .call(&fs::Cred::root(), Kind::renewal(), None, timeout.min(LAST_REPORT_TIMEOUT))
                    .await;
            }
            return Ok(());
        };
        let op = fs::mutation::Op::CloseSession(fs::CloseSession {});
        let closed = self.write_in(&session, &fs::Cred::root(), op, timeout).await;
        session.expire();
        *self.shared.session() = None;
        match closed {
            Err(error) if error.code != ErrorCode::SessionExpired => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the session, if there is one.
    pub(crate) fn live_session(&self) -> Option<Arc<Session>> {
        self.shared.live_session()
    }

    /// Returns the session with this id, unless it has ended.
    pub(crate) fn session_by_id(&self, id: u64) -> Result<Arc<Session>> {
        self.live_session().filter(|session| session.id() == id).ok_or_else(|| expired(id))
    }
}
