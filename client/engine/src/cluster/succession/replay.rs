//! Stores what a crashed process has acknowledged, in that process's own session.
//!
//! The session still has its delegations, locks, reserved inode numbers and reservations, so other clients wait as they would for a
//! slow client, and the namenodes need to know nothing of a replay. The replay logs its mutations like any others, so the next
//! successor continues one that is cut short.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::fs::{self, mutation::Op};
use cairn_proto::limits::MAX_DELEGATED_OPS;
use cairn_proto::sort::SharedSort;
use cairn_proto::{Error, ErrorCode, Result};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt};
use prost::Message;
use tokio::sync::watch;

use super::Succession;
use crate::connection::session::{MutationSeq, Session};
use crate::data_path::write::{ChunkRange, LaneKey};
use crate::delegation::{Ops, QueuedCommit};
use crate::open_files::file::extents_in;
use crate::types::messages::push_merged;
use crate::write_back::plan::{Content, Plan};
use crate::write_back::records::{Part, Settled};
use crate::write_back::request::storing;
use crate::write_back::{Backlog, Cause, Item, Loss, ReplayLog, UNKNOWN_FILES};
use crate::{Cluster, Config};

/// Number of bytes, of any files, that are appended and synced together, and the number of such bundles in flight.
const BUNDLE_BYTES: usize = 4 << 20;
const BUNDLES_AT_ONCE: usize = 4;
/// Maximum number of extents in one commit.
const COMMIT_EXTENTS: usize = 4096;
/// Encoded size of delegated operations at which a message is full.
const SERIES_BYTES: usize = 1 << 20;
/// Maximum number of commits or queries in flight.
const CALLS_AT_ONCE: usize = 256;
/// Interval between two warnings that the disks are full.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// A number above those of all delegated operations.
const LAST_OPERATION: u64 = 1 << 62;

/// The result of a replay. Unless it is complete, the log must not be used any more.
#[derive(Clone, Debug, PartialEq)]
pub enum Replay {
    /// All changes are stored, or rejected as they would have been without the crash. Repeated requests get their results.
    Complete,
    /// No acknowledged change is lost, but it is unknown whether unanswered requests were executed.
    InDoubt,
    /// Acknowledged changes may be lost. The inodes that the log names have a [`Loss`].
    Failed(Error),
}

impl Succession {
    /// Stores the changes in the log of a process that has ended. To be called before [`Succession::take_over`], and again
    /// after an error.
    pub async fn replay(&self, log: &Arc<ReplayLog>) -> Result<Replay> {
        // First, so that its lease is renewed while a long log is verified.
        let replayer = match log.session() {
            Some(session) => Some(self.adopt(session, log).await?),
            None => None,
        };
        let Backlog { records, is_complete } = log.backlog();
        let plan = Plan::of(records);
        let replayed = match replayer {
            _ if !is_complete => Err(ErrorCode::Io.because("the replay log is incomplete or damaged")),
            _ if !plan.has_changes() && !plan.has_doubts => Ok(()),
            Some(mut replayer) if plan.sessions.iter().eq([&replayer.session.id()]) => {
                replayer.run(plan).await
            }
            _ => Err(ErrorCode::SessionExpired.because("before the crash")),
        };
        match replayed {
            Ok(()) => {
                log.end_replay();
                Ok(Replay::Complete)
            }
            Err(error) if !error.code.is_final() => Err(error),
            Err(error) => match Plan::of(log.backlog().records) {
                left if is_complete && !left.has_changes() => Ok(Replay::InDoubt),
                left => {
                    let error = ErrorCode::Io.because(format!(
                        "changes may be lost with an earlier process of the mount: {error}"
                    ));
                    if !left.operations.is_empty() {
                        self.cluster.inherit_loss(error.clone());
                    }
                    let writers = left.files.values().map(|content| content.last.user);
                    let users = left.operations.iter().map(|(_, operation)| operation.user).chain(writers);
                    users.flatten().for_each(|user| self.cluster.block_user(user));

                    let loss = Loss::new(Cause::Crash, error.clone());
                    let items =
                        left.operations.iter().flat_map(|(_, operation)| Item::of(&operation.op)).flatten();
                    self.cluster.losses().record_items(items, &loss);
                    let subjects = left.operations.into_iter().flat_map(|(_, operation)| operation.subjects);
                    for inode in
                        left.files.into_keys().chain(subjects).chain((!is_complete).then_some(UNKNOWN_FILES))
                    {
                        self.cluster.add_loss(inode, loss.clone());
                    }
                    Ok(Replay::Failed(error))
                }
            },
        }
    }

    async fn adopt<'a>(&'a self, session: u64, log: &'a Arc<ReplayLog>) -> Result<Replayer<'a>> {
        let config = Config { delegate: false, leases: false, ..self.cluster.client.config.clone() };
        let stand_in = Cluster::connect(config).await?;
        let channel = &stand_in.client.channel;
        let (session, in_doubt) =
            Session::resume(session, log.unused_seqs(), log.in_doubt(session).into_iter());
        let (expire, expired) = watch::channel(());
        stand_in.on_session_lost(move |_| expire.send_replace(()));
        stand_in.client.reservations.ignore_recalls();
        channel.report_open(&self.open);
        channel.adopt(&session, log);
        Ok(Replayer {
            successor: &self.cluster,
            stand_in,
            session,
            in_doubt,
            expired,
            log,
            in_overwrite: &self.in_overwrite,
        })
    }

