//! The uncommitted writes of a file after a revocation ([`crate::write_back::fate`]).

use cairn_proto::Error;

use super::Inode;
use super::inode::State;
use crate::open_files::client::Client;
use crate::write_back::fate::{CommitGuard, Content, Fate};

impl State {
    /// Returns the guard for a commit of the present writes.
    pub(super) fn commit_guard(&mut self) -> CommitGuard {
        let content = if self.appends.are_all_writes() { Content::Appends } else { Content::Writes };
        let fate = self.fate.get_or_insert_default().clone();
        CommitGuard { fate, content, written_ns: self.last_write.time_ns }
    }

    /// Whether no revocation concerns the present writes.
    pub(super) fn is_uncontested(&self) -> bool {
        self.fate.as_ref().is_none_or(Fate::is_as_written)
    }

    fn fate_of_writes(&mut self) -> Option<&Fate> {
        (!self.overlay.is_empty()).then(|| &*self.fate.get_or_insert_default())
    }
}

impl Client {
    /// Returns the guard for a change of content whose caller waits for it, perhaps through an outage.
    pub(super) fn guard_of_call(&self, written_ns: i64) -> CommitGuard {
        let fate = self.channel.write_back().fate_of_calls.lock().clone();
        CommitGuard { fate, content: Content::Call, written_ns }
    }
}

impl Inode {
    /// As [`Fate::contest`].
    pub(crate) fn contest(&self, recovered_size: u64) {
        if let Some(fate) = self.state().fate_of_writes() {
            fate.contest(recovered_size);
        }
    }

    /// As [`Fate::require_delegation`].
    pub(crate) fn require_delegation(&self, error: Error) {
        if let Some(fate) = self.state().fate_of_writes() {
            fate.require_delegation(error);
        }
    }

    /// Drops the uncommitted writes, also from the commits that are under way: a lock that covers them is lost.
    pub(crate) fn lose_with_lock(&self, error: Error) {
        let mut state = self.state();
        if let Some(fate) = state.fate_of_writes() {
            fate.lose(error.clone());
            self.lose_writes(state, error);
        }
    }
}
