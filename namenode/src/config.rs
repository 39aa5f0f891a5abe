//! The configuration of a namenode.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use cairn_host::Env;
use cairn_host::disk::{self, SharedDisk};
use cairn_host::tls;
use cairn_proto::fs::Encryption;
use cairn_proto::limits::{
    CHUNK_SIZE, DEFAULT_REPLICATION, MAX_CHUNK_SIZE, MAX_REPLICATION, SESSION_LEASE_MS,
};
use cairn_proto::protection::Protection;
use cairn_proto::sort::SharedSort;
use cairn_proto::{Error, ErrorCode};

use crate::{Observer, replication};

cairn_ops::settings! {
    /// Options of a namenode: `[namenode]` of the configuration file.
    pub struct Config {
        /// Directory of the log, the store and the identity; locked by one process at a time.
        dir: PathBuf = PathBuf::new(), "";
        /// Count the directory as encrypted, for encryption that the kernel does not show: ZFS, self-encrypting drives, cloud volumes.
        assume_encrypted: bool = false, "";
        /// Listening address.
        listen: SocketAddr = SocketAddr::from(([127, 0, 0, 1], 7400)), "";
        /// Address that other machines connect to, `host:port`; else `listen`, unless that is 0.0.0.0.
        advertise: String = String::new(), "";
        /// Advertised addresses of all namenodes, including this one. A namenode with an empty directory forms a cluster with them or joins theirs; without peers it forms a cluster of its own.
        peers: Vec<String> = Vec::new(), "";
        /// Replicas of a chunk when the cluster is formed, 1 to 16; `cairn config set default_replication` changes it later.
        default_replication: u32 = DEFAULT_REPLICATION, "";
        /// Fewest replicas with which new data is written while datanodes are down, when the cluster is formed; 1 to 16. It holds from three datanodes on. `cairn config set min_replicas` changes it later.
        min_replicas: u32 = 1, "";
        /// Policy of the root directory when the cluster is formed, such as `2x` or `ec-4+2`; new files and directories inherit it. `cairn policy set` changes it later.
        default_policy: String = "default".into(), "";
        /// Give the root directory to root when the cluster is formed; else it belongs to the user of the namenode. `cairn chown` changes it later.
        owned_by_root: bool = false, "";
        /// Size of a chunk in bytes, set when the cluster is formed; 1 MiB to 1 GiB.
        chunk_size: u64 = CHUNK_SIZE, "bytes";
        /// Directory for this namenode's scheduled backups of the metadata, best on another disk or machine; else `backups` in `dir`.
        backup_dir: Option<PathBuf> = None, "";
        /// Log each change of names and attributes with its user and its path, under the target `audit`.
        audit: bool = false, "";
        /// Address of the HTTP server with metrics and the dashboard; off unless set.
        http: Option<SocketAddr> = None, "";
        /// Host names that the HTTP server accepts, besides IP addresses and the name in `advertise`.
        http_allowed_hosts | "http_names": Vec<String> = Vec::new(), "";
        /// Directory with this node's certificate; turns on TLS (docs/security.md).
        tls: Option<PathBuf> = None, "";
        /// Directory of the authority that has signed this node's certificate. A cluster without an authority takes it over when this namenode leads, and from then on renews certificates and lets machines join (docs/security.md).
        authority: Option<PathBuf> = None, "";
        /// Accept unauthenticated connections from other machines when TLS is off.
        insecure: bool = false, "";
        /// Maximum number of connections of clients, datanodes and namenodes; at the limit, a new one replaces the oldest that has not called a service. At least 16.
        max_connections: usize = 4096, "";
        /// Memory for the store's cache, in bytes.
        cache_bytes: usize = 256 << 20, "bytes";
        /// Minimum and maximum election timeout, in milliseconds. The maximum is also the leader's lease and has to exceed the round trip between namenodes; the minimum is at least twice `heartbeat_ms`. Whatever the values, a follower waits at least 1.2 s for a silent leader. Use the same values on all namenodes.
        election_timeout_ms: (u64, u64) = (150, 300), "ms";
        /// Interval of the leader's heartbeats to the other namenodes, in milliseconds.
        heartbeat_ms: u64 = 50, "ms";
        /// Time without a renewal after which a client's session expires, or that of a mount becomes revocable, in milliseconds; at least 1000.
        session_lease_ms: u64 = SESSION_LEASE_MS, "ms";
        /// Time without a renewal after which a revocable session ends, in milliseconds. With 0, it ends with its lease.
        session_timeout_ms: u64 = 3_600_000, "ms";
        /// Time without a heartbeat after which a datanode gets no new chunks, in milliseconds.
        suspect_after_ms: u64 = replication::Settings::default().suspect_after.as_millis() as u64, "ms";
        /// Time without a heartbeat after which a datanode is dead, in milliseconds; at least `suspect_after_ms`.
        dead_after_ms: u64 = replication::Settings::default().dead_after.as_millis() as u64, "ms";
        /// Time for which a sealed chunk without live bytes is kept, in milliseconds. An operation that takes longer may fail, so it is three times the clients' operation timeout. At least `session_lease_ms`.
        garbage_grace_ms: u64 = replication::Settings::default().garbage_grace.as_millis() as u64, "ms";
        /// Longest wait for a dead datanode before chunks that are not in danger are copied, in milliseconds. Repair waits one second for each GiB on it, counted from its last heartbeat.
        repair_wait_ms: u64 = replication::Settings::default().repair_wait.as_millis() as u64, "ms";
        /// Maximum number of repair copies to a datanode at the same time, and from it; else 2 for each of its disks.
        repair_copies_per_node: Option<usize> = None, "";
        /// Maximum repair traffic to a datanode, and from it, in bytes per second; 0: no limit; else 50 MiB for each of its disks, and at least 200 MiB.
        repair_bytes_per_second: Option<u64> = None, "bytes/s";
        /// Compact chunks that are mostly garbage, and small ones of which there are many.
        compaction: bool = replication::Settings::default().compaction, "";
        /// A sealed chunk counts as mostly garbage if less than this part of it is live, in percent; 1 to 90.
        compaction_live_percent: u32 = replication::Settings::default().compaction_live_percent, "percent";
        /// Maximum traffic to a datanode, and from it, of compaction and the computation of parity together, in bytes per second; 0: no limit; else 20 MiB for each of its disks.
        compaction_bytes_per_second: Option<u64> = None, "bytes/s";
        /// Time without a change after which a chunk is compacted, in milliseconds.
        compaction_after_ms: u64 = replication::Settings::default().compaction_after.as_millis() as u64, "ms";
        /// Interval at which the store is synced, in milliseconds; the Raft log covers the changes since.
        checkpoint_ms: u64 = 2_000, "ms";
        /// Raft log entries between two snapshots; the log is purged up to a snapshot at most.
        snapshot_interval_entries | "snapshot_every": u64 = 10_000, "";
        /// Raft log entries retained after a snapshot, for followers that lag behind.
        log_retain_entries | "log_keep": u64 = 5_000, "";
        /// Size up to which the Raft log is retained beyond that for a namenode that is away, in bytes; else the size of the store, or 8 times that up to 1 GiB. The log always leaves as much of the disk free as it takes.
        log_retain_bytes: Option<u64> = None, "bytes";
        /// Size of a segment file of the Raft log, in bytes; 16 MiB to 1 GiB.
        log_segment_bytes: u32 = 32 << 20, "bytes";
        /// Memory for recent Raft log entries, in bytes.
        log_cache_bytes | "log_recent_bytes": usize = 32 << 20, "bytes";
    }
    and {
        /// The network and the clock: the machine's, or those of a test or a simulation.
        host: Env = Env::default();
        /// The disk that `dir` is on: the machine's, or that of a test or a simulation.
        disk: SharedDisk = disk::real();
        /// Whether it may form a cluster with an empty directory; otherwise it only joins one.
        may_form: bool = true;
        /// Sees the namespace after each entry of the log; for a simulation.
        observer: Option<Observer> = None;
        /// Whether the leader reads all chunks now and then; a simulation turns that off to see that the index finds all work.
        audits_chunks: bool = true;
        /// Highest feature level of a cluster that this namenode forms; a simulation starts at that of the last release.
        max_initial_level: u32 = cairn_proto::limits::FEATURE_LEVEL;
    }
}

