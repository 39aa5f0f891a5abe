//! Mounting as an administrator does: with mount(8), with options, in the background, after a crash.

mod unmounting;

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use nix::unistd::Pid;

use crate::support::one_mount::{can_mount, unmount};
use crate::support::prerequisites::is_installed;
use crate::support::two_mounts::wait_until;
use crate::support::{Cluster, copy_program, over_tls, text};

/// The ordinary user `nobody`.
const NOBODY: u32 = 65_534;

/// Returns the addresses of the namenodes, as the source of a mount.
fn source(cluster: &Cluster) -> String {
    let status = cluster.wait_for("namenodes", |status| status["namenodes"].is_array());
    let nodes = status["namenodes"].as_array().expect("namenodes").iter();
    nodes.map(|node| node["address"].as_str().expect("an address")).collect::<Vec<_>>().join(",")
}

/// Returns a link to `cairn` with the name of mount(8)'s helper.
fn helper(cluster: &Cluster) -> PathBuf {
    let path = cluster.scratch("mount.fuse.cairn");
    match symlink(env!("CARGO_BIN_EXE_cairn"), &path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("{}: {error}", path.display()),
        _ => path,
    }
}

/// Runs the mount helper as mount(8) would.
pub fn mount_helper(cluster: &Cluster, directory: &Path, options: &str) -> Output {
    let mut command = Command::new(helper(cluster));
    command.envs(certificate(cluster));
    command.arg(source(cluster)).arg(directory).args(["-o", options]);
    command.output().expect("the helper starts")
}

/// Returns the environment variable that programs need to reach a cluster with TLS.
fn certificate(cluster: &Cluster) -> Option<(&'static str, PathBuf)> {
    over_tls().then(|| ("CAIRN_TLS", cluster.dir().join("ca/users/client")))
}

#[track_caller]
fn mount(cluster: &Cluster, directory: &Path, options: &str) {
    let output = mount_helper(cluster, directory, options);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the kernel's options of the mount at `directory`.
fn mounted_with(directory: &Path) -> Option<String> {
    let table = fs::read_to_string("/proc/self/mounts").unwrap();
    let line = table.lines().rfind(|line| line.split(' ').nth(1) == directory.to_str())?;
    line.split(' ').nth(3).map(String::from)
}

/// Returns the process that serves `directory`.
fn server_of(directory: &Path) -> Option<Pid> {
    process_of(directory, false)
}

/// Returns the process that serves `directory`, or its keeper.
fn process_of(directory: &Path, is_keeper: bool) -> Option<Pid> {
    for entry in fs::read_dir("/proc").unwrap().flatten() {
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else {
            continue;
        };
        let arguments = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let mut arguments = arguments.split(|&byte| byte == 0);
        let ours = arguments.next().is_some_and(|name| name.ends_with(b"mount.fuse.cairn"));
        let keeps = fs::read(entry.path().join("comm")).is_ok_and(|name| name == b"cairn-keeper\n");
        if ours && keeps == is_keeper && arguments.any(|argument| argument == text(directory).as_bytes()) {
            return Some(Pid::from_raw(pid));
        }
    }
    None
}

/// Kills the process that serves `directory`, and its keeper.
fn kill_server(directory: &Path) {
    let server = server_of(directory).unwrap_or_else(|| panic!("nobody serves {}", directory.display()));
    let status = fs::read_to_string(format!("/proc/{server}/status")).unwrap();
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).unwrap();
    assert_eq!(fs::read_to_string(format!("/proc/{parent}/comm")).unwrap(), "cairn-keeper\n");
    for process in [Pid::from_raw(parent), server] {
        nix::sys::signal::kill(process, nix::sys::signal::Signal::SIGKILL).unwrap();
    }
}

#[test]
fn an_administrator_mounts_as_ever() {
    if !can_mount() || !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: needs root and /dev/fuse");
        return;
    }
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let point = tempfile::tempdir().unwrap();
    the_options_are_honoured(&cluster, point.path());
    mount_errors_are_reported(&cluster, point.path());
    a_mount_whose_process_was_killed_is_taken_away(&cluster, point.path());
    the_options_uid_gid_and_umask_override_attributes(&cluster, point.path());
    the_background_is_left_alone(&cluster, point.path());
    a_closed_terminal_ends_it_in_order(&cluster, point.path());
    mount_finds_its_helper(&cluster, point.path());
    an_ordinary_user_mounts(&cluster);
}

