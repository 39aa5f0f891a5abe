//! Makes a namenode's directory the first member of a new group, from a backup or from a survivor of the lost group.
//!
//! The new group has the old cluster's id, so that datanodes reconnect to it, a greater incarnation, and one member under
//! an id that was never used; other namenodes join it with empty directories.
//!
//! The new store is built in `staging/`, and until it is complete, nothing else in the directory changes. Then the file
//! `restoring` is written, with which no namenode starts, and the files take their places in steps that can be repeated.

use std::collections::BTreeMap;
use std::io::{self, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use cairn_host::disk::{self, Access, Disk, DiskLock, SharedDisk};
use cairn_host::tls::files::REVOKED_COPY;
use cairn_metadata::store::{Durability, Store, StoreError};
use cairn_metadata::{records, restore, tail};
use cairn_proto::fs::{Command, CommandBatch, ExpireSession, RaiseFeatureLevel, mutation};
use cairn_proto::limits::MIN_FEATURE_LEVEL;
use cairn_proto::store::Meta;
use cairn_proto::{Error, ErrorCode};

use super::files::DEFAULT_DIR;
use super::old_group::OldGroup;
use crate::identity::{self, Identity, Phase};
use crate::log::{Log, LogOptions};
use crate::membership::member::{LOG, STORE};
use crate::membership::{features, replaced};
use crate::propose::own;
use crate::raft::{self, StoredGroup};
use crate::run::{LOCK, lock_directory};
use crate::store::{RedbStore, snapshot_format};

/// Name of the directory in which the new store is built.
const STAGING: &str = "staging";
/// Name of the file that exists from when the new store is complete until the directory is. It has the name of the
/// directory for the survivor's own files.
const UNFINISHED: &str = "restoring";
/// Maximum number of sessions expired in one transaction.
const AT_ONCE: usize = 1_000;
const CACHE_BYTES: usize = 64 << 20;
/// Bytes that are copied at a time.
const COPY_BYTES: usize = 1 << 20;

/// Result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restored {
    /// The id of the new group's first member.
    pub id: u64,
    /// Its address.
    pub address: String,
    /// Id of the cluster.
    pub cluster_id: String,
    /// Number of files.
    pub files: u64,
    /// Number of directories.
    pub directories: u64,
    /// Time of the last change in the restored state, in nanoseconds since the epoch.
    pub time_ns: i64,
    /// The directory with the survivor's files as they were.
    pub kept: Option<PathBuf>,
}

/// Reads a backup only to verify that it is complete.
pub fn verify(backup: impl Read) -> Result<(), Error> {
    snapshot_format::verify(BufReader::new(backup)).map_err(refuse)
}

/// Completes a run that was interrupted when its store was complete; `None` if there is no such run.
pub fn resume(disk: &SharedDisk, dir: &Path) -> Result<Option<Restored>, Error> {
    if !exists(&**disk, &dir.join(UNFINISHED))? {
        return Ok(None);
    }
    let _lock = lock_directory(&**disk, dir)?;
    install(disk, dir).map(Some)
}

/// Refuses a directory that an interrupted run has left.
pub(crate) fn require_finished(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if exists(disk, &dir.join(UNFINISHED))? {
        let what = "is incomplete: `cairn metadata restore` or `recover` was interrupted; run it again";
        return Err(ErrorCode::Invalid.because(format!("{} {what}", dir.display())));
    }
    Ok(())
}

/// A locked directory with a staging area, which is removed with this value unless the directory depends on it.
#[derive(Debug)]
struct Staging {
    disk: SharedDisk,
    dir: PathBuf,
    /// The directory was missing, so it goes, too.
    is_new: bool,
    is_needed: bool,
    _lock: Box<dyn DiskLock>,
}

impl Staging {
    fn begin(disk: &SharedDisk, dir: &Path) -> Result<Staging, Error> {
        let is_new = !exists(&**disk, dir)?;
        let _lock = lock_directory(&**disk, dir)?;
        require_finished(&**disk, dir)?;
        let staging = dir.join(STAGING);
        unless_missing(disk.remove_dir_all(&staging))
            .and_then(|()| disk::create_dirs(&**disk, &staging))
            .map_err(|error| failed(&staging, &error))?;
        Ok(Staging { disk: disk.clone(), dir: dir.into(), is_new, is_needed: false, _lock })
    }

