//! A user who is over the quota, at each door: mounts, SMB, NFS, S3, HDFS and the commands.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{FileExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use crate::gateways::hdfs::web::Web;
use crate::gateways::s3::client::S3;
use crate::gateways::s3::multipart::Upload;
use crate::gateways::sharing::{cluster_for_sharing, nfs_url, serve_nfs, serve_smb_to_nobody, smbclient};
use crate::support::one_mount::mounted;
use crate::support::prerequisites::{is_installed, missing};
use crate::support::two_mounts::{open, wait_until};
use crate::support::{Cluster, copy_program, over_tls, text};

const ANNA: u32 = 7000;
const BOB: u32 = 7001;

const SMALL: usize = 1 << 10;
const LARGE: usize = 20 << 20;
/// Just more than any file may have.
const BEYOND_FREE: usize = 9 << 20;
const LINE_BYTES: usize = 64;

/// Returns a text of `length` bytes, whose lines are all the same.
fn lines(letter: char, length: usize) -> String {
    format!("{}\n", letter.to_string().repeat(LINE_BYTES - 1)).repeat(length / LINE_BYTES)
}

fn put(cluster: &Cluster, path: &str, owner: &str, content: &str) {
    let local = cluster.scratch("content");
    fs::write(&local, content).unwrap();
    cluster.ok(&["put", text(&local), path]);
    cluster.ok(&["chown", owner, path]);
}

/// Gives a user the documents `small` and `large`, and a quota that `ballast` alone exceeds.
fn put_over_quota(cluster: &Cluster, directory: &str, user: &str) {
    for (name, length) in [("small", SMALL), ("large", LARGE), ("ballast", BEYOND_FREE)] {
        put(cluster, &format!("{directory}/{name}"), user, &lines('a', length));
    }
    cluster.ok(&["quota", "set", "--user", user, "--bytes", "1M"]);
}

/// Runs a shell in a directory.
fn shell(user: u32, directory: &Path, script: &str) -> Output {
    let mut shell = Command::new("sh");
    shell.args(["-ec", script]).uid(user).gid(user).current_dir(directory).env("LC_ALL", "C");
    shell.env("HOME", directory).output().unwrap()
}

#[track_caller]
fn assert_edquot(output: &Output) {
    assert!(String::from_utf8_lossy(&output.stderr).contains("Disk quota exceeded"), "{output:?}");
}

/// Whether a mount refuses another byte of a file.
fn refuses_growth(path: &Path) -> bool {
    let appended = File::options().append(true).open(path).unwrap().write_all(b"\n");
    appended.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::QuotaExceeded)).is_err()
}

/// Checks that `df` shows a user who is over the quota the room of the cluster.
fn check_df_ignores_the_limit(directory: &Path) {
    let df = shell(ANNA, directory, "df --block-size=1 --output=avail . | tail -n 1");
    let available = String::from_utf8_lossy(&df.stdout).trim().parse::<usize>();
    assert!(available.is_ok_and(|bytes| bytes > LARGE), "{df:?}");
}

/// Checks that `cairn put` replaces a small file in one step, and leaves a large one alone: its draft is a new file.
fn check_put_over_files(cluster: &Cluster) {
    let program = cluster.scratch("cairn");
    copy_program(&program);
    let directory = program.parent().unwrap();
    fs::set_permissions(directory, Permissions::from_mode(0o711)).unwrap();
    let config = fs::read_to_string(cluster.dir().join("cairn.toml")).unwrap();
    let namenode = config.split('"').nth(1).expect("an address");
    let put = |name: &str, length| {
        let local = cluster.scratch("saved");
        fs::write(&local, lines('p', length)).unwrap();
        fs::set_permissions(&local, Permissions::from_mode(0o644)).unwrap();
        let script = format!("env -i ./cairn --namenodes {namenode} put -f saved /w/{name}");
        shell(ANNA, directory, &script)
    };

    let saved = put("small", SMALL);
    assert!(saved.status.success(), "{saved:?}");
    assert_eq!(cluster.ok(&["cat", "/w/small"]), lines('p', SMALL));

    let old = cluster.ok(&["cat", "/w/ballast"]);
    let refused = put("ballast", BEYOND_FREE);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("user 7000"), "{refused:?}");
    assert!(cluster.ok(&["cat", "/w/ballast"]) == old);
}