fn the_options_are_honoured(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw,noexec,dev,suid,noatime,_netdev,nofail,x-systemd.automount");
    let options = mounted_with(point).expect("mounted when the helper returns");
    let has = |wanted: &str| options.split(',').any(|option| option == wanted);
    assert!(has("rw") && has("noexec") && has("noatime") && has("allow_other"), "{options}");
    assert!(!has("nodev") && !has("nosuid"), "{options}");
    fs::write(point.join("script"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(point.join("script"), fs::Permissions::from_mode(0o755)).unwrap();
    let error = Command::new(point.join("script")).status().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::PermissionDenied, "noexec");
    unmount(cluster, point);
    mount(cluster, point, "ro,sync");
    let error = fs::write(point.join("new"), "").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ReadOnlyFilesystem);
    assert_eq!(fs::read_to_string(point.join("script")).unwrap(), "#!/bin/sh\n");
    unmount(cluster, point);
}

fn mount_errors_are_reported(cluster: &Cluster, point: &Path) {
    let output = mount_helper(cluster, point, "rw,colour");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("\"colour\""));
    let output = mount_helper(cluster, &point.join("missing"), "rw");
    assert_eq!(output.status.code(), Some(32));
    assert!(String::from_utf8_lossy(&output.stderr).contains("mkdir -p"));
    let mut command = Command::new(helper(cluster));
    let output = command.args(["127.0.0.1:1", text(point), "-o", "timeout=1"]).output().unwrap();
    assert_eq!(output.status.code(), Some(32), "a cluster that is not there");
    assert!(String::from_utf8_lossy(&output.stderr).contains("127.0.0.1:1"));
    assert!(mounted_with(point).is_none());
    mount(cluster, point, "rw");
    assert_eq!(mount_helper(cluster, point, "rw").status.code(), Some(32), "mounted already");
    let printed = cluster.fails(&["mount", text(point), "-o", "remount,ro"]);
    assert!(printed.contains("mount -o remount"), "{printed}");
    unmount(cluster, point);
}

fn a_mount_whose_process_was_killed_is_taken_away(cluster: &Cluster, point: &Path) {
    mount(cluster, point, "rw");
    fs::write(point.join("kept"), "kept").unwrap();
    fs::create_dir(point.join("open")).unwrap();
    fs::set_permissions(point.join("open"), fs::Permissions::from_mode(0o777)).unwrap();
    // The directory is delegated: without a sync, its changes could be lost with the process that is about to
    // be killed.
    fs::File::open(point.join("open")).unwrap().sync_all().unwrap();
    let open = fs::File::open(point.join("kept")).unwrap();
    kill_server(point);
    let dead = || fs::read_dir(point).is_err_and(|error| error.raw_os_error() == Some(libc::ENOTCONN));
    wait_until("the mount to be dead", dead);
    unmount(cluster, point);
    drop(open);
    assert!(fs::read_dir(point).unwrap().next().is_none());
    mount(cluster, point, "rw");
    assert_eq!(fs::read_to_string(point.join("kept")).unwrap(), "kept");
    kill_server(point);
    wait_until("the mount to be dead", dead);
    mount(cluster, point, "rw");
    assert_eq!(fs::read_to_string(point.join("kept")).unwrap(), "kept", "mounted over what was left behind");
    unmount(cluster, point);
    assert!(mounted_with(point).is_none());
    wait_until("the keeper's end", || process_of(point, true).is_none());
}

fn the_options_uid_gid_and_umask_override_attributes(cluster: &Cluster, point: &Path) {
    use std::os::unix::fs::MetadataExt;
    mount(cluster, point, "uid=1234,gid=4321,umask=027");
    let metadata = fs::metadata(point.join("kept")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o7777), (1234, 4321, 0o750));
    unmount(cluster, point);
    mount(cluster, point, "rw");
    let metadata = fs::metadata(point.join("kept")).unwrap();
    assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o7777), (0, 0, 0o644));
    unmount(cluster, point);
}

fn the_background_is_left_alone(cluster: &Cluster, point: &Path) {
    let log = cluster.scratch("mount.log");
    cluster.ok(&["mount", "--daemon", "--log-file", text(&log), text(point), "-o", "fsname=stones"]);
    assert!(fs::read_to_string("/proc/self/mounts").unwrap().contains(&format!("stones {} ", text(point))));
    assert_eq!(fs::read_to_string(point.join("kept")).unwrap(), "kept");
    unmount(cluster, point);
    wait_until("the end of the process", || fs::read_to_string(&log).unwrap().contains("unmounted"));
    let printed = cluster.fails(&["mount", "--daemon", text(&point.join("missing"))]);
    assert!(printed.contains("mkdir -p"), "{printed}");
}

