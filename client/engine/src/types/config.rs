//! Settings of a client: plain data with defaults.

use std::time::Duration;

use cairn_host::Env;

/// Settings of one [`crate::Cluster`].
#[derive(Clone, Debug)]
pub struct Config {
    /// Addresses of the namenodes, `host:port`. Not all need to be up.
    pub namenodes: Vec<String>,
    /// Name of this client in status pages and logs: `program@host:pid`.
    pub name: String,
    /// Name of this host: replicas here are preferred, for writing and for reading.
    pub host: String,
    /// The user for whom calls with root's credentials are counted, outside of [`crate::for_user`]: that of this process.
    pub user: u32,
    /// Timeout of an operation, through leader changes and failing datanodes; see [`crate::Cluster::set_recovery`].
    pub operation_timeout: Duration,
    /// Maximum number of bytes that a lane has sent and that are not acknowledged; up to four times as many if the round
    /// trip is long. A file that is written sequentially changes its lane after half as many at the earliest.
    pub window_bytes: usize,
    /// Maximum number of bytes that a sequential reader has in flight ahead of its consumer, from a datanode that is near. From
    /// several or far ones it reads up to 8 times as many more, and all readers together 16 times as many.
    pub read_ahead_bytes: usize,
    /// Number of lanes that small writes share, for each replication factor in use.
    pub lanes: usize,
    /// Maximum number of written bytes in memory, over all files: buffered, or not acknowledged yet.
    pub dirty_bytes: usize,
    /// Number of uncommitted bytes of one file at which a commit is started in the background.
    pub uncommitted_bytes: u64,
    /// Number of uncommitted pieces of all files, buffered or in chunks, at which commits are started; at twice
    /// as many, writers wait for them. Each takes some 150 bytes of memory beside its content.
    pub uncommitted_pieces: usize,
    /// Approximate maximum memory of the known layouts of all files, in bytes.
    pub layout_bytes: usize,
    /// Age at which an uncommitted write is committed in the background.
    pub commit_after: Duration,
    /// Time without progress after which a chain with outstanding acknowledgements is abandoned; a fifth longer
    /// for each datanode beyond the fourth.
    pub stall_timeout: Duration,
    /// Timeout of a connection to a datanode, and the longest silence during a read.
    pub read_timeout: Duration,
    /// Time without an answer to a call after which the client looks for another leader.
    pub probe_after: Duration,
    /// Time without appends after which a lane seals its chunk.
    pub lane_idle: Duration,
    /// Time for which new chunks avoid a datanode on which a chain has failed.
    pub exclude_for: Duration,
    /// Whether the client requests the delegation of directories that it creates, to change them locally
    /// (decision 17). For root's requests only.
    pub delegate: bool,
    /// Whether the client, with `delegate`, also requests the delegation of existing directories that it changes
    /// repeatedly, and of files that it keeps appending to. Those appends are buffered like other writes.
    pub delegate_existing: bool,
    /// Whether the client keeps names and attributes for as long as the leader does not invalidate them
    /// (decision 23). For root's requests only.
    pub leases: bool,
    /// Whether replicas on this machine are read from their files, where the datanode lends them (decision 19).
    pub short_circuit: bool,
    /// Network and clock: the machine's, or simulated ones.
    pub machine: Env,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            namenodes: Vec::new(),
            name: format!("client:{}", std::process::id()),
            host: String::new(),
            user: rustix::process::geteuid().as_raw(),
            operation_timeout: Duration::from_secs(60),
            window_bytes: 8 << 20,
            read_ahead_bytes: 8 << 20,
            lanes: 2,
            dirty_bytes: 64 << 20,
            uncommitted_bytes: 64 << 20,
            uncommitted_pieces: 128 << 10,
            layout_bytes: 32 << 20,
            commit_after: Duration::from_secs(5),
            stall_timeout: Duration::from_secs(2),
            read_timeout: Duration::from_secs(2),
            probe_after: Duration::from_secs(1),
            lane_idle: Duration::from_secs(30),
            exclude_for: Duration::from_secs(30),
            delegate: false,
            delegate_existing: false,
            leases: false,
            short_circuit: true,
            machine: Env::default(),
        }
    }
}
