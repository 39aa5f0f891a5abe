//! A workload on delegated directories. Other clients see all acknowledged operations. After the loss of a
//! client, a directory is in a state that it had at or after the client's last sync, and so it is in a snapshot:
//! no change is there without the content of the files that were closed before, and no rewritten file is empty.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, Error, ErrorCode, File, Result, fs};
use cairn_host::Env;
use cairn_proto::ROOT_INODE;

use crate::client::{at, config, root, snapshots};
use crate::delegated_directory::{DirectoryRecord, Entries, Entry};
use crate::event;
use crate::history::{History, Incarnation};
use crate::machine::now;
use crate::random::Random;

/// Number of names in a delegated directory.
const NAMES: u64 = 5;
/// Maximum size of a file, in bytes.
const MAX_SIZE: u64 = 3_000;
/// Size of an append that is synced by itself, in bytes.
const APPEND_BYTES: u64 = 50;
/// Number of operations after which the client starts another directory.
const OPS_PER_DIRECTORY: usize = 60;

/// A client's connection that works in delegated directories, and its current directory.
pub struct DelegationWorkload {
    cluster: Cluster,
    /// The directory in which the delegated ones are created, by path and inode number.
    parent: (&'static str, u64),
    name: String,
    inode: u64,
    sessions_lost: u64,
    incarnation: Incarnation,
    created: u64,
    ops_in_directory: usize,
    /// Set when the client process has to end right after a sync, while only the datanodes have its last commits.
    is_dying: bool,
    /// All directories so far, each with the number of sessions lost before it was created.
    directories: Vec<(String, u64)>,
}

impl DelegationWorkload {
    /// Connects to the cluster.
    pub async fn open(
        incarnation: Incarnation,
        namenodes: &[String],
        env: Env,
    ) -> Result<DelegationWorkload> {
        let mut config = config(&format!("w{}-{}", incarnation.0, incarnation.1), namenodes, env);
        config.delegate = true;
        // The namenodes have other rules for a session with existing directories. Both kinds are tested.
        config.delegate_existing = (incarnation.0 + incarnation.1).is_multiple_of(2);
        let cluster = Cluster::connect(config).await?;
        Ok(DelegationWorkload {
            cluster,
            parent: ("", ROOT_INODE),
            name: String::new(),
            inode: 0,
            sessions_lost: 0,
            incarnation,
            created: 0,
            ops_in_directory: OPS_PER_DIRECTORY,
            is_dying: false,
            directories: Vec::new(),
        })
    }

    /// Has the delegated directories created in the directory with this path and inode number.
    pub fn below(self, path: &'static str, inode: u64) -> DelegationWorkload {
        DelegationWorkload { parent: (path, inode), ..self }
    }

    /// Returns the connection.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn record<T>(&self, history: &History, change: impl FnOnce(&mut DirectoryRecord) -> T) -> T {
        change(history.records().delegated_dirs.entry(self.name.clone()).or_default())
    }

    /// Returns whether the client process has to end before its next operation.
    pub fn is_dying(&self) -> bool {
        self.is_dying
    }

    fn is_lost(&self) -> bool {
        self.cluster.sessions_lost() != self.sessions_lost
    }

    fn base_name(&self) -> String {
        format!("w{}-{}-{}", self.incarnation.0, self.incarnation.1, self.created)
    }

    /// Creates another directory. Returns false if the outcome is unknown.
    async fn next_directory(&mut self) -> bool {
        self.created += 1;
        self.ops_in_directory = 0;
        self.inode = 0;
        let ((path, inode), name) = (self.parent, self.base_name());
        self.name = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
        let request = fs::Mkdir {
            at: Some(fs::NodeRef { inode, path: name.into() }),
            mode: 0o755,
            ..Default::default()
        };
        let created = self.cluster.mkdir(&root(), request).await;
        self.sessions_lost = self.cluster.sessions_lost();
        event!(
            "delegated directory {}: {:?}",
            self.name,
            created.as_ref().map(|attr| attr.delegated).map_err(|e| e.code)
        );
        let Ok(attr) = created else { return false };
        self.inode = attr.inode;
        self.directories.push((self.name.clone(), self.sessions_lost));
        true
    }

