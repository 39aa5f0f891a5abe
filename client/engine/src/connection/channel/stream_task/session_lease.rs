//! The lease of the session: its renewals, and whether it has expired.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use cairn_proto::fs;
use tokio::time::Instant;

use super::{InFlightCall, StreamTask};
use crate::connection::channel::{Kind, expired};
use crate::connection::session::Session;
use crate::types::messages::no_effect;

/// A session that the leader has reported as expired, perhaps by mistake.
pub(super) struct ExpiryCheck {
    pub(super) session: u64,
    /// Call that checks whether the session exists.
    pub(super) probe: u64,
}

/// Returns a call that passes through the log, and changes nothing.
fn probe(session: &Arc<Session>) -> Kind {
    Kind::Write(Some(session.next_seq()), fs::Mutation { op: Some(no_effect()) })
}

impl StreamTask {
    /// Renews the lease, since the leader has answered a batch that named the session; but not while the
    /// leader has reported this session as expired in another part of its answer.
    pub(super) fn renewed(&self, flight: &InFlightCall, sent: Instant, lease_ms: u32) {
        let Some(session) = &flight.named else { return };
        if self.expiry_check.as_ref().is_none_or(|check| check.session != session.id()) {
            session.renewed(sent, lease_ms);
        }
    }

    /// Checks whether the session still exists: a leader that was just elected may report a live session as
    /// expired. Only the log can tell: a mutation without effect is rejected if the session is gone.
    pub(super) fn check_session(&mut self) {
        let Some(session) = self.shared.live_session() else { return };
        let is_under_way =
            |check: &ExpiryCheck| check.session == session.id() && self.unanswered.contains_key(&check.probe);
        if self.expiry_check.as_ref().is_some_and(is_under_way) {
            return;
        }
        self.expiry_check = Some(ExpiryCheck { session: session.id(), probe: self.next_id });
        self.queue_own_call(probe(&session));
    }

    /// Has the client give up what the leader has revoked, and then tells the leader so.
    pub(super) fn handle_revocations(&mut self, revocations: &fs::Revocations) {
        let is_news = |session: &Arc<Session>| {
            session.id() == revocations.session && session.revocations() < revocations.count
        };
        let Some(session) = self.shared.live_session().filter(is_news) else { return };

        let shared = Arc::clone(&self.shared);
        let [Some(own), Some(user)] = shared.on_revoked.each_ref().map(OnceLock::get) else {
            // A replay goes on if nothing was taken, or the process whose session it continues has handled that.
            return match revocations.is_acknowledged {
                true => session.acknowledge_revocations(revocations.count),
                false => self.expire(Some(session)),
            };
        };
        match revocations.is_acknowledged {
            true => tracing::info!(
                session = session.id(),
                "session resumed after a lapse: nothing was taken from it"
            ),
            false => tracing::warn!(
                session = session.id(),
                locks = revocations.locks.len(),
                "session resumed: other clients have taken delegations, reserved quota or locks while it was silent"
            ),
        }
        own(revocations);
        user(revocations);
        session.acknowledge_revocations(revocations.count);

        // Until then, a successor would get no locks.
        self.queue_own_call(probe(&session));
    }

    /// Expires a session and fails its calls, which may or may not have been applied.
    pub(super) fn expire(&mut self, session: Option<Arc<Session>>) {
        let Some(session) = session.filter(|session| !session.expired()) else { return };
        // First, so that whoever finds the session expired also finds it counted.
        self.shared.lost.fetch_add(1, Ordering::AcqRel);
        session.expire();
        self.shared.leases.end();
        tracing::warn!(session = session.id(), "session expired");
        for callback in [&self.shared.on_expired, &self.shared.on_lost].into_iter().filter_map(OnceLock::get)
        {
            callback(session.id());
        }
        self.shared.session().take_if(|current| current.id() == session.id());
        let is_affected =
            |flight: &InFlightCall| flight.pending.kind.session().is_some_and(|own| own.id() == session.id());
        let dead: Vec<u64> =
            self.unanswered.iter().filter(|(_, flight)| is_affected(flight)).map(|(&id, _)| id).collect();
        for id in dead {
            if let Some(flight) = self.unanswered.remove(&id) {
                flight.finish(Err(expired(session.id())));
            }
        }
    }

    /// Renews the session by an ordinary query: its answer confirms the renewal, and a leader that does not
    /// answer is noticed while there are no other calls.
    pub(super) fn renew(&mut self) {
        self.last_named = Some(Instant::now());
        self.queue_own_call(Kind::renewal());
    }
}
