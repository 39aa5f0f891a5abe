//! A client: the shipped library, running random operations and checking every result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_engine::{Cluster, Config, Error, ErrorCode, Result, fs};
use cairn_host::Env;
use cairn_proto::ROOT_INODE;

mod contended;
mod leased;
mod open_files;
mod private_dir;
pub mod publishing;
pub mod snapshots;
pub mod streams;
pub mod turns;
mod verify;

pub use verify::{difference, observe};

use crate::delegation_workload::{self, DelegationWorkload};
use crate::event;
use crate::history::{History, Incarnation};
use crate::machine::now;
use crate::model::DirectoryState;
use crate::nodes::namenode::GRACE_MS;
use crate::random::Random;
use open_files::OpenFile;

/// Erasure coding of some clients' files: ec-2+1, which three datanodes are enough for.
pub const CODING: u32 = 0x201;
/// The policies of clients in a run with storage classes.
const CLASS_POLICIES: [&str; 6] =
    ["3x@ssd", "3x@hdd", "3x@ssd+hdd", "ec-2+1@hdd", "3x@ssd,2s:3x@hdd", "3x@ssd,3s:ec-2+1@hdd"];
/// Number of names in a client's directory.
const NAMES: u64 = 6;
/// Maximum size of a file, in bytes: a few chunks.
const MAX_SIZE: u64 = 40 << 10;
/// Duration of a race to create a name, in nanoseconds.
const RACE_NS: u64 = 1_000_000_000;

/// Parameters of a client.
#[derive(Clone)]
pub struct Setup {
    /// The client's number and start count.
    pub incarnation: Incarnation,
    /// The run's seed.
    pub seed: u64,
    /// All namenodes.
    pub namenodes: Vec<String>,
    /// Its network and clock.
    pub env: Env,
    /// The history that operations are recorded in.
    pub history: Arc<History>,
    /// Longest pause between two operations, in milliseconds.
    pub max_pause_ms: u64,
    /// Whether it transfers the leadership at times.
    pub transfers_leadership: bool,
    /// Whether it writes and reads [logs with tails](publishing).
    pub publishes: bool,
    /// Whether its policies have storage classes.
    pub has_classes: bool,
}

/// Returns the options of a simulated client, with short timeouts.
pub fn config(name: &str, namenodes: &[String], env: Env) -> Config {
    Config {
        namenodes: namenodes.to_vec(),
        name: name.to_owned(),
        host: String::new(),
        user: 0,
        short_circuit: false,
        operation_timeout: Duration::from_secs(6),
        lanes: 1,
        leases: true,
        commit_after: Duration::from_secs(2),
        stall_timeout: Duration::from_millis(1800),
        read_timeout: Duration::from_secs(1),
        probe_after: Duration::from_secs(1),
        lane_idle: Duration::from_secs(3),
        exclude_for: Duration::from_secs(2),
        window_bytes: 32 << 10,
        machine: env,
        ..Config::default()
    }
}

/// Returns the credentials of root. The simulation does not test permissions.
pub fn root() -> fs::Cred {
    fs::Cred { uid: 0, gid: 0, groups: Vec::new() }
}

/// Returns the user of clients that may not act for all.
pub fn ordinary_user() -> fs::Cred {
    fs::Cred { uid: 1000, gid: 1000, groups: Vec::new() }
}

/// Returns a reference to a path from the root.
pub fn at(path: &str) -> fs::NodeRef {
    fs::NodeRef { inode: ROOT_INODE, path: Bytes::copy_from_slice(path.as_bytes()) }
}

/// Returns the name of a client's own directory.
pub fn directory((number, start): Incarnation) -> String {
    format!("c{number}-{start}")
}

/// Returns whether the error proves that the operation changed nothing.
pub fn is_definite(error: &Error) -> bool {
    use ErrorCode::*;
    matches!(
        error.code,
        NotFound
            | Exists
            | NotEmpty
            | IsDirectory
            | NotDirectory
            | Invalid
            | NoAttribute
            | Stale
            | PermissionDenied
            | NotPermitted
            | TooManyLinks
            | Loop
            | NameTooLong
            | FileTooBig
    )
}

/// The outcome of an operation.
enum OpResult<T> {
    Succeeded(T),
    Failed(Error),
    Unknown,
}

/// A running client.
struct Client {
    incarnation: Incarnation,
    cluster: Cluster,
    history: Arc<History>,
    random: Random,
    directory: String,
    operation: u64,
    /// Start of the current operation, on the run's clock.
    started_at: u64,
    race: String,
    register: u64,
    workload: Option<DelegationWorkload>,
    open_file: Option<OpenFile>,
    turn: Option<turns::Turn>,
    /// A second connection of this client, which reads under leases.
    observer: Option<Cluster>,
    transfers_leadership: bool,
    has_classes: bool,
    namenodes: Vec<String>,
    env: Env,
}

