//! A datanode's settings: plain data, as a configuration file spells them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use cairn_host::disk::{self, SharedDisk};
use cairn_host::tls;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{ErrorCode, Result};
use serde::Deserialize;

use crate::limits::ConnectionLimits;
use crate::scrub::ScrubConfig;
use crate::store::StoreConfig;

cairn_ops::settings! {
    /// Settings of a datanode. Unknown keys are an error.
    pub struct Config {
        /// Data directories, one for each disk.
        dirs: Vec<PathBuf> = Vec::new(), "";
        /// Storage classes of the directories: `DIR=NAME` for one, `NAME` for all others. Unless set, `ssd` or `hdd` as the kernel reports.
        classes: Vec<ClassLabel> = Vec::new(), "";
        /// Count all data directories as encrypted, for encryption that the kernel does not show: ZFS, self-encrypting drives, cloud volumes.
        assume_encrypted: bool = false, "";
        /// Directories of `dirs` whose replicas are moved to the others, so that their disks can be removed.
        drain: Vec<PathBuf> = Vec::new(), "";
        /// Maximum rate at which replicas are moved out of them, in MiB per second; 0: no limit.
        drain_mib_per_second: u64 = 100, "MiB/s";
        /// Listening address of the data plane.
        listen: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0), "";
        /// Address that others connect to, `host:port`; else the host name (or the listening address) and the port.
        advertise: String = String::new(), "";
        /// Addresses of all namenodes.
        namenodes: Vec<String> = Vec::new(), "";
        /// Failure domain; replicas are spread over racks.
        rack: String = "default".into(), "";
        /// Name of this machine; else its host name. Replicas are spread over machines, and a client on a machine of the same name gets one there.
        host: String = String::new(), "";
        /// Space left free on each file system, in bytes.
        reserve_bytes: u64 = 1 << 30, "bytes";
        /// Maximum size of all replicas together, in bytes, for several datanodes on one disk.
        capacity_limit_bytes | "capacity_limit": Option<u64> = None, "bytes";
        /// Address of the HTTP server with metrics; off unless set.
        http: Option<SocketAddr> = None, "";
        /// Host names that the HTTP server accepts, besides IP addresses and the name in `advertise`.
        http_allowed_hosts | "http_names": Vec<String> = Vec::new(), "";
        /// Directory with this node's certificate; turns on TLS (docs/security.md).
        tls: Option<PathBuf> = None, "";
        /// Accept unauthenticated connections from other machines when TLS is off.
        insecure: bool = false, "";
        /// Maximum number of data-plane connections, and at most half the limit on open files; at the limit, a new one replaces that of a client that reads.
        max_connections: usize = 8192, "";
        /// Time after which a write chain fails if a disk has not taken an append or the next datanode is silent, in milliseconds.
        chain_ack_timeout_ms | "chain_stall_ms": u64 = 1_200, "ms";
        /// Time after which a write chain fails if a disk has not finished a sync, in milliseconds.
        sync_timeout_ms | "sync_stall_ms": u64 = 15_000, "ms";
        /// Timeout of a connection to another datanode, in milliseconds.
        connect_timeout_ms: u64 = 1_000, "ms";
        /// Timeout of the first request on a new connection, in milliseconds.
        handshake_timeout_ms: u64 = 10_000, "ms";
        /// Time after which a reader's idle connection is closed, in seconds.
        idle_timeout_s: u64 = 300, "s";
        /// Let clients on this host that run as this user or as root read the replicas' files directly.
        short_circuit: bool = true, "";
        /// Write large appends with direct I/O on ext4 and XFS, except for the first replica of a chunk. Saves CPU time and memory.
        bypass_page_cache: bool = true, "";
        /// Maximum number of copies at the same time, for each disk.
        max_concurrent_copies | "copies": usize = 6, "";
        /// Interval between the starts of two scrub passes, in hours; 0: scrub only when ordered.
        scrub_period_hours: u64 = 14 * 24, "hours";
        /// Maximum rate of scrubbing for each disk, in MiB per second; a quarter of it on a disk in use by clients. 0: no limit.
        scrub_mib_per_second: u64 = 32, "MiB/s";
    }
    and {
        /// The disk that `dirs` are on: the machine's, or a simulated one.
        disk: SharedDisk = disk::real();
    }
}

