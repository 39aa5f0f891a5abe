//! Mirrors: a directory of one cluster that is kept at the latest snapshot of a directory of another.
//!
//! A [`round`] compares two snapshots of the source, plans steps from the differences (`plan.rs`, `ranges.rs`), carries them
//! out in a tree that only its session sees (`steps.rs`, `content.rs`), and has the target's namenodes show the result at
//! once. Those namenodes keep all state, so any machine can go on after any failure. [`promote`] ends a mirror.
//!
//! The target's [`Cluster`] should serve nothing else: it keeps to one session from then on, which the next claim of the
//! mirror ends. After an error or a cancelled call, close it and connect again: writes of the old session may still
//! be on their way, and only the claim of a new one shuts them out.

mod content;
mod inode_copy;
mod losses;
mod mixed;
mod plan;
mod ranges;
mod steps;
mod target;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::{Error, ErrorCode, ROOT_INODE, Result, fs, path, snapshot};
use futures::future::BoxFuture;

use self::content::{Meter, Transport};
pub use self::inode_copy::InodeCopy;
use self::plan::Plan;
use self::steps::Copier;
use self::target::Target;
use crate::Cluster;
use crate::tools::compare::TreeState;
use crate::types::messages::by_number;
use crate::types::metadata::User;

/// Beginning of the names of the snapshots that mirrors take.
const SNAPSHOT_PREFIX: &str = "mirror-";

/// The source or the target of a mirror.
#[derive(Clone)]
pub struct End {
    /// Its cluster.
    pub cluster: Cluster,
    /// Who acts there: root, who alone sees and sets all attributes.
    pub user: User,
    /// The directory, from the root.
    pub path: Vec<u8>,
}

/// Settings of a round.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Takes no snapshot of the source, and copies the latest one that exists.
    pub existing: bool,
    /// If the source has lost the snapshot of the last round, copies everything again instead of failing.
    pub anew: bool,
    /// Takes the mirror from a session that has not ended.
    pub take_over: bool,
    /// Limit of the rate of file content; 0: none.
    pub bytes_per_second: u64,
    /// Time for which a state stays readable for those who have opened it, after the next one is shown.
    pub keep: Duration,
}

/// What a round has done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Round {
    /// The name of the source's snapshot that the mirror shows.
    pub snapshot: Vec<u8>,
    /// Number of files and directories that were created, changed or removed.
    pub inodes: u64,
    /// Bytes of content that have travelled.
    pub bytes: u64,
    /// The paths of the files that the snapshot has in the middle of an overwrite, as a crash would have left them.
    pub mixed: Vec<Vec<u8>>,
}

/// The state in which a mirror was promoted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promoted {
    /// It equals the source as it was at this time, in nanoseconds since 1970.
    AsOf(i64),
    /// No round was ever finished, so it is empty. Its snapshots have what had arrived.
    Empty,
}

/// Brings the mirror to the latest snapshot of the source, after it has finished a round that was interrupted. A target that
/// is empty or missing becomes a mirror. Bytes that the target has lost are copied again.
///
/// Another attempt is of no use after an error for which [`is_refusal`] holds.
pub fn round<'a>(source: &'a End, target: &'a End, options: &'a Options) -> BoxFuture<'a, Result<Round>> {
    Box::pin(async move {
        let identity = identify(source).await.map_err(|error| source.blame("source", error))?;
        let directory = identity.directory;
        let claimed = async {
            prepare(&identity, target).await?;
            Target::claim(target, Some(identity), options.take_over).await
        };
        let target = claimed.await.map_err(|error| target.blame("target", error))?;
        let transport = Transport::Copy(Meter::new(options.bytes_per_second));
        let mut rounds =
            Rounds { source, directory, target, options, transport, inodes: 0, mixed: Vec::new() };
        rounds.run().await?;
        let bytes = if let Transport::Copy(meter) = &rounds.transport { meter.bytes() } else { 0 };
        Ok(Round {
            snapshot: rounds.target.copy_of().name.to_vec(),
            inodes: rounds.inodes,
            bytes,
            mixed: rounds.mixed,
        })
    })
}