/// Runs random operations until the history says stop.
pub async fn run(setup: Setup) {
    let Setup {
        incarnation,
        seed,
        namenodes,
        env,
        history,
        max_pause_ms,
        transfers_leadership,
        publishes,
        has_classes,
    } = setup;
    let directory = directory(incarnation);
    let cluster = loop {
        if history.stopping() {
            return;
        }
        match Cluster::connect(config(&directory, &namenodes, env.clone())).await {
            Ok(cluster) => break cluster,
            Err(error) => event!("cannot connect: {error}"),
        }
    };
    // As a mount. The observers stand for clients without renewals.
    cluster.request_lease_renewals();
    let random = Random::new(seed, &directory);
    let mut client = Client {
        incarnation,
        cluster,
        history,
        random,
        directory,
        operation: 0,
        started_at: 0,
        race: String::new(),
        register: 0,
        workload: None,
        open_file: None,
        turn: None,
        observer: None,
        transfers_leadership,
        has_classes,
        namenodes,
        env,
    };
    client.history.records().models.entry(incarnation).or_default();
    if !client.create_directories().await {
        return;
    }
    while !client.history.stopping() {
        client.operation += 1;
        client.started_at = now();
        client.history.started.fetch_add(1, Ordering::Relaxed);
        if publishes && client.random.chance(10) {
            client.read_published().await;
        } else {
            client.run_operation().await;
        }
        if client.workload.as_ref().is_some_and(DelegationWorkload::is_dying) {
            return event!("dies right after a sync");
        }
        let pause = client.random.millis(1, max_pause_ms);
        tokio::time::sleep(pause).await;
    }
    // A session that is not closed expires. Both cases are tested.
    if client.random.chance(70) {
        if let Some(workload) = client.workload.take() {
            workload.close(&client.history).await;
        }
        let closed = client.cluster.close().await;
        event!("closed: {}", result_code(&closed));
    }
}

fn result_code<T>(result: &Result<T>) -> String {
    match result {
        Ok(_) => "ok".into(),
        Err(error) => format!("{:?}", error.code),
    }
}

impl Client {
    fn violation(&self, what: String) {
        self.history.violation(format!("{}: {what}", self.directory));
    }

    fn record_result<T>(&self, what: &str, result: Result<T>) -> OpResult<T> {
        event!("{} {what}: {}", self.operation, result_code(&result));
        let error = match result {
            Ok(value) => {
                self.history.known.fetch_add(1, Ordering::Relaxed);
                return OpResult::Succeeded(value);
            }
            Err(error) => error,
        };
        // A chunk is kept for the grace period. Until then a client can still commit data it wrote to the
        // chunk, or read by an old layout.
        let in_grace_period =
            error.code == ErrorCode::ChunkNotFound && now() - self.started_at < GRACE_MS * 1_000_000;
        let unexpected = [ErrorCode::Malformed, ErrorCode::Duplicate, ErrorCode::WrongCluster];
        if in_grace_period || unexpected.contains(&error.code) {
            self.violation(format!("{what} failed with {error}"));
        }
        if is_definite(&error) {
            self.history.known.fetch_add(1, Ordering::Relaxed);
            return OpResult::Failed(error);
        }
        self.history.unknown.fetch_add(1, Ordering::Relaxed);
        OpResult::Unknown
    }

