//! The leader's replies: answers for callers, leases on inodes, and reasons to send a call again.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::control::{self, ReplyBatch};
use cairn_proto::error::RetryAction;
use cairn_proto::{Cause, Error, ErrorCode, fs};
use tokio::time::Instant;

use super::{InFlightCall, StreamEnd, StreamTask};
use crate::connection::channel::{Kind, Replied};
use crate::connection::session::Session;

impl StreamTask {
    /// Passes answers to their callers. Some of them end the stream.
    pub(super) fn handle_replies(&mut self, batch: ReplyBatch, address: &str) -> Option<StreamEnd> {
        let mut ended = None;
        // First: each answer renews the lease, on which the locks rely.
        batch.revocations.iter().for_each(|revocations| self.handle_revocations(revocations));
        self.apply_leases(&batch);
        if let Some(list) = &batch.over_quota {
            self.shared.over_quota.replace(&list.owners);
        }
        if !batch.recalled.is_empty()
            && let Some(callback) = self.shared.on_recalled.get()
        {
            callback(batch.recalled);
        }
        for reply in batch.replies {
            let Some(flight) = self.unanswered.remove(&reply.id) else { continue };
            self.delivered = self.delivered.max(flight.sent);
            let sent = flight.sent.unwrap_or_else(Instant::now);
            match reply.result {
                Some(control::reply::Result::Error(error)) => {
                    let error = Error::from(error);
                    match (error.code, error.code.reaction()) {
                        (ErrorCode::NotLeader, _) => {
                            let hint =
                                Some(reply.leader_address).filter(|hint| !hint.is_empty() && hint != address);
                            self.shared.namenodes.record_error(
                                ErrorCode::NotLeader.because(format!("{address} does not lead")),
                            );
                            ended = Some(StreamEnd::Lost(hint));
                            self.unanswered.insert(reply.id, flight);
                        }
                        (ErrorCode::SessionExpired, _) => {
                            self.expire(flight.named.clone());
                            flight.finish(Err(error));
                        }
                        (_, RetryAction::Retry) => self.retry_later(reply.id, flight, &error),
                        _ => flight.finish(Err(error)),
                    }
                }
                Some(control::reply::Result::Answer(fs::Answer {
                    result: Some(fs::answer::Result::Error(error)),
                }))
                | Some(control::reply::Result::Outcome(fs::Outcome {
                    result: Some(fs::outcome::Result::Error(error)),
                })) if error.code == ErrorCode::Delegated as u32 => {
                    // The leader recalls the delegation from its session; retry until it is returned.
                    self.shared.response_timer.record_answer();
                    self.retry_later(reply.id, flight, &Error::from(error));
                }
                Some(control::reply::Result::Answer(answer)) => {
                    self.shared.response_timer.record_answer();
                    if !batch.session_expired {
                        self.renewed(&flight, sent, batch.lease_ms);
                    }
                    if let Some(fs::answer::Result::Fs(stats)) = &answer.result {
                        self.shared.features.record(stats);
                    }
                    let result = answer.result.ok_or_else(|| ErrorCode::Malformed.because("an empty answer"));
                    flight.finish(result.map(|answer| Replied::Answer(Box::new(answer))));
                }
                Some(control::reply::Result::Outcome(outcome)) => {
                    self.shared.response_timer.record_answer();
                    let result =
                        outcome.result.ok_or_else(|| ErrorCode::Malformed.because("an empty outcome"));
                    match &result {
                        Ok(fs::outcome::Result::Error(error))
                            if error.code == ErrorCode::SessionExpired as u32 =>
                        {
                            self.expire(flight.named.clone());
                        }
                        Ok(fs::outcome::Result::Revocations(revocations)) => {
                            self.handle_revocations(revocations)
                        }
                        // Any other outcome proves that the session exists.
                        Ok(_) => _ = self.expiry_check.take_if(|expiry_check| expiry_check.probe == reply.id),
                        Err(_) => {}
                    }
                    if !batch.session_expired {
                        self.renewed(&flight, sent, batch.lease_ms);
                    }
                    flight.finish(result.map(|outcome| Replied::Outcome(outcome, sent)));
                }
                None => flight.finish(Err(ErrorCode::Malformed.because("an empty reply"))),
            }
        }
        if batch.session_expired {
            self.check_session();
        }
        ended
    }

    /// Caches the leased answers of the replies, and then applies the invalidations and renewals, before any
    /// caller sees a reply.
    fn apply_leases(&mut self, batch: &ReplyBatch) {
        let leases = &self.shared.leases;
        let session = self.shared.live_session();
        for reply in &batch.replies {
            let Some(flight) = self.unanswered.get(&reply.id) else { continue };
            let is_own = |named: &Arc<Session>| session.as_ref().is_some_and(|own| own.id() == named.id());
            if !flight.named.as_ref().is_some_and(is_own) || batch.session_expired {
                continue;
            }
            // The first send: the answer may be to that one, although the call was sent again since.
            if let Some(sent) = flight.first_sent
                && !matches!(reply.result, Some(control::reply::Result::Error(_)))
            {
                leases.renew(sent, Duration::from_millis(batch.trust_ms.into()));
            }
            let Some(lease) = reply.lease else { continue };
            match (&flight.pending.kind, &reply.result) {
                (Kind::Query(fs::Query { op: Some(op) }), Some(control::reply::Result::Answer(answer))) => {
                    answer.result.iter().for_each(|answer| leases.learn(op, answer, lease));
                }
                (_, Some(control::reply::Result::Outcome(outcome))) => leases.learn_new_file(outcome, lease),
                _ => {}
            }
        }
        if !batch.invalidated.is_empty() {
            leases.invalidate(&batch.invalidated, batch.invalidation);
            self.shared.open_files.end_leases(&batch.invalidated);
            self.unreported_invalidations = true;
        }
        let own = session.filter(|_| !batch.session_expired).map(|session| session.id());
        for renewal in batch.renewals.iter().filter(|renewal| Some(renewal.session) == own) {
            leases.learn_renewal(renewal);
        }
        if batch.acknowledge {
            leases.note_waiter();
            self.owes_acknowledgement = true;
        }
    }

    /// Schedules another attempt of a call after a delay.
    fn retry_later(&mut self, id: u64, mut flight: InFlightCall, error: &Error) {
        self.shared
            .namenodes
            .record_error(error.code.because(error.to_string()).caused_by(Cause::Rejected(error.code)));
        flight.retry_at = Some(Instant::now() + flight.backoff.pause());
        flight.sent = None;
        self.unanswered.insert(id, flight);
    }
}
