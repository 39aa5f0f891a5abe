//! `cairn put`: copies local files and trees into the cluster, many files at a time.

use std::fs::{Metadata, ReadDir};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, anyhow, bail};
use cairn_client::{ErrorCode, fs};
use cairn_proto::limits::MAX_REPLICATION;
use cairn_proto::protection::Protection;
use clap::Args;
use futures::{Stream, TryStreamExt};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{Targets, policy};
use crate::client::Client;
use crate::exit::Usage;
use crate::path_error::PathError;
use crate::paths::ClusterPath;
use crate::transfer::overlap::Mounts;
use crate::transfer::sparse::Piece;
use crate::transfer::{self, NewFile, Progress, Rights, Temporaries, expected, local};
use crate::tree::refuse_reserved;

/// Arguments of `cairn put`.
#[derive(Args)]
pub struct Put {
    /// Local files and directories (- is stdin), then where they go in the cluster
    #[arg(value_names = ["LOCAL", "PATH"], num_args = 2.., required = true)]
    paths: Vec<std::ffi::OsString>,
    /// Keep modes, access control lists, modification times and, for root, owners
    #[arg(short, long, short_alias = 'a')]
    preserve: bool,
    /// Replace files that exist
    #[arg(short, long)]
    force: bool,
    /// Sync all files before returning
    #[arg(long)]
    sync: bool,
    /// Replicas of the files (else those of a replaced file, else the cluster's default)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_REPLICATION)))]
    replication: Option<u32>,
    /// How the files and the new directories are protected, as `cairn policy set` has it (else as the directory says in
    /// which they are put)
    #[arg(long, conflicts_with = "replication")]
    policy: Option<Protection>,
    /// Files in flight, of large ones at most 16
    #[arg(short, long, short_alias = 't', value_name = "N", default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: u16,
    /// Accepted for compatibility; directories are always copied recursively
    #[arg(short, short_alias = 'R', long, hide = true)]
    recursive: bool,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
}

/// Copies files and trees into the cluster.
pub async fn run(client: Arc<Client>, mut args: Put) -> Result<()> {
    let to = ClusterPath::named(&args.paths.pop().unwrap_or_default())?;
    let sources = args.paths.iter().map(|path| local::named(path)).collect::<Result<Vec<_>, _>>()?;
    let policy = match args.policy {
        Some(policy @ Protection::Default) => {
            let stats = client.cluster.fs_stats().await.map_err(|error| anyhow!("{error}"))?;
            Some(policy.for_files(stats.default_replication))
        }
        policy => policy,
    };
    let upload = Arc::new(Upload {
        client: client.clone(),
        temporaries: Temporaries::default(),
        progress: Progress::start("put", args.quiet),
        preserve: args.preserve,
        force: args.force,
        sync: args.sync,
        replication: args.replication.unwrap_or(0),
        policy,
        room: Semaphore::new(transfer::DEFAULT_JOBS * LARGE as usize),
    });
    client.report.attach(upload.progress.bar());
    if upload.progress.bar().is_some() && sources.iter().all(|source| source.as_os_str() != "-") {
        let (upload, sources) = (upload.clone(), sources.clone());
        tokio::spawn(async move { upload.progress.expect(expected::of_local(sources).await) });
    }
    let result = tokio::select! {
        result = upload.all(&sources, &to, usize::from(args.jobs)) => result,
        _ = tokio::signal::ctrl_c() => {
            upload.progress.finish();
            upload.temporaries.interrupted(&client).await
        }
    };
    client.report.attach(None);
    upload.progress.finish();
    result
}

/// Maximum number of MiB that a file in flight counts for.
const LARGE: u64 = 8;

struct Upload {
    /// One permit for each MiB of the files in flight: small files share round trips, large ones the memory.
    room: Semaphore,
    client: Arc<Client>,
    temporaries: Temporaries,
    progress: Progress,
    preserve: bool,
    force: bool,
    sync: bool,
    replication: u32,
    policy: Option<Protection>,
}

/// A file or directory to be copied.
struct Job {
    from: PathBuf,
    to: ClusterPath,
    /// Named on the command line: a symbolic link is followed.
    named: bool,
}

/// A directory that was created in the cluster and is being read.
struct Opened {
    entries: ReadDir,
    from: PathBuf,
    to: ClusterPath,
}

/// Work that a job leaves behind.
enum Next {
    Nothing,
    /// With the rights and the modification time of the directory.
    Descend(Opened, Box<Rights>, i64),
}