impl Config {
    /// Returns whether the directory is encrypted.
    pub(crate) fn encryption(&self) -> Encryption {
        match self.assume_encrypted {
            true => Encryption::Assumed,
            false => cairn_ops::encryption::detect(&*self.disk, &self.dir),
        }
    }

    /// Checks every option and fills in what follows from others: the advertised address, and the peers, sorted.
    pub fn checked(mut self) -> Result<Config, Error> {
        let bad = |what: String| Err(ErrorCode::Invalid.because(what));
        if self.dir.as_os_str().is_empty() {
            return bad("dir: a namenode needs a directory".into());
        }
        if self.advertise.is_empty() {
            if self.listen.ip().is_unspecified() || self.listen.port() == 0 {
                return bad(format!(
                    "advertise: name the address at which other machines reach {}",
                    self.listen
                ));
            }
            self.advertise = self.listen.to_string();
        }
        if self.peers.is_empty() {
            self.peers.push(self.advertise.clone());
        }
        self.peers.shared_sort();
        self.peers.dedup();
        for address in &self.peers {
            check_address(address)?;
        }
        if !self.peers.contains(&self.advertise) {
            return bad(format!("peers: {} is not among {}", self.advertise, self.peers.join(", ")));
        }
        if self.default_replication == 0 || self.default_replication > MAX_REPLICATION {
            return bad(format!(
                "default_replication: {} is not in 1..={MAX_REPLICATION}",
                self.default_replication
            ));
        }
        if !(1..=MAX_REPLICATION).contains(&self.min_replicas) {
            return bad(format!("min_replicas: {} is not in 1..={MAX_REPLICATION}", self.min_replicas));
        }
        if let Err(why) = self.default_policy.parse::<Protection>() {
            return bad(format!("default_policy: {why}"));
        }
        if self.chunk_size < 1 << 20 || self.chunk_size > MAX_CHUNK_SIZE {
            return bad(format!("chunk_size: {} is not in 1 MiB..=1 GiB", self.chunk_size));
        }
        let (shortest, longest) = self.election_timeout_ms;
        if self.heartbeat_ms == 0 || shortest < 2 * self.heartbeat_ms || longest <= shortest {
            return bad(format!(
                "election_timeout_ms: ({shortest}, {longest}) with heartbeat_ms {}: the first must be at least two heartbeats, the second larger",
                self.heartbeat_ms
            ));
        }
        if self.suspect_after_ms == 0 || self.dead_after_ms < self.suspect_after_ms {
            return bad("dead_after_ms: must be at least suspect_after_ms, and that more than 0".into());
        }
        if self.authority.is_some() && self.tls.is_none() {
            return bad("authority: needs tls".into());
        }
        if self.max_connections < 16 {
            return bad("max_connections: must be at least 16".into());
        }
        if self.session_lease_ms < 1_000 {
            return bad("session_lease_ms: must be at least 1000".into());
        }
        if self.garbage_grace_ms < self.session_lease_ms {
            return bad("garbage_grace_ms: must not be shorter than session_lease_ms".into());
        }
        if !(16 << 20..=1 << 30).contains(&self.log_segment_bytes) {
            return bad("log_segment_bytes: must be from 16 MiB to 1 GiB".into());
        }
        if !(1..=90).contains(&self.compaction_live_percent) {
            return bad(format!(
                "compaction_live_percent: {} is not in 1..=90",
                self.compaction_live_percent
            ));
        }
        if self.checkpoint_ms == 0
            || self.snapshot_interval_entries == 0
            || self.repair_copies_per_node == Some(0)
        {
            return bad(
                "checkpoint_ms, snapshot_interval_entries, repair_copies_per_node: must be more than 0"
                    .into(),
            );
        }
        let listening = [("listen", Some(self.listen)), ("http", self.http)];
        tls::check_exposure(self.tls.as_deref(), self.insecure, &listening)
            .map_err(|why| ErrorCode::Invalid.because(why))?;
        Ok(self)
    }