#[test]
fn saves_on_a_mount_leave_the_old_or_the_new_content() {
    if !nix::unistd::geteuid().is_root() {
        return missing("acting as other users needs root");
    }
    let Some((cluster, point)) = is_installed("vim").then(mounted).flatten() else { return };
    cluster.ok(&["mkdir", "--mode", "1777", "/w"]);
    put_over_quota(&cluster, "/w", "7000");
    let directory = point.join("w");
    wait_until("the mount's refusal", || refuses_growth(&directory.join("ballast")));
    check_df_ignores_the_limit(&directory);

    for (name, length) in [("small", SMALL), ("large", LARGE)] {
        let stored = || cluster.ok(&["cat", &format!("/w/{name}")]);
        // Each save adds a line. Without `!`, vim gives up if it cannot make its backup. Its swap file would go to
        // /var/tmp, which other runs share.
        let vim = |write: &str| {
            let script =
                format!("vim -n -Nu NONE -i NONE -es -c 'set backupskip=' -c '$t$' -c '{write}' {name}");
            shell(ANNA, &directory, &script)
        };
        assert!(!vim("wq").status.success());
        assert!(stored() == lines('a', length), "{name} after a refused save");
        assert!(vim("wq!").status.success());
        assert!(stored() == lines('a', length + LINE_BYTES), "{name} after a forced save");

        let saves = [
            ('b', format!("> {name}")),
            ('c', format!("| {{ truncate -s 0 {name}; cat >> {name}; }}")),
            ('e', format!("| {{ head -c 10 > {name}; cat >> {name}; }}")),
        ];
        for (more, (letter, redirection)) in (2..).zip(saves) {
            let (line, length) = (lines(letter, LINE_BYTES), length + more * LINE_BYTES);
            let saved =
                shell(ANNA, &directory, &format!("yes {} | head -c {length} {redirection}", line.trim()));
            assert!(saved.status.success(), "{saved:?}");
            assert!(stored() == lines(letter, length), "{name} after {redirection}");
        }
    }

    // With TLS, the user would need a certificate.
    if !over_tls() {
        check_put_over_files(&cluster);
    }

    // Also in a directory that the mount has just made, and so changes by itself.
    fs::create_dir(directory.join("own")).unwrap();
    chown(directory.join("own"), Some(ANNA), None).unwrap();
    for script in ["touch new", "mkdir new", "touch own/new", "ln -s small own/new"] {
        assert_edquot(&shell(ANNA, &directory, script));
    }
    let other = shell(BOB, &directory, &format!("head -c {BEYOND_FREE} /dev/zero > of-bob"));
    assert!(other.status.success(), "{other:?}");

    // A successor of the mount lets a save go on, but not without a bound.
    let (ballast, new) = (directory.join("ballast"), lines('d', BEYOND_FREE));
    let saving = open(&ballast);
    saving.set_len(0).unwrap();
    cluster.ok(&["mount", "--restart", text(&point)]);
    wait_until("the successor's refusal", || refuses_growth(&directory.join("large")));
    saving.write_all_at(new.as_bytes(), 0).unwrap();
    drop(saving);
    assert!(cluster.ok(&["cat", "/w/ballast"]) == new);
    assert_eq!(open(&ballast).write_all_at(b"x", 1 << 30).unwrap_err().kind(), ErrorKind::QuotaExceeded);
    open(&ballast).write_all_at(b"an overwrite adds nothing", BEYOND_FREE as u64 - 100).unwrap();

    assert!(shell(ANNA, &directory, "rm large ballast").status.success());
    wait_until("room", || shell(ANNA, &directory, "touch new own/new").status.success());

    // A writer that passes the limit is stopped, and keeps what it was told is written.
    let stopped = shell(ANNA, &directory, "dd if=/dev/zero of=new bs=64k count=16k");
    assert_edquot(&stopped);
    let size = fs::metadata(directory.join("new")).unwrap().len();
    assert!(String::from_utf8_lossy(&stopped.stderr).contains(&format!("\n{size} bytes")), "{stopped:?}");
}

