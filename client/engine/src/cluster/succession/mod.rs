//! A process that goes on where another has ended: it replays what that one has acknowledged, and takes over the open
//! files and the locks of its sessions (`docs/internals/protocols/successors.md`).

mod replay;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::control::SucceedSessionRequest;
use cairn_proto::{Error, ErrorCode, Result, fs};

use crate::Cluster;
use crate::connection::channel::RpcClient;
use crate::delegation::BufferedFile;
use crate::types::messages::by_number;
use crate::write_back::{ReplayLog, Request, request};
pub use replay::Replay;

/// Delay between two questions whether a session is over: it grows from the first value to the last.
const POLL_DELAY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(200));

/// The takeover of other sessions. Until it is dropped, the cluster keeps the files that they had open.
pub struct Succession {
    cluster: Cluster,
    open: Vec<u64>,
    /// The files with unfinished overwrites, which the commits of a replay have to mark.
    pub in_overwrite: BTreeSet<u64>,
}

impl Cluster {
    /// Begins a takeover of sessions that had these files open.
    pub fn succession(&self, open: Vec<u64>) -> Succession {
        self.client().channel.report_open(&open);
        Succession { cluster: self.clone(), open, in_overwrite: BTreeSet::new() }
    }

    /// Keeps all changes in `log` until they are stored. To be called once, before the first change, with a log that is new or
    /// completely replayed. Files with [`crate::File::guard`] or [`crate::File::expect_size`] would be replayed without these checks.
    pub fn log_to(&self, log: Arc<ReplayLog>) {
        self.client.channel.log_to(log);
    }

    /// Begins a request, if there is a log. Its number is not 0 and is never used for another; see [`Request::scope`].
    pub fn begin_request(&self, number: u64) -> Option<Request> {
        Some(self.client.channel.log()?.begin_request(number))
    }

    /// Returns the outcome of a mutation that a predecessor has made for the current request.
    pub(crate) async fn inherited_outcome(
        &self,
        op: &fs::mutation::Op,
    ) -> Result<Option<fs::outcome::Result>> {
        use fs::mutation::Op;
        use fs::outcome::Result as Outcome;
        let Some(created) = self.client.channel.inherited_result(request::of(op)) else { return Ok(None) };
        let at = match op {
            Op::SetAttr(ask) => ask.at.clone().unwrap_or_default(),
            Op::Link(link) => link.from.clone().unwrap_or_default(),
            Op::Create(_) | Op::Mkdir(_) | Op::Mknod(_) | Op::Symlink(_) => by_number(created),
            _ => return Ok(Some(Outcome::Nothing(fs::Empty {}))),
        };
        // Boxed, or the future of every mutation would have room for it.
        let attr = Box::pin(self.stat(&fs::Cred::root(), at, false)).await?;
        Ok(Some(match op {
            Op::Create(_) => Outcome::Created(fs::Created { attr: Some(attr), ..Default::default() }),
            _ => Outcome::Attr(attr),
        }))
    }

    /// Whether a file, open or closed, has writes that are not committed.
    pub fn has_uncommitted_writes(&self, inode: u64) -> bool {
        self.client().open_files.find(inode).is_some_and(|file| file.is_dirty())
    }

    /// Returns a loss of writes to a file that is closed by now, which only [`Cluster::flush`] or [`Cluster::close`] can report.
    pub fn loss_of_closed_file(&self) -> Option<Error> {
        self.client().open_files.unreported_error()
    }

    /// Records such a loss that only the caller knows of, or that a predecessor had to report.
    pub fn inherit_loss_of_closed_file(&self, error: Error) {
        self.client().open_files.record_unreported_error(error);
    }

    /// Records that a predecessor has lost changes of names or of closed files. They are reported as those of this client would be.
    pub fn inherit_loss(&self, error: Error) {
        let client = self.client();
        if !client.namespace.delegations.lose(error.clone()) {
            self.inherit_loss_of_closed_file(error);
        }
    }
}

impl Succession {
    /// Returns this client's session, once the leader knows that it has the files open.
    pub async fn session(&self) -> Result<u64> {
        let channel = &self.cluster.client().channel;
        let session = channel.successor_session().await?;
        // A mutation without effect, whose message brings the report of open files.
        channel
            .mutate_in(&session, &fs::Cred::root(), fs::mutation::Op::Close(fs::CloseInodes::default()))
            .await?;
        Ok(session.id())
    }

    /// Ends sessions whose clients have ended, and waits until their synced writes are committed. Returns the sessions whose
    /// locks `successor` has now: not those that had expired before. Those of another certificate are left to expire.
    pub async fn take_over(&self, successor: u64, predecessors: &[u64]) -> Result<Vec<u64>> {
        let (channel, mut inherited) = (&self.cluster.client().channel, Vec::new());
        for &session in predecessors {
            let ask = SucceedSessionRequest { session, successor };
            let call = |mut stub: RpcClient| async move { stub.succeed_session(ask).await };
            let mut delay = POLL_DELAY.0;
            inherited = loop {
                let reply = match channel
                    .call_leader(call, |reply| (&reply.error, &reply.leader_address))
                    .await
                {
                    Err(error) if error.code == ErrorCode::NotPermitted => {
                        tracing::warn!(%error, "session not taken over: its locks are lost; keep the name of the certificate");
                        break inherited;
                    }
                    reply => reply?,
                };
                if reply.is_over {
                    break reply.inherited;
                }
                tokio::time::sleep(delay).await;
                delay = POLL_DELAY.1.min(delay + delay / 4);
            };
        }
        Ok(inherited)
    }
}

impl Drop for Succession {
    fn drop(&mut self) {
        self.open.iter().for_each(|&inode| self.cluster.client().channel.close_file(inode));
    }
}