    fn store_path(&self) -> PathBuf {
        self.dir.join(STAGING).join(STORE)
    }

    fn open_store(&self) -> Result<RedbStore, Error> {
        RedbStore::open(&self.store_path(), CACHE_BYTES, self.disk.clone()).map_err(refuse)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.is_needed {
            // The next run removes what stays.
            let _ = self.disk.remove_dir_all(&if self.is_new {
                self.dir.clone()
            } else {
                self.dir.join(STAGING)
            });
        }
    }
}

/// The state for a new group, read and checked. If it is dropped, the directory is as it was.
#[derive(Debug)]
pub struct NewGroup {
    // Closed before its directory is removed.
    store: RedbStore,
    staging: Staging,
    old: OldGroup,
}

impl NewGroup {
    /// Reads `backup` for the directory `dir`, which must be missing or have no namenode's state.
    pub fn from_backup(disk: &SharedDisk, dir: &Path, backup: impl Read) -> Result<NewGroup, Error> {
        require_vacant(&**disk, dir)?;
        let staging = Staging::begin(disk, dir)?;
        let store = staging.open_store()?;
        snapshot_format::load(&store, BufReader::with_capacity(COPY_BYTES, backup)).map_err(refuse)?;
        NewGroup::of(store, staging, None)
    }

    /// Reads the state of the stopped namenode with the directory `dir`: its store, and all entries of its log. An entry
    /// that it does not know to be committed may have been acknowledged all the same.
    pub fn from_survivor(disk: &SharedDisk, dir: &Path) -> Result<NewGroup, Error> {
        let no_state = || {
            let what =
                "has no state of a namenode; name the `dir` of one that has survived, or restore a backup";
            ErrorCode::NotFound.because(format!("{} {what}", dir.display()))
        };
        let log_dir = dir.join(LOG);
        if !Log::exists(&**disk, &log_dir).map_err(|error| failed(&log_dir, &error))? {
            return Err(no_state());
        }
        let staging = Staging::begin(disk, dir)?;
        let identity = Identity::load(&**disk, dir)?.ok_or_else(no_state)?;
        copy(&**disk, &dir.join(STORE), &staging.store_path())
            .map_err(|error| failed(&dir.join(STORE), &error))?;
        let store = staging.open_store()?;
        let log = open_log(disk, dir)?;
        let replayed = raft::apply_whole_log(&store, &log, &dir.join(STAGING));
        log.close();
        replayed.map_err(refuse)?;
        NewGroup::of(store, staging, Some(identity.id))
    }

    fn of(store: RedbStore, staging: Staging, survivor: Option<u64>) -> Result<NewGroup, Error> {
        let (meta, group) = describe(&store)?;
        features::check_supported(meta.feature_level)?;
        let old = OldGroup {
            cluster_id: meta.cluster_id,
            incarnation: meta.incarnation,
            members: group.members,
            last_entry: (group.applied.term, group.applied.index),
            survivor,
        };
        Ok(NewGroup { store, staging, old })
    }

    /// Returns the group that the state is from.
    pub fn old_group(&self) -> &OldGroup {
        &self.old
    }

    /// Returns the time of the state's last change, in nanoseconds since the epoch.
    pub fn state_ns(&self) -> Result<i64, Error> {
        Ok(cairn_metadata::time::date(&describe(&self.store)?.0))
    }

    /// Returns the paths of the files that would lose what was flushed to them since their last commit.
    pub fn lost_tails(&self) -> Result<Vec<String>, Error> {
        self.store.snapshot().and_then(|view| tail::lost_in_recovery(&*view)).map_err(refuse)
    }

    /// Whether the survivor is a group by itself that no other has replaced, as after an earlier run.
    pub fn is_needless(&self) -> Result<bool, Error> {
        let is_alone = self.old.survivor.is_some_and(|id| self.old.members.keys().eq([&id]));
        Ok(is_alone && !exists(&*self.staging.disk, &self.staging.dir.join(replaced::MARK))?)
    }

