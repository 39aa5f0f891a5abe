//! Opening a store: checks the identity of its directories, and finds their replicas.

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use cairn_host::disk::{Disk, DiskLock};
use cairn_ops::encryption;
use cairn_proto::fs::{Encryption, FailedDirectory};
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{Error, ErrorCode, Result};
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::watch;
use uuid::Uuid;

use super::absent_disks::{mount_point, why_absent};
use super::classes::{ClassDigest, detect_class};
use super::directory::{Directory, Medium, SpaceUsage};
use super::duplicates::DuplicateReplicas;
use super::identity::{self, Identity};
use super::lookup::Replicas;
use super::pending_reports::PendingReports;
use super::replica::{Replica, ReplicaState};
use super::start_tasks::{StartTask, TrackedDisk};
use super::{Store, StoreConfig, read_only, recover};

/// A locked directory, with the content of its `VERSION`.
struct OpenedDirectory {
    path: PathBuf,
    tracked: TrackedDisk,
    /// `None`: its disk is read-only.
    lock: Option<Box<dyn DiskLock>>,
    identity: Option<Identity>,
}

/// A directory with its replicas.
struct LoadedDirectory {
    dir: Arc<Directory>,
    tracked: TrackedDisk,
    identity: Identity,
    mount_point: Option<PathBuf>,
    replicas: Vec<Arc<Replica>>,
}

/// The directories that the datanode starts without, each with the reason.
#[derive(Default)]
struct Skipped(Vec<(PathBuf, Error)>);

impl Skipped {
    /// Returns the results of the directories that work. Fails for an error that is not the fault of one directory.
    fn finish<T>(&mut self, tasks: Vec<(PathBuf, StartTask<T>)>) -> Result<Vec<T>> {
        // All of them first: no thread may keep a directory locked after the start has failed.
        let results: Vec<_> = tasks.into_iter().map(|(path, task)| (task.finish(&path), path)).collect();
        let mut done = Vec::new();
        for (result, path) in results {
            match result {
                Ok(one) => done.push(one),
                Err(error) if stops_the_start(&error) => return Err(error),
                Err(error) => self.0.push((path, error)),
            }
        }
        Ok(done)
    }
}

impl Store {
    /// Opens the directories, prepares new ones, and finds the replicas. A directory whose disk fails, hangs or is
    /// missing is left out as long as another one works; a wrong setting is an error.
    pub fn open(config: &StoreConfig) -> Result<Store> {
        if config.dirs.is_empty() {
            return Err(ErrorCode::Invalid.because("no data directory is configured; name at least one"));
        }
        let mut skipped = Skipped::default();
        let found = lock_all(config, &mut skipped)?;
        // A new identity would keep the datanode from starting once a skipped directory is back with the old one.
        if found.iter().all(|one| one.identity.is_none())
            && let Some((_, error)) = skipped.0.iter().find(|(_, error)| !is_disk_failure(error))
        {
            return Err(error.clone());
        }
        let ids = common_identity(&found)?;
        let is_known = found.iter().any(|one| one.identity.is_some());
        let new = found.iter().filter(|one| is_known && one.identity.is_none());
        let new = new.map(|one| one.path.display().to_string()).collect();
        let usage = Arc::new(SpaceUsage::new(config.capacity_limit, found.len()));
        let reports = Arc::new(PendingReports::default());
        let tasks = found.into_iter().map(|opened| {
            let (ids, shared) = (ids.clone(), (config.reserve_bytes, usage.clone(), reports.clone()));
            let class = config.classes.get(&opened.path).copied();
            let encryption = config.assume_encrypted.then_some(Encryption::Assumed);
            (
                opened.path.clone(),
                opened.tracked.clone().begin(move |_| load(opened, class, encryption, &ids, shared)),
            )
        });
        let loaded = skipped.finish(tasks.collect())?;
        let mut loaded = confirm_duplicates(loaded, &mut skipped)?;
        if loaded.is_empty()
            && let Some((_, error)) = skipped.0.pop()
        {
            return Err(error);
        }
        let (replicas, duplicates) = keep_better(&mut loaded);
        for (_, replica) in &replicas {
            if let Some(damage) = replica.damage() {
                reports.bad(replica.chunk(), &damage);
            }
        }
        let lost = skipped.0.iter().map(|(path, error)| {
            tracing::error!(%error, "data directory skipped");
            FailedDirectory { path: path.display().to_string(), cause: error.to_string() }
        });
        let lost = lost.collect();
        record_siblings(&mut loaded, &skipped);
        let (dirs, identities): (Vec<_>, _) = loaded.into_iter().map(|one| (one.dir, one.identity)).unzip();
        Ok(Store {
            disk: config.disk.clone(),
            bypass_page_cache: config.bypass_page_cache,
            replicas: RwLock::new(Replicas::new(replicas, &dirs)),
            turns: Mutex::default(),
            class_digest: ClassDigest::new(&dirs),
            dirs,
            lost,
            new,
            usage,
            reports,
            identity: Mutex::new(identities),
            duplicates,
            ended_chunks: Mutex::default(),
            hangs: watch::Sender::new(0),
            locked_chunks: Mutex::new(HashSet::new()),
            released: Condvar::new(),
            leaving: AtomicBool::new(false),
            saved_bytes: AtomicU64::new(0),
        })
    }

