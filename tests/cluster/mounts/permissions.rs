//! Permissions on a mount: access control lists, set-ID bits and sticky directories, as different users.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use crate::support::one_mount::{mounted, unmount};
use crate::support::prerequisites::is_installed;
use crate::support::text;

/// Users and a group that exist nowhere else.
const ALICE: u32 = 61_001;
const BOB: u32 = 61_002;
const TEAM: u32 = 61_050;

/// Runs a shell command as a user with one group. Returns whether it succeeded.
fn may(uid: u32, gid: u32, directory: &Path, script: &str) -> bool {
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).current_dir("/").env("D", directory).uid(uid).gid(gid);
    shell.output().expect("a shell").status.success()
}

/// Runs a program that must succeed and returns its output.
#[track_caller]
fn ok(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().expect(program);
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().mode() & 0o7777
}

fn chown(path: &Path, uid: u32, gid: u32) {
    std::os::unix::fs::chown(path, Some(uid), Some(gid)).unwrap();
}

#[test]
fn users_may_do_what_modes_and_lists_let_them() {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: only root can act as other users");
        return;
    }
    let Some((cluster, point)) = mounted() else { return };
    sticky_directories_protect_names(&point);
    set_group_directories_hand_their_group_down(&point);
    changes_take_set_id_bits_away(&point);
    if is_installed("setfacl") {
        lists_let_in_and_keep_out(&point);
        default_lists_are_inherited(&point);
        lists_are_copied(&point);
    }
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