/// Closing a terminal sends SIGHUP to all its processes, perhaps more than once.
fn a_closed_terminal_ends_it_in_order(cluster: &Cluster, point: &Path) {
    let mut command = cluster.command(&["mount", text(point)]);
    // SIGHUP may be ignored in the environment of the tests.
    let handle_hangup = || {
        // SAFETY: signal is async-signal-safe, and touches no memory of the parent.
        unsafe { libc::signal(libc::SIGHUP, libc::SIG_DFL) };
        Ok(())
    };
    command.stderr(std::process::Stdio::piped());
    // SAFETY: as above.
    let mut server = unsafe { command.pre_exec(handle_hangup) }.spawn().expect("the mount starts");
    // Writes to the log fail, as they do on a closed terminal.
    drop(server.stderr.take());
    wait_until("it is mounted", || mounted_with(point).is_some());
    fs::write(point.join("unsynced"), "kept").expect("it can be written to");
    for _ in 0..2 {
        // SAFETY: a signal to a child of ours that nobody has waited for.
        unsafe { libc::kill(server.id() as i32, libc::SIGHUP) };
    }
    assert!(server.wait().expect("it ends").success());
    assert_eq!(mounted_with(point), None);
    assert_eq!(cluster.ok(&["cat", "/unsynced"]), "kept");
}

/// The kill follows the last reply at once.
#[test]
fn a_mount_that_is_being_stopped_commits_before_it_replies() {
    if !can_mount() {
        return;
    }
    let cluster = Cluster::up(&["--datanodes", "1", "--session-lease", "10"]);
    let point = &cluster.scratch("mount");
    fs::create_dir(point).unwrap();
    let mut server = cluster.command(&["mount", text(point)]).spawn().expect("the mount starts");
    wait_until("it is mounted", || mounted_with(point).is_some());
    fs::create_dir(point.join("delegated")).unwrap();
    let held = fs::File::open(point.join("delegated")).unwrap();
    let directory = Path::new("/proc/self/fd").join(std::os::fd::AsRawFd::as_raw_fd(&held).to_string());
    // SAFETY: a signal to a child of ours that nobody has waited for.
    unsafe { libc::kill(server.id() as i32, libc::SIGTERM) };
    wait_until("it is detached", || mounted_with(point).is_none());
    fs::write(directory.join("new"), "saved").unwrap();
    fs::rename(directory.join("new"), directory.join("state")).unwrap();
    server.kill().and_then(|()| server.wait()).unwrap();
    // This waits for the end of the mount's session.
    assert_eq!(cluster.ok(&["cat", "/delegated/state"]), "saved");
}

