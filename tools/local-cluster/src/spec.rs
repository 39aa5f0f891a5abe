//! Nodes and settings of a local cluster, as stored in `cluster.json`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cairn_cli::exit::Usage;
use cairn_cli::local_file::write_whole;
use cairn_cli::selection::CLUSTER_FILE;
use serde::{Deserialize, Serialize};

use super::process::Identity;

/// Version of the file's format.
const VERSION: u32 = 1;
/// Name of the configuration file for clients.
pub const CLIENT_CONFIG: &str = "cairn.toml";

/// Role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Maps paths to chunks.
    Namenode,
    /// Stores chunks.
    Datanode,
    /// Mounts the cluster on a directory.
    Mount,
    /// Serves Hadoop's clients.
    Hdfs,
    /// Serves S3's clients.
    S3,
}

impl Role {
    /// Name of its subcommand.
    pub fn name(self) -> &'static str {
        match self {
            Role::Namenode => "namenode",
            Role::Datanode => "datanode",
            Role::Mount => "mount",
            Role::Hdfs => "hdfs",
            Role::S3 => "s3",
        }
    }

    /// Whether nodes of this role have a data directory, and so belong to the cluster itself.
    pub fn has_data(self) -> bool {
        matches!(self, Role::Namenode | Role::Datanode)
    }

    /// Whether nodes of this role serve the clients of other systems.
    pub fn is_gateway(self) -> bool {
        matches!(self, Role::Hdfs | Role::S3)
    }
}

/// One process of the cluster, running or not.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Node {
    /// `nn1`, `dn3`, `mount`, `hdfs1` or `s3-1`.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// Address on which it listens; for a mount, the directory.
    pub address: String,
    /// Address for metrics and the dashboard; empty if it serves none.
    #[serde(default)]
    pub http: String,
    /// Data port of an HDFS gateway; empty for other nodes.
    #[serde(default)]
    pub data: String,
    /// The rack of a datanode.
    #[serde(default)]
    pub rack: String,
    /// The process started last.
    pub process: Option<Identity>,
}

impl Node {
    /// Returns a node that has never run.
    pub fn new(name: &str, role: Role, address: &str, http: &str) -> Node {
        let [name, address, http, data, rack] = [name, address, http, "", ""].map(String::from);
        Node { name, role, address, http, data, rack, process: None }
    }
}

/// Settings with which the cluster was created.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSize {
    /// Number of namenodes.
    pub namenodes: usize,
    /// Number of datanodes.
    pub datanodes: usize,
    /// Number of racks that the datanodes are spread over.
    pub racks: usize,
    /// Replicas of a chunk.
    pub replication: u32,
    /// Policy of the root directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// Storage classes, of which each datanode has one directory each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classes: Vec<String>,
    /// Maximum number of bytes on a datanode.
    pub capacity: Option<u64>,
    /// Bytes that the datanodes leave free on their disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve: Option<u64>,
    /// Size of a chunk in bytes.
    pub chunk_size: Option<u64>,
    /// Time in milliseconds after which a silent datanode is dead.
    pub dead_after_ms: Option<u64>,
    /// Time in milliseconds after which the session of a silent client expires.
    #[serde(default)]
    pub session_lease_ms: Option<u64>,
    /// Grace period in milliseconds of a chunk that no file refers to.
    #[serde(default)]
    pub garbage_grace_ms: Option<u64>,
    /// Time in milliseconds without a change after which a chunk is compacted.
    #[serde(default)]
    pub compact_after_ms: Option<u64>,
    /// Maximum election timeout in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms: Option<u64>,
    /// Whether clients use short-circuit reads.
    #[serde(default = "yes")]
    pub short_circuit: bool,
    /// First port; 0 chooses free ones.
    pub base_port: u16,
    /// Whether the cluster has its own authority and uses TLS everywhere.
    #[serde(default)]
    pub secure: bool,
}

fn yes() -> bool {
    true
}

/// Nodes and settings of the whole cluster.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterSpec {
    version: u32,
    /// Settings with which it was created.
    pub shape: ClusterSize,
    /// Its nodes.
    pub nodes: Vec<Node>,
}

impl ClusterSpec {
    /// Builds a cluster with these settings. `addresses` are those of the namenodes, those of the datanodes,
    /// and then, for HTTP, one more for each of them.
    pub fn new(shape: ClusterSize, addresses: &[String], mount: Option<&Path>) -> ClusterSpec {
        let (own, http) = addresses.split_at((shape.namenodes + shape.datanodes).min(addresses.len()));
        let mut spec = ClusterSpec { version: VERSION, shape, nodes: Vec::new() };
        for (index, address) in own.iter().enumerate() {
            let role = if index < spec.shape.namenodes { Role::Namenode } else { Role::Datanode };
            spec.add(role, address.clone(), http.get(index).cloned().unwrap_or_default());
        }
        spec.nodes.extend(mount.map(mount_node));
        spec
    }