impl Upload {
    async fn all(self: &Arc<Self>, sources: &[PathBuf], to: &ClusterPath, jobs: usize) -> Result<()> {
        let into = self.client.is_directory(to).await?;
        if !into {
            super::check_new_target(&self.client, to, sources.len(), sources[0].is_dir()).await?;
        }
        if sources.iter().any(|source| source.as_os_str() == "-") {
            if sources.len() > 1 || into {
                bail!(Usage("stdin (-) goes alone, and to the name of a file".into()));
            }
            return Ok(self.stdin(to).await?);
        }
        let mut named = Vec::new();
        let mut targets = Targets::default();
        let mounts = Mounts::read();
        for from in sources {
            let to = match into {
                true if local::means_content(from) => to.clone(),
                true => match local::base_name(from) {
                    Ok(name) => to.join(&name),
                    Err(error) => {
                        self.client.report.failed(PathError::Local(from.clone(), error));
                        continue;
                    }
                },
                false => to.clone().requiring_directory(false),
            };
            if self
                .client
                .report
                .ok(mounts.refuse_copy_into_itself(&self.client, from, &to, false).await)
                .is_none()
            {
                continue;
            }
            // A missing source claims no target; it fails when its job runs.
            if from.symlink_metadata().is_err()
                || local::means_content(from)
                || targets.claim(&self.client.report, from.as_os_str(), to.as_os_str())
            {
                named.push(Job { from: from.clone(), to, named: true });
            }
        }
        named.reverse();
        self.drain(named, jobs).await;
        Ok(())
    }

