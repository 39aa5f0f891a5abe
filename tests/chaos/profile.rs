//! What differs between a cluster for a minute of faults and one for a long run at real size.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::network::Network;
use crate::nodes::LEASE;

pub enum Profile {
    /// A host for each process, no TLS, and short timers, so that much happens in little time.
    Chaos,
    /// Loopback addresses, TLS, an S3 gateway, and timers that tolerate a saturated machine.
    Endurance(Storage),
}

/// Where a cluster stores its data, and how much.
pub struct Storage {
    /// The directory in which the cluster creates its own.
    pub parent: PathBuf,
    /// An existing directory for the logs, which outlives the cluster.
    pub logs: PathBuf,
    /// Capacity of each datanode.
    pub capacity_bytes: u64,
    pub chunk_bytes: u64,
}

impl Profile {
    pub fn network(&self, hosts: usize) -> io::Result<Network> {
        match self {
            Profile::Chaos => Network::new(hosts),
            Profile::Endurance(_) => Network::loopback(hosts),
        }
    }

    /// Creates the cluster's directory, with `logs` in it.
    pub fn create_directory(&self) -> io::Result<PathBuf> {
        match self {
            Profile::Chaos => {
                let dir = tempfile::Builder::new().prefix("cairn-chaos.").tempdir()?.keep();
                fs::create_dir(dir.join("logs"))?;
                Ok(dir)
            }
            Profile::Endurance(storage) => {
                let dir = tempfile::Builder::new().prefix("cluster.").tempdir_in(&storage.parent)?.keep();
                symlink(&storage.logs, dir.join("logs"))?;
                Ok(dir)
            }
        }
    }

    pub fn s3_gateways(&self) -> usize {
        match self {
            Profile::Chaos => 0,
            Profile::Endurance(_) => 1,
        }
    }

    /// Returns the capacity of each datanode.
    pub fn capacity_bytes(&self) -> u64 {
        match self {
            Profile::Chaos => 20 << 30,
            Profile::Endurance(storage) => storage.capacity_bytes,
        }
    }

    /// Returns lines for the section `[client]` of the configuration.
    pub fn client_settings(&self, authority: &Path) -> String {
        match self {
            Profile::Chaos => String::new(),
            Profile::Endurance(_) => format!("tls = {:?}\n", authority.join("users/root")),
        }
    }

    /// Returns lines for the section `[namenode]` of the configuration.
    pub fn namenode_settings(&self) -> &'static str {
        match self {
            // Raft snapshots and the purging of garbage should happen often.
            Profile::Chaos => {
                "snapshot_every = 300\nlog_keep = 50\nlog_retain_bytes = 0\ngarbage_grace_ms = 8000\n"
            }
            // With the defaults, the garbage of three minutes would need as much space as the live data.
            Profile::Endurance(_) => "garbage_grace_ms = 30000\ncompaction_after_ms = 10000\n",
        }
    }

    pub fn namenode_options(&self) -> Vec<String> {
        match self {
            Profile::Chaos => owned(&["--dead-after", "3", "--session-lease", LEASE, "--chunk-size", "4M"]),
            Profile::Endurance(storage) => {
                let chunk_size = storage.chunk_bytes.to_string();
                owned(&["--session-lease", "10", "--chunk-size", &chunk_size])
            }
        }
    }

    /// Returns the options that say how the server `name` authenticates its peers.
    pub fn security_options(&self, authority: &Path, name: &str) -> Vec<String> {
        match self {
            // The test's private network has no other users.
            Profile::Chaos => owned(&["--insecure"]),
            Profile::Endurance(_) => {
                let certificate = authority.join("nodes").join(name);
                owned(&["--tls", certificate.to_str().expect("a UTF-8 path")])
            }
        }
    }
}

fn owned(options: &[&str]) -> Vec<String> {
    options.iter().map(|option| option.to_string()).collect()
}