    /// Reads the file of the cluster in `dir`.
    pub fn read(dir: &Path) -> Result<ClusterSpec> {
        let path = dir.join(CLUSTER_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                bail!(
                    "there is no cluster in {0}; start one with `cairn cluster up --dir {0}`",
                    dir.display()
                )
            }
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", path.display())),
        };
        let layout: ClusterSpec =
            serde_json::from_str(&text).with_context(|| format!("{} is damaged", path.display()))?;
        if layout.version != VERSION {
            bail!("{} is of version {}, this program knows {VERSION}", path.display(), layout.version);
        }
        Ok(layout)
    }

    /// Writes the file atomically.
    pub fn write(&self, dir: &Path) -> Result<()> {
        let text = serde_json::to_vec_pretty(self)?;
        write_whole(&dir.join(CLUSTER_FILE), 0o666, text)
    }

    /// Returns the node of this name.
    pub fn node(&self, name: &str) -> Result<&Node> {
        let names = || Vec::from_iter(self.nodes.iter().map(|node| node.name.as_str())).join(", ");
        let found = self.nodes.iter().find(|node| node.name == name);
        Ok(found.ok_or_else(|| Usage(format!("there is no node {name}; there are {}", names())))?)
    }

    /// Returns the nodes of a role.
    pub fn of_role(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns the addresses of the namenodes.
    pub fn namenodes(&self) -> Vec<String> {
        self.of_role(Role::Namenode).map(|node| node.address.clone()).collect()
    }

    /// The directory on which the cluster is mounted, if any.
    pub fn mount_point(&self) -> Option<PathBuf> {
        self.of_role(Role::Mount).next().map(|node| PathBuf::from(&node.address))
    }

    /// URL of the dashboard, at the first namenode that has one: all show the same.
    pub fn dashboard(&self) -> Option<String> {
        let first = self.of_role(Role::Namenode).find(|node| !node.http.is_empty())?;
        let scheme = if self.shape.secure { "https" } else { "http" };
        Some(format!("{scheme}://{}", first.http))
    }

    /// Whether a mount on `mount` would hide files of the cluster in `dir`.
    pub fn is_hidden_by(&self, mount: &Path, dir: &Path) -> bool {
        let nodes = self.nodes.iter().filter(|node| node.role.has_data()).map(|node| node.name.as_str());
        dir.starts_with(mount) || nodes.chain(["logs", "ca"]).any(|name| mount.starts_with(dir.join(name)))
    }

    /// Adds a namenode, a datanode or an S3 gateway at `address` under the next free name, with HTTP at `http`.
    pub fn add(&mut self, role: Role, address: String, http: String) -> String {
        let prefix = match role {
            Role::Namenode => "nn",
            Role::Datanode => "dn",
            _ => "s3-",
        };
        let numbers = self.of_role(role).filter_map(|node| node.name.strip_prefix(prefix)?.parse().ok());
        let last = numbers.max().unwrap_or(0);
        let name = format!("{prefix}{}", last + 1);
        let rack = if role == Role::Datanode { rack(last, self.shape.racks) } else { String::new() };
        let end =
            self.nodes.iter().rposition(|node| node.role == role).map_or(self.nodes.len(), |index| index + 1);
        self.nodes.insert(end, Node { rack, ..Node::new(&name, role, &address, &http) });
        name
    }
}

/// Returns the mount on `dir` as a node.
pub fn mount_node(dir: &Path) -> Node {
    Node::new("mount", Role::Mount, &dir.to_string_lossy(), "")
}

fn rack(index: usize, racks: usize) -> String {
    format!("/rack{}", index % racks.max(1) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape() -> ClusterSize {
        ClusterSize {
            reserve: None,
            namenodes: 3,
            datanodes: 4,
            racks: 2,
            replication: 3,
            policy: None,
            classes: Vec::new(),
            capacity: None,
            chunk_size: None,
            dead_after_ms: None,
            session_lease_ms: None,
            garbage_grace_ms: None,
            compact_after_ms: None,
            election_timeout_ms: None,
            short_circuit: true,
            base_port: 0,
            secure: false,
        }
    }

    #[test]
    fn nodes_are_named_and_spread() {
        let addresses: Vec<String> = (1..=14).map(|port| format!("127.0.0.1:{port}")).collect();
        let mut layout = ClusterSpec::new(shape(), &addresses, Some(Path::new("/mnt")));
        let names: Vec<&str> = layout.nodes.iter().map(|node| node.name.as_str()).collect();
        assert_eq!(names, ["nn1", "nn2", "nn3", "dn1", "dn2", "dn3", "dn4", "mount"]);
        assert_eq!(layout.node("dn4").unwrap().rack, "/rack2");
        assert_eq!(layout.namenodes(), addresses[..3]);
        assert_eq!(layout.node("dn1").unwrap().http, "127.0.0.1:11");
        assert_eq!(layout.dashboard().unwrap(), "http://127.0.0.1:8");
        assert_eq!(layout.add(Role::Datanode, "127.0.0.1:15".into(), String::new()), "dn5");
        assert_eq!(layout.add(Role::Namenode, "127.0.0.1:16".into(), String::new()), "nn4");
        assert_eq!(layout.nodes[3].name, "nn4");
        assert!(layout.node("dn9").unwrap_err().to_string().contains("nn1, nn2"));
    }

    #[test]
    fn a_mount_must_not_hide_the_cluster() {
        let layout = ClusterSpec::new(shape(), &["a:1".into()], Some(Path::new("/c/mount")));
        let hides = |mount: &str| layout.is_hidden_by(Path::new(mount), Path::new("/c"));
        assert!(hides("/") && hides("/c") && hides("/c/nn1") && hides("/c/logs/deep"));
        assert!(!hides("/c/mount") && !hides("/c/mnt") && !hides("/cc") && !hides("/mnt"));
    }

    #[test]
    fn the_layout_survives_its_file() {
        let dir = tempfile::tempdir().unwrap();
        assert!(ClusterSpec::read(dir.path()).unwrap_err().to_string().contains("cluster up"));
        let mut layout = ClusterSpec::new(shape(), &["a:1".into()], None);
        layout.nodes[0].process = Some(Identity { pid: 7, started: 9 });
        layout.write(dir.path()).unwrap();
        let again = ClusterSpec::read(dir.path()).unwrap();
        assert_eq!(again.nodes[0].process, Some(Identity { pid: 7, started: 9 }));
        std::fs::write(dir.path().join(CLUSTER_FILE), "{").unwrap();
        assert!(ClusterSpec::read(dir.path()).is_err());
    }
}
