//! Copies keep holes, attributes and hard links, and change nothing but the names that they replace.

use std::fs::{self, File};
use std::io::{Read, Seek, Write};
use std::os::unix::fs::{FileExt, MetadataExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};

use super::small;
use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::mounted;
use crate::support::{copy_program, digest, over_tls, text};

#[test]
fn holes_are_kept_both_ways() {
    let cluster = small();
    let disk = cluster.scratch("disk");
    let file = File::create(&disk).unwrap();
    // Data at the beginning and in the middle, and a hole at the end. Another file has data at its end.
    file.write_all_at(&[1; 5000], 0).unwrap();
    file.write_all_at(&[2; 1 << 20], (100 << 20) + 12_345).unwrap();
    file.set_len((300 << 20) + 7).unwrap();
    let other = cluster.scratch("other");
    File::create(&other).unwrap().write_all_at(b"end", 50 << 20).unwrap();
    let empty = cluster.scratch("empty");
    File::create(&empty).unwrap().set_len(3 << 20).unwrap();
    for local in [&disk, &other, &empty] {
        let path = format!("/{}", local.file_name().unwrap().display());
        let back = cluster.scratch("back");
        cluster.ok(&["put", text(local), &path]);
        let allocated: u64 = cluster.ok(&["stat", "-c", "%b", &path]).trim().parse().unwrap();
        assert!(allocated <= 2 << 20, "{path}: {allocated}");
        cluster.ok(&["get", "-f", &path, text(&back)]);
        assert_eq!(digest(local), digest(&back), "{path}");
        let taken = fs::metadata(&back).unwrap().blocks() * 512;
        assert!(taken <= 4 << 20, "{path}: {taken}");
    }
}

#[test]
fn a_replaced_file_stays_what_it_was_for_those_who_have_it_open() {
    let Some((cluster, point)) = mounted() else { return };
    let (old, new) = (cluster.scratch("old"), cluster.scratch("new"));
    fs::write(&old, "old ".repeat(5000)).unwrap();
    fs::write(&new, "new!".repeat(5000)).unwrap();
    for (number, verb) in [&["put", "-f", text(&new)][..], &["cp", "/new"]].into_iter().enumerate() {
        let name = format!("f{number}");
        let path = format!("/{name}");
        cluster.ok(&["put", "-f", text(&new), "/new"]);
        cluster.ok(&["put", text(&old), &path]);
        cluster.ok(&["chmod", "640", &path]);
        let mut open = File::open(point.join(&name)).unwrap();
        let mut start = [0; 4];
        open.read_exact(&mut start).unwrap();
        cluster.ok(&[verb, &[&path]].concat());
        open.rewind().unwrap();
        let mut content = String::new();
        open.read_to_string(&mut content).unwrap();
        assert_eq!(content, fs::read_to_string(&old).unwrap(), "{verb:?}");
        assert_eq!(cluster.ok(&["cat", &path]), fs::read_to_string(&new).unwrap());
        assert_eq!(cluster.ok(&["stat", "-c", "%a", &path]), "640\n");
        // Its other names keep their content, too.
        let link = format!("/link{number}");
        cluster.ok(&["ln", &path, &link]);
        cluster.ok(&["put", "-f", text(&old), &path]);
        assert_eq!(cluster.ok(&["stat", "-c", "%h %a", &path]), "1 640\n");
        assert_eq!(cluster.ok(&["cat", &path]), fs::read_to_string(&old).unwrap());
        assert_eq!(cluster.ok(&["cat", &link]), fs::read_to_string(&new).unwrap());
    }
    assert_eq!(super::names(&cluster, "/"), "f0\nf1\nlink0\nlink1\nnew\n", "no temporary name stays");
    drop(cluster);
    fs::remove_dir(&point).expect("the mount point is free again");
}