#[test]
fn a_restarted_mount_checks_a_renamed_file_against_its_new_list() {
    if !nix::unistd::geteuid().is_root() || !is_installed("setfacl") {
        eprintln!("skipped: only root can act as other users, and needs setfacl");
        return;
    }
    let Some((cluster, point)) = mounted() else { return };
    let other = cluster.scratch("other");
    fs::create_dir(&other).unwrap();
    cluster.ok(&["mount", "--daemon", text(&other)]);
    for name in ["named", "listed"] {
        let path = other.join(name);
        fs::write(&path, "secret").unwrap();
        ok("setfacl", &["-m", &format!("u:{ALICE}:r,u:{BOB}:r,o::-"), text(&path)]);
        assert!(may(ALICE, ALICE, &point, &format!("cat $D/{name}")));
        ok("setfacl", &["-x", &format!("u:{ALICE}"), text(&path)]);
        fs::rename(&path, path.with_extension("new")).unwrap();
    }
    cluster.ok(&["mount", "--restart", text(&point)]);
    for script in ["true < $D/named.new", "set -- $D/listed.*; true < $1"] {
        assert!(!may(ALICE, ALICE, &point, script), "{script}");
        assert!(may(BOB, BOB, &point, script), "{script}");
    }
    unmount(&cluster, &other);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

#[test]
fn for_ganesha_stat_permits_no_more_than_the_list() {
    if !is_installed("setfacl") {
        eprintln!("skipped: needs setfacl");
        return;
    }
    let Some((cluster, point)) = mounted() else { return };
    let exported = cluster.scratch("exported");
    fs::create_dir(&exported).unwrap();
    cluster.ok(&["mount", "--daemon", "-o", "ganesha", text(&exported)]);
    let (path, shown) = (point.join("file"), exported.join("file"));
    fs::write(&path, "secret").unwrap();
    chmod(&path, 0o644);
    assert_eq!(mode(&shown), 0o644);

    ok("setfacl", &["-m", &format!("u:{ALICE}:rw,g:{TEAM}:-"), text(&path)]);
    assert_eq!((mode(&path), mode(&shown)), (0o664, 0o640));
    assert!(fs::read_dir(&exported).unwrap().count() > 0);
    assert_eq!(mode(&shown), 0o640, "after a listing");
    chmod(&shown, 0o666);
    assert_eq!(mode(&shown), 0o640, "after chmod");

    ok("setfacl", &["-b", text(&path)]);
    assert_eq!(mode(&shown), 0o646);
    unmount(&cluster, &exported);
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

fn sticky_directories_protect_names(point: &Path) {
    let directory = point.join("sticky");
    fs::create_dir(&directory).unwrap();
    chmod(&directory, 0o1777);
    assert!(may(ALICE, ALICE, &directory, "echo mine > $D/a"));
    assert!(!may(BOB, BOB, &directory, "rm -f $D/a"));
    assert!(!may(BOB, BOB, &directory, "mv $D/a $D/b"));
    assert!(may(ALICE, ALICE, &directory, "mv $D/a $D/b && rm $D/b"));
}

fn set_group_directories_hand_their_group_down(point: &Path) {
    let directory = point.join("team");
    fs::create_dir(&directory).unwrap();
    chown(&directory, 0, TEAM);
    chmod(&directory, 0o2777);
    assert!(may(ALICE, ALICE, &directory, "umask 022; touch $D/f && mkdir $D/d"));
    let (file, below) =
        (fs::metadata(directory.join("f")).unwrap(), fs::metadata(directory.join("d")).unwrap());
    assert_eq!((file.uid(), file.gid(), file.mode() & 0o7777), (ALICE, TEAM, 0o644));
    assert_eq!((below.gid(), below.mode() & 0o7777), (TEAM, 0o2755));
}

fn changes_take_set_id_bits_away(point: &Path) {
    let path = point.join("program");
    fs::write(&path, "x").unwrap();
    chmod(&path, 0o6777);
    assert!(may(ALICE, ALICE, point, "echo y >> $D/program"));
    assert_eq!(mode(&path), 0o777, "a write by somebody else");
    chmod(&path, 0o6777);
    assert!(may(ALICE, ALICE, point, "truncate -s 0 $D/program"));
    assert_eq!(mode(&path), 0o777, "a truncation");
    chmod(&path, 0o6755);
    chown(&path, ALICE, ALICE);
    assert_eq!(mode(&path), 0o755, "a change of owner");
    chown(&path, ALICE, TEAM);
    assert!(may(ALICE, ALICE, point, "chmod 2755 $D/program"));
    assert_eq!(mode(&path), 0o755, "the owner is not in the group");
}

fn lists_let_in_and_keep_out(point: &Path) {
    let path = point.join("listed");
    fs::write(&path, "secret").unwrap();
    chmod(&path, 0o600);
    let read = "cat $D/listed";
    assert!(!may(ALICE, ALICE, point, read));
    ok("setfacl", &["-m", &format!("u:{ALICE}:rw,g:{TEAM}:r"), text(&path)]);
    assert_eq!(mode(&path), 0o660, "the mask shows as the group's bits");
    assert!(may(ALICE, ALICE, point, read) && may(ALICE, ALICE, point, "echo more >> $D/listed"));
    assert!(may(BOB, TEAM, point, read) && !may(BOB, TEAM, point, "echo more >> $D/listed"));
    assert!(!may(BOB, BOB, point, read));
    assert!(ok("ls", &["-l", text(&path)]).starts_with("-rw-rw----+"));
    chmod(&path, 0o640);
    assert!(!may(ALICE, ALICE, point, "echo more >> $D/listed"), "chmod lowers the mask");
    let listed = ok("getfacl", &["-nc", text(&path)]);
    assert!(listed.contains(&format!("user:{ALICE}:rw-\t#effective:r--")), "{listed}");
    ok("setfacl", &["-b", text(&path)]);
    assert!(!may(ALICE, ALICE, point, read));
    assert!(ok("ls", &["-l", text(&path)]).starts_with("-rw------- "), "the group's own entry shows again");
    // If the file's owner is not in its group, setting a list clears the set-group-ID bit.
    chown(&path, BOB, TEAM);
    chmod(&path, 0o2755);
    assert!(may(BOB, BOB, point, &format!("setfacl -m u:{ALICE}:r $D/listed")));
    assert_eq!(mode(&path), 0o755);
    assert!(!may(ALICE, ALICE, point, &format!("setfacl -m u:{ALICE}:rwx $D/listed")));
}

fn default_lists_are_inherited(point: &Path) {
    let directory = point.join("inherits");
    fs::create_dir(&directory).unwrap();
    ok("setfacl", &["-d", "-m", &format!("u:{ALICE}:rwx,o::-"), text(&directory)]);
    assert!(may(
        0,
        0,
        &directory,
        "umask 077; echo x > $D/f && mkdir $D/d && echo y > $D/d/g && ln -s f $D/l"
    ));
    assert_eq!((mode(&directory.join("f")), mode(&directory.join("d"))), (0o660, 0o770));
    assert!(may(ALICE, ALICE, &directory, "cat $D/f $D/d/g && echo z > $D/d/h"));
    assert!(!may(BOB, BOB, &directory, "cat $D/f"));
    assert!(
        ok("getfacl", &["-nc", text(&directory.join("d"))]).contains(&format!("default:user:{ALICE}:rwx"))
    );
    ok("setfacl", &["-k", text(&directory)]);
    assert!(may(0, 0, &directory, "umask 077; touch $D/plain"));
    assert_eq!(mode(&directory.join("plain")), 0o600);
}

fn lists_are_copied(point: &Path) {
    let (from, to) = (point.join("copied"), point.join("copy"));
    fs::write(&from, "x").unwrap();
    ok("setfacl", &["-m", &format!("u:{ALICE}:r"), text(&from)]);
    ok("cp", &["-a", text(&from), text(&to)]);
    assert_eq!(ok("getfacl", &["-ncp", text(&from)]), ok("getfacl", &["-ncp", text(&to)]));
}
