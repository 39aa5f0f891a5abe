//! A local cluster: its directory, its nodes, and starting and stopping them.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cairn_cli::exit;
use cairn_cli::local_file::write_whole;
use cairn_cli::role::STOP_GRACE;
use cairn_cli::selection::CLUSTER_FILE;
use nix::sys::signal::Signal;

use super::files::{
    LOCK, check_is_text, check_mount_point, check_unused, ignore_missing, lock, prepared_mount_point, quoted,
    remove, remove_all,
};
use super::mounts::{self, ExistingMount};
use super::ports::{self, ReservedPorts};
use super::spec::{CLIENT_CONFIG, ClusterSize, ClusterSpec, Node, Role, mount_node};
use super::{arguments, certificates, current, dashboard, note, process};

/// Time after which a process that does not stop is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the time that a node has to stop. A mount that is killed loses what it has not committed.
fn stop_timeout(node: &Node) -> Duration {
    if node.role == Role::Mount { STOP_GRACE + STOP_TIMEOUT } else { STOP_TIMEOUT }
}

/// Users who may not read a file in the cluster must not read its chunks on the disk.
const NODE_UMASK: u32 = 0o077;

/// Time after which a mount that does not stop is explained.
const MOUNT_NOTICE: Duration = Duration::from_secs(3);

/// A cluster on this machine. While this exists, a lock keeps other commands from changing the cluster.
pub struct LocalCluster {
    dir: PathBuf,
    /// Nodes and settings of the cluster.
    pub layout: ClusterSpec,
    _lock: File,
    /// Reserved ports of nodes that may not listen yet.
    ports: Vec<ReservedPorts>,
}

impl LocalCluster {
    /// Creates a cluster in `dir` without starting it.
    pub fn create(dir: &Path, shape: ClusterSize, mount: Option<&Path>) -> Result<LocalCluster> {
        fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
        let dir = dir.canonicalize()?;
        check_is_text(&dir)?;
        if dir.join(LOCK).metadata().is_ok_and(|lock| lock.len() > 0) {
            check_unused(&dir.join(LOCK))?;
        }
        let lock = lock(&dir)?;
        if dir.join(CLUSTER_FILE).exists() {
            bail!("there is a cluster in {} already", dir.display());
        }
        let mount = mount.map(prepared_mount_point).transpose()?;
        let ports = ports::choose(2 * (shape.namenodes + shape.datanodes), shape.base_port)?;
        let layout = ClusterSpec::new(shape, &ports.addresses, mount.as_deref());
        if let Some(mount) = &mount {
            check_mount_point(&layout, mount, &dir)?;
        }
        let cluster = LocalCluster { dir, layout, _lock: lock, ports: vec![ports] };
        cluster.check_files_unused().inspect_err(|_| _ = remove(&cluster.dir.join(LOCK)))?;
        if cluster.layout.shape.secure {
            certificates::make(&cluster.dir)?;
        }
        cluster.save()?;
        Ok(cluster)
    }

    /// Fails if anything exists that [`LocalCluster::delete`] would take for a file of this new cluster.
    fn check_files_unused(&self) -> Result<()> {
        self.layout.nodes.iter().try_for_each(|node| self.check_node_unused(node))?;
        let certificates = self.layout.shape.secure.then(|| certificates::dir(&self.dir));
        let others = [self.dir.join(CLIENT_CONFIG), self.log("mount")];
        others.iter().chain(&certificates).try_for_each(|path| check_unused(path))
    }

    /// As [`LocalCluster::check_files_unused`], for a new node.
    pub(super) fn check_node_unused(&self, node: &Node) -> Result<()> {
        check_unused(&self.log(&node.name))?;
        if node.role.has_data() { check_unused(&self.data(&node.name)) } else { Ok(()) }
    }

    /// Opens the cluster in `dir`.
    pub fn open(dir: &Path) -> Result<LocalCluster> {
        let shown = dir.display();
        let dir = dir.canonicalize().with_context(|| format!("there is no cluster in {shown}"))?;
        ClusterSpec::read(&dir)?;
        let lock = lock(&dir)?;
        let layout = ClusterSpec::read(&dir)?;
        Ok(LocalCluster { dir, layout, _lock: lock, ports: Vec::new() })
    }

