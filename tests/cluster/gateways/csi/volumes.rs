//! Creating, copying and deleting volumes.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_csi::registration::registration_client::RegistrationClient;
use cairn_csi::spec::controller_client::ControllerClient;
use cairn_csi::spec::volume_capability::AccessType;
use cairn_csi::spec::{self, Volume, content_source};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use tonic::Code;

use super::{Driver, capability, code, map, static_volume};
use crate::support::text;
use crate::support::two_mounts::{open, wait_until};

const MIB: i64 = 1 << 20;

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

/// Checks that a pod gets no new file while the volume's group is over its quota, although the volume has room.
fn check_quota_of_group(driver: &Driver, pod: &Path) {
    let probe = pod.join("probe");
    let create = || fs::write(&probe, "").and_then(|()| fs::remove_file(&probe));

    driver.cluster.ok(&["quota", "set", "--group", "8", "--inodes", "1"]);
    wait_until("the refusal", || create().is_err_and(|error| error.raw_os_error() == Some(libc::EDQUOT)));

    driver.cluster.ok(&["quota", "clear", "--group", "8"]);
    wait_until("room", || create().is_ok());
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
    check_quota_of_group(&driver, &pod);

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
    for id in ["", "a\0", &"a".repeat(129)] {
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
    for name in ["..", "../volumes/a", "a/data", "a,ro", ".snapshot", "my volume"] {
        driver.delete(name).unwrap();
        assert_eq!(code(&driver.expand(name, 2 * MIB, 0)), Code::NotFound, "{name}");
        let made = driver.create(claim(name, MIB)).unwrap();
        assert!(made.volume_context["path"].starts_with("/volumes/id-"), "{made:?}");
        driver.delete(&made.volume_id).unwrap();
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
    cluster.ok(&["trash", "empty"]);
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
fn a_volume_is_cloned_deleted_and_restored_as_a_whole() {
    let Some(driver) = Driver::up() else { return };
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
    cluster.ok(&["snapshot", "schedule", "/volumes/a/data", "--every", "1d", "--keep", "2"]);
    let has_scheduled = || cluster.ok(&["snapshot", "ls", "--json"]).contains("auto-1d-");
    wait_until("a scheduled snapshot", has_scheduled);
    for by_hand in ["auto-by-hand", "auto-2h-20260101-000000"] {
        cluster.ok(&["snapshot", "create", "/volumes/a/data", by_hand]);
        wait_until("the refusal", || driver.delete("a").unwrap_err().message().contains(by_hand));
        cluster.ok(&["snapshot", "rm", "/volumes/a/data", by_hand]);
    }
    let part = static_volume("part", &format!("/volumes/a/data/{name}"));
    fs::write(driver.attach(&part, "pod").join("used"), "").unwrap();
    assert!(driver.delete("a").unwrap_err().message().contains("is mounted on"));
    driver.create(claim("unused", MIB)).unwrap();
    driver.delete("unused").unwrap();
    driver.detach(&part, "pod");
    assert!(has_scheduled());
    driver.delete_unstaged("a");
    assert!(!has_scheduled() && !cluster.ok(&["snapshot", "schedule", "--json"]).contains("data"));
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
fn a_snapshot_is_restored_with_its_mode_into_the_size_that_it_reports() {
    let Some(driver) = Driver::up() else { return };
    let _controller = driver.controller("controller");
    let cluster = &driver.cluster;
    let in_class = |name: &str, bytes: i64| spec::CreateVolumeRequest {
        parameters: map(&[("mode", "770"), ("gid", "5")]),
        ..claim(name, bytes)
    };
    driver.create(in_class("a", MIB)).unwrap();

    let file = cluster.scratch("file");
    fs::write(&file, vec![7u8; 2 << 20]).unwrap();
    cluster.ok(&["quota", "set", "/volumes/a/data", "--bytes", "20M"]);
    cluster.ok(&["put", text(&file), "/volumes/a/data/file"]);
    cluster.ok(&["chown", "70:70", "/volumes/a/data"]);
    cluster.ok(&["chmod", "700", "/volumes/a/data"]);

    let size = driver.snapshot("a", "s").unwrap().size_bytes;
    driver.create(copy_of(content_source::Kind::Snapshot, "s", in_class("b", size))).unwrap();
    assert_eq!(cluster.ok(&["stat", "-c", "%a %u:%g", "/volumes/b/data"]), "700 70:70\n");
}

#[test]
fn a_volume_and_its_clone_have_the_disk_classes_of_their_policy() {
    let Some(driver) = Driver::with_options(&["--classes", "ssd,hdd"]) else { return };
    let _controller = driver.controller("controller");
    let with_policy = |policy: &str| spec::CreateVolumeRequest {
        parameters: map(&[("policy", policy)]),
        ..claim("a", MIB)
    };
    for impossible in ["3x@nvme", "3x@ssd,30d:ec-6+3"] {
        assert_eq!(code(&driver.create(with_policy(impossible))), Code::InvalidArgument, "{impossible}");
    }

    let policy = "2x@ssd,30d:ec-2+1@hdd";
    driver.create(with_policy(policy)).unwrap();
    driver.cluster.ok(&["touch", "/volumes/a/data/f"]);
    driver.create(copy_of(content_source::Kind::Volume, "a", claim("b", MIB))).unwrap();
    for path in ["/volumes/a/data", "/volumes/b/data", "/volumes/b/data/f"] {
        assert!(driver.cluster.ok(&["policy", "get", path]).contains(policy), "{path}");
    }
}