/// A configured storage class: `DIR=NAME` or `NAME`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub struct ClassLabel {
    /// The data directory; `None`: all that have no label of their own.
    pub dir: Option<PathBuf>,
    /// Its class.
    pub class: StorageClass,
}

impl FromStr for ClassLabel {
    type Err = String;

    fn from_str(text: &str) -> Result<ClassLabel, String> {
        let (dir, name) = text.rsplit_once('=').map_or((None, text), |(dir, name)| (Some(dir), name));
        Ok(ClassLabel { dir: dir.map(PathBuf::from), class: name.parse()? })
    }
}

impl TryFrom<String> for ClassLabel {
    type Error = String;

    fn try_from(text: String) -> Result<ClassLabel, String> {
        text.parse()
    }
}

impl Config {
    /// Rejects settings that cannot work, and names the one that is wrong.
    pub fn check(&self) -> Result<()> {
        let refuse = |reason: &str| Err(ErrorCode::Invalid.because(reason));
        if self.dirs.is_empty() {
            return refuse("`dirs` is empty: a datanode needs at least one data directory");
        }
        if let Some(unknown) = self.drain.iter().find(|path| !self.dirs.contains(path)) {
            return refuse(&format!("`drain` names {}, which is none of `dirs`", unknown.display()));
        }
        if self.dirs.iter().all(|path| self.drain.contains(path)) {
            return refuse(
                "`drain` names all of `dirs`: to empty the whole datanode, use `cairn node decommission`",
            );
        }
        for ClassLabel { dir, class } in &self.classes {
            if let Some(unknown) = dir.as_ref().filter(|dir| !self.dirs.contains(dir)) {
                return refuse(&format!("`classes` names {}, which is none of `dirs`", unknown.display()));
            }
            if let Some(other) = self.classes.iter().find(|other| other.dir == *dir && other.class != *class)
            {
                let other = other.class;
                return refuse(&format!(
                    "`classes` gives a directory both {class} and {other}; write DIR=NAME once for each"
                ));
            }
        }
        if self.namenodes.is_empty() {
            return refuse("`namenodes` is empty: name the addresses of the namenodes");
        }
        if self.max_connections == 0 || self.max_concurrent_copies == 0 {
            return refuse("`max_connections` and `max_concurrent_copies` are at least 1");
        }
        let times = [
            self.chain_ack_timeout_ms,
            self.sync_timeout_ms,
            self.connect_timeout_ms,
            self.handshake_timeout_ms,
        ];
        if times.contains(&0) || self.idle_timeout_s == 0 {
            return refuse("a timeout of 0 would reject everything");
        }
        if !self.advertise.is_empty() && !self.advertise.contains(':') {
            return refuse("`advertise` is host:port");
        }
        let listening = [("listen", Some(self.listen)), ("http", self.http)];
        tls::check_exposure(self.tls.as_deref(), self.insecure, &listening)
            .map_err(|why| ErrorCode::Invalid.because(why))
    }

    /// Returns the configured class of a data directory.
    pub fn class_of(&self, dir: &Path) -> Option<StorageClass> {
        let own = self.classes.iter().find(|label| label.dir.as_deref() == Some(dir));
        own.or_else(|| self.classes.iter().find(|label| label.dir.is_none())).map(|label| label.class)
    }

    pub(crate) fn store(&self) -> StoreConfig {
        StoreConfig {
            dirs: self.dirs.clone(),
            classes: self.dirs.iter().filter_map(|dir| Some((dir.clone(), self.class_of(dir)?))).collect(),
            assume_encrypted: self.assume_encrypted,
            reserve_bytes: self.reserve_bytes,
            capacity_limit: self.capacity_limit_bytes,
            bypass_page_cache: self.bypass_page_cache,
            disk: self.disk.clone(),
        }
    }

    pub(crate) fn scrub(&self) -> ScrubConfig {
        ScrubConfig {
            period: Duration::from_secs(self.scrub_period_hours.saturating_mul(3600)),
            bytes_per_second: self.scrub_mib_per_second.saturating_mul(1 << 20),
        }
    }

