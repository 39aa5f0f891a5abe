//! The driver for Kubernetes, called over its sockets as the sidecars and the kubelet call it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::thread;

use cairn_csi::spec::controller_client::ControllerClient;
use cairn_csi::spec::node_client::NodeClient;
use cairn_csi::spec::volume_capability::AccessType;
use cairn_csi::spec::{self, Mode, Volume};
use cairn_host::mountinfo;
use nix::mount::{MntFlags, umount2};
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::support::one_mount::can_mount;
use crate::support::two_mounts::wait_until;
use crate::support::{Cluster, Killed, text};

/// Makes a call on a new connection to the socket with this name.
macro_rules! call {
    ($driver:expr, $client:ident at $socket:expr, $method:ident, $request:expr) => {{
        let (channel, request) = ($driver.channel($socket), $request);
        $driver.runtime.block_on($client::new(channel).$method(request)).map(tonic::Response::into_inner)
    }};
}

mod nodes;
mod volumes;

/// A cluster, and a directory with the sockets and mount points of a node.
struct Driver {
    runtime: Runtime,
    dir: PathBuf,
    cluster: Cluster,
}

impl Driver {
    fn up() -> Option<Driver> {
        // A lease so long that a successor which waited for it would fail the test.
        Driver::with_lease("600")
    }

    fn with_lease(seconds: &str) -> Option<Driver> {
        Driver::with_options(&["--session-lease", seconds])
    }

    fn with_options(options: &[&str]) -> Option<Driver> {
        if !can_mount() {
            return None;
        } else if !nix::unistd::geteuid().is_root() {
            eprintln!("skipped: only root can mount for pods");
            return None;
        }
        let shape = ["--namenodes", "1", "--datanodes", "3", "--garbage-grace", "600"];
        let cluster = Cluster::up(&[&shape[..], options].concat());
        let dir = cluster.scratch("node");
        fs::create_dir_all(&dir).unwrap();
        Some(Driver { runtime: Runtime::new().unwrap(), dir: dir.canonicalize().unwrap(), cluster })
    }

    fn path(&self, name: &str) -> String {
        text(&self.dir.join(name)).into()
    }

    /// Starts a process, which logs to a file with this name.
    fn start(&self, log: &str, args: &[&str]) -> Killed {
        let mut command = self.cluster.command(&[&["csi"], args].concat());
        let log = File::create(self.dir.join(format!("{log}.log"))).unwrap();
        Killed(command.stdout(Stdio::null()).stderr(log).spawn().unwrap())
    }

    fn wait_for_log(&self, log: &str, line: &str) {
        wait_until(line, || fs::read_to_string(self.dir.join(format!("{log}.log"))).unwrap().contains(line));
    }

    fn controller(&self, socket: &str) -> Killed {
        let process = self.start(socket, &["controller", "--socket", &self.path(socket)]);
        self.wait_for_log(socket, "controller ready");
        process
    }

    /// Starts the driver and the keeper of another node, whose socket has its name.
    fn other_node(&self, name: &str) -> [Killed; 2] {
        let (socket, log) = (self.path(name), format!("{name}-mounts"));
        let node =
            self.start(name, &["node", "--socket", &socket, "--node", name, "--mounts", &self.path(&log)]);
        let mounts = self.start(&log, &["mounts", "--dir", &self.path(&log), "--node", name]);
        self.wait_for_log(&log, "mounts ready");
        [node, mounts]
    }

    fn node(&self) -> Killed {
        let (socket, mounts) = (self.path("node"), self.path("mounts"));
        let registration = ["--registration", text(&self.dir), "--kubelet-path", "/kubelet/csi.sock"];
        let own = ["node", "--socket", &socket, "--node", "node-7", "--mounts", &mounts];
        let process = self.start("node", &[&own[..], &registration].concat());
        self.wait_for_log("node", "node ready");
        process
    }

    fn start_mounts(&self, log: &str, further: &[&str]) -> Killed {
        self.start(log, &[&["mounts", "--dir", &self.path("mounts"), "--node", "node-7"], further].concat())
    }

    fn mounts(&self, log: &str) -> Killed {
        let process = self.start_mounts(log, &[]);
        self.wait_for_log(log, "mounts ready");
        process
    }

    fn channel(&self, socket: &str) -> Channel {
        let (endpoint, mut found) =
            (Endpoint::try_from(format!("unix://{}", self.path(socket))).unwrap(), None);
        wait_until(socket, || {
            found = self.runtime.block_on(endpoint.connect()).ok();
            found.is_some()
        });
        found.unwrap()
    }

    fn create(&self, request: spec::CreateVolumeRequest) -> Result<Volume, Status> {
        call!(self, ControllerClient at "controller", create_volume, request).map(|it| it.volume.unwrap())
    }

