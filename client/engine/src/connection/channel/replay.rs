//! The stream's part in the replay log: it records which mutations are in doubt, and resolves those of a predecessor.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_proto::{Result, fs};

use super::{Channel, Kind, NO_TIMEOUT, Pending};
use crate::connection::session::{MutationSeq, Session};
use crate::types::messages::empty_commit;
use crate::write_back::request::Purpose;
use crate::write_back::{ReplayLog, WriteBack};

/// A mutation whose outcome the log needs.
pub(super) struct LoggedCall {
    log: Arc<ReplayLog>,
    /// `None`: it is in the log.
    purpose: Option<Purpose>,
    /// A predecessor has sent it, so only an outcome ends the doubt.
    is_inherited: bool,
}

impl Channel {
    pub(crate) fn write_back(&self) -> &Arc<WriteBack> {
        &self.shared.write_back
    }

    pub(crate) fn log(&self) -> Option<&Arc<ReplayLog>> {
        self.shared.write_back.log.get()
    }

    pub(crate) fn log_to(&self, log: Arc<ReplayLog>) {
        // Under the lock, so that a session which is being opened finds the log.
        let session = self.shared.session();
        self.shared
            .write_back
            .log
            .get_or_init(|| log)
            .set_session(session.as_ref().map_or(0, |session| session.id()));
    }

    /// Returns, once, the result of the change that a predecessor has made for a request.
    pub(crate) fn inherited_result(&self, request: Option<u64>) -> Option<u64> {
        self.log()?.take_result(request?)
    }

    /// Makes a predecessor's session the only one of this client.
    pub(crate) fn adopt(&self, session: &Arc<Session>, log: &Arc<ReplayLog>) {
        self.shared.is_last_session.store(true, Ordering::Release);
        *self.shared.session() = Some(Arc::clone(session));
        self.log_to(Arc::clone(log));
    }

    /// Gives the log the outcome of a predecessor's mutation, by a commit of no file under the same number. If the mutation was
    /// applied, the namenodes return its outcome. Otherwise the number is used up, and a late copy has no effect.
    pub(crate) async fn resolve(&self, seq: MutationSeq) -> Result<()> {
        let nothing = fs::Mutation { op: Some(empty_commit()) };
        let logged =
            self.log().map(|log| LoggedCall { log: Arc::clone(log), purpose: None, is_inherited: true });
        let session = seq.session().id();
        self.call(&fs::Cred::root(), Kind::Write(Some(seq), nothing), logged, NO_TIMEOUT).await?;
        self.session_by_id(session).map(drop)
    }

    /// Returns what the log needs of a mutation of the calling task.
    pub(super) fn logged(&self, op: &fs::mutation::Op) -> Option<LoggedCall> {
        let log = self.log()?;
        Some(LoggedCall { purpose: Some(Purpose::of(op)?), log: Arc::clone(log), is_inherited: false })
    }
}

impl Pending {
    /// To be called before the call is sent for the first time.
    pub(super) fn log_start(&mut self) {
        if let (Kind::Write(Some(seq), _), Some(logged)) = (&self.kind, &mut self.logged)
            && let Some(purpose) = logged.purpose.take()
        {
            logged.log.sending(seq.seq(), purpose);
        }
    }

    /// To be called before the sequence number is dropped, after which the namenodes may forget the outcome. A drop does not do
    /// this: a process that ends in good order during a replay has to leave its doubts to the next one.
    pub(super) fn log_end(&self, outcome: Option<&fs::outcome::Result>) {
        if let (Kind::Write(Some(seq), _), Some(logged)) = (&self.kind, &self.logged)
            && (!logged.is_inherited || (outcome.is_some() && !seq.session().expired()))
        {
            logged.log.finish(seq.session().id(), seq.seq(), outcome);
        }
    }
}