    /// Extends the losses of a replay to the directories further up, whose trees are incomplete, too. To be called after
    /// [`Succession::take_over`], which ends their delegations.
    pub async fn extend_losses(&self) -> Result<()> {
        let cluster = &self.cluster;
        let extend = |mut inode| async move {
            let Some(loss) = cluster.loss_of(inode).filter(|loss| loss.cause == Cause::Crash) else {
                return Ok(());
            };
            loop {
                inode = match parent_of(cluster, inode).await {
                    Ok(parent) if parent != 0 && cluster.loss_of(parent).is_none() => parent,
                    Err(error) if !error.code.is_final() => return Err(error),
                    _ => return Ok(()),
                };
                cluster.add_loss(inode, Loss::new(loss.cause, loss.error.clone()));
            }
        };
        futures::stream::iter(cluster.inodes_with_losses())
            .map(extend)
            .buffer_unordered(CALLS_AT_ONCE)
            .try_collect()
            .await
    }
}

/// Returns the directory above a directory, or the one that counts a file.
async fn parent_of(cluster: &Cluster, inode: u64) -> Result<u64> {
    let above = fs::NodeRef { inode, path: "..".into() };
    match cluster.stat(&fs::Cred::root(), above.clone(), false).await {
        Err(error) if error.code == ErrorCode::NotDirectory => {
            Ok(cluster.usage(&fs::Cred::root(), above).await?.tree.unwrap_or_default().inode)
        }
        found => Ok(found?.inode),
    }
}

/// Mutations in the predecessor's session.
struct Replayer<'a> {
    successor: &'a Cluster,
    /// A client of its own, since chunks and lanes belong to one session.
    stand_in: Cluster,
    session: Arc<Session>,
    in_doubt: Vec<MutationSeq>,
    expired: watch::Receiver<()>,
    log: &'a ReplayLog,
    in_overwrite: &'a BTreeSet<u64>,
}

impl Drop for Replayer<'_> {
    fn drop(&mut self) {
        self.session.expire();
        self.stand_in.client.close();
    }
}

/// Spans of files with the same policy: each an inode, an offset in the file, and a place in the log.
#[derive(Default)]
struct Bundle {
    key: LaneKey,
    bytes: usize,
    spans: Vec<(u64, u64, Range<usize>)>,
}

fn bundles(files: &BTreeMap<u64, Content>) -> Vec<Bundle> {
    let (mut full, mut open) = (Vec::new(), BTreeMap::new());
    for (&inode, content) in files {
        let key = LaneKey { protection: content.last.protection, tiering: content.last.tiering };
        for (&offset, data) in &content.spans {
            let bundle = open.entry(key).or_insert_with(|| Bundle { key, ..Bundle::default() });
            bundle.bytes += data.len();
            bundle.spans.push((inode, offset, data.clone()));
            if bundle.bytes >= BUNDLE_BYTES {
                full.extend(open.remove(&key));
            }
        }
    }
    full.into_iter().chain(open.into_values()).collect()
}

/// Returns the commits that give a file its content, of which only the first truncates it.
fn commits(content: &Content, extents: &[fs::Extent], continues_rewrite: bool) -> Vec<QueuedCommit> {
    let last = extents.len().div_ceil(COMMIT_EXTENTS).checked_sub(1);
    let commit = |(index, extents): (usize, &[fs::Extent])| {
        let (target, mtime_ns) =
            (Some(fs::file_commit::Target::Inode(content.last.inode)), content.last.mtime_ns);
        let file = fs::FileCommit {
            target,
            extents: extents.to_vec(),
            mtime_ns: Some(mtime_ns),
            is_admitted: true,
            continues_rewrite,
            ends_rewrite: !continues_rewrite && Some(index) == last,
            ..Default::default()
        };
        let settles = Settled::by(&file, content.stamp);
        QueuedCommit {
            file,
            time_ns: content.last.time_ns,
            truncates: content.truncates && index == 0,
            settles,
            guard: None,
            change: None,
        }
    };
    extents
        .chunks(COMMIT_EXTENTS)
        .chain(extents.is_empty().then_some(extents))
        .enumerate()
        .map(commit)
        .collect()
}