/// Makes a mirror an ordinary directory, in the state that it shows. Needs neither the source nor free space, and shuts out
/// a round that is running.
pub fn promote(target: &End) -> BoxFuture<'_, Result<Promoted>> {
    Box::pin(async move {
        let promoted = async {
            let mut target = Target::claim(target, None, true).await?;
            let copy_of = target.copy_of();
            target.undo().await?;
            if copy_of.seq != 0 {
                target.remove_snapshots(Duration::MAX).await?;
            }
            target.change(Step::Promote(fs::Empty {})).await?;
            Ok(if copy_of.seq == 0 { Promoted::Empty } else { Promoted::AsOf(copy_of.time_ns) })
        };
        promoted.await.map_err(|error| target.blame("target", error))
    })
}

/// Whether an error of [`round`] stays until somebody changes the arguments or the directories.
pub fn is_refusal(error: &Error) -> bool {
    use ErrorCode::{
        Invalid, NotDirectory, NotEmpty, NotPermitted, NotSupported, PermissionDenied, UnsupportedVersion,
    };
    matches!(
        error.code,
        Invalid
            | NotDirectory
            | NotEmpty
            | NotPermitted
            | NotSupported
            | PermissionDenied
            | UnsupportedVersion
    )
}

impl End {
    fn node(&self) -> fs::NodeRef {
        fs::NodeRef { inode: ROOT_INODE, path: self.path.clone().into() }
    }

    fn blame(&self, role: &str, error: Error) -> Error {
        let path = path::shown(&self.path);
        let error = if error.detail == path { error.code.into() } else { error };
        context(format_args!("the {role} {path}"), error)
    }

    /// Plans the way from one snapshot of a directory to another; 0: nothing.
    async fn plan(&self, directory: u64, from: u64, to: u64) -> Result<Plan> {
        let state = |seq| if seq == 0 { TreeState::Nothing } else { TreeState::Snapshot(seq) };
        let mut comparison = self.cluster.compare(&self.user, directory, state(from), state(to));
        let mut differences = Vec::new();
        while let Some(page) = comparison.next_page().await? {
            differences.extend(page);
        }
        Ok(Plan::new(directory, differences))
    }
}

/// Says where an error has occurred.
fn context(place: impl fmt::Display, error: Error) -> Error {
    match error.detail.is_empty() {
        true => error.with_detail(place.to_string()),
        false => Error { detail: format!("{place}: {}", error.detail), ..error },
    }
}

fn is_locked(snapshot: &fs::SnapshotInfo) -> bool {
    snapshot.locked_until_ns != 0
}

/// Turns errors with these codes into `None`.
fn tolerate<T>(result: Result<T>, codes: &[ErrorCode]) -> Result<Option<T>> {
    match result {
        Err(error) if codes.contains(&error.code) => Ok(None),
        result => result.map(Some),
    }
}

/// Returns what tells the source from all other directories, with its path free of symbolic links.
async fn identify(source: &End) -> Result<fs::MirrorSource> {
    let (cluster, cred) = (&source.cluster, source.user.cred());
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted.because("only root reads all attributes"));
    }
    // A source that this version does not serve is refused here, before the target changes.
    cluster.open_session().await?;
    let directory = cluster.stat(&cred, source.node(), true).await?.inode;
    let mirrors = cluster.status().await?.mirrors;
    if snapshot::is_inside(directory) || mirrors.iter().any(|mirror| mirror.directory == directory) {
        return Err(ErrorCode::Invalid
            .because("it is in a snapshot or a mirror; name the live directory, or promote the mirror"));
    }
    let path = cluster.usage(&cred, by_number(directory)).await?.tree.unwrap_or_default().path;
    Ok(fs::MirrorSource { cluster_id: cluster.cluster_id(), directory, path })
}