    /// Returns the directories that were empty at the start while others were not: disks that were added or replaced.
    pub fn new_directories(&self) -> &[String] {
        &self.new
    }
}

/// Locks the directories and reads their identities. Creates nothing where a disk is missing.
fn lock_all(config: &StoreConfig, skipped: &mut Skipped) -> Result<Vec<OpenedDirectory>> {
    let tasks = config.dirs.iter().map(|path| {
        let own = path.clone();
        // An error comes again under the lock.
        let read = move |tracked: TrackedDisk| {
            Ok((identity::load(&*tracked.disk, &own).ok().flatten(), (own, tracked)))
        };
        (path.clone(), TrackedDisk::new(&config.disk).begin(read))
    });
    let (known, answering): (Vec<_>, Vec<_>) = skipped.finish(tasks.collect())?.into_iter().unzip();
    let known: Arc<[Identity]> = known.into_iter().flatten().collect();
    let tasks = answering.into_iter().map(|(path, tracked)| {
        let (own, known) = (path.clone(), known.clone());
        (path, tracked.begin(move |tracked| lock(own, tracked, &known)))
    });
    skipped.finish(tasks.collect())
}

fn lock(path: PathBuf, tracked: TrackedDisk, known: &[Identity]) -> Result<OpenedDirectory> {
    if let Some(why) = why_absent(&*tracked.disk, &path, known) {
        return Err(ErrorCode::NotFound
            .because(format!("data directory {} is not used: {why}; mount its disk", path.display())));
    }
    let lock = match identity::lock(&*tracked.disk, &path) {
        Err(error)
            if error.code == ErrorCode::ReadOnly && identity::load(&*tracked.disk, &path)?.is_some() =>
        {
            None
        }
        lock => Some(lock?),
    };
    let identity = identity::load(&*tracked.disk, &path)?;
    Ok(OpenedDirectory { path, tracked, lock, identity })
}

/// Prepares a directory for this cluster and datanode, and finds its replicas.
fn load(
    OpenedDirectory { path, tracked, lock, identity }: OpenedDirectory,
    class: Option<StorageClass>,
    encryption: Option<Encryption>,
    (cluster_id, datanode): &(String, String),
    (reserve_bytes, usage, reports): (u64, Arc<SpaceUsage>, Arc<PendingReports>),
) -> Result<LoadedDirectory> {
    let is_read_only = lock.is_none();
    let (identity, clean) = match identity {
        Some(identity) if is_read_only => (identity, false),
        identity => prepare(&*tracked.disk, &path, identity, cluster_id, datanode)?,
    };
    let mount_point = mount_point(&*tracked.disk, &path);
    let class = class.unwrap_or_else(|| detect_class(&*tracked.disk, &path));
    let encryption = encryption.unwrap_or_else(|| encryption::detect(&*tracked.disk, &path));
    let medium = Medium { class, encryption };
    let dir = Arc::new(Directory::new(tracked.clone(), path, medium, lock, reserve_bytes, usage, reports));
    if is_read_only {
        dir.fence("the file system is read-only");
        let replicas = read_only::load(&dir, &identity.directory);
        return Ok(LoadedDirectory { dir, tracked, identity, mount_point, replicas });
    }
    let replicas = match recover::load(&dir, &identity.directory, clean) {
        Err(error) if dir.is_fenced() => {
            log_load_error(&dir, &error);
            Vec::new()
        }
        loaded => loaded?,
    };
    dir.measure();
    Ok(LoadedDirectory { dir, tracked, identity, mount_point, replicas })
}