impl Replayer<'_> {
    async fn run(&mut self, mut plan: Plan) -> Result<()> {
        if plan.has_doubts {
            try_join_all(self.in_doubt.drain(..).map(|seq| self.stand_in.client.channel.resolve(seq)))
                .await?;
            plan = Plan::of(self.log.backlog().records);
        }
        let (operations, files, mut expired) =
            (plan.operations.len(), plan.files.len(), self.expired.clone());
        tokio::select! {
            biased;
            stored = self.store(plan) => stored?,
            never = self.warn_while_full() => match never {},
            // The lanes would wait for another session.
            _ = expired.changed() => return Err(ErrorCode::SessionExpired.because("before the replay")),
        }
        tracing::info!(operations, files, "changes of the crashed process replayed");
        Ok(())
    }

    async fn store(&self, Plan { operations, files, .. }: Plan) -> Result<()> {
        let appends: Vec<_> = bundles(&files).into_iter().map(|bundle| self.append(bundle)).collect();
        // The places hold their chunks until the commits are applied.
        let placed: Vec<_> = futures::stream::iter(appends).buffered(BUNDLES_AT_ONCE).try_collect().await?;
        let mut extents: BTreeMap<u64, Vec<fs::Extent>> = BTreeMap::new();
        for (bundle, places) in &placed {
            let mut at = 0;
            for (inode, offset, data) in &bundle.spans {
                for (extent, _) in extents_in(places, at, *offset, data.len() as u64) {
                    push_merged(extents.entry(*inode).or_default(), extent, usize::MAX);
                }
                at += data.len() as u64;
            }
        }
        let mut steps: Vec<_> = operations
            .into_iter()
            .map(|(stamp, operation)| (stamp, vec![operation.op], Some(Part::of_operation(stamp))))
            .collect();
        let mut shared = Vec::new();
        for (inode, content) in &files {
            for commit in commits(
                content,
                &extents.remove(inode).unwrap_or_default(),
                self.in_overwrite.contains(inode),
            ) {
                if content.truncates || content.last.is_delegated {
                    let Ops { ops, part, .. } = commit.into_ops();
                    steps.push((content.stamp, ops, part));
                } else {
                    let parts = Vec::from_iter(commit.settles.map(Part::of_writes));
                    shared.push(self.send(Op::Commit(fs::CommitExtents { files: vec![commit.file] }), parts));
                }
            }
        }
        steps.shared_sort_by_key(|(stamp, ..)| *stamp);
        self.send_in_order(steps).await?;
        futures::stream::iter(shared).buffer_unordered(CALLS_AT_ONCE).try_collect().await
    }

    async fn warn_while_full(&self) -> ! {
        loop {
            tokio::time::sleep(WARNING_INTERVAL).await;
            if let Some(error) = self.stand_in.client.lanes.full() {
                tracing::warn!(%error, "mount not resumed: its writes are waiting for space; free some with `cairn rm`, or add disks");
            }
        }
    }

    fn lose(&self, inode: u64, error: Error) {
        tracing::warn!(inode, %error, "write-back failed: written bytes are lost");
        self.successor.add_loss(inode, Loss::new(Cause::Crash, error.clone()));
        self.successor.inherit_loss_of_closed_file(error);
    }

    /// Puts a bundle on the datanodes' disks. Waits while they are full.
    async fn append(&self, bundle: Bundle) -> Result<(Bundle, Vec<ChunkRange>)> {
        let (mut bytes, mut at) = (vec![0; bundle.bytes], 0);
        for (.., data) in &bundle.spans {
            self.log.read(data.start, &mut bytes[at..at + data.len()]);
            at += data.len();
        }
        let places = self.stand_in.client.place_durably(bundle.key, bytes.into()).await?;
        Ok((bundle, places))
    }

    async fn send_in_order(&self, steps: Vec<(u64, Vec<fs::DelegatedOp>, Option<Part>)>) -> Result<()> {
        let mut steps = steps.into_iter().peekable();
        while steps.peek().is_some() {
            let (mut ops, mut parts, mut bytes) = (Vec::new(), Vec::new(), 0);
            while let Some((_, next, part)) = steps
                .next_if(|(_, next, _)| ops.len() + next.len() <= MAX_DELEGATED_OPS && bytes < SERIES_BYTES)
            {
                bytes += next.iter().map(Message::encoded_len).sum::<usize>();
                ops.extend(next);
                parts.extend(part.map(|part| Part { index: ops.len() as u32 - 1, ..part }));
            }
            // The end of the session must apply the datanodes' commit records if this replay never ends, and otherwise must
            // not: they would undo later writes.
            let last = if steps.peek().is_none() { LAST_OPERATION } else { 0 };
            self.send(Op::ApplyDelegatedOps(fs::ApplyDelegatedOps { ops, last }), parts).await?;
        }
        Ok(())
    }

    /// Sends a mutation that stores `parts`. A file whose commit is rejected loses its writes, as it would have without a crash.
    async fn send(&self, op: Op, parts: Vec<Part>) -> Result<()> {
        let channel = &self.stand_in.client.channel;
        let outcome =
            storing(parts.clone(), channel.mutate_lasting(&self.session, &fs::Cred::root(), op)).await?;
        for part in parts {
            let result = part
                .result(&outcome)
                .ok_or_else(|| ErrorCode::Malformed.because("the outcome of a replay"))?;
            match (result, part.writes) {
                (Ok(_), _) => {}
                // The file is deleted.
                (Err(error), Some(_)) if error.code == ErrorCode::Stale => {}
                (Err(error), Some(Settled { inode, .. })) if error.code.is_final() => self.lose(inode, error),
                (Err(error), _) => return Err(error),
            }
        }
        Ok(())
    }
}