    /// Runs a few operations in the directory, and sometimes waits until they are synced.
    pub async fn run_operations(&mut self, history: &History, random: &mut Random) {
        if self.inode == 0 || self.ops_in_directory >= OPS_PER_DIRECTORY || self.is_lost() {
            if !self.next_directory().await {
                return;
            }
            self.record(history, |record| record.states.push(Entries::new()));
        }
        for _ in 0..random.between(1, 8) {
            self.ops_in_directory += 1;
            if self.is_lost() {
                return;
            }
            if let Err(error) = self.run_operation(history, random).await {
                return self.abandon(history, &error);
            }
            if self.is_lost() {
                return self.record(history, |record| record.indeterminate = true);
            }
            if self.is_dying {
                return;
            }
        }
        if random.chance(20) {
            self.check_own_view(history, random.chance(50)).await;
        }
        if random.chance(40) {
            let acknowledged = self.record(history, |record| record.acknowledged);
            let synced = self.cluster.sync_names().await;
            event!("{} synced: {:?}", self.name, synced.as_ref().err().map(|error| error.code));
            if synced.is_ok() && !self.is_lost() {
                self.record(history, |record| record.synced = record.synced.max(acknowledged));
            }
        }
    }

    /// Runs operations in a new directory, and ends with some that the namenodes learn of late. Returns a time after which
    /// they may know a part of them.
    pub async fn run_last_operations(&mut self, history: &History, random: &mut Random) -> Result<Duration> {
        (self.inode, self.is_dying) = (0, false);
        self.run_operations(history, random).await;
        if self.inode == 0 || self.is_lost() {
            return Err(ErrorCode::Unavailable.because("the directory is abandoned"));
        }
        let pause = self.sync_or_close(history, random).await;
        match &pause {
            Err(error) => self.abandon(history, error),
            Ok(_) if self.is_lost() => self.record(history, |record| record.indeterminate = true),
            Ok(_) => self.end(history),
        }
        pause
    }

    /// Writes a file. Then syncs appends to it, or rewrites it and makes a later change.
    async fn sync_or_close(&self, history: &History, random: &mut Random) -> Result<Duration> {
        let size = random.between(1, MAX_SIZE);
        self.write(history, "last", size, true).await?;
        if random.chance(40) {
            self.append_and_sync(history, "last", size, random.between(1, 3)).await?;
            return Ok(Duration::ZERO);
        }
        self.rewrite(history, "last", random.between(1, MAX_SIZE), false).await?;
        self.mkdir(history, "later").await?;
        Ok(random.millis(0, 400))
    }

    /// Checks the current directory in a snapshot of its parent that was taken after the last operation.
    pub async fn check_snapshot(&self, history: &History, reader: &Cluster, snapshot: &str) -> Result<()> {
        let path = format!("{}/{}", snapshots::path(self.parent.0, snapshot), self.base_name());
        let found = observe(reader, at(&path)).await?;
        let record = self.record(history, |record| record.clone());
        if !record.indeterminate && !record.allows(&found, record.synced, !history.may_lack_datanodes()) {
            let synced = record.states.get(record.synced);
            history.violation(format!("{path} is {found:?}, which is none of its states from {synced:?} on"));
        }
        Ok(())
    }