    /// Returns the settings of the replication manager.
    pub fn replication_settings(&self) -> replication::Settings {
        replication::Settings {
            suspect_after: Duration::from_millis(self.suspect_after_ms),
            dead_after: Duration::from_millis(self.dead_after_ms),
            garbage_grace: Duration::from_millis(self.garbage_grace_ms),
            repair_wait: Duration::from_millis(self.repair_wait_ms),
            audit: self.audits_chunks,
            copies_per_node: self.repair_copies_per_node,
            copy_bytes_per_second: self.repair_bytes_per_second,
            compaction: self.compaction,
            compaction_live_percent: self.compaction_live_percent,
            compaction_bytes_per_second: self.compaction_bytes_per_second,
            compaction_after: Duration::from_millis(self.compaction_after_ms),
            capabilities: self.tls.is_some(),
            ..replication::Settings::default()
        }
    }
}

fn check_address(address: &str) -> Result<(), Error> {
    let port =
        address.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port.parse::<u16>());
    match port {
        Some(Ok(port)) if port > 0 => Ok(()),
        _ => Err(ErrorCode::Invalid.because(format!("address {address}: want host:port"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn base() -> Config {
        Config { dir: "/nowhere".into(), ..Config::default() }
    }

    #[test]
    fn config_derives_missing_options_from_others() {
        let config = base().checked().unwrap();
        assert_eq!(config.advertise, "127.0.0.1:7400");
        assert_eq!(config.peers, ["127.0.0.1:7400"]);
    }

    #[test]
    fn bad_options_are_named() {
        type Spoil = fn(&mut Config);
        let cases: [(&str, Spoil); 8] = [
            ("dir", |config| config.dir = PathBuf::new()),
            ("advertise", |config| config.listen = SocketAddr::from(([0, 0, 0, 0], 1))),
            ("peers", |config| config.peers = vec!["other:1".into()]),
            ("address", |config| config.peers = vec!["other".into()]),
            ("election_timeout_ms", |config| config.election_timeout_ms = (60, 300)),
            ("default_replication", |config| config.default_replication = 0),
            ("default_policy", |config| config.default_policy = "ec-4".into()),
            ("http", |config| config.http = Some(SocketAddr::from(([0, 0, 0, 0], 1)))),
        ];
        for (name, spoil) in cases {
            let mut config = base();
            spoil(&mut config);
            let error = config.checked().unwrap_err();
            assert!(error.detail.starts_with(name), "{error}");
        }
    }
}
