//! Administration, checks, locks and transactions.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use cairn_host::Env;

use super::messages::freeze_exactly;
use super::{control, data, fs};
use crate::convert::{Convert, TryConvert, convert_fields, wrap};
use crate::{Cluster, Difference, Protection, Result, TreeState, User};

impl Cluster {
    /// The name of [`Cluster::flush`] in the first release.
    #[deprecated(note = "renamed to `flush`")]
    pub async fn settle(&self) -> Result<()> {
        self.flush().await
    }

    /// The name of [`Cluster::is_flushed`] in the first release.
    #[deprecated(note = "renamed to `is_flushed`")]
    pub fn is_settled(&self) -> bool {
        self.is_flushed()
    }

    /// Answers a query; the answer is linearizable.
    pub async fn query(&self, cred: &fs::Cred, op: fs::query::Op) -> Result<fs::answer::Result> {
        self.engine.query(&cred.convert(), op.convert()).await.try_convert()
    }

    /// Applies a mutation exactly once, waiting through leader changes.
    pub async fn mutate(&self, cred: &fs::Cred, op: fs::mutation::Op) -> Result<fs::outcome::Result> {
        self.engine.mutate(&cred.convert(), op.convert()).await.try_convert()
    }

    /// Returns the state of a chunk's replica from its datanode.
    pub async fn replica_stat(
        &self,
        replica: &fs::ReplicaInfo,
        chunk: u64,
    ) -> Result<data::StatReplicaReply> {
        self.engine.replica_stat(&replica.convert(), chunk).await.convert()
    }

    /// Returns the leader, as reported by the namenode with the newest term.
    pub async fn who_leads(&self) -> Result<control::GetLeaderReply> {
        self.engine.who_leads().await.convert()
    }

    /// Changes the membership of the namenode group.
    pub async fn change_membership(
        &self,
        ask: control::MembershipRequest,
    ) -> Result<control::MembershipReply> {
        self.engine.change_membership(ask.convert()).await.convert()
    }

    /// Has the session of a client ended. Returns what that still waits for; `None`: there is no such session any more.
    pub async fn end_session(&self, ask: control::EndSessionRequest) -> Result<Option<fs::SessionWait>> {
        self.engine.end_session(ask.convert()).await.convert()
    }

    /// Removes a dead datanode from the records, in as many steps as its replicas take. `progress` gets the number of each.
    pub async fn forget_datanode(
        &self,
        ask: control::ForgetDatanodeRequest,
        progress: impl FnMut(u64),
    ) -> Result<()> {
        self.engine.forget_datanode(ask.convert(), progress).await.convert()
    }

    /// Has datanodes read and verify their replicas soon.
    pub async fn scrub(&self, ask: control::ScrubRequest) -> Result<control::ScrubReply> {
        self.engine.scrub(ask.convert()).await.convert()
    }

    /// Has replicas moved from full datanodes to empty ones for the next seconds, and returns the progress.
    pub async fn balance(&self, ask: control::BalanceRequest) -> Result<control::BalanceReply> {
        self.engine.balance(ask.convert()).await.convert()
    }

    /// Writes all metadata of the leader to `out`, and returns the number of bytes. The output is complete
    /// only if this succeeds.
    pub async fn snapshot_metadata(&self, out: &mut impl Write) -> Result<u64> {
        self.engine.snapshot_metadata(out).await.convert()
    }

    /// As [`Cluster::snapshot_metadata`], on behalf of the user `uid`, who has to be an administrator.
    pub async fn back_up_metadata(&self, uid: Option<u32>, out: &mut impl Write) -> Result<u64> {
        self.engine.back_up_metadata(uid, out).await.convert()
    }

    /// Takes a datanode out of service, or back in.
    pub async fn set_datanode(&self, ask: control::SetDatanodeRequest) -> Result<()> {
        self.engine.set_datanode(ask.convert()).await.convert()
    }

    /// Takes several datanodes out of service, or back in: all of them, or none. Returns those that were changed; none if
    /// the leader is of an earlier version, which has changed `node` alone.
    pub async fn set_datanodes(&self, ask: control::SetDatanodeRequest) -> Result<Vec<u32>> {
        self.engine.set_datanodes(ask.convert()).await.convert()
    }

    /// Compares two states of the directory with this inode number. Either may be the older one.
    ///
    /// Two snapshots cost by their differences, plus one pass of the leader over the names of each directory on the way to
    /// one. The present is listed whole, since only a listing makes mounts send the changes that they delay; so are
    /// snapshots of a directory above, which must have had this one, and all if some namenodes are older than version 0.2.0.
    /// `user` has to be allowed to list all that is listed.
    pub fn compare(&self, user: &User, directory: u64, before: TreeState, after: TreeState) -> Comparison {
        self.engine.compare(&user.convert(), directory, before.convert(), after.convert()).convert()
    }

    /// Returns a page of a file's extents from `offset` on, with their chunks as far as these exist.
    pub async fn check_file(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        offset: u64,
    ) -> Result<fs::FsckFileReply> {
        self.engine.check_file(&cred.convert(), at.convert(), offset).await.convert()
    }

    /// Returns a page of chunks from id `from` on, compared with the extents that name them. For root only.
    pub async fn check_chunks(&self, cred: &fs::Cred, from: u64) -> Result<fs::FsckChunksReply> {
        self.engine.check_chunks(&cred.convert(), from).await.convert()
    }

    /// Returns a page of the replicas recorded for a datanode, from chunk `from` on; `limit` 0: the server's.
    /// Root only.
    pub async fn check_node(
        &self,
        cred: &fs::Cred,
        node: u32,
        from: u64,
        limit: u32,
    ) -> Result<fs::FsckNodeReply> {
        self.engine.check_node(&cred.convert(), node, from, limit).await.convert()
    }