/// Refuses a target that overlaps with the source, and creates one that is missing.
async fn prepare(source: &fs::MirrorSource, target: &End) -> Result<()> {
    let (cluster, cred) = (&target.cluster, target.user.cred());
    let found = tolerate(cluster.stat(&cred, target.node(), true).await, &[ErrorCode::NotFound])?;
    if found.is_some_and(|attr| snapshot::is_inside(attr.inode)) {
        return Err(ErrorCode::Invalid.because("it is in a snapshot or in another mirror"));
    }
    if cluster.cluster_id() == source.cluster_id {
        let mut names = path::components(&target.path)?;
        if found.is_none() {
            names.pop();
        }
        let nearest = fs::NodeRef { inode: ROOT_INODE, path: names.join(&b'/').into() };
        let nearest = cluster.usage(&cred, nearest).await?.tree.unwrap_or_default().path;
        let (own, other) = (path::components(&nearest)?, path::components(&source.path)?);
        if own.starts_with(&other) || (found.is_some() && other.starts_with(&own)) {
            return Err(ErrorCode::Invalid.because("it is the source, or one of them is inside of the other"));
        }
    }
    if found.is_none() {
        let ask = fs::Mkdir {
            at: Some(target.node()),
            mode: 0o700,
            uid: cred.uid,
            gid: cred.gid,
            ..Default::default()
        };
        tolerate(cluster.mkdir(&cred, ask).await, &[ErrorCode::Exists])?;
    }
    Ok(())
}

/// The rounds of one call: an interrupted one, and a new one.
struct Rounds<'a> {
    source: &'a End,
    directory: u64,
    target: Target<'a>,
    options: &'a Options,
    transport: Transport,
    inodes: u64,
    mixed: Vec<Vec<u8>>,
}