    /// Creates the directories. Returns false if the run stops first.
    async fn create_directories(&mut self) -> bool {
        let own = self.directory.clone();
        for path in ["shared".to_owned(), own] {
            loop {
                if self.history.stopping() {
                    return false;
                }
                let request =
                    fs::Mkdir { at: Some(at(&path)), mode: 0o755, parents: true, ..Default::default() };
                let created = self.cluster.mkdir(&root(), request).await;
                if let OpResult::Succeeded(_) = self.record_result("mkdir", created) {
                    break;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        if let Some(model) = self.history.records().models.get_mut(&self.incarnation) {
            model.created = true;
        }
        if self.has_classes {
            self.set_class_policy(self.directory.clone()).await;
        } else if self.random.chance(40) {
            // Refused until the namenodes have agreed on the commands that all know.
            let set = self.cluster.set_policy(&root(), at(&self.directory), 2, CODING).await;
            event!("erasure coding: {}", result_code(&set));
        }
        true
    }

    async fn run_operation(&mut self) {
        match self.random.below(143) {
            0..16 => self.put().await,
            16..34 => self.write().await,
            34..40 => self.truncate().await,
            40..49 => self.rename().await,
            49..54 => self.link().await,
            54..60 => self.unlink().await,
            60..65 => self.clone_file().await,
            65..74 => self.read().await,
            74..78 => self.race().await,
            78..82 => self.write_register().await,
            82..85 => self.read_registers().await,
            85..88 => self.increment_counter().await,
            88..91 => self.append_shared().await,
            91..97 => self.run_delegated().await,
            97..103 => self.use_snapshots().await,
            103..113 => self.use_open_file().await,
            113..120 => self.update_leased_file().await,
            120..129 => self.follow_leased_file().await,
            129..135 => self.write_in_turn().await,
            135..140 => self.change_policy().await,
            _ => {
                delegation_workload::read_any_directory(&self.cluster, &self.history, &mut self.random).await
            }
        }
    }

    /// Runs operations in a delegated directory, through a separate connection.
    async fn run_delegated(&mut self) {
        if self.workload.is_none() {
            let opened = DelegationWorkload::open(self.incarnation, &self.namenodes, self.env.clone()).await;
            event!("{} delegation workload: {}", self.operation, result_code(&opened));
            self.workload = opened.ok();
        }
        if let Some(workload) = &mut self.workload {
            workload.run_operations(&self.history, &mut self.random).await;
        }
    }

    fn state(&self) -> DirectoryState {
        self.history.records().models.get(&self.incarnation).map(|model| model.current()).unwrap_or_default()
    }

    fn begin(&self, after: DirectoryState) {
        if let Some(model) = self.history.records().models.get_mut(&self.incarnation) {
            model.begin(after);
        }
    }

    fn complete(&self, state: DirectoryState) {
        if let Some(model) = self.history.records().models.get_mut(&self.incarnation) {
            model.complete(state);
        }
    }

    fn new_file(&self) -> u64 {
        self.history.records().models.get_mut(&self.incarnation).map_or(0, |model| model.allocate_file())
    }

    fn random_name(&mut self) -> String {
        format!("f{}", self.random.below(NAMES))
    }

    /// Returns an existing name, or sometimes a random one.
    fn existing_name(&mut self, state: &DirectoryState) -> String {
        let names: Vec<&String> = state.names.keys().collect();
        if names.is_empty() || self.random.chance(5) {
            self.random_name()
        } else {
            (*self.random.pick(&names)).clone()
        }
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory)
    }

    /// Returns bytes that are unique to this client and operation.
    fn unique_bytes(&mut self, max_length: u64) -> Vec<u8> {
        let length = match self.random.below(4) {
            0 => self.random.between(1, 200),
            1 | 2 => self.random.between(1, max_length.min(6_000)),
            _ => self.random.between(1, max_length),
        };
        let mut content = Random::new(self.operation, &self.directory);
        let words = (length as usize).div_ceil(8);
        let mut bytes: Vec<u8> = (0..words).flat_map(|_| content.any().to_le_bytes()).collect();
        bytes.truncate(length as usize);
        bytes
    }

    /// Updates the model after an operation on names. If the outcome is unknown, reads it from the directory.
    async fn update_model<T>(
        &mut self,
        what: &str,
        result: Result<T>,
        expected: Option<ErrorCode>,
        after: DirectoryState,
    ) {
        let before = self.state();
        match (self.record_result(what, result), expected) {
            (OpResult::Succeeded(_), None) => self.complete(after),
            (OpResult::Succeeded(_), Some(code)) => {
                self.violation(format!("{what} succeeded, expected {code:?}"));
                self.complete(after);
            }
            (OpResult::Failed(error), Some(code)) if error.code == code => self.complete(before),
            (OpResult::Failed(error), expected) => {
                self.violation(format!("{what} failed with {error}, expected {expected:?}"));
                self.complete(before);
            }
            (OpResult::Unknown, _) => self.resolve_unknown(what, before, after).await,
        }
    }

    /// Waits until a later mutation is acknowledged. After that, abandoned operations of this client can no
    /// longer take effect.
    async fn barrier(&mut self) -> bool {
        // The library drops abandoned operations at its next check, and reports that with the mutation after
        // it.
        tokio::time::sleep(Duration::from_millis(300)).await;
        while !self.history.stopping() {
            let acknowledged = self.cluster.close_inodes(Vec::new()).await;
            if let OpResult::Succeeded(()) = self.record_result("barrier", acknowledged) {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    async fn resolve_unknown(&mut self, what: &str, before: DirectoryState, after: DirectoryState) {
        if !self.barrier().await {
            return;
        }
        while !self.history.stopping() {
            match observe(&self.cluster, &self.directory, &[&before, &after]).await {
                Ok(Some(state)) => return self.complete(state),
                Ok(None) => {
                    self.violation(format!(
                        "{what}: the directory is neither in the state before nor in the state after it"
                    ));
                    return self.complete(before);
                }
                Err(error) => event!("cannot read the directory yet: {:?}", error.code),
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
