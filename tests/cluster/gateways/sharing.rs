//! `cairn share` with the real Samba and NFS-Ganesha, and clients that need nothing of the kernel.
//!
//! `tests/conformance/smb.sh` and `nfs.sh` have the locks, the permissions and the faults.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::isolation::INIT;
use crate::support::one_mount::can_mount;
use crate::support::prerequisites::{is_installed, missing};
use crate::support::two_mounts::wait_until;
use crate::support::{Cluster, Killed, digest, make_file, text};

/// The servers write here in spite of their configuration. `/run` also has the sockets of D-Bus and rpcbind.
const MACHINE_DIRS: [&str; 5] =
    ["/run", "/var/lib/samba", "/var/cache/samba", "/var/log/samba", "/var/lib/nfs"];

/// Not in the cluster's temporary directory, whose removal would enter the mounts of the shares.
const SHARE_DIR: &str = "/run/shares";
const SMB_CONFIG: &str = "/run/shares/smb/smb.conf";

/// The directory of shares of a second machine.
const SPARE_DIR: &str = "/run/spare";

const FILE_BYTES: usize = 300_000;

/// libnfs 4.0 cannot send an NFSv4 request of more than 4 KiB.
const NFS_WRITE_BYTES: usize = 3000;

#[test(smoke)]
fn an_smb_client_and_the_command_read_each_others_files() {
    let Some(cluster) = cluster_for_sharing(&["smbd", "smbpasswd", "smbclient"]) else { return };
    let _server = serve_smb_to_nobody(&cluster);

    let smbclient = |request: String| run(&mut smbclient(&request));
    check_upload(&cluster, FILE_BYTES, |local| smbclient(format!("put \"{local}\" uploaded")));
    check_download(&cluster, |local| smbclient(format!("get stored \"{local}\"")));

    // Windows marks a download with a stream, and clients send U+F022 for a colon.
    let (mark, back) = (cluster.scratch("mark"), cluster.scratch("back"));
    fs::write(&mark, "ZoneId=3").unwrap();
    cluster.ok(&["mv", "/projects/uploaded", "/projects/10:15"]);
    smbclient(format!("put \"{}\" 10\u{f022}15:Zone.Identifier", text(&mark)));
    smbclient(format!("get 10\u{f022}15:Zone.Identifier \"{}\"", text(&back)));
    assert_eq!(fs::read_to_string(back).unwrap(), "ZoneId=3");
    assert_eq!(cluster.ok(&["find", "/projects", "-name", "10*"]), "/projects/10:15\n");

    // The names that Samba cannot convert cost only themselves.
    let (tree, copy) = (cluster.scratch("names"), cluster.scratch("copy"));
    [&tree, &copy].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
    for name in [&b"5\xb5m"[..], "5µm".as_bytes(), "a\u{ffff}".as_bytes(), b"last"] {
        fs::write(tree.join(OsStr::from_bytes(name)), "x").unwrap();
    }
    cluster.ok(&["put", text(&tree), "/projects/"]);
    cluster.ok(&["chmod", "-R", "755", "/projects/names"]);
    smbclient(format!("lcd \"{}\"; cd names; prompt; mget *", text(&copy)));
    assert_eq!(fs::read_dir(copy).unwrap().count(), 2);

    // The running server gets a change.
    cluster.ok(&["share", "smb", "/projects", "--users", "nobody", "--name", "second"]);

    // As a member of a domain it needs winbind, whose socket would be in /run.
    await_state(&cluster, "serving");
    fs::write(format!("{SHARE_DIR}/smb/domain.conf"), "").unwrap();
    await_state(&cluster, "winbind does not answer");
}

#[test(smoke)]
fn an_nfs_client_and_the_command_read_each_others_files() {
    let Some(cluster) = cluster_for_sharing(&["ganesha.nfsd", "nfs-cp"]) else { return };

    let _server = serve_nfs(&cluster);

    let copy = |from: &str, to: &str| run(Command::new("nfs-cp").args([from, to]));
    check_upload(&cluster, NFS_WRITE_BYTES, |local| copy(local, &nfs_url("uploaded")));
    check_download(&cluster, |local| copy(&nfs_url("stored"), local));
}

#[test]
fn an_nfs_server_keeps_its_name_until_it_is_cut_off_and_replaced() {
    let Some(cluster) = cluster_with(&["ganesha.nfsd"], &["--session-lease", "10"]) else { return };
    let share = ["share", "nfs", "/projects", "--clients", "127.0.0.1", "--server", "files"];
    let share_on_spare = [&share[..], &["--dir", SPARE_DIR]].concat();
    cluster.ok(&share);
    let mut server = serve(&cluster, "nfs", 2049);

    let refusal = cluster.fails(&[&share_on_spare[..], &["--timeout", "3"]].concat());
    assert!(refusal.contains("the NFS server files still runs"), "{refusal}");

    // The successor waits until the locks of the first mount can be taken.
    let point = Path::new(SHARE_DIR).join("nfs/mount");
    let mount = Pid::from_raw(cluster.session_of(&point)["pid"].as_i64().unwrap().try_into().unwrap());
    kill(mount, Signal::SIGSTOP).unwrap();
    await_state(&cluster, "no answer from the cluster");
    cluster.ok(&share_on_spare);
    assert_ne!(cluster.session_of(&point)["state"], "active");

    kill(mount, Signal::SIGCONT).unwrap();
    wait_until("the end of the replaced server", || server.0.try_wait().unwrap().is_some());
    await_state(&cluster, "has taken over");

    // Nobody holds the lock now, as during a restart of the successor.
    let refusal = cluster.fails(&["share", "serve", "nfs"]);
    assert!(refusal.contains("has taken over the NFS server files"), "{refusal}");
}