    /// The cluster's directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Directory of the clients' certificate, if the cluster uses TLS.
    pub fn client_tls(&self) -> Option<PathBuf> {
        self.layout.shape.secure.then(|| certificates::of_client(&self.dir))
    }

    /// Path of a node's log.
    pub fn log(&self, name: &str) -> PathBuf {
        log_path(&self.dir, name)
    }

    /// Whether a node's process is running.
    pub fn alive(&self, node: &Node) -> bool {
        alive(&self.dir, node)
    }

    /// Starts a node unless it is running; returns whether it was started.
    pub fn start(&mut self, name: &str) -> Result<bool> {
        let node = self.layout.node(name)?;
        if self.alive(node) {
            return Ok(false);
        }
        if node.role == Role::Mount {
            let dir = Path::new(&node.address);
            match mounts::existing(dir) {
                ExistingMount::Nothing => {}
                ExistingMount::Dead => cairn_fuse::unmount(dir, true)?,
                ExistingMount::Taken(kind) => {
                    bail!("something is mounted on {} already ({kind}); unmount it first", dir.display())
                }
            }
            prepared_mount_point(dir)?;
        }
        if self.layout.shape.secure && node.role.has_data() {
            certificates::make_for_node(&self.dir, &node.name)?;
        }
        let mut arguments = arguments::of_node(&self.dir, &self.layout, node);
        if node.role == Role::Mount {
            arguments.extend(["--daemon".into(), "--log-file".into(), self.log(name).into()]);
        }
        let identity = process::spawn(&arguments, &self.log(name), NODE_UMASK)
            .with_context(|| format!("cannot start {name}"))?;
        for node in &mut self.layout.nodes {
            if node.name == name {
                node.process = Some(identity);
            }
        }
        // No later command could find a process that is not recorded, as on a full disk.
        self.save().or_else(|error| self.end(name, Signal::SIGKILL).and(Err(error)))?;
        Ok(true)
    }

    /// Starts those of these nodes that do not run, and returns their names.
    pub fn start_all(&mut self, names: &[String]) -> Result<Vec<String>> {
        names
            .iter()
            .filter_map(|name| self.start(name).map(|is_new| is_new.then(|| name.clone())).transpose())
            .collect()
    }

    fn signal(&self, node: &Node, signal: Signal) -> Result<()> {
        let (all, marker) = (processes(&self.dir, node), marker(&self.dir, node));
        // A keeper passes other signals on.
        let count = if signal == Signal::SIGKILL { all.len() } else { 1 };
        all.iter().take(count).try_for_each(|process| process.signal(&marker, signal))?;
        // A process that is ending has no arguments, so it would not be found again.
        all.iter().take(count).skip(1).for_each(|process| _ = process.wait_gone(&marker, STOP_TIMEOUT));
        Ok(())
    }

    fn wait_gone(&self, node: &Node, timeout: Duration) -> bool {
        processes(&self.dir, node).iter().all(|process| process.wait_gone(&marker(&self.dir, node), timeout))
    }

    /// Sends a signal to a node and waits until its process has ended.
    pub fn end(&self, name: &str, signal: Signal) -> Result<()> {
        let node = self.layout.node(name)?;
        let Some(process) = node.process else { return Ok(()) };
        self.signal(node, signal)?;
        if self.wait_gone(node, stop_timeout(node)) {
            return Ok(());
        }
        if signal == Signal::SIGKILL {
            bail!("{name} (process {}) is killed, and ends when its disk answers", process.pid);
        }
        bail!("{name} (process {}) does not stop; `cairn cluster kill {name}` ends it", process.pid);
    }

    /// Deletes the data of a stopped node.
    pub fn wipe(&self, name: &str) -> Result<()> {
        let node = self.layout.node(name)?;
        if !node.role.has_data() {
            bail!("{name} has no data");
        }
        if self.alive(node) {
            bail!("{name} is running; stop it first with `cairn cluster stop {name}`");
        }
        ignore_missing(fs::remove_dir_all(self.data(name)), || format!("the data of {name}"))
    }

    /// Adds a namenode, a datanode or an S3 gateway without starting it. `base` is its first port if it is not 0.
    pub fn add(&mut self, role: Role, base: u16) -> Result<String> {
        let ports = ports::choose(2, base)?;
        let [address, http] = [0, 1].map(|index| ports.addresses[index].clone());
        self.reserve(ports);
        let name = self.layout.add(role, address, http);
        self.check_node_unused(self.layout.node(&name)?)
            .inspect_err(|_| self.layout.nodes.retain(|node| node.name != name))?;
        self.save()?;
        Ok(name)
    }

