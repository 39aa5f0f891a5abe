//! The driver for Kubernetes, called over its sockets as the sidecars and the kubelet call it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use cairn_csi::registration::registration_client::RegistrationClient;
use cairn_csi::spec::controller_client::ControllerClient;
use cairn_csi::spec::node_client::NodeClient;
use cairn_csi::spec::volume_capability::AccessType;
use cairn_csi::spec::{self, Mode, Volume, content_source};
use cairn_host::{fd_passing, mountinfo};
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::mounting::can_mount;
use crate::support::{Cluster, Killed, text};
use crate::two_mounts::{TIMEOUT, open, wait_until};

const MIB: i64 = 1 << 20;

/// Makes a call on a new connection to the socket with this name.
macro_rules! call {
    ($driver:expr, $client:ident at $socket:expr, $method:ident, $request:expr) => {{
        let (channel, request) = ($driver.channel($socket), $request);
        $driver.runtime.block_on($client::new(channel).$method(request)).map(tonic::Response::into_inner)
    }};
}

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
        if !can_mount() {
            return None;
        } else if !nix::unistd::geteuid().is_root() {
            eprintln!("skipped: only root can mount for pods");
            return None;
        }
        let shape =
            ["--namenodes", "1", "--datanodes", "3", "--session-lease", seconds, "--garbage-grace", "600"];
        let cluster = Cluster::up(&shape);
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

fn claim(name: &str, required_bytes: i64) -> spec::CreateVolumeRequest {
    spec::CreateVolumeRequest {
        name: name.into(),
        capacity_range: Some(spec::CapacityRange { required_bytes, limit_bytes: 0 }),
        volume_capabilities: vec![capability(&[])],
        ..Default::default()
    }
}

fn copy_of(
    kind: fn(spec::SourceId) -> content_source::Kind,
    id: &str,
    claim: spec::CreateVolumeRequest,
) -> spec::CreateVolumeRequest {
    let kind = Some(kind(spec::SourceId { id: id.into() }));
    spec::CreateVolumeRequest { volume_content_source: Some(spec::ContentSource { kind }), ..claim }
}

fn static_volume(id: &str, path: &str) -> Volume {
    Volume { volume_id: id.into(), volume_context: map(&[("path", path)]), ..Default::default() }
}

fn stop(process: &Killed) {
    kill(Pid::from_raw(process.0.id() as i32), Signal::SIGTERM).unwrap();
}

fn has_ended_well(process: &mut Killed) -> bool {
    wait_until("the end of a process", || process.0.try_wait().unwrap().is_some());
    process.0.wait().unwrap().success()
}

/// An access control list that lets user 9 read, as the kernel encodes it.
fn access_list() -> Vec<u8> {
    let entries = [(1u16, 6u16, u32::MAX), (2, 4, 9), (4, 0, u32::MAX), (16, 4, u32::MAX), (32, 0, u32::MAX)];
    let entries = entries
        .map(|(tag, bits, id)| [&tag.to_le_bytes()[..], &bits.to_le_bytes(), &id.to_le_bytes()].concat());
    [2u32.to_le_bytes().to_vec(), entries.concat()].concat()
}