    /// Returns a page of the datanode's replicas, from chunk `first` on; `limit` 0 is the datanode's.
    pub async fn list_replicas(
        &self,
        address: &str,
        first: u64,
        limit: u32,
    ) -> Result<data::ListReplicasReply> {
        self.engine.list_replicas(address, first, limit).await.convert()
    }

    /// Acquires, changes or releases a lock, without waiting for its holder.
    ///
    /// With `only_in`, only under that session: a lock that another session never held need not be released.
    /// After an error, the request may have been granted all the same; repeating it is harmless.
    pub async fn set_lock(&self, ask: fs::SetLock, only_in: Option<u64>) -> Result<Locked> {
        self.engine.set_lock(ask.convert(), only_in).await.convert()
    }

    /// Returns the lock that would conflict with such a lock of this client, if there is one.
    pub async fn lock_conflict(&self, ask: fs::SetLock) -> Result<Option<fs::LockConflict>> {
        self.engine.lock_conflict(ask.convert()).await.convert()
    }

    /// Returns the session's id, while there is one.
    pub fn session_id(&self) -> Option<u64> {
        self.engine.session_id()
    }

    /// Runs an operation under the caller's own number, at most once: when it has succeeded before with this number, also
    /// through another client, it gets the same outcome. `call` 0 is no number. The outcome is known for ten minutes;
    /// below feature level 10, for some seconds.
    pub async fn once<T>(&self, call: u64, operation: impl Future<Output = T>) -> T {
        self.engine.once(call, operation).await
    }

    /// Returns whether an operation with this number has succeeded lately. Older namenodes do not know it.
    pub async fn is_done(&self, call: u64) -> Result<bool> {
        self.engine.is_done(call).await.convert()
    }

    /// Returns whether all namenodes know what is in this file.
    pub async fn supports_transactions(&self) -> bool {
        self.engine.supports_transactions().await
    }

    /// Applies mutations in order if every expectation holds: all of them, or none. Returns their outcomes. A file that is
    /// written through this client has to be flushed before.
    pub async fn transact(
        &self,
        cred: &fs::Cred,
        expected: Vec<fs::ExpectedInode>,
        ops: Vec<fs::mutation::Op>,
    ) -> Result<Vec<fs::outcome::Result>> {
        self.engine.transact(&cred.convert(), expected.convert(), ops.convert()).await.try_convert()
    }

    /// Stores the content of a small file (at most 8 MiB), and returns the mutation that creates the file with it, for a
    /// transaction.
    pub async fn store_small(
        &self,
        ask: fs::CreateFile,
        content: Bytes,
        mtime_ns: Option<i64>,
    ) -> Result<fs::mutation::Op> {
        self.engine
            .store_small(ask.convert(), content, mtime_ns)
            .await
            .map_err(Convert::convert)
            .and_then(freeze_exactly)
    }

    /// Returns the policy that a file gets if it is created at this place, also if its directories are created first. A
    /// change by another client may take a second to show.
    pub async fn policy_of_new_file(&self, at: fs::NodeRef) -> Result<Protection> {
        self.engine.policy_of_new_file(at.convert()).await.convert()
    }

    /// As [`Cluster::access`], with the value of an extended attribute, if the user may read it.
    pub async fn access_with_xattr(
        &self,
        cred: &fs::Cred,
        access: fs::Access,
        name: Bytes,
    ) -> Result<(fs::Attr, Option<Bytes>)> {
        self.engine.access_with_xattr(&cred.convert(), access.convert(), name).await.convert()
    }

    /// As [`Cluster::list`], with the value of an extended attribute of each entry; empty if it has none.
    pub async fn list_with_xattr(
        &self,
        cred: &fs::Cred,
        list: fs::ListDirectory,
        name: Bytes,
    ) -> Result<fs::ListingWithXattr> {
        self.engine.list_with_xattr(&cred.convert(), list.convert(), name).await.convert()
    }
}

/// Result of a lock request.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Locked {
    /// The request was granted. A lock is released when this session ends.
    Done {
        /// The session the lock belongs to.
        session: u64,
        /// The file's attributes at that time.
        attr: fs::Attr,
    },
    /// Another lock conflicts with the request.
    Refused(fs::LockConflict),
}

impl Convert<Locked> for cairn_engine::Locked {
    fn convert(self) -> Locked {
        match self {
            Self::Done { session, attr, .. } => Locked::Done { session, attr: attr.convert() },
            Self::Refused(conflict) => Locked::Refused(conflict.convert()),
        }
    }
}

/// A comparison in progress; see [`Cluster::compare`].
pub struct Comparison {
    engine: cairn_engine::Comparison,
}

wrap!(cairn_engine::Comparison => Comparison);

impl Comparison {
    /// Returns the next differences, in no particular order, or `None` after the last one. After an error or a cancelled
    /// call, the comparison has to be started again.
    pub async fn next_page(&mut self) -> Result<Option<Vec<Difference>>> {
        self.engine.next_page().await.convert()
    }
}

/// The answer of a namenode to a probe.
#[derive(Debug, Clone)]
pub struct Probe {
    /// The leader that the namenode knows, and its cluster.
    pub reply: control::GetLeaderReply,
    /// Time from the request to the answer.
    pub round_trip: Duration,
    /// Nanoseconds by which its clock is ahead of this machine's; `None` if it does not report the time.
    pub ahead_ns: Option<i64>,
}

convert_fields!(cairn_engine::Probe => Probe { reply, round_trip, ahead_ns });

impl Probe {
    /// Probes the namenode at `address` from this machine, at most for `timeout`.
    pub async fn of(address: &str, machine: &Env, timeout: Duration) -> Result<Probe> {
        cairn_engine::Probe::of(address, machine, timeout).await.convert()
    }
}