/// Uses an overlay over the machine's `/sbin`, in a separate mount namespace.
fn mount_finds_its_helper(cluster: &Cluster, point: &Path) {
    let layer = Path::new("/dev/shm");
    let layer = if layer.is_dir() { tempfile::tempdir_in(layer) } else { tempfile::tempdir() }.unwrap();
    for name in ["upper", "work"] {
        fs::create_dir(layer.path().join(name)).unwrap();
    }
    let script = r#"
        sbin=$(readlink -f /sbin)
        mount -t overlay overlay -o "lowerdir=$sbin,upperdir=$LAYER/upper,workdir=$LAYER/work" "$sbin" || exit 77
        for helper in mount.cairn mount.fuse.cairn umount.cairn umount.fuse.cairn; do
            ln -s "$CAIRN" "/sbin/$helper" || exit 77
        done
        set -e
        is_refused() { if "$@" 2> "$LAYER/said"; then exit 1; fi; }
        honours_all() { ! grep " $POINT fuse.cairn" /proc/self/mounts | grep -E 'nosuid|nodev'; }
        mount -t cairn "$SOURCE" "$POINT"
        grep -q "^$SOURCE $POINT fuse.cairn rw" /proc/self/mounts
        test "$(cat "$POINT/kept")" = kept
        umount "$POINT"
        echo "$SOURCE $POINT fuse.cairn defaults,_netdev,nofail,noatime 0 0" > "$LAYER/fstab"
        mount -T "$LAYER/fstab" "$POINT"
        mount -T "$LAYER/fstab" -a
        test "$(grep -c " $POINT fuse.cairn" /proc/self/mounts)" = 1
        is_refused mount -o remount,sync,dirsync "$POINT"
        grep -q "does not do sync, dirsync" "$LAYER/said"
        is_refused grep " $POINT fuse.cairn .*sync" /proc/self/mounts
        mount -o remount,ro "$POINT"
        is_refused touch "$POINT/new"
        is_refused honours_all
        umount "$POINT"
        mount -t cairn -o suid,dev "$SOURCE" "$POINT"
        honours_all
        mount -o remount,noexec "$POINT"
        honours_all
        grep -q " $POINT fuse.cairn .*noexec" /proc/self/mounts
        mount -o remount,nosuid "$POINT"
        is_refused honours_all
        umount -c "$POINT"
        echo "$SOURCE $POINT fuse.cairn suid,dev,sync,attr_timeout=0.5 0 0" > "$LAYER/fstab"
        mount -T "$LAYER/fstab" "$POINT"
        honours_all
        mount -T "$LAYER/fstab" -o remount,ro "$POINT"
        honours_all
        umount "$POINT"
    "#;
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .env("LAYER", layer.path())
        .env("CAIRN", env!("CARGO_BIN_EXE_cairn"))
        .env("SOURCE", source(cluster))
        .env("POINT", point)
        .envs(certificate(cluster))
        .output()
        .expect("unshare");
    if output.status.code() == Some(77) {
        eprintln!("skipped in part: no overlay over /sbin: {}", String::from_utf8_lossy(&output.stderr));
        return;
    }
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Uses a `/dev/fuse` that users may open, as is usual, in a separate mount namespace.
fn an_ordinary_user_mounts(cluster: &Cluster) {
    if !is_installed("fusermount3") {
        return;
    }
    // Both directories must be accessible to that user. The build's and the cluster's directory may not be.
    let point = tempfile::tempdir().unwrap();
    std::os::unix::fs::chown(point.path(), Some(NOBODY), Some(NOBODY)).unwrap();
    let tools = tempfile::tempdir().unwrap();
    fs::set_permissions(tools.path(), fs::Permissions::from_mode(0o755)).unwrap();
    copy_program(&tools.path().join("cairn"));
    if let Some((_, dir)) = certificate(cluster) {
        for file in ["ca.pem", "cert.pem", "key.pem"] {
            fs::copy(dir.join(file), tools.path().join(file)).unwrap();
            std::os::unix::fs::chown(tools.path().join(file), Some(NOBODY), Some(NOBODY)).unwrap();
        }
    }
    let script = r#"
        mknod -m 666 "$TOOLS/fuse" c 10 229 && mount --bind "$TOOLS/fuse" /dev/fuse || exit 77
        as_user() { setpriv --reuid 65534 --regid 65534 --clear-groups "$TOOLS/cairn" --namenodes "$SOURCE" "$@"; }
        as_user mount --daemon "$POINT" || exit 1
        grep " $POINT fuse.cairn rw,nosuid,nodev,.*user_id=65534" /proc/self/mounts || exit 1
        setpriv --reuid 65534 --regid 65534 --clear-groups cat "$POINT/kept" || exit 1
        # As sudo does: the shell opens the file, and what writes to it is somebody else.
        gain='--inh-caps +setuid,+setgid --ambient-caps +setuid,+setgid'
        setpriv --reuid 65534 --regid 65534 --clear-groups $gain sh -c '
            setpriv --reuid 0 --regid 0 --clear-groups /bin/echo given > "$POINT/open/given" || exit 1
            setpriv --reuid 0 --regid 0 --clear-groups sh -c "read word && test \$word = given" < "$POINT/open/given"
        ' || exit 1
        as_user umount "$POINT" || exit 1
        grep -qx user_allow_other /etc/fuse.conf && exit 0
        as_user mount --daemon -o allow_other "$POINT" 2>&1 | grep user_allow_other
    "#;
    let output = Command::new("unshare")
        .args(["--mount", "sh", "-c", script])
        .env("TOOLS", tools.path())
        .env("SOURCE", source(cluster))
        .env("POINT", point.path())
        .envs(over_tls().then(|| ("CAIRN_TLS", tools.path())))
        .output()
        .expect("unshare");
    if output.status.code() == Some(77) {
        eprintln!("skipped in part: no device of its own: {}", String::from_utf8_lossy(&output.stderr));
        return;
    }
    assert!(output.status.success(), "{output:?}");
}