    /// Makes the directory that of the new group's only member, at `address`. Its incarnation is greater than `above`.
    pub fn create(self, address: &str, above: u64, now_ns: i64) -> Result<Restored, Error> {
        let NewGroup { mut staging, old, store } = self;
        let (disk, dir) = (staging.disk.clone(), staging.dir.clone());
        let above = above.max(replaced::replaced_by(&*disk, &dir)?.unwrap_or(0));
        adapt_store(&store, &old, address, above, now_ns).map_err(refuse)?;
        let incarnation = describe(&store)?.0.incarnation;
        drop(store);
        disk.sync_dir(&dir.join(STAGING)).map_err(|error| failed(&dir, &error))?;
        let kept = if old.survivor.is_some() { format!("before-{incarnation}") } else { String::new() };
        staging.is_needed = true;
        let mark = dir.join(UNFINISHED);
        disk::replace(&*disk, &mark, kept.as_bytes()).map_err(|error| failed(&mark, &error))?;
        install(&disk, &dir)
    }
}

fn require_vacant(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let names = match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        names => names.map_err(|error| failed(dir, &error))?,
    };
    let harmless = [LOCK, STAGING, DEFAULT_DIR, REVOKED_COPY, "lost+found", &format!("{UNFINISHED}.tmp")]
        .map(PathBuf::from);
    if names.iter().all(|name| harmless.contains(&name.into())) {
        return Ok(());
    }
    Err(ErrorCode::Exists.because(format!(
        "{} is not empty; if it is a namenode's, `cairn metadata recover` starts from its state; else move it away, or \
         name another directory",
        dir.display()
    )))
}

fn describe(store: &RedbStore) -> Result<(Meta, StoredGroup), Error> {
    let view = store.snapshot().map_err(refuse)?;
    let meta = records::meta(&*view).map_err(refuse)?;
    let meta = meta.ok_or_else(|| ErrorCode::Corrupt.because("the state is of no cluster"))?;
    Ok((meta, StoredGroup::of(&*view).map_err(refuse)?))
}

/// Turns the state of the old group into that of the new one.
fn adapt_store(
    store: &RedbStore,
    old: &OldGroup,
    address: &str,
    above: u64,
    now_ns: i64,
) -> Result<(), StoreError> {
    // Now, not at the takeover: no release that is refused may open the directory.
    apply(store, vec![own(mutation::Op::RaiseFeatureLevel(RaiseFeatureLevel { level: MIN_FEATURE_LEVEL }))])?;
    let mut is_gone = false;
    while !is_gone {
        store.write(Durability::Durable, &mut |txn| restore::discard_index(txn).map(|all| is_gone = all))?;
    }
    let mut next = Some(0);
    while let Some(from) = next {
        store.write(Durability::Durable, &mut |txn| {
            restore::doubt_chunks(txn, from).map(|rest| next = rest)
        })?;
    }
    // A backup has all that was synced before it. The sessions in a survivor's state may have commits on record at the
    // datanodes: the new leader rejects their clients, and reads those when the leases expire.
    if old.survivor.is_none() {
        let sessions = records::sessions(&*store.snapshot()?)?;
        for some in sessions.chunks(AT_ONCE) {
            let expire =
                |&session| own(mutation::Op::ExpireSession(ExpireSession { session, ..Default::default() }));
            apply(store, some.iter().map(expire).collect())?;
        }
    }
    let source = old.survivor.map_or("a backup".into(), |id| format!("namenode {id}"));
    store.write(Durability::Durable, &mut |txn| {
        restore::begin(txn, &source, above, now_ns)?;
        raft::force_new_cluster(txn, address)
    })?;
    store.checkpoint()
}

/// Applies commands at the time of the last change.
fn apply(store: &RedbStore, commands: Vec<Command>) -> Result<(), StoreError> {
    let batch = CommandBatch { time_ns: 0, log_time_ns: None, commands };
    store.write(Durability::Durable, &mut |txn| cairn_metadata::apply(txn, &batch).map(drop))
}