/// Compares the replicas of chunks that several directories hold with their files: the index must not decide which of
/// them counts.
fn confirm_duplicates(loaded: Vec<LoadedDirectory>, skipped: &mut Skipped) -> Result<Vec<LoadedDirectory>> {
    let mut chunks: Vec<_> = loaded
        .iter()
        .filter(|one| !one.dir.is_fenced())
        .flat_map(|one| &one.replicas)
        .map(|one| one.chunk())
        .collect();
    chunks.sort_unstable();
    let twice: Arc<[u64]> = chunks.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
    if twice.is_empty() {
        return Ok(loaded);
    }
    let tasks = loaded.into_iter().map(|mut one| {
        let (path, tracked, twice) = (one.dir.path().to_owned(), one.tracked.clone(), twice.clone());
        let confirm = move |_| {
            for replica in &mut one.replicas {
                if twice.binary_search(&replica.chunk()).is_ok()
                    && !one.dir.is_fenced()
                    && !recover::confirm(replica)
                {
                    *replica = recover::reload(replica)?;
                }
            }
            Ok(one)
        };
        (path, tracked.begin(confirm))
    });
    skipped.finish(tasks.collect())
}

/// Logs the directories that were this datanode's at its last start and are missing now, and records the
/// current ones.
fn record_siblings(loaded: &mut [LoadedDirectory], skipped: &Skipped) {
    let known: BTreeMap<_, _> = loaded.iter().flat_map(|one| one.identity.siblings.clone()).collect();
    let mut now: BTreeMap<_, _> =
        loaded.iter().map(|one| (one.identity.directory.clone(), one.dir.path().to_owned())).collect();
    let mut mount_points: BTreeMap<_, _> =
        loaded.iter().flat_map(|one| one.identity.mount_points.clone()).collect();
    let found =
        loaded.iter().filter_map(|one| Some((one.identity.directory.clone(), one.mount_point.clone()?)));
    mount_points.extend(found);
    for (id, path) in known {
        if now.contains_key(&id) {
            continue;
        }
        if skipped.0.iter().any(|(other, _)| *other == path) {
            now.insert(id, path);
        } else if now.values().any(|other| *other == path) {
            tracing::error!(
                directory = %path.display(), lost = id,
                "this data directory held another directory of this datanode before: its disk was \
                 replaced; what it held is copied from other datanodes"
            );
        } else {
            tracing::error!(
                directory = %path.display(), lost = id,
                "data directory missing from `dirs`; its replicas are copied from other datanodes"
            );
        }
    }
    mount_points.retain(|id, _| now.contains_key(id));
    let mut tasks = Vec::new();
    for LoadedDirectory { identity, dir, tracked, .. } in loaded {
        if (identity.siblings == now && identity.mount_points == mount_points) || dir.is_fenced() {
            continue;
        }
        (identity.siblings, identity.mount_points) = (now.clone(), mount_points.clone());
        let (own, identity) = (dir.clone(), identity.clone());
        tasks.push((dir, tracked.begin(move |_| identity::save(own.disk(), own.path(), &identity))));
    }
    for (dir, task) in tasks {
        if let Err(error) = task.finish(dir.path()) {
            tracing::warn!(%error, "cannot record the list of data directories");
        }
    }
}

/// Whether an error concerns the whole datanode: another process uses a directory, this one lacks memory or descriptors, or
/// a later version has written the data.
fn stops_the_start(error: &Error) -> bool {
    matches!(error.code, ErrorCode::Unavailable | ErrorCode::UnsupportedVersion)
}