#[test]
fn copies_keep_extended_attributes_hard_links_and_policies() {
    become_cluster_root();
    let cluster = small();
    let local = cluster.scratch("kept");
    fs::create_dir_all(local.join("from/d")).unwrap();
    fs::write(local.join("from/f"), "one").unwrap();
    fs::hard_link(local.join("from/f"), local.join("from/d/g")).unwrap();
    let run = |line: &str| {
        let output = cluster.run(&line.replace('~', text(&local)).split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for line in [
        "put -p ~/from /from",
        "dfs -setfattr -n user.a -v 1 /from/f",
        "dfs -setfattr -n user.b -v 2 /from/d",
        "chmod 444 /from/f",
        "policy set 2x /from/d",
        "snapshot create /from s",
    ] {
        run(line);
    }
    let described = |top: &str| {
        let paths = format!("{top}/f {top}/d/g {top}/d");
        let inodes = run(&format!("stat -c %i {top}/f {top}/d/g"));
        assert_eq!(inodes.lines().next(), inodes.lines().last(), "{top}");
        let lines = [
            format!("dfs -getfattr -d {top}/f"),
            format!("dfs -getfattr -d {top}/d"),
            format!("policy get {paths}"),
        ];
        lines.map(|line| run(&line).replace(top, ""))
    };
    let original = described("/from");
    assert!(original[0].contains("user.a") && original[1].contains("user.b") && original[2].contains("2x"));
    for (lines, copy) in [
        (&["cp -a /from /a"][..], "/a"),
        (&["sync cairn:/from cairn:/b"], "/b"),
        (&["dfs -setfattr -x user.a /b/f", "policy set 1x /b/d", "sync cairn:/from cairn:/b"], "/b"),
        (&["rm /b/f", "cp -p /b/d/g /b/f", "sync cairn:/from cairn:/b"], "/b"),
        (&["dfs -setfattr -n user.c -v 3 /b/d", "sync --delete cairn:/from cairn:/b"], "/b"),
        (&["rm /from/f", "policy set 1x /from/d", "snapshot restore /from s"], "/from"),
    ] {
        lines.iter().for_each(|line| drop(run(line)));
        assert_eq!(described(copy), original, "{lines:?}");
    }
    assert_eq!(run("sync -qv cairn:/from cairn:/b"), "");

    // This machine has no policies, and its file system may lack extended attributes.
    let said = run("sync cairn:/from ~/c");
    assert!(said.contains("policy 2x left out"), "{said}");
    run("put -p ~/c /c");
    assert!(described("/c")[..2] == original[..2] || said.contains("extended attribute user.a left out"));
    assert_eq!(run("sync -qv ~/c cairn:/c"), "");
}

#[test]
fn nothing_is_written_through_a_link_that_was_not_named() {
    let cluster = small();
    let local = cluster.scratch("links");
    for directory in ["new/d", "to", "outside"] {
        fs::create_dir_all(local.join(directory)).unwrap();
    }
    for (path, content) in
        [("new/d/f", "new"), ("new/hard", "new"), ("new/soft", "new"), ("outside/f", "precious")]
    {
        fs::write(local.join(path), content).unwrap();
    }
    fs::hard_link(local.join("outside/f"), local.join("to/hard")).unwrap();
    symlink("../outside/f", local.join("to/soft")).unwrap();
    symlink("../outside", local.join("to/d")).unwrap();
    let run = |line: &str| cluster.run(&line.replace('~', text(&local)).split(' ').collect::<Vec<_>>());
    for (number, line) in ["put -f ~/new/. /0/to", "cp -a /1/new/. /1/to", "sync cairn:/2/new cairn:/2/to"]
        .into_iter()
        .enumerate()
    {
        cluster.ok(&["put", "-p", text(&local), &format!("/{number}")]);
        assert_eq!(run(line).status.success(), line.starts_with("sync"), "{line}");
        let read = run(&format!("cat /{number}/outside/f /{number}/to/hard /{number}/to/soft")).stdout;
        assert_eq!(read, b"preciousnewnew", "{line}");
    }
    let said = String::from_utf8(run("get -f /0/new/. ~/to").stderr).unwrap();
    assert!(said.contains("to/d: a symbolic link"), "{said}");
    let read = ["outside/f", "to/hard", "to/soft"].map(|path| fs::read_to_string(local.join(path)).unwrap());
    assert_eq!(read, ["precious", "new", "new"]);
}

#[test]
fn a_user_replaces_and_removes_what_is_read_only_or_foreign_in_their_own_directory() {
    if !geteuid().is_root() || over_tls() {
        return eprintln!("skipped: only root can act as another user, and only without TLS");
    }
    let (cluster, home) = (small(), tempfile::tempdir().unwrap());
    let program = home.path().join("cairn");
    copy_program(&program);
    chown(home.path(), Some(1234), Some(1234)).unwrap();
    let namenodes = cluster.status().unwrap()["namenodes"][0]["address"].as_str().unwrap().to_owned();
    let shell = |script: &str| {
        let mut command = Command::new("sh");
        command.args(["-exc", script]).uid(1234).gid(1234).current_dir(home.path()).env_clear();
        let output =
            command.env("PATH", ".:/usr/bin:/bin").env("CAIRN_NAMENODES", &namenodes).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    for line in
        ["mkdir /u", "chown 1234:1234 /u", "touch /u/open /u/kept /u/closed", "chmod 666 /u/open /u/kept"]
    {
        cluster.ok(&line.split(' ').collect::<Vec<_>>());
    }
    let replaced = shell(
        "echo new >f; chmod 444 f; cairn put f /u/own; cairn put -f f /u/own; cairn cp /u/own /u/copy; cairn cp /u/own /u/copy
         cairn put -pf f /u/open; cairn put -f f /u/kept; cairn put -f f /u/closed
         cairn stat -c '%u %a %s' /u/own /u/copy /u/open /u/kept /u/closed",
    );
    assert_eq!(replaced, "1234 444 4\n1234 444 4\n1234 444 4\n0 666 4\n1234 644 4\n");
    let left = shell(
        "mkdir -p s/gone/x s/half; touch s/k s/gone/x/y s/half/y s/half/spared; chmod 555 s/gone/x s/gone s/half
         cairn mkdir /u/s; cairn snapshot create /u/s empty >&2
         cairn sync s cairn:/u/s; cairn sync cairn:/u/s t; chmod -R u+w s; rm -r s/gone s/half
         cairn sync --delete --exclude spared s cairn:/u/s; cairn find /u/s; cairn stat -c %a /u/s/half
         cairn sync s cairn:/u/k; cairn sync --delete cairn:/u/k t; ls t
         cairn snapshot restore --delete /u/s empty; cairn ls /u/s; cairn snapshot rm /u/s empty",
    );
    assert_eq!(left, "/u/s\n/u/s/half\n/u/s/half/spared\n/u/s/k\n555\nk\n");
}

#[test]
fn a_dry_run_of_a_restore_predicts_its_changes_and_refusals() {
    let cluster = small();
    let run = |line: &str| {
        let output = cluster.run(&Vec::from_iter(line.split(' ')));
        let mut lines = Vec::from_iter(String::from_utf8(output.stdout).unwrap().lines().map(String::from));
        lines.sort();
        (output.status.success(), lines.join(", "))
    };
    for line in [
        "mkdir -p -m 755 /d/a /d/b /d/closed",
        "touch /d/a/f /d/b/f /d/b/same",
        "snapshot create /d s",
        "truncate -s 5 /d/a/f",
        "rm /d/b/f",
        "touch /d/b/new /d/closed/new",
        "chmod 700 /d/closed",
    ] {
        assert!(run(line).0, "{line}");
    }
    for (args, expected) in [
        ("--delete /d s a/f b", (true, "copy a/f, copy b/f, remove b/new".into())),
        ("/d s closed", (false, "attributes closed/".into())),
    ] {
        let before = run("ls -lR /d");
        assert_eq!(run(&format!("snapshot restore --dry-run {args}")), expected);
        assert_eq!(run("ls -lR /d"), before);
        assert_eq!(run(&format!("snapshot restore -v {args}")), expected);
    }
    assert_eq!(run("find /d/a /d/b -type f -empty").1, "/d/a/f, /d/b/f, /d/b/same");

    // A missing parent comes back with its mode, and without its other entries.
    for line in ["chmod 710 /d/b", "snapshot create /d t", "rm -r /d/b", "snapshot restore /d t b/f"] {
        assert!(run(line).0, "{line}");
    }
    assert_eq!([run("ls /d/b").1, run("stat -c %a /d/b").1], ["f", "710"]);
}

#[test]
fn links_keep_their_times_and_part_where_they_have_parted_in_the_source() {
    let cluster = small();
    let local = cluster.scratch("parted");
    fs::create_dir_all(local.join("from")).unwrap();
    let shell = |script: &str| {
        assert!(Command::new("sh").args(["-ec", script]).current_dir(&local).status().unwrap().success())
    };
    let ok = |line: &str| cluster.ok(&line.replace('~', text(&local)).split(' ').collect::<Vec<_>>());
    let found = |path: &str| local.join(path).symlink_metadata().unwrap();
    for (script, time, links) in [
        ("cd from; echo 1 >a; ln a b; ln -s a l; touch -hd @1000 l", 1000, 2),
        ("cd from; rm b; cp -p a b; touch -hd @2000 l", 2000, 1),
    ] {
        shell(script);
        ok("sync ~/from cairn:/parted");
        ok("sync cairn:/parted ~/to");
        assert_eq!(
            (found("to/l").mtime(), found("to/a").nlink(), found("to/b").nlink()),
            (time, links, links)
        );
        assert_eq!(ok("sync -v ~/from cairn:/parted") + &ok("sync -v cairn:/parted ~/to"), "");
    }
    ok("get -p /parted ~/got");
    assert_eq!(found("got/l").mtime(), 2000);
    // Only root gives a link an attribute, and not on every file system.
    if rustix::fs::lsetxattr(local.join("from/l"), "trusted.t", b"1", rustix::fs::XattrFlags::empty()).is_ok()
    {
        ok("sync ~/from cairn:/parted");
        let said = cluster.run(&["sync", "cairn:/parted", text(&local.join("to"))]).stderr;
        assert!(String::from_utf8_lossy(&said).contains("extended attribute trusted.t left out"));
    }
}

#[test]
fn new_content_gets_no_set_id_bit_and_stdout_has_a_name() {
    let (cluster, content) = (small(), "#!/bin/sh\n");
    let local = cluster.scratch("script");
    fs::write(&local, content).unwrap();
    cluster.ok(&["put", text(&local), "/script"]);
    cluster.ok(&["chmod", "6755", "/script"]);
    cluster.ok(&["dfs", "-setfattr", "-n", "user.cairn.s3", "-v", "{}", "/script"]);
    cluster.ok(&["put", "-f", text(&local), "/script"]);
    assert!(!cluster.ok(&["dfs", "-getfattr", "-d", "/script"]).contains("s3"), "nor the old checksums");
    assert_eq!(cluster.ok(&["stat", "-c", "%a", "/script"]), "755\n");
    assert_eq!(cluster.ok(&["get", "-f", "/script", "/dev/stdout"]), content);
}

#[test]
fn a_signal_leaves_no_temporary_file() {
    let cluster = small();
    cluster.ok(&["mkdir", "/signalled"]);
    // A test that ignores SIGHUP hands that down.
    let is_ignored = Command::new("sh").args(["-c", "kill -HUP $$"]).status().unwrap().success();
    for signal in [Signal::SIGTERM, Signal::SIGHUP].into_iter().take(if is_ignored { 1 } else { 2 }) {
        let mut put = cluster.command(&["put", "-", "/signalled/f"]).stdin(Stdio::piped()).spawn().unwrap();
        let mut pipe = put.stdin.take().unwrap();
        // More than one mutation and the pipe hold, so the file is there.
        pipe.write_all(&vec![1; 18 << 20]).unwrap();
        assert!(super::names(&cluster, "/signalled").starts_with(".f.cairn-put-"));
        kill(Pid::from_raw(put.id() as i32), signal).unwrap();
        assert_eq!(put.wait().unwrap().code(), Some(128 + signal as i32));
        assert_eq!(super::names(&cluster, "/signalled"), "");
    }
}

#[test]
fn a_restore_that_recreates_directories_says_once_that_they_lack_quotas() {
    let cluster = small();
    let notes = |line: &str| {
        let output = cluster.run(&Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stderr).matches("no quotas or schedules").count()
    };
    for line in ["mkdir -p /d/a /d/b", "touch /d/f", "snapshot create /d s", "rm /d/f"] {
        notes(line);
    }
    assert_eq!(notes("snapshot restore /d s"), 0, "only a file has come back");

    notes("rm -r /d/a /d/b");
    assert_eq!(notes("snapshot restore --dry-run /d s"), 1);
    assert_eq!(notes("snapshot restore /d s"), 1);
}