    /// Checks that the client sees its own operations, by the directory's path or by its inode number.
    async fn check_own_view(&self, history: &History, by_name: bool) {
        let directory = if by_name { at(&self.name) } else { self.node_ref("") };
        let found = observe(&self.cluster, directory).await;
        if self.is_lost() || self.inode == 0 {
            return;
        }
        let Ok(found) = found else { return };
        let exact_sizes = !history.may_lack_datanodes();
        let (is_allowed, expected) = self.record(history, |record| {
            let last = record.states.len().saturating_sub(1);
            (record.allows(&found, last, exact_sizes), record.states.last().cloned())
        });
        if !is_allowed {
            history
                .violation(format!("{}: its own client reads {found:?}, expected {expected:?}", self.name));
        }
    }

    /// Abandons the directory after a failed operation, whose outcome stays unknown. The failure is a
    /// violation unless a fault explains it.
    fn abandon(&mut self, history: &History, error: &Error) {
        event!("{} is abandoned: {error}", self.name);
        // All datanodes with free space may be down, and a sync also reports losses in an earlier directory.
        let is_fault = matches!(error.code, ErrorCode::NoSpace | ErrorCode::SessionExpired)
            || error.code == ErrorCode::Io && history.chains_at_risk.load(Ordering::Relaxed)
            || error.code.reaction() != cairn_proto::error::RetryAction::Fail;
        if !self.is_lost() && !is_fault {
            history.violation(format!("{}: {error}", self.name));
        }
        self.record(history, |record| record.indeterminate = true);
        self.inode = 0;
    }

    fn node_ref(&self, name: &str) -> fs::NodeRef {
        fs::NodeRef { inode: self.inode, path: Bytes::copy_from_slice(name.as_bytes()) }
    }

    /// Records the state that the next operation leads to.
    fn begin(&self, history: &History, change: impl FnOnce(&mut Entries)) {
        self.record(history, |record| {
            let mut next = record.states.last().cloned().unwrap_or_default();
            change(&mut next);
            record.states.push(next);
        });
    }

    fn end(&self, history: &History) {
        self.record(history, |record| record.acknowledged = record.states.len() - 1);
    }

    async fn run_operation(&mut self, history: &History, random: &mut Random) -> Result<()> {
        let state = self.record(history, |record| record.states.last().cloned().unwrap_or_default());
        let names: Vec<&String> = state.keys().collect();
        let name = if names.is_empty() || random.chance(40) {
            format!("n{}", random.below(NAMES))
        } else {
            (*random.pick(&names)).clone()
        };
        let other = format!("n{}", random.below(NAMES));
        match state.get(&name) {
            None if random.chance(20) => self.mkdir(history, &name).await?,
            None => self.write(history, &name, random.between(1, MAX_SIZE), random.chance(15)).await?,
            Some(entry) if random.chance(40) && may_rename(entry, state.get(&other)) && name != other => {
                let entry = *entry;
                self.begin(history, |state| {
                    state.remove(&name);
                    state.insert(other.clone(), entry);
                });
                let request =
                    fs::Rename { from: Some(self.node_ref(&name)), to: Some(self.node_ref(&other)), mode: 0 };
                self.cluster.rename(&root(), request).await?;
                event!("{} rename {name} to {other}", self.name);
            }
            Some(Entry::Directory) => {
                self.begin(history, |state| _ = state.remove(&name));
                self.cluster.rmdir(&root(), self.node_ref(&name)).await?;
                event!("{} rmdir {name}", self.name);
            }
            Some(Entry::File(size)) if random.chance(30) => {
                let size = *size;
                self.append_and_sync(history, &name, size, random.between(1, 6)).await?;
                self.is_dying = random.chance(10);
            }
            Some(Entry::File(_)) if random.chance(30) => {
                self.rewrite(history, &name, random.between(1, MAX_SIZE), random.chance(15)).await?
            }
            Some(Entry::File(_)) => {
                self.begin(history, |state| _ = state.remove(&name));
                self.cluster.unlink(&root(), self.node_ref(&name)).await?;
                event!("{} unlink {name}", self.name);
            }
        }
        self.end(history);
        Ok(())
    }