#[test]
fn shares_refuse_new_files_and_saves_over_smb_store_the_new_content() {
    let programs = ["smbd", "smbpasswd", "smbclient", "ganesha.nfsd", "nfs-cp"];
    let Some(cluster) = cluster_for_sharing(&programs) else { return };
    put_over_quota(&cluster, "/projects", "nobody");
    let _server = serve_smb_to_nobody(&cluster);
    let local = cluster.scratch("saved");
    let save = |name: &str, content: &str| {
        fs::write(&local, content).unwrap();
        let output = smbclient(&format!("put \"{}\" {name}", text(&local))).output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };

    let refusal = save("new", "text");
    assert!(refusal.contains("NT_STATUS_DISK_FULL"), "{refusal}");
    let ballast = Path::new("/run/shares/smb/mounts/projects/ballast");
    wait_until("the mount's refusal", || refuses_growth(ballast));

    for (name, length) in [("small", SMALL), ("large", LARGE)] {
        let new = lines('b', length + LINE_BYTES);
        let said = save(name, &new);
        assert!(cluster.ok(&["cat", &format!("/projects/{name}")]) == new, "{said}");
    }

    check_refusal_over_nfs(&cluster);
}

/// Checks that an NFS client is told of the quota of nobody, and creates its file once the limit is lifted.
fn check_refusal_over_nfs(cluster: &Cluster) {
    let _server = serve_nfs(cluster);
    let local = cluster.scratch("sent");
    fs::write(&local, "text").unwrap();
    let upload = || Command::new("nfs-cp").args([text(&local), &nfs_url("new")]).output().unwrap();

    let refused = upload();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("NFS4ERR_DQUOT"), "{refused:?}");

    cluster.ok(&["quota", "clear", "--user", "nobody"]);
    wait_until("room", || upload().status.success());
    assert_eq!(cluster.ok(&["cat", "/projects/new"]), "text");
}

#[test]
fn the_gateways_name_the_owner_and_keep_the_old_content() {
    let (cluster, root) = S3::up();
    let (anna, web) = (root.with_key(&cluster, &["--user", "anna"]), Web::start(&cluster, "anna"));
    cluster.ok(&["mkdir", "--mode", "777", "/data"]);
    let megabyte = vec![1; 1 << 20];
    let upload = |key| {
        let mut upload = Upload::begin(&anna, key);
        upload.part(&anna, 1, &megabyte);
        upload
    };
    anna.put("/data/document", b"old");

    // The parts fit, but not twice.
    let (first, second) = (upload("/data/new/directory/first"), upload("/data/second"));
    cluster.ok(&["quota", "set", "--user", "anna", "--bytes", "2500K"]);
    first.complete(&anna).ok();

    // Parts that were acknowledged still become an object.
    cluster.ok(&["quota", "set", "--user", "anna", "--bytes", "1K"]);
    second.complete(&anna).ok();
    assert!(anna.get(first.key).body == megabyte && anna.get(second.key).body == megabyte);

    let refusal = anna.send("PUT", "/data/document", &[], b"new");
    assert_eq!(refusal.error(), (403, "QuotaExceeded".to_owned()));
    assert!(refusal.text().contains("user 7000"), "{}", refusal.text());
    let refusal = web.try_overwrite("/data/document", b"new").unwrap_err();
    assert!(refusal.contains("DSQuotaExceededException") && refusal.contains("user 7000"), "{refusal}");
    assert_eq!(anna.get("/data/document").text(), "old");

    // A large object gets the group of its directory only by a clone, which the namenodes do not refuse.
    cluster.ok(&["quota", "clear", "--user", "anna"]);
    cluster.ok(&["mkdir", "/team"]);
    cluster.ok(&["chown", "0:7100", "/team"]);
    cluster.ok(&["chmod", "2775", "/team"]);
    cluster.ok(&["quota", "set", "--group", "7100", "--inodes", "1"]);
    let is_refused = || anna.send("POST", "/team/large?uploads", &[], b"").text().contains("group 7100");
    wait_until("the refusal for the group", is_refused);
    let refusal = web.try_create("/team/file", b"").unwrap_err();
    assert!(refusal.contains("NSQuotaExceededException") && refusal.contains("group 7100"), "{refusal}");
}