impl Rounds<'_> {
    async fn run(&mut self) -> Result<()> {
        // First, because the round may need their space.
        self.target.remove_snapshots(self.options.keep).await?;
        let snapshots = self.snapshots().await?;
        let exists = |wanted: &fs::MirroredSnapshot| {
            snapshots.iter().any(|found| (found.seq, found.time_ns) == (wanted.seq, wanted.time_ns))
        };
        if let Some(fs::MirrorRound { from, to: Some(to) }) = self.target.round()
            && exists(&to)
            && (from == 0 || exists(&self.target.copy_of()))
        {
            let plan = self.plan(from, to.seq).await?;
            if !self.is_hopeless(&plan, from, to.seq).await? {
                self.copy(from, to, &plan).await?;
            }
        }
        let base = self.target.copy_of();
        let from = if exists(&base) { base.seq } else { 0 };
        if from != base.seq && !self.options.anew {
            let name = path::shown(&base.name);
            let detail =
                format!("its snapshot {name} of the last round is gone; --anew copies everything again");
            return Err(self.source.blame("source", ErrorCode::Invalid.because(detail)));
        }
        let to = self.latest(&snapshots).await.map_err(|error| self.source.blame("source", error))?;
        let prepared = async {
            // The latest snapshot may be older than the mirror, after a round without `existing`.
            let plan = if to.seq > from { Some(self.plan(from, to.seq).await?) } else { None };
            if from == 0 {
                self.target.clear().await?
            } else {
                self.target.undo().await?
            };
            Ok::<_, Error>(plan)
        };
        match prepared.await {
            // An interrupted round has just named them.
            Ok(None) if !self.mixed.is_empty() => {}
            Ok(None) => self.mixed = self.still_mixed(from).await?.into_values().collect(),
            Ok(Some(plan)) if plan.inodes.is_empty() => self.publish(to, &plan).await?,
            Ok(Some(plan)) => {
                self.target.change(Step::Begin(fs::MirrorRound { from, to: Some(to.clone()) })).await?;
                self.copy(from, to, &plan).await?;
            }
            Err(error) => {
                // Or each attempt would leave one. What this cannot remove, the next complete round does.
                let _ = self.remove_own_snapshots(|seq| seq == to.seq).await;
                return Err(error);
            }
        }
        // Not newer ones: they are those of a process that has taken the mirror over.
        let shown = self.target.copy_of().seq;
        self.remove_own_snapshots(|seq| seq < shown).await?;
        self.mend().await?;
        self.target.remove_snapshots(self.options.keep).await
    }

    async fn plan(&self, from: u64, to: u64) -> Result<Plan> {
        self.source.plan(self.directory, from, to).await.map_err(|error| self.source.blame("source", error))
    }

    /// Carries out a round that has begun, and shows its result.
    async fn copy(&mut self, from: u64, to: fs::MirroredSnapshot, plan: &Plan) -> Result<()> {
        self.copier(from, &to).run(plan).await?;
        self.inodes += plan.inodes.len() as u64;
        self.publish(to, plan).await
    }

    fn copier(&self, from: u64, to: &fs::MirroredSnapshot) -> Copier<'_> {
        Copier {
            source: self.source,
            target: self.target.end,
            from,
            to: to.seq,
            tops: (self.directory, self.target.mirror.directory),
            base: self.target.mirror.shown,
            // No name in a snapshot can depend on the time of that snapshot.
            parking: format!(".round-{}-{}", to.seq, to.time_ns),
            transport: &self.transport,
        }
    }

    async fn snapshots(&self) -> Result<Vec<fs::SnapshotInfo>> {
        let found =
            self.source.cluster.snapshots(&self.source.user.cred(), Some(by_number(self.directory))).await;
        found.map_err(|error| self.source.blame("source", error))
    }

    /// Returns the beginning of the names of the source's snapshots that are this mirror's.
    fn own_prefix(&self) -> String {
        let cluster: String = self.target.end.cluster.cluster_id().chars().take(8).collect();
        format!("{SNAPSHOT_PREFIX}{cluster}-{}-", self.target.mirror.id)
    }

    /// Returns the snapshot to copy.
    async fn latest(&self, snapshots: &[fs::SnapshotInfo]) -> Result<fs::MirroredSnapshot> {
        let End { cluster, user, .. } = self.source;
        let latest = if self.options.existing {
            // Those of mirrors go with their next round.
            let latest = snapshots.iter().rfind(|found| !found.name.starts_with(SNAPSHOT_PREFIX.as_bytes()));
            latest
                .cloned()
                .ok_or_else(|| ErrorCode::NotFound.because("it has no snapshot; take one first"))?
        } else {
            let name = format!("{}{}", self.own_prefix(), cluster.client().now_ns());
            cluster.create_snapshot(&user.cred(), by_number(self.directory), name.into()).await?
        };
        Ok(fs::MirroredSnapshot {
            seq: latest.seq,
            time_ns: latest.time_ns,
            name: latest.name,
            mixed: Vec::new(),
        })
    }

    /// Passes over locked snapshots: the first round after the end of a lock removes them.
    async fn remove_own_snapshots(&self, is_unused: impl Fn(u64) -> bool) -> Result<()> {
        let (End { cluster, user, .. }, prefix) = (self.source, self.own_prefix());
        for found in self.snapshots().await? {
            if !found.name.starts_with(prefix.as_bytes()) || !is_unused(found.seq) || is_locked(&found) {
                continue;
            }

            let removed = cluster.remove_snapshot(&user.cred(), by_number(self.directory), found.name).await;
            if let Err(error) = tolerate(removed, &[ErrorCode::NotFound]) {
                // It may have been locked since it was listed.
                let snapshots = self.snapshots().await?;
                if !snapshots.iter().any(|now| now.seq == found.seq && is_locked(now)) {
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}