    async fn stdin(&self, to: &ClusterPath) -> Result<(), PathError> {
        let new = self.with_options(NewFile::plain(&self.client, to, 0o666));
        let content = local::stdin().map_ok(Piece::Data);
        match self.store(&new, content).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.client.explained(error, self.force).await),
        }
    }

    /// Runs all jobs. Directories are read an entry at a time, so that the number of waiting jobs is bounded
    /// by the depth of the tree and the number of concurrent jobs.
    async fn drain(self: &Arc<Self>, mut named: Vec<Job>, jobs: usize) {
        let mut open: Vec<Opened> = Vec::new();
        let mut finished = Vec::new();
        let mut running = JoinSet::new();
        loop {
            while running.len() < jobs {
                let Some(job) = self.next_entry(&mut open).or_else(|| named.pop()) else { break };
                let upload = self.clone();
                running.spawn(async move { upload.one(job).await });
            }
            match running.join_next().await {
                None => break,
                Some(Ok(Ok(Next::Nothing))) => {}
                Some(Ok(Ok(Next::Descend(opened, rights, mtime_ns)))) => {
                    if self.preserve {
                        finished.push((opened.to.clone(), rights, mtime_ns));
                    }
                    open.push(opened);
                }
                Some(Ok(Err(error))) => {
                    self.client.report.failed(self.client.explained(error, self.force).await)
                }
                Some(Err(error)) => self.client.report.failed(format!("internal error: {error}")),
            }
        }
        // Making entries changed the times of their directories; children are later in the list than parents.
        for (path, rights, mtime_ns) in finished.into_iter().rev() {
            if let Err(error) = rights.give_to(&self.client, &path, Some(mtime_ns)).await {
                self.client.report.failed(error);
            }
        }
    }

    fn next_entry(&self, open: &mut Vec<Opened>) -> Option<Job> {
        while let Some(directory) = open.last_mut() {
            match directory.entries.next() {
                Some(Ok(entry)) => {
                    let to = directory.to.join(entry.file_name().as_bytes());
                    return Some(Job { from: entry.path(), to, named: false });
                }
                Some(Err(error)) => {
                    self.client.report.failed(PathError::Local(directory.from.clone(), error));
                }
                None => {
                    open.pop();
                }
            }
        }
        None
    }

    async fn one(&self, job: Job) -> Result<Next, PathError> {
        let metadata = if job.named { job.from.metadata() } else { job.from.symlink_metadata() };
        let metadata = metadata.map_err(PathError::local(&job.from))?;
        if metadata.is_dir() {
            self.directory(job, metadata).await
        } else if metadata.is_symlink() {
            self.symlink(&job).await.map(|()| Next::Nothing)
        } else if metadata.is_file() {
            self.file(job, &metadata).await.map(|()| Next::Nothing)
        } else {
            let error = io::Error::new(
                io::ErrorKind::Unsupported,
                "neither a file, a directory nor a link; left out",
            );
            Err(PathError::Local(job.from, error))
        }
    }

    async fn file(&self, job: Job, metadata: &Metadata) -> Result<(), PathError> {
        let weight = (metadata.len() >> 20).clamp(1, LARGE);
        // The semaphore is never closed, so this does not fail.
        let _room = self.room.acquire_many(weight as u32).await;
        let rights = Rights::of_local(&job.from, metadata).map_err(PathError::local(&job.from))?;
        let new = match self.preserve {
            true => NewFile::keeping(&self.client, &job.to, rights, mtime_ns(metadata)),
            false => NewFile::plain(&self.client, &job.to, rights.mode_without_list()),
        };
        self.store(&self.with_options(new), local::content(job.from)).await
    }

    async fn store<S>(&self, new: &NewFile, content: S) -> Result<(), PathError>
    where
        S: Stream<Item = Result<Piece, PathError>> + Send,
    {
        let stored = transfer::store(&self.client, new, content, &self.temporaries, &self.progress).await?;
        match self.policy {
            Some(policy) if Protection::of(&stored) != policy => self.protect(&new.path, policy).await,
            _ => Ok(()),
        }
    }

    async fn protect(&self, path: &ClusterPath, policy: Protection) -> Result<(), PathError> {
        policy::apply(&self.client, path.node(), policy).await.map_err(PathError::remote(path))
    }

    fn with_options(&self, new: NewFile) -> NewFile {
        let (replication, coding) = self.policy.map_or((self.replication, 0), Protection::numbers);
        NewFile { replication, coding, overwrite: self.force, sync: self.sync, ..new }
    }

    async fn symlink(&self, job: &Job) -> Result<(), PathError> {
        let target = std::fs::read_link(&job.from).map_err(PathError::local(&job.from))?;
        let cred = &self.client.cred;
        let request = fs::Symlink {
            at: Some(job.to.node()),
            target: target.into_os_string().into_vec().into(),
            uid: cred.uid,
            gid: cred.gid,
        };
        let mut made = self.client.cluster.symlink(cred, request.clone()).await;
        if self.force && matches!(&made, Err(error) if error.code == ErrorCode::Exists) {
            self.client.cluster.unlink(cred, job.to.node()).await.map_err(PathError::remote(&job.to))?;
            made = self.client.cluster.symlink(cred, request).await;
        }
        made.map_err(PathError::remote(&job.to))?;
        self.progress.file_done();
        Ok(())
    }

    async fn directory(&self, job: Job, metadata: Metadata) -> Result<Next, PathError> {
        if !job.named {
            refuse_reserved(&self.client, &job.to).await?;
        }
        let rights = Rights::of_local(&job.from, &metadata).map_err(PathError::local(&job.from))?;
        let entries = std::fs::read_dir(&job.from).map_err(PathError::local(&job.from))?;
        let request = fs::Mkdir {
            at: Some(job.to.node()),
            mode: rights.mode_of_new_directory(self.preserve, self.client.umask),
            uid: self.client.cred.uid,
            gid: self.client.cred.gid,
            ..Default::default()
        };
        match self.client.cluster.mkdir(&self.client.cred, request).await {
            Ok(_) => {
                if let Some(policy) = self.policy {
                    self.protect(&job.to, policy).await?;
                }
            }
            Err(error) => {
                let exists = error.code == ErrorCode::Exists || job.to.is_root();
                let merge = exists && self.client.is_directory(&job.to).await?;
                if !merge {
                    return Err(PathError::Remote(job.to, error));
                }
            }
        }
        Ok(Next::Descend(
            Opened { entries, from: job.from, to: job.to },
            Box::new(rights),
            mtime_ns(&metadata),
        ))
    }
}

/// Returns the modification time in nanoseconds.
fn mtime_ns(metadata: &Metadata) -> i64 {
    metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec())
}

/// Copies one local file into the cluster under the name `to`, which must be free.
pub async fn put_file(
    client: &Client,
    from: &Path,
    to: &ClusterPath,
    progress: &Progress,
) -> Result<(), PathError> {
    let new = NewFile::plain(client, to, 0o644);
    let content = local::content(from.to_path_buf());
    transfer::store(client, &new, content, &Temporaries::default(), progress).await?;
    Ok(())
}