/// Whether an error shows that a disk has failed, and not that it is missing or set up wrongly.
fn is_disk_failure(error: &Error) -> bool {
    matches!(error.code, ErrorCode::DiskFailed | ErrorCode::ReadOnly | ErrorCode::Corrupt)
}

fn log_load_error(dir: &Directory, error: &Error) {
    tracing::error!(
        directory = %dir.path().display(),
        %error,
        "cannot list the replicas of a data directory"
    );
}

/// Returns the cluster and the datanode that the directories agree on.
fn common_identity(found: &[OpenedDirectory]) -> Result<(String, String)> {
    let (mut cluster_id, mut datanode) = (String::new(), String::new());
    for OpenedDirectory { path, identity, .. } in found {
        let Some(identity) = identity else { continue };
        if datanode.is_empty() {
            datanode = identity.datanode.clone();
        } else if datanode != identity.datanode {
            return Err(ErrorCode::Invalid.because(format!(
                "data directory {} is of another datanode ({}) than the ones before it ({datanode}); take it out of `dirs`, and return its disk or give it a datanode of its own",
                path.display(),
                identity.datanode
            )));
        }
        if cluster_id.is_empty() {
            cluster_id = identity.cluster_id.clone();
        } else if !identity.cluster_id.is_empty() && cluster_id != identity.cluster_id {
            return Err(ErrorCode::WrongCluster.because(format!(
                "data directory {} is of cluster {}, the ones before it of {cluster_id}",
                path.display(),
                identity.cluster_id
            )));
        }
    }
    if datanode.is_empty() {
        datanode = Uuid::new_v4().to_string();
    }
    Ok((cluster_id, datanode))
}

/// Prepares a directory: writes its `VERSION`, creates its subdirectories, and removes its mark of a clean
/// stop.
fn prepare(
    disk: &dyn Disk,
    path: &Path,
    identity: Option<Identity>,
    cluster_id: &str,
    datanode: &str,
) -> Result<(Identity, bool)> {
    let identity = match identity {
        Some(identity) if identity.cluster_id == cluster_id => identity,
        other => {
            let directory = other.map_or_else(|| Uuid::new_v4().to_string(), |had| had.directory);
            let identity = Identity {
                format: identity::FORMAT,
                cluster_id: cluster_id.to_owned(),
                datanode: datanode.to_owned(),
                directory,
                siblings: BTreeMap::new(),
                mount_points: BTreeMap::new(),
            };
            // Before the subdirectories: a directory with chunks but without `VERSION` would be rejected.
            identity::save(disk, path, &identity)?;
            identity
        }
    };
    identity::create_subdirectories(disk, path)?;
    let clean = identity::take_clean_mark(disk, path)?;
    Ok((identity, clean))
}

/// Takes the replicas out of the directories, and returns those that count, in order, and the others. Two directories may
/// hold a chunk after a disk came back: the sealed or longer replica counts.
fn keep_better(loaded: &mut [LoadedDirectory]) -> (Vec<(u64, Arc<Replica>)>, DuplicateReplicas) {
    let rank = |replica: &Replica| {
        let phase = match replica.phase() {
            ReplicaState::Sealed if replica.damage().is_none() => 4,
            ReplicaState::Sealed => 3,
            ReplicaState::Open => 2,
            ReplicaState::Unchecked => 1,
            ReplicaState::Damaged | ReplicaState::Gone => 0,
        };
        (!replica.dir().is_fenced(), phase, replica.length())
    };
    let found = loaded.iter_mut().flat_map(|one| std::mem::take(&mut one.replicas));
    let found = found.inspect(|replica| {
        if !replica.dir().is_fenced() {
            replica.dir().gained(replica.length());
        }
    });
    let mut replicas: Vec<_> = found.map(|replica| (replica.chunk(), replica)).collect();
    replicas.sort_by(|one, other| one.0.cmp(&other.0).then_with(|| rank(&other.1).cmp(&rank(&one.1))));
    let duplicates = DuplicateReplicas::default();
    replicas.dedup_by(|worse, better| {
        if worse.0 == better.0 && !worse.1.dir().is_fenced() {
            duplicates.add(worse.1.clone());
        }
        worse.0 == better.0
    });
    (replicas, duplicates)
}