    /// Keeps ports reserved for nodes that may not listen yet.
    pub(super) fn reserve(&mut self, ports: ReservedPorts) {
        self.ports.push(ports);
    }

    /// Sets the mount point for the next start of the mount.
    pub fn set_mount(&mut self, dir: &Path) -> Result<()> {
        let dir = prepared_mount_point(dir)?;
        check_mount_point(&self.layout, &dir, &self.dir)?;
        match self.layout.nodes.iter().find(|node| node.role == Role::Mount) {
            Some(node) if Path::new(&node.address) == dir => return Ok(()),
            Some(node) if self.alive(node) => {
                bail!("it is mounted on {} already; `cairn cluster up --no-mount` unmounts it", node.address)
            }
            _ => {}
        }
        self.layout.nodes.retain(|node| node.role != Role::Mount);
        self.layout.nodes.push(mount_node(&dir));
        self.save()
    }

    /// Unmounts the cluster and removes the mount from its nodes.
    pub fn remove_mount(&mut self) -> Result<()> {
        if self.layout.mount_point().is_some() {
            self.end("mount", Signal::SIGTERM)?;
            self.unmount()?;
        }
        self.layout.nodes.retain(|node| node.role != Role::Mount);
        self.save()
    }

    /// Stops the dashboard and the mount, then gateways, datanodes and namenodes. A process that does not stop is killed.
    pub fn down(&self) -> Result<()> {
        dashboard::stop(&self.dir)?;
        for role in [Role::Mount, Role::Hdfs, Role::S3, Role::Datanode, Role::Namenode] {
            self.layout.of_role(role).try_for_each(|node| self.signal(node, Signal::SIGTERM))?;
            for node in self.layout.of_role(role) {
                if role == Role::Mount && !self.wait_gone(node, MOUNT_NOTICE) {
                    let dir = &node.address;
                    note(format_args!(
                        "waiting for the mount on {dir}: it writes back data, or programs use it, here or in a \
                         container; they have {} s",
                        STOP_GRACE.as_secs()
                    ));
                }
                if !self.wait_gone(node, stop_timeout(node)) {
                    note(format_args!("{} does not stop; killing it", node.name));
                    self.signal(node, Signal::SIGKILL)?;
                    self.wait_gone(node, STOP_TIMEOUT);
                }
            }
            if role == Role::Mount {
                self.unmount()?;
            }
        }
        current::unset(&self.dir);
        Ok(())
    }

    /// Kills all processes at once and unmounts.
    pub fn kill_all(&self) {
        for node in &self.layout.nodes {
            if let Err(error) = self.signal(node, Signal::SIGKILL) {
                exit::print_stderr(format_args!("cairn: {}: {error:#}", node.name));
            }
        }
        for node in &self.layout.nodes {
            self.wait_gone(node, STOP_TIMEOUT);
        }
        if let Err(error) = self.unmount() {
            exit::print_stderr(format_args!("cairn: {error:#}"));
        }
        current::unset(&self.dir);
    }

    fn unmount(&self) -> Result<()> {
        for node in self.layout.of_role(Role::Mount) {
            let dir = Path::new(&node.address);
            // The mount process of this cluster has ended, so a mount that works belongs to another program.
            if mounts::existing(dir) == ExistingMount::Dead {
                cairn_fuse::unmount(dir, true)
                    .map_err(|error| anyhow::anyhow!("cannot unmount {}: {error}", dir.display()))?;
            }
        }
        Ok(())
    }