    async fn mkdir(&self, history: &History, name: &str) -> Result<()> {
        self.begin(history, |state| _ = state.insert(name.to_owned(), Entry::Directory));
        let request = fs::Mkdir { at: Some(self.node_ref(name)), mode: 0o755, ..Default::default() };
        self.cluster.mkdir(&root(), request).await?;
        event!("{} mkdir {name}", self.name);
        Ok(())
    }

    async fn write(&self, history: &History, name: &str, size: u64, sync: bool) -> Result<()> {
        self.begin(history, |state| _ = state.insert(name.to_owned(), Entry::File(0)));
        let request = fs::CreateFile {
            at: Some(self.node_ref(name)),
            mode: 0o644,
            exclusive: true,
            ..Default::default()
        };
        let created = self.cluster.create(&root(), request).await?;
        self.end(history);
        let attr =
            created.attr.ok_or_else(|| ErrorCode::Malformed.because("a created file has no attributes"))?;
        let file = self.cluster.open(&root(), attr);
        self.begin(history, |state| _ = state.insert(name.to_owned(), Entry::File(size)));
        file.write_at(0, content(size)).await?;
        self.close_file(history, &file, name, sync).await
    }

    /// Truncates a file and writes it anew.
    async fn rewrite(&self, history: &History, name: &str, size: u64, sync: bool) -> Result<()> {
        let attr = self.cluster.stat(&root(), self.node_ref(name), false).await?;
        let file = self.cluster.open(&root(), attr);
        self.record(history, |record| record.note_rewrite(file.attr().size, size));
        self.begin(history, |state| _ = state.insert(name.to_owned(), Entry::File(0)));
        self.begin(history, |state| _ = state.insert(name.to_owned(), Entry::File(size)));
        if rewrite_at_once(&self.cluster, &file, content(size)).await? {
            self.record(history, |record| record.hidden.insert(record.states.len() - 2));
        }
        event!("{} truncated {name}", self.name);
        self.close_file(history, &file, name, sync).await
    }

    /// Appends several times to a file, and syncs each append: the datanodes keep most of these commits on record.
    async fn append_and_sync(&self, history: &History, name: &str, size: u64, appends: u64) -> Result<()> {
        let attr = self.cluster.stat(&root(), self.node_ref(name), false).await?;
        let file = self.cluster.open(&root(), attr);
        file.sync().await?;
        for append in 0..appends {
            let offset = size + append * APPEND_BYTES;
            self.begin(history, |state| {
                state.insert(name.to_owned(), Entry::File(offset + APPEND_BYTES));
            });
            file.write_at(offset, content(APPEND_BYTES)).await?;
            file.sync().await?;
            self.end(history);
            if self.is_lost() {
                return Ok(());
            }
            self.record(history, |record| record.synced = record.acknowledged);
        }
        event!("{} appended {appends} times to {name}", self.name);
        Ok(())
    }

    async fn close_file(&self, history: &History, file: &File, name: &str, sync: bool) -> Result<()> {
        file.close().await?;
        event!("{} wrote {name}", self.name);
        if sync {
            let size = file.sync().await?.size;
            self.record(history, |record| record.old_sizes.remove(&size));
            self.end(history);
            event!("{} synced {name}", self.name);
            if !self.is_lost() {
                self.record(history, |record| record.synced = record.acknowledged);
            }
        }
        Ok(())
    }

    /// Closes the session. If that succeeds, the directories of the session are marked as finished.
    pub async fn close(self, history: &History) {
        let flushed = self.cluster.flush().await;
        event!("{} flushed: {:?}", self.name, flushed.as_ref().err().map(|error| error.code));
        let lost = self.cluster.sessions_lost();
        let closed = self.cluster.close().await;
        event!("{} closed: {:?}", self.name, closed.as_ref().err().map(|error| error.code));
        if flushed.is_err() || closed.is_err() || lost != self.cluster.sessions_lost() {
            return;
        }
        let mut records = history.records();
        for (name, _) in self.directories.iter().filter(|(_, before)| *before == lost) {
            if let Some(record) = records.delegated_dirs.get_mut(name) {
                record.finished = true;
            }
        }
    }
}