fn fill(pod: &Path) {
    let file = pod.join("dir/file");
    fs::create_dir(pod.join("dir")).unwrap();
    fs::write(&file, "first").unwrap();
    chown(&file, Some(5), Some(6)).unwrap();
    setxattr(&file, "user.colour", b"red", XattrFlags::empty()).unwrap();
    setxattr(&file, "system.posix_acl_access", &access_list(), XattrFlags::empty()).unwrap();
    fs::hard_link(&file, pod.join("link")).unwrap();
    symlink("dir/file", pod.join("symlink")).unwrap();
    nix::unistd::mkfifo(&pod.join("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    open(&file).set_modified(std::time::UNIX_EPOCH + Duration::from_secs(1000)).unwrap();
    for synced in [&file, &pod.join("dir"), pod] {
        File::open(synced).unwrap().sync_all().unwrap();
    }
}

#[track_caller]
fn check_filled(pod: &Path, content: &str) {
    let (file, mut value) = (pod.join("dir/file"), [0; 64]);
    let found = fs::metadata(&file).unwrap();
    assert_eq!((found.uid(), found.gid(), found.mode() & 0o7777, found.mtime()), (5, 6, 0o640, 1000));
    assert_eq!(fs::metadata(pod.join("link")).unwrap().ino(), found.ino());
    assert_eq!(fs::read_to_string(pod.join("symlink")).unwrap(), content);
    assert!(fs::metadata(pod.join("pipe")).unwrap().file_type().is_fifo());
    for (name, wanted) in [("user.colour", b"red".to_vec()), ("system.posix_acl_access", access_list())] {
        let length = getxattr(&file, name, &mut value[..]).unwrap();
        assert_eq!(value[..length], wanted);
    }
    assert_eq!(fs::metadata(pod).unwrap().gid(), 8);
}

#[test]
fn a_volume_is_shared_limited_copied_and_outlived_by_its_snapshot() {
    let Some(driver) = Driver::up() else { return };
    let (_controller, _node, _mounts) =
        (driver.controller("controller"), driver.node(), driver.mounts("mounts"));
    let info = call!(driver, RegistrationClient at "csi.cairnfs-reg.sock", get_info, cairn_csi::registration::Empty {});
    assert_eq!(info.unwrap().endpoint, "/kubelet/csi.sock");
    let parameters =
        map(&[("policy", "2x"), ("mode", "2775"), ("gid", "8"), ("csi.storage.k8s.io/pv/name", "a")]);
    let request = spec::CreateVolumeRequest { parameters, ..claim("a", MIB) };
    let volume = driver.create(request.clone()).unwrap();
    assert_eq!(driver.create(request).unwrap(), volume);
    assert!(driver.cluster.ok(&["policy", "get", "/volumes/a/data"]).contains("2x"));

    let [pod, _] = [(); 2].map(|()| driver.attach(&volume, "pod"));
    let reader = driver.publish(&volume, "reader", true).unwrap();
    assert_eq!(fs::metadata(&pod).unwrap().permissions().mode() & 0o7777, 0o2775);
    fill(&pod);
    check_filled(&reader, "first");
    assert_eq!(fs::write(reader.join("new"), "").unwrap_err().raw_os_error(), Some(libc::EROFS));
    assert_eq!(code(&driver.publish(&volume, "reader", false)), Code::AlreadyExists);
    assert_eq!(code(&driver.stage(&volume, &["noatime"])), Code::AlreadyExists);
    let sessions = driver.cluster.ok(&["sessions", "--json"]);
    assert_eq!(sessions.matches("cairn-mount@node-7:").count(), 1, "{sessions}");

    let write_large = |name: &str| {
        let file = open(&pod.join(name));
        file.write_all_at(&[7; 2 * MIB as usize], 0).and_then(|()| file.sync_all())
    };
    assert_eq!(write_large("refused").unwrap_err().raw_os_error(), Some(libc::EDQUOT));
    assert_eq!([4 * MIB, 4 * MIB, MIB].map(|bytes| driver.expand("a", bytes, 0).unwrap()), [4 * MIB; 3]);
    assert_eq!(code(&driver.expand("a", MIB, MIB)), Code::OutOfRange);
    assert_eq!(code(&driver.expand("a", i64::MAX, 0)), Code::OutOfRange);
    wait_until("the new size", || driver.stats(&volume, "pod").unwrap().usage[0].total == 4 * MIB);
    write_large("large").unwrap();

    let snapshot = driver.snapshot("a", "s").unwrap();
    assert_eq!((driver.snapshot("a", "s").unwrap(), snapshot.size_bytes), (snapshot, 4 * MIB));
    assert!(!pod.join(".snapshot/csi-s").exists(), "pods cannot reach it");
    let file = open(&pod.join("link"));
    file.write_all_at(b"later", 0).unwrap();
    file.set_modified(std::time::UNIX_EPOCH + Duration::from_secs(1000)).unwrap();
    file.sync_all().unwrap();
    drop(file);
    let request =
        spec::CreateVolumeRequest { parameters: map(&[("policy", "3x")]), ..claim("clone", 4 * MIB) };
    let clone = driver.create(copy_of(content_source::Kind::Volume, "a", request)).unwrap();
    assert_eq!(code(&driver.snapshot("clone", "s")), Code::AlreadyExists);
    let policies = driver.cluster.ok(&["policy", "ls", "--files", "/volumes/clone/data"]);
    assert!(policies.contains("3x") && !policies.contains("2x"), "{policies}");

    assert_eq!(code(&driver.delete("a")), Code::FailedPrecondition);
    assert_eq!(code(&driver.unstage(&volume)), Code::FailedPrecondition);
    driver.unpublish(&clone, "pod");
    fs::write(pod.join("last"), "not synced").unwrap();
    driver.unpublish(&volume, "reader");
    (0..2).for_each(|_| driver.detach(&volume, "pod"));
    assert!(!pod.exists());
    assert_eq!(driver.cluster.ok(&["cat", "/volumes/a/data/last"]), "not synced");
    driver.delete_unstaged("a");
    assert_eq!(code(&driver.stage(&volume, &[])), Code::NotFound);

    let restore =
        |bytes| driver.create(copy_of(content_source::Kind::Snapshot, "s", claim("restored", bytes)));
    assert_eq!(code(&restore(MIB)), Code::OutOfRange);
    let restored = restore(4 * MIB).unwrap();
    let listed =
        call!(driver, ControllerClient at "controller", list_volumes, spec::ListVolumesRequest::default());
    let listed: Vec<Volume> = listed.unwrap().entries.into_iter().flat_map(|entry| entry.volume).collect();
    assert_eq!(listed, [clone.clone(), restored.clone()]);
    for _ in 0..2 {
        let request = spec::DeleteRequest { id: "s".into() };
        call!(driver, ControllerClient at "controller", delete_snapshot, request).unwrap();
    }
    for (copy, content) in [(clone, "later"), (restored, "first")] {
        check_filled(&driver.attach(&copy, "pod"), content);
        driver.detach(&copy, "pod");
        driver.delete_unstaged(&copy.volume_id);
    }
    assert_eq!(driver.cluster.ok(&["find", "/volumes"]).trim(), "/volumes");
}

#[test]
fn bad_calls_and_killed_controllers_leave_volumes_whole() {
    let Some(driver) = Driver::up() else { return };
    let (controller, _node, _mounts) =
        (driver.controller("controller"), driver.node(), driver.mounts("mounts"));
    let (cluster, volume) = (&driver.cluster, driver.create(claim("a", MIB)).unwrap());
    cluster.ok(&["mkdir", "-p", "/volumes/static/data"]);
    let before = cluster.ok(&["find", "/volumes"]);
    for id in ["", "..", "../volumes/a", "a/data", "a,ro", ".snapshot", &"a".repeat(129)] {
        let answers = [
            code(&driver.create(claim(id, MIB))),
            code(&driver.create(copy_of(content_source::Kind::Volume, id, claim("b", MIB)))),
            code(&driver.delete(id)),
            code(&driver.expand(id, 2 * MIB, 0)),
            code(&driver.snapshot("a", id)),
            code(&driver.publish(&static_volume(id, "/"), "pod", false)),
        ];
        assert_eq!(answers, [Code::InvalidArgument; 6], "{id}");
    }
    let block =
        spec::VolumeCapability { access_type: Some(AccessType::Block(spec::Empty {})), ..capability(&[]) };
    for (request, wanted) in [
        (
            spec::CreateVolumeRequest { volume_capabilities: vec![block], ..claim("b", MIB) },
            Code::InvalidArgument,
        ),
        (
            spec::CreateVolumeRequest { parameters: map(&[("path", "/")]), ..claim("b", MIB) },
            Code::InvalidArgument,
        ),
        (
            spec::CreateVolumeRequest { parameters: map(&[("uid", "1")]), ..claim("a", MIB) },
            Code::AlreadyExists,
        ),
        (
            spec::CreateVolumeRequest { parameters: map(&[("policy", "ec-6+3")]), ..claim("b", MIB) },
            Code::InvalidArgument,
        ),
        (
            spec::CreateVolumeRequest {
                volume_capabilities: vec![capability(&["umask=999"])],
                ..claim("b", MIB)
            },
            Code::InvalidArgument,
        ),
        (claim("a", 2 * MIB), Code::AlreadyExists),
        (claim("static", MIB), Code::AlreadyExists),
        (claim("b", i64::MAX), Code::OutOfRange),
        (copy_of(content_source::Kind::Volume, "a", claim("b", 1)), Code::OutOfRange),
        (copy_of(content_source::Kind::Volume, "static", claim("b", MIB)), Code::NotFound),
        (copy_of(content_source::Kind::Snapshot, "none", claim("b", MIB)), Code::NotFound),
    ] {
        assert_eq!(code(&driver.create(request.clone())), wanted, "{request:?}");
    }
    driver.delete("static").unwrap();
    cluster.ok(&["snapshot", "create", "/volumes/a/data", "by-hand"]);
    assert_eq!(code(&driver.delete("a")), Code::FailedPrecondition);
    cluster.ok(&["snapshot", "rm", "/volumes/a/data", "by-hand"]);
    assert_eq!(cluster.ok(&["find", "/volumes"]), before);
    for options in ["subdir=/", "ro,tls=/", "config=/etc/passwd", "umask=999"] {
        assert_eq!(code(&driver.stage(&volume, &[options])), Code::InvalidArgument, "{options}");
    }
    assert_eq!(code(&driver.stage(&static_volume("b", "/volumes/a/../b"), &[])), Code::InvalidArgument);
    let missing = static_volume("b", "/none");
    assert_eq!(
        [code(&driver.stage(&missing, &[])), code(&driver.publish(&missing, "pod", false))],
        [Code::NotFound; 2]
    );
    assert!(!driver.dir.join("pod").exists(), "a pod would write to the node's disk");

    let tree = cluster.scratch("tree");
    fs::create_dir(&tree).unwrap();
    (0..100).for_each(|number| fs::write(tree.join(number.to_string()), "x").unwrap());
    cluster.ok(&["put", text(&tree), "/volumes/a/data/tree"]);
    cluster.ok(&["trash", "keep", "1d"]);
    let request = copy_of(content_source::Kind::Volume, "a", claim("clone", MIB));
    let begin = |socket| {
        let (mut client, request) = (ControllerClient::new(driver.channel(socket)), request.clone());
        driver.runtime.spawn(async move { client.create_volume(request).await })
    };
    let interrupted = begin("controller");
    wait_until("a draft", || {
        interrupted.is_finished() || !cluster.run(&["ls", "/volumes/clone"]).stdout.is_empty()
    });
    drop(controller);
    let _both = ["controller", "second"].map(|socket| driver.controller(socket));
    for call in ["controller", "second"].map(begin) {
        let answer = driver.runtime.block_on(call).unwrap();
        assert!(matches!(code(&answer), Code::Ok | Code::Aborted), "{answer:?}");
    }
    driver.create(request).unwrap();
    let names = |home: &str| {
        let found = cluster.ok(&["find", home]);
        found.lines().map(|line| line.replace(home, "")).collect::<Vec<_>>()
    };
    assert_eq!(names("/volumes/clone"), names("/volumes/a"));
    assert!(!cluster.ok(&["snapshot", "ls", "--json"]).contains("clone"));
    assert!(!cluster.ok(&["trash", "ls"]).contains("/volumes"), "drafts are removed permanently");
}

#[test]
fn a_writer_sees_no_error_while_the_driver_is_replaced() {
    let Some(driver) = Driver::up() else { return };
    let (node, mut first) = (driver.node(), driver.mounts("first"));
    driver.cluster.ok(&["mkdir", "/busy", "/idle"]);
    let (busy, idle) = (static_volume("busy", "/busy"), static_volume("idle", "/idle"));
    let (pod, other) = (driver.attach(&busy, "pod"), driver.attach(&idle, "other"));
    let (synced, is_over) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
    let (file, count, over) = (open(&pod.join("log")), synced.clone(), is_over.clone());
    // Not joined after a failure, which might hang.
    let writer = thread::spawn(move || {
        while !over.load(Ordering::SeqCst) {
            file.write_all_at(b"x", count.load(Ordering::SeqCst)).and_then(|()| file.sync_all()).unwrap();
            count.fetch_add(1, Ordering::SeqCst);
        }
    });
    let goes_on = || {
        let before = synced.load(Ordering::SeqCst);
        wait_until("a sync", || writer.is_finished() || synced.load(Ordering::SeqCst) > before + 1);
        assert!(!writer.is_finished());
    };
    drop(node);
    let mut old_node = driver.node();
    let _node = driver.node();
    stop(&old_node);
    assert!(has_ended_well(&mut old_node));
    driver.attach(&busy, "pod");

    // A successor whose mounts would not start takes none.
    let config = driver.cluster.scratch("wrong.toml");
    let usual = fs::read_to_string(driver.cluster.dir().join("cairn.toml")).unwrap();
    fs::write(&config, format!("{usual}\n[mount]\noptions = \"colour\"\n")).unwrap();
    let wrong = driver.start_mounts("wrong", &["--config", text(&config)]);
    driver.wait_for_log("wrong", "unknown mount option");
    drop(wrong);
    // One that ends when it has been given the mount.
    let taker = fd_passing::connect(&driver.dir.join("mounts/1.sock"), 4 * TIMEOUT).unwrap();
    let request = serde_json::json!({ "Give": driver.staging(&busy) }).to_string();
    fd_passing::send(&taker, &[&(request.len() as u32).to_be_bytes(), request.as_bytes()].concat(), None)
        .unwrap();
    (&taker).read_exact(&mut [0]).unwrap();
    taker.shutdown(std::net::Shutdown::Both).unwrap();
    driver.wait_for_log("first", "resuming it");
    goes_on();

    // An upgrade that is undone, and then one whose successor comes late.
    let mut second = driver.mounts("second");
    driver.wait_for_log("second", "mounts=2");
    goes_on();
    stop(&second);
    assert!(has_ended_well(&mut second));
    stop(&first);
    driver.wait_for_log("first", "until a successor");
    goes_on();
    let third = driver.mounts("third");
    assert!(has_ended_well(&mut first));
    goes_on();
    is_over.store(true, Ordering::SeqCst);
    writer.join().unwrap();
    driver.detach(&busy, "pod");
    assert_eq!(driver.cluster.ok(&["cat", "/busy/log"]), "x".repeat(synced.load(Ordering::SeqCst) as usize));

    // A keeper that is killed takes its mounts along. Pods get errors, and new ones a new mount.
    driver.attach(&busy, "pod");
    drop(third);
    for (volume, pod) in [(&busy, "pod"), (&idle, "other")] {
        wait_until("a dead mount", || {
            driver
                .stats(volume, pod)
                .unwrap()
                .volume_condition
                .is_some_and(|it| it.abnormal && it.message.contains("dead"))
        });
    }
    assert!(fs::write(other.join("file"), "").is_err());
    let _fourth = driver.mounts("fourth");
    wait_until("a new mount", || code(&driver.publish(&idle, "other", false)) != Code::Unavailable);
    fs::write(driver.publish(&idle, "other", false).unwrap().join("file"), "new").unwrap();
    assert_eq!(driver.cluster.ok(&["cat", "/idle/file"]), "new");
    driver.cluster.ok(&["rm", "-r", "--skip-trash", "/idle"]);
    wait_until("a removed volume", || {
        let condition = driver.stats(&idle, "other").unwrap().volume_condition;
        condition.is_some_and(|it| it.abnormal && it.message.contains("removed"))
    });
    driver.detach(&idle, "other");
    driver.unpublish(&busy, "pod");
    assert_eq!([(); 2].map(|()| code(&driver.unstage(&busy))), [Code::DataLoss, Code::Ok]);
}

#[test]
fn a_volume_is_cloned_deleted_and_restored_as_a_whole() {
    let Some(driver) = Driver::up() else { return };
    driver.cluster.ok(&["trash", "keep", "1d"]);
    let (_controller, _node, _mounts) =
        (driver.controller("controller"), driver.node(), driver.mounts("mounts"));
    let parameters =
        map(&[("csi.storage.k8s.io/pvc/namespace", "shop"), ("csi.storage.k8s.io/pvc/name", "orders")]);
    let volume = driver.create(spec::CreateVolumeRequest { parameters, ..claim("a", MIB) }).unwrap();
    let (cluster, name) = (&driver.cluster, "x".repeat(200));
    let within = |dir: &File, name: &str| PathBuf::from(format!("/proc/self/fd/{}/{name}", dir.as_raw_fd()));
    let deepest = |pod: &Path| {
        (0..30).fold(File::open(pod).unwrap(), |dir, _| {
            fs::create_dir_all(within(&dir, &name)).unwrap();
            File::open(within(&dir, &name)).unwrap()
        })
    };
    let dir = deepest(&driver.attach(&volume, "pod"));
    fs::write(within(&dir, "file"), "deep").unwrap();
    fs::set_permissions(within(&dir, "file"), fs::Permissions::from_mode(0o6755)).unwrap();
    drop(dir);
    // Nothing is synced, so the snapshot has the file only if the unpublish commits it.
    driver.unpublish(&volume, "pod");
    driver.snapshot("a", "s").unwrap();
    driver.unstage(&volume).unwrap();
    driver.delete_unstaged("a");
    assert_eq!(driver.snapshot("a", "s").unwrap().source_volume_id, "a");
    let copy = driver.create(copy_of(content_source::Kind::Snapshot, "s", claim("b", MIB))).unwrap();
    let dir = deepest(&driver.attach(&copy, "pod"));
    assert_eq!(fs::read_to_string(within(&dir, "file")).unwrap(), "deep");
    assert_eq!(fs::metadata(within(&dir, "file")).unwrap().mode() & 0o7777, 0o6755);
    call!(driver, ControllerClient at "controller", delete_snapshot, spec::DeleteRequest { id: "s".into() })
        .unwrap();

    cluster.ok(&["trash", "restore", "/volumes/a@deleted", "--to", "/volumes/a"]);
    assert!(cluster.ok(&["dfs", "-ls", "-d", "/volumes/a"]).contains("drwx------"));
    assert!(
        cluster.ok(&["dfs", "-getfattr", "-n", "trusted.cairn.volume", "/volumes/a"]).contains("shop/orders")
    );
    assert_eq!(driver.expand("a", 1, 0).unwrap(), MIB);

    cluster.ok(&["rm", "-r", "/volumes/b/data"]);
    cluster.ok(&["mkdir", "/volumes/b/data"]);
    assert_eq!(code(&driver.publish(&copy, "new", false)), Code::FailedPrecondition);
    assert!(driver.stats(&copy, "pod").unwrap().volume_condition.unwrap().abnormal);
}

#[test]
fn a_volume_for_one_node_is_never_written_on_two() {
    let Some(driver) = Driver::with_lease("10") else { return };
    let _nodes = ["first", "second"].map(|name| driver.other_node(name));
    driver.cluster.ok(&["mkdir", "/once"]);
    let publish = |node: &str| {
        let (staging, pod) = (driver.path(&format!("{node}-staged")), driver.path(&format!("{node}-pod")));
        drop(fs::create_dir(&staging));
        let access_mode = Some(spec::AccessMode { mode: Mode::SingleNodeMultiWriter.into() });
        let request = spec::PublishRequest {
            volume_id: "once".into(),
            staging_target_path: staging,
            target_path: pod.clone(),
            volume_capability: Some(spec::VolumeCapability { access_mode, ..capability(&[]) }),
            readonly: false,
            volume_context: map(&[("path", "/once")]),
        };
        call!(driver, NodeClient at node, node_publish_volume, request)
            .map(|_| PathBuf::from(pod).join("file"))
    };
    let write = |file: &File, bytes: &[u8]| file.write_all_at(bytes, 0).and_then(|()| file.sync_all());
    let first = publish("first").unwrap();
    write(&open(&first), b"one").unwrap();
    let refusal = publish("second").unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);

    // The first node stops responding, loses its session, and returns.
    let number_after = |text: &str, start: &str| -> i32 {
        text.split_once(start).unwrap().1.split(' ').next().unwrap().parse().unwrap()
    };
    let process =
        Pid::from_raw(number_after(&driver.cluster.ok(&["sessions", "--json"]), "cairn-mount@first:"));
    kill(process, Signal::SIGSTOP).unwrap();
    wait_until("the end of the lease", || publish("second").is_ok());
    write(&open(&publish("second").unwrap()), b"two").unwrap();
    kill(process, Signal::SIGCONT).unwrap();
    // The first attempt may fail only because the session has expired.
    for _ in 0..3 {
        assert!(File::create(&first).and_then(|file| write(&file, b"old")).is_err());
    }
    assert_eq!(code(&publish("first")), Code::FailedPrecondition);
    assert_eq!(driver.cluster.ok(&["cat", "/once/file"]), "two");
}