    pub(crate) fn settings(&self) -> ConnectionLimits {
        ConnectionLimits {
            max_connections: self.max_connections,
            handshake: Duration::from_millis(self.handshake_timeout_ms),
            idle: Duration::from_secs(self.idle_timeout_s),
            connect: Duration::from_millis(self.connect_timeout_ms),
            stall: Duration::from_millis(self.chain_ack_timeout_ms),
            sync_stall: Duration::from_millis(self.sync_timeout_ms),
            ..ConnectionLimits::default()
        }
    }

    /// Returns the configured name of this machine, or else its hostname.
    pub(crate) fn host_name(&self) -> String {
        if !self.host.is_empty() {
            return self.host.clone();
        }
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        name.trim().to_owned()
    }

    /// Returns the address for clients and other datanodes, given the one that was bound.
    pub(crate) fn advertised(&self, bound: SocketAddr) -> String {
        if !self.advertise.is_empty() {
            return self.advertise.clone();
        }
        if bound.ip().is_unspecified() {
            return format!("{}:{}", self.host_name(), bound.port());
        }
        bound.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_keys_are_named() {
        let error = serde_json::from_str::<Config>(r#"{"dirz": []}"#).unwrap_err();
        assert!(error.to_string().contains("dirz"));
        let config: Config = serde_json::from_str(r#"{"rack": "r1", "dirs": ["/x"]}"#).unwrap();
        assert_eq!(config.rack, "r1");
        assert_eq!(config.max_connections, Config::default().max_connections);
    }

    #[test]
    fn settings_that_cannot_work_are_refused() {
        let good = Config { dirs: vec!["/x".into()], namenodes: vec!["a:1".into()], ..Config::default() };
        good.check().unwrap();
        for bad in [
            Config { dirs: vec![], ..good.clone() },
            Config { namenodes: vec![], ..good.clone() },
            Config { max_connections: 0, ..good.clone() },
            Config { drain: vec!["/y".into()], ..good.clone() },
            Config { drain: vec!["/x".into()], ..good.clone() },
            Config { chain_ack_timeout_ms: 0, ..good.clone() },
            Config { advertise: "nohost".into(), ..good.clone() },
            Config { listen: "0.0.0.0:1".parse().unwrap(), ..good.clone() },
        ] {
            assert_eq!(bad.check().unwrap_err().code, ErrorCode::Invalid);
        }
    }

    #[test]
    fn a_class_is_for_one_directory_or_for_all_others() {
        let with = |classes: &[&str]| {
            let keys = serde_json::json!({"dirs": ["/a=b", "/c"], "namenodes": ["a:1"], "classes": classes});
            serde_json::from_value::<Config>(keys)
        };
        let config = with(&["hdd", "/a=b/=ssd"]).unwrap();
        config.check().unwrap();
        assert_eq!(
            Vec::from_iter(config.store().classes.into_values()),
            [StorageClass::SSD, StorageClass::HDD]
        );
        assert_eq!(with(&["/a=b=ssd"]).unwrap().class_of(Path::new("/c")), None);

        for malformed in ["", "/c", "/c=", "ssd=/c"] {
            assert!(with(&[malformed]).is_err(), "{malformed}");
        }
        for wrong in [["ssd", "hdd"], ["/c=ssd", "/c=hdd"], ["ssd", "/d=hdd"]] {
            assert_eq!(with(&wrong).unwrap().check().unwrap_err().code, ErrorCode::Invalid);
        }
    }

    #[test]
    fn the_advertised_address_can_be_reached_from_other_machines() {
        let config = Config { host: "box".into(), ..Config::default() };
        assert_eq!(config.advertised("0.0.0.0:9".parse().unwrap()), "box:9");
        assert_eq!(config.advertised("127.0.0.1:9".parse().unwrap()), "127.0.0.1:9");
        let named = Config { advertise: "a:1".into(), ..config };
        assert_eq!(named.advertised("0.0.0.0:9".parse().unwrap()), "a:1");
    }
}