fn content(size: u64) -> Bytes {
    Bytes::from(vec![7; size as usize])
}

/// Truncates a file and writes its new content. Returns whether both have to be committed together: the file was
/// delegated, and there was no time between them for a recall or a snapshot.
pub async fn rewrite_at_once(cluster: &Cluster, file: &File, content: Bytes) -> Result<bool> {
    let was_delegated = cluster.is_own(file.inode());
    file.truncate(0).await?;
    let truncated_at = now();
    file.write_at(0, content).await?;
    Ok(was_delegated && cluster.is_own(file.inode()) && now() == truncated_at)
}

/// Returns whether `source` may be renamed to the name of `existing`.
fn may_rename(source: &Entry, existing: Option<&Entry>) -> bool {
    match existing {
        None => true,
        Some(existing) => matches!((source, existing), (Entry::File(_), Entry::File(_))),
    }
}

async fn observe(cluster: &Cluster, directory: fs::NodeRef) -> Result<Entries> {
    let listing = cluster.list(&root(), directory, Bytes::new(), 1000).await?;
    let entries = listing.entries.into_iter().filter_map(|entry| {
        let attr = entry.attr?;
        let kind =
            if attr.kind() == fs::FileKind::Directory { Entry::Directory } else { Entry::File(attr.size) };
        Some((String::from_utf8_lossy(&entry.name).into_owned(), kind))
    });
    Ok(entries.collect())
}

/// Reads a delegated directory of any client.
pub async fn read_any_directory(cluster: &Cluster, history: &History, random: &mut Random) {
    let directories: Vec<String> = history.records().delegated_dirs.keys().cloned().collect();
    if directories.is_empty() {
        return;
    }
    let name = random.pick(&directories).clone();
    let acknowledged = history.records().delegated_dirs.get(&name).map_or(0, |record| record.acknowledged);
    let found = observe(cluster, at(&name)).await;
    event!("read {name}: {:?}", found.as_ref().map_err(|error| error.code));
    let Ok(found) = found else { return };
    let mut records = history.records();
    let Some(record) = records.delegated_dirs.get_mut(&name) else { return };
    // A recall does not wait for free space, because the other client may be about to free some. Files may be
    // empty then.
    let exact_sizes = !history.disk_full.load(Ordering::Relaxed);
    if !record.allows(&found, acknowledged, exact_sizes) {
        record
            .stale_reads
            .push(format!("{found:?} was read after {:?} was acknowledged", record.states.get(acknowledged)));
    }
}

/// Checks that each directory holds everything synced, and everything acknowledged if its session was closed
/// in order.
pub async fn check(cluster: &Cluster, history: &History) {
    let directories: Vec<(String, DirectoryRecord)> = history
        .records()
        .delegated_dirs
        .iter()
        .map(|(name, record)| (name.clone(), record.clone()))
        .collect();
    for (name, record) in directories {
        if record.indeterminate || record.states.is_empty() {
            continue;
        }
        let mut retries = 5;
        let found = loop {
            match observe(cluster, at(&name)).await {
                Ok(found) => break found,
                Err(error) if retries == 0 => {
                    return history.violation(format!("{name} cannot be read: {error}"));
                }
                Err(_) => retries -= 1,
            }
        };
        let from = if record.finished { record.acknowledged } else { record.synced };
        if !record.allows(&found, from, record.finished || !history.may_lack_datanodes()) {
            let last = record.states.last();
            history.violation(format!(
                "{name} is {found:?}, which is none of its states from {:?} to {last:?}",
                record.states.get(from)
            ));
        } else if record.finished && !record.stale_reads.is_empty() {
            history.violation(format!("{name}: {}", record.stale_reads.join("; ")));
        } else {
            event!("{name} is in an expected state");
        }
    }
}