#[test]
fn an_nfs_server_that_hangs_is_not_listed_as_serving() {
    let Some(cluster) = cluster_for_sharing(&["ganesha.nfsd"]) else { return };
    let server = serve_nfs(&cluster);
    await_state(&cluster, "serving");

    kill(Pid::from_raw(server.0.id().cast_signed()), Signal::SIGSTOP).unwrap();
    await_state(&cluster, "its server does not answer");
}

/// Waits for the state, because a busy machine can make an earlier check time out.
fn await_state(cluster: &Cluster, state: &str) {
    wait_until(state, || cluster.ok(&["share", "ls"]).contains(state));
}

/// Hides the machine's directories, and starts a cluster with `/projects`. Returns `None` if the test is skipped.
pub fn cluster_for_sharing(programs: &[&str]) -> Option<Cluster> {
    cluster_with(programs, &[])
}

/// As [`cluster_for_sharing`], with options for `cairn cluster up`.
fn cluster_with(programs: &[&str], options: &[&str]) -> Option<Cluster> {
    if !nix::unistd::geteuid().is_root() || !has_own_namespaces() {
        missing("shares need root, and mount, network and PID namespaces for the test");
        return None;
    }
    if !can_mount() || !programs.iter().copied().all(is_installed) {
        return None;
    }

    for dir in MACHINE_DIRS.into_iter().filter(|dir| Path::new(dir).is_dir()) {
        mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).expect(dir);
    }

    let cluster =
        Cluster::up_with(&[("CAIRN_SHARE_DIR", SHARE_DIR)], &[&["--datanodes", "3"], options].concat());
    cluster.ok(&["mkdir", "/projects"]);
    cluster.ok(&["chmod", "777", "/projects"]);
    Some(cluster)
}

/// The servers listen on all addresses, and their mounts and children end only with the namespaces.
fn has_own_namespaces() -> bool {
    // The parent's id alone proves nothing: the shell of a container has it, too.
    std::os::unix::process::parent_id() == 1
        && fs::read_to_string("/proc/1/cmdline").is_ok_and(|line| line.contains(INIT))
}

/// Starts the server as its unit would, and waits until it listens. Its log is part of the test's output.
fn serve(cluster: &Cluster, protocol: &str, port: u16) -> Killed {
    let mut server = Killed(cluster.command(&["share", "serve", protocol]).spawn().expect("cairn starts"));

    wait_until("the server's port", || {
        assert_eq!(server.0.try_wait().unwrap(), None, "the server has ended");
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
    });
    server
}

/// Shares `/projects` with this machine, whose root acts as nobody there.
pub fn serve_nfs(cluster: &Cluster) -> Killed {
    cluster.ok(&["share", "nfs", "/projects", "--clients", "127.0.0.1"]);
    serve(cluster, "nfs", 2049)
}

/// Returns the name by which `nfs-cp` knows a file of that share.
pub fn nfs_url(name: &str) -> String {
    format!("nfs://127.0.0.1/projects/{name}?version=4")
}

/// Shares `/projects` with the user nobody. Every machine has this user, so /etc can stay as it is.
pub fn serve_smb_to_nobody(cluster: &Cluster) -> Killed {
    cluster.ok(&["share", "smb", "/projects", "--users", "nobody"]);
    let answers = cluster.scratch("answers");
    fs::write(&answers, "secret\nsecret\n").unwrap();
    let answers = File::open(answers).unwrap();
    run(Command::new("smbpasswd").args(["-c", SMB_CONFIG, "-s", "-a", "nobody"]).stdin(answers));
    serve(cluster, "smb", 445)
}

/// Returns the command with which that user makes a request.
pub fn smbclient(request: &str) -> Command {
    let mut client = Command::new("smbclient");
    // The default timeout of 20 s is too short for a busy machine.
    client.args([
        "//127.0.0.1/projects",
        "-s",
        SMB_CONFIG,
        "-U",
        "nobody%secret",
        "-t",
        "120",
        "-c",
        request,
    ]);
    client
}

/// Checks that `upload` copies the local file that it is given to `/projects/uploaded`.
fn check_upload(cluster: &Cluster, length: usize, upload: impl FnOnce(&str)) {
    let sent = cluster.scratch("sent");
    make_file(&sent, length, 1);
    upload(text(&sent));

    let arrived = cluster.scratch("arrived");
    cluster.ok(&["get", "/projects/uploaded", text(&arrived)]);
    assert_eq!(digest(&arrived), digest(&sent), "the command reads what the client wrote");
}

/// Checks that `download` copies `/projects/stored` to the local path that it is given.
fn check_download(cluster: &Cluster, download: impl FnOnce(&str)) {
    let stored = cluster.scratch("stored");
    make_file(&stored, FILE_BYTES, 2);
    cluster.ok(&["put", text(&stored), "/projects/stored"]);
    // The clients act as nobody, and the umask may be strict.
    cluster.ok(&["chmod", "644", "/projects/stored"]);

    let received = cluster.scratch("received");
    download(text(&received));
    assert_eq!(digest(&received), digest(&stored), "the client reads what the command wrote");
}

#[track_caller]
fn run(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {output:?}");
}