    fn delete(&self, id: &str) -> Result<(), Status> {
        call!(self, ControllerClient at "controller", delete_volume, spec::DeleteRequest { id: id.into() })
            .map(drop)
    }

    /// As a provisioner does it: the session of a mount may end a moment after its unstage.
    fn delete_unstaged(&self, id: &str) {
        wait_until("the end of the mount's session", || code(&self.delete(id)) != Code::FailedPrecondition);
        self.delete(id).unwrap();
    }

    fn expand(&self, id: &str, required_bytes: i64, limit_bytes: i64) -> Result<i64, Status> {
        let capacity_range = Some(spec::CapacityRange { required_bytes, limit_bytes });
        let request = spec::ExpandRequest { volume_id: id.into(), capacity_range, volume_capability: None };
        call!(self, ControllerClient at "controller", controller_expand_volume, request)
            .map(|it| it.capacity_bytes)
    }

    fn snapshot(&self, volume: &str, name: &str) -> Result<spec::Snapshot, Status> {
        let request = spec::CreateSnapshotRequest {
            source_volume_id: volume.into(),
            name: name.into(),
            parameters: map(&[]),
        };
        call!(self, ControllerClient at "controller", create_snapshot, request).map(|it| it.snapshot.unwrap())
    }

    fn staging(&self, volume: &Volume) -> String {
        self.path(&format!("staged-{}", volume.volume_id))
    }

    fn stage(&self, volume: &Volume, options: &[&str]) -> Result<(), Status> {
        drop(fs::create_dir(self.staging(volume)));
        let request = spec::StageRequest {
            volume_id: volume.volume_id.clone(),
            staging_target_path: self.staging(volume),
            volume_capability: Some(capability(options)),
            volume_context: volume.volume_context.clone(),
        };
        call!(self, NodeClient at "node", node_stage_volume, request).map(drop)
    }

    fn publish(&self, volume: &Volume, pod: &str, readonly: bool) -> Result<PathBuf, Status> {
        let request = spec::PublishRequest {
            volume_id: volume.volume_id.clone(),
            staging_target_path: self.staging(volume),
            target_path: self.path(pod),
            volume_capability: Some(capability(&[])),
            readonly,
            volume_context: volume.volume_context.clone(),
        };
        call!(self, NodeClient at "node", node_publish_volume, request).map(|_| self.dir.join(pod))
    }

    fn attach(&self, volume: &Volume, pod: &str) -> PathBuf {
        self.stage(volume, &[]).unwrap();
        self.publish(volume, pod, false).unwrap()
    }

    fn at(&self, volume: &Volume, name: &str) -> spec::VolumeAtPath {
        spec::VolumeAtPath { volume_id: volume.volume_id.clone(), path: self.path(name) }
    }

    fn stats(&self, volume: &Volume, pod: &str) -> Result<spec::VolumeStats, Status> {
        call!(self, NodeClient at "node", node_get_volume_stats, self.at(volume, pod))
    }

    fn unpublish(&self, volume: &Volume, pod: &str) {
        call!(self, NodeClient at "node", node_unpublish_volume, self.at(volume, pod)).unwrap();
    }

    fn unstage(&self, volume: &Volume) -> Result<(), Status> {
        let request = self.at(volume, &self.staging(volume));
        call!(self, NodeClient at "node", node_unstage_volume, request).map(drop)
    }

    fn detach(&self, volume: &Volume, pod: &str) {
        self.unpublish(volume, pod);
        self.unstage(volume).unwrap();
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        for mount in mountinfo::mounts().iter().filter(|mount| mount.mount_point.starts_with(&self.dir)) {
            let _ = umount2(&mount.mount_point, MntFlags::MNT_DETACH | MntFlags::MNT_FORCE);
        }
        let paths = fs::read_dir(&self.dir).into_iter().flatten().flatten().map(|entry| entry.path());
        for log in paths.filter(|path| thread::panicking() && text(path).ends_with(".log")) {
            eprintln!("{}:\n{}", log.display(), fs::read_to_string(&log).unwrap_or_default());
        }
    }
}

fn code<T>(answer: &Result<T, Status>) -> Code {
    answer.as_ref().map_or_else(Status::code, |_| Code::Ok)
}

fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

fn capability(options: &[&str]) -> spec::VolumeCapability {
    let mount_flags = options.iter().map(|option| option.to_string()).collect();
    spec::VolumeCapability {
        access_type: Some(AccessType::Mount(spec::MountAccess { mount_flags, ..Default::default() })),
        access_mode: Some(spec::AccessMode { mode: Mode::MultiNodeMultiWriter.into() }),
    }
}

fn static_volume(id: &str, path: &str) -> Volume {
    Volume { volume_id: id.into(), volume_context: map(&[("path", path)]), ..Default::default() }
}