    /// Deletes the stopped cluster with all its data.
    pub fn delete(self) -> Result<()> {
        if let Some(node) = self.layout.nodes.iter().find(|node| self.alive(node)) {
            bail!("{} is still running", node.name);
        }
        let mounted = mounts::below(&self.dir);
        if let Some(mount) = mounted.first() {
            bail!("{} is still mounted; nothing was deleted", mount.display());
        }
        current::unset(&self.dir);
        // Deletes only the cluster's own files: the directory may hold others, also below `logs` and `mount`.
        for node in self.layout.nodes.iter().filter(|node| node.role.has_data()) {
            remove_all(&self.data(&node.name))?;
        }
        // The mount may have been removed from the nodes while its log still exists.
        for name in self.layout.nodes.iter().map(|node| node.name.as_str()).chain(["mount", dashboard::NAME])
        {
            remove(&self.log(name))?;
        }
        if self.layout.shape.secure {
            remove_all(&certificates::dir(&self.dir))?;
        }
        for name in [dashboard::NAME, CLIENT_CONFIG, CLUSTER_FILE, LOCK] {
            remove(&self.dir.join(name))?;
        }
        let inner_mount = self.layout.mount_point().filter(|mount| mount.starts_with(&self.dir));
        for dir in inner_mount.iter().chain([&self.dir.join("logs"), &self.dir]) {
            // Fails if the directory is not empty, which then stays.
            let _ = fs::remove_dir(dir);
        }
        Ok(())
    }

    /// Makes this the cluster that commands without a configuration use.
    pub fn make_current(&self) -> Result<()> {
        current::set(&self.dir, &self.layout.namenodes(), self.client_tls().as_deref())
    }

    pub(super) fn save(&self) -> Result<()> {
        let namenodes: Vec<String> =
            self.layout.namenodes().iter().map(|address| format!("{address:?}")).collect();
        let tls = self.client_tls().map(|tls| format!("tls = {}\n", quoted(&tls))).unwrap_or_default();
        let gateways = self.layout.gateway_config();
        let text = format!("[client]\nnamenodes = [{}]\n{tls}{gateways}", namenodes.join(", "));
        write_whole(&self.dir.join(CLIENT_CONFIG), 0o666, text)?;
        self.layout.write(&self.dir)
    }

    pub(super) fn data(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }
}

/// Path of a node's log in the cluster at `dir`.
pub fn log_path(dir: &Path, name: &str) -> PathBuf {
    dir.join("logs").join(format!("{name}.log"))
}

/// Whether a node of the cluster at `dir` is running.
pub fn alive(dir: &Path, node: &Node) -> bool {
    !processes(dir, node).is_empty()
}

/// Returns the running processes of a node. A mount has two, of which its keeper is the first.
pub fn processes(dir: &Path, node: &Node) -> Vec<process::Identity> {
    let marker = marker(dir, node);
    let followers =
        node.process.iter().filter(|_| node.role == Role::Mount).flat_map(|keeper| keeper.followers(&marker));
    node.process.filter(|process| process.alive(&marker)).into_iter().chain(followers).collect()
}

/// The argument that identifies a node's process: its data directory, the mount point, or a gateway's address.
fn marker(dir: &Path, node: &Node) -> OsString {
    match node.role {
        Role::Mount | Role::Hdfs | Role::S3 => OsStr::new(&node.address).to_os_string(),
        _ => dir.join(&node.name).into_os_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHAPE: &str = r#"{"namenodes": 1, "datanodes": 0, "racks": 1, "replication": 1, "base_port": 0}"#;

    #[test]
    fn only_what_is_the_clusters_own_is_deleted() {
        let place = tempfile::tempdir().unwrap();
        let dir = place.path().canonicalize().unwrap();
        let shape = serde_json::from_str(SHAPE).unwrap();
        let layout = ClusterSpec::new(shape, &["a:1".into()], Some(&dir.join("mnt")));
        let _lock = lock(&dir).unwrap();
        let cluster = LocalCluster { dir: dir.clone(), layout, _lock, ports: Vec::new() };
        cluster.save().unwrap();
        for directory in ["nn1", "logs", "mnt", "mount"] {
            fs::create_dir(dir.join(directory)).unwrap();
        }
        for file in ["nn1/state", "logs/nn1.log", "logs/mount.log", "logs/theirs", "mount/theirs"] {
            fs::write(dir.join(file), "x").unwrap();
        }
        cluster.delete().unwrap();
        let left = ["logs/theirs", "mount/theirs"].map(|file| dir.join(file).exists());
        let gone = ["nn1", "mnt", "logs/nn1.log", "logs/mount.log", CLUSTER_FILE, LOCK, "cairn.toml"];
        assert_eq!(left, [true, true]);
        assert!(gone.iter().all(|name| !dir.join(name).exists()));
    }
}