/// Puts the complete store in place, and gives it a log and an identity. Can be repeated after a crash at any point.
fn install(disk: &SharedDisk, dir: &Path) -> Result<Restored, Error> {
    let io = |error: io::Error| failed(dir, &error);
    let kept = String::from_utf8_lossy(&disk::read(&**disk, &dir.join(UNFINISHED)).map_err(io)?).into_owned();
    let kept = (!kept.is_empty()).then(|| dir.join(kept));
    let staged = dir.join(STAGING).join(STORE);
    if exists(&**disk, &staged)? {
        if let Some(kept) = &kept {
            move_aside(&**disk, dir, kept).map_err(io)?;
        }
        disk.rename(&staged, &dir.join(STORE)).map_err(io)?;
    }
    disk.sync_dir(dir).map_err(io)?;
    for leftover in [STAGING, LOG] {
        unless_missing(disk.remove_dir_all(&dir.join(leftover))).map_err(io)?;
    }
    disk.sync_dir(dir).map_err(io)?;
    let (meta, group) =
        describe(&RedbStore::open(&dir.join(STORE), CACHE_BYTES, disk.clone()).map_err(refuse)?)?;
    let (id, address) = only_member(&group.members)?;
    let log = open_log(disk, dir)?;
    let begun = raft::begin_log(&log, id, group.applied);
    log.close();
    begun.map_err(io)?;
    Identity::new(id, &meta.cluster_id, Phase::Active).of_incarnation(meta.incarnation).save(&**disk, dir)?;
    Identity::require_level(&**disk, dir, meta.feature_level)?;
    disk.remove(&dir.join(UNFINISHED)).and_then(|()| disk.sync_dir(dir)).map_err(io)?;
    Ok(Restored {
        id,
        address,
        cluster_id: meta.cluster_id,
        files: meta.files,
        directories: meta.directories,
        time_ns: meta.restore.unwrap_or_default().state_ns,
        kept,
    })
}

fn only_member(members: &BTreeMap<u64, String>) -> Result<(u64, String), Error> {
    let first = members.first_key_value().map(|(id, address)| (*id, address.clone()));
    first.ok_or_else(|| ErrorCode::Corrupt.because("the new group has no member"))
}

/// Moves the files of the namenode in `dir` into `kept`, which is then a namenode's directory.
fn move_aside(disk: &dyn Disk, dir: &Path, kept: &Path) -> io::Result<()> {
    disk::create_dirs(disk, &kept.join(LOG))?;
    let segments = disk.list(&dir.join(LOG))?.into_iter().map(|name| Path::new(LOG).join(name));
    for name in [identity::NAME, STORE, replaced::MARK].map(PathBuf::from).into_iter().chain(segments) {
        unless_missing(disk.rename(&dir.join(&name), &kept.join(&name)))?;
    }
    [&kept.join(LOG), kept, &dir.join(LOG), dir].into_iter().try_for_each(|changed| disk.sync_dir(changed))
}

fn open_log(disk: &SharedDisk, dir: &Path) -> Result<Log, Error> {
    let log = Log::open(&dir.join(LOG), LogOptions::default(), disk.clone());
    log.map_err(|error| ErrorCode::Io.because(error.to_string()))
}

fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let (from, to) = (disk.open(from, Access::Read)?, disk.open(to, Access::Create)?);
    let (mut buffer, mut at) = (vec![0; COPY_BYTES], 0);
    loop {
        let read = from.read_at(&mut buffer, at)?;
        if read == 0 {
            to.sync_all()?;
            return Ok(());
        }
        to.write_at(&buffer[..read], at)?;
        at += read as u64;
    }
}

fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    disk.look(path).map(|found| found.is_some()).map_err(|error| failed(path, &error))
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn failed(path: &Path, error: &io::Error) -> Error {
    ErrorCode::Io.because(format!("{}: {error}", path.display()))
}

fn refuse(error: StoreError) -> Error {
    let code = if matches!(error, StoreError::Damaged(_)) { ErrorCode::Corrupt } else { ErrorCode::Io };
    code.because(error.to_string())
}
