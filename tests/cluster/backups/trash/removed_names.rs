//! What is removed through mounts and S3.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::gateways::s3::client::S3;
use crate::support::one_mount::mounted_with;
use crate::support::prerequisites::is_installed;
use crate::support::{Cluster, digest, digests, make_file, make_tree, text};

/// Starts a cluster whose trash keeps files of any age, with a mount.
fn mounted(args: &[&str]) -> Option<(Cluster, PathBuf)> {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: only root changes owners and settings");
        return None;
    }
    let (cluster, point) = mounted_with(args)?;
    keep_new_files(&cluster);
    Some((cluster, point))
}

fn keep_new_files(cluster: &Cluster) {
    cluster.ok(&["trash", "keep", "1d"]);
    cluster.ok(&["config", "set", "trash_min_age_ms", "0"]);
}

/// Runs a script in a directory, and has a mount there send its changes.
#[track_caller]
fn shell(directory: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    File::open(directory).unwrap().sync_all().unwrap();
}

/// Returns the last column of `cairn trash ls`.
fn listed(cluster: &Cluster) -> Vec<String> {
    let table = cluster.ok(&["trash", "ls"]);
    table.lines().skip(1).map(|line| line.split_whitespace().next_back().unwrap().to_owned()).collect()
}

fn remove_and_restore_a_tree(files: usize) {
    if !is_installed("setfacl") {
        return;
    }
    let Some((cluster, point)) = mounted(&[]) else { return };
    let tree = cluster.scratch("tree");
    make_tree(&tree, files, 300, 5);
    shell(&tree, "mkdir hollow; touch empty; echo linked > one; ln one d01/two; ln -s one symlink");
    shell(&tree, "chown -R 7000:7100 d02; chmod 2750 d02; chmod 1777 d03; chmod 500 d04");
    shell(&tree, "setfacl -R -m u:7001:rX .; setfacl -d -m g:7100:rwx d05");
    shell(&point, &format!("cp -a '{}' tree", text(&tree)));

    shell(&point, "rm -r tree");
    assert_eq!(listed(&cluster), ["/tree/"]);

    cluster.ok(&["trash", "restore", "/tree"]);
    cluster.ok(&["verify", text(&tree), "cairn:/tree"]);
    assert_eq!(digests(&point.join("tree")), digests(&tree));
    assert!(listed(&cluster).is_empty());
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));
}

/// It has more names than one step or page takes.
#[test(smoke)]
fn a_tree_is_one_item_and_returns_with_owners_modes_and_acls() {
    remove_and_restore_a_tree(1_200);
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_tree_of_ten_thousand_files_is_restored() {
    remove_and_restore_a_tree(10_000);
}

#[test]
fn the_commands_cover_both_kinds_of_items() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    let read = |path: &str| fs::read_to_string(point.join(path)).unwrap();
    shell(&point, "mkdir d; ln -s d link; echo first > d/f");
    cluster.ok(&["rm", "/d/f"]);
    assert!(cluster.fails(&["trash", "empty", "/d"]).contains("below it, such as /d/f"));
    assert!(
        cluster.fails(&["trash", "restore", "/d"]).contains(": /d/f\n"),
        "a directory stands for its items, too"
    );
    shell(&point, "echo second > d/f; sync d/f; rm d/f");
    assert_eq!(listed(&cluster), ["/d/f", "/d/f"]);
    cluster.ok(&["trash", "restore", "/link/f"]);
    cluster.ok(&["trash", "restore", "/d/f", "--to", "/d/g"]);
    assert_eq!([read("d/f"), read("d/g")], ["second\n", "first\n"]);

    // A directory stands for what was removed in it, and nothing is replaced.
    shell(&point, "rm d/*; echo third > d/f");
    let refusal = cluster.fails(&["trash", "restore", "/d"]);
    assert!(refusal.contains(": /d/g\n") && refusal.contains("--merge"), "{refusal}");
    assert!(!point.join("d/g").exists(), "a directory that exists gets only what the user has confirmed");
    assert!(cluster.fails(&["trash", "restore", "--merge", "/d"]).contains("--to"));
    let list: Value = serde_json::from_str(&cluster.ok(&["trash", "ls", "--json"])).unwrap();
    cluster.ok(&["trash", "restore", list["removals"][0]["item"].as_str().unwrap(), "--to", "/d/h"]);
    assert_eq!([read("d/f"), read("d/g"), read("d/h")], ["third\n", "first\n", "second\n"]);

    // Another user's file goes only with --all.
    cluster.ok(&["rm", "/d/f"]);
    shell(&point, "echo fourth > d/i; sync d/i; chown 7000 d/g; rm d/g d/h d/i");
    cluster.ok(&["trash", "empty", "/d/[i]"]);
    assert_eq!(listed(&cluster), ["/d/f", "/d/g", "/d/h"]);
    cluster.ok(&["trash", "empty"]);
    assert_eq!(listed(&cluster), ["/d/g"]);
    cluster.ok(&["trash", "empty", "--all"]);
    assert!(cluster.fails(&["trash", "restore", "/d/g"]).contains("not in the trash"));

    // That also holds inside a tree.
    shell(&point, "echo x | tee d/mine d/theirs; sync d/*; chown 7000 d/theirs; rm -r d");
    cluster.ok(&["trash", "empty"]);
    assert_eq!(listed(&cluster), ["/d/theirs"]);
    cluster.ok(&["trash", "restore", "-p", "/d"]);
    assert_eq!(read("d/theirs"), "x\n");
}

/// Commits twice, and leaves the second commit in the write-ahead log, as a program does that still runs.
const SQLITE_WRITER: &str = r#"
import os, sqlite3
database = sqlite3.connect("project/app.db", isolation_level=None)
database.execute("create table t(n)")
database.execute("insert into t values (1)")
database.execute("pragma journal_mode = wal")
database.execute("insert into t values (2)")
os._exit(0)
"#;

const SQLITE_CHECK: &str = r#"
import sqlite3
database = sqlite3.connect("project/app.db")
assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
assert database.execute("select n from t").fetchall() == [(1,), (2,)]
"#;

#[test]
fn a_repository_and_a_database_that_were_just_in_use_come_back_whole() {
    if !is_installed("git") || !is_installed("python3") {
        return;
    }
    let Some((cluster, point)) = mounted(&[]) else { return };
    cluster.ok(&["config", "unset", "trash_min_age_ms"]);
    let git = "export GIT_CONFIG_GLOBAL=/dev/null; git='git -C project -c user.name=test -c user.email=test@localhost'";
    let names = cluster.scratch("names");

    // Both programs remove files of their own just before, such as locks and a journal.
    shell(
        &point,
        &format!(
            "{git}; mkdir project; $git init -q; echo one > project/f; $git add f; $git commit -qm one
         python3 -c '{SQLITE_WRITER}'; test -s project/app.db-wal
         find project | sort > '{}'; rm -rf project",
            text(&names)
        ),
    );

    cluster.ok(&["trash", "restore", "/project"]);
    shell(&point, &format!("find project | sort | diff '{}' -", text(&names)));
    shell(
        &point,
        &format!("{git}; $git fsck --strict; $git diff --exit-code HEAD; python3 -c '{SQLITE_CHECK}'"),
    );
}

/// Commits a row to a database in each journal mode, and removes their directory.
const SQLITE_REMOVER: &str = r#"
import os, shutil, sqlite3
os.mkdir("d")
for mode in "wal", "delete":
    db = sqlite3.connect(f"d/{mode}.db", isolation_level=None)
    db.executescript(f"pragma journal_mode={mode}; create table t(x); insert into t values (1)")
    db.close()
shutil.rmtree("d")
"#;

#[test]
fn a_program_that_removes_its_own_databases_gets_no_journals_back() {
    if !is_installed("python3") {
        return;
    }
    let Some((cluster, point)) = mounted(&[]) else { return };
    cluster.ok(&["config", "unset", "trash_min_age_ms"]);
    shell(&point, &format!("python3 -c '{SQLITE_REMOVER}'"));

    cluster.ok(&["trash", "restore", "/d"]);
    assert_eq!(cluster.ok(&["ls", "/d"]), "delete.db\nwal.db\n");

    // Nor does a second restore bring them.
    let report = cluster.fails(&["trash", "restore", "--merge", "--include-new", "/d"]);
    assert!(report.contains("not in the trash"), "{report}");
}

#[test]
fn a_restore_fails_if_the_replicas_were_lost_in_the_trash() {
    let Some((cluster, point)) = mounted(&["--dead-after", "3"]) else { return };
    shell(&point, "mkdir moved unlinked; echo x | tee moved/f unlinked/f; sync */f; rm -r unlinked");
    cluster.ok(&["rm", "-r", "/moved"]);

    ["dn1", "dn2", "dn3", "dn4"].into_iter().for_each(|datanode| cluster.kill(datanode));
    cluster.wait_for("all datanodes are dead", |status| {
        status["datanodes"].as_array().unwrap().iter().all(|node| node["liveness"] == "dead")
    });

    for tree in ["/moved", "/unlinked"] {
        let report = cluster.fails(&["trash", "restore", tree]);
        assert!(report.contains(&format!("{tree}/f: incomplete: no datanode has")), "{report}");
    }
}

#[test]
fn a_directory_that_was_emptied_first_gets_no_journal_back() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    cluster.ok(&["config", "unset", "trash_min_age_ms"]);
    let exists = || ["d/a", "d/b", "d/journal"].map(|path| point.join(path).exists());
    shell(&point, "mkdir d; echo x | tee d/a d/b d/journal; sync d/*; rm d/journal; rm d/*; rmdir d");

    let report = cluster.fails(&["trash", "restore", "/d"]);
    assert!(report.contains("left out: /d/journal\n") && report.contains("--include-new"), "{report}");
    assert_eq!(exists(), [true, true, false]);

    shell(&point, "rm d/*");
    assert!(cluster.fails(&["trash", "restore", "/d/*"]).contains("left out: /d/journal\n"));
    assert_eq!(exists(), [true, true, false]);

    cluster.ok(&["trash", "restore", "--merge", "--include-new", "/d"]);
    assert_eq!(exists(), [true; 3]);
}

#[test]
fn one_can_look_at_a_tree_that_several_commands_have_removed_and_restore_it() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    shell(
        &point,
        "mkdir -p d/sub d/moved; echo x | tee d/earlier d/a d/sub/b d/moved/c; sync d/* d/*/*; rm d/earlier",
    );
    // Only files that are a second older than a removal have surely been there.
    shell(&point, "echo y >> d/a; sync d/a; sleep 1.5; rm d/a");
    cluster.ok(&["rm", "-r", "/d/moved"]);
    shell(&point, "rm -r d");

    let on_mount = |path: &str| text(&point.join(path)).to_owned();
    let below = |path: &str| {
        let table = cluster.ok(&["trash", "ls", path]);
        Vec::from_iter(
            table.lines().skip(1).map(|line| line.split_whitespace().next_back().unwrap().to_owned()),
        )
    };
    assert_eq!(below("/d/sub"), ["/d/sub/b", "/d/sub/"]);
    assert_eq!(below(&on_mount("d/moved/c")), ["/d/moved/c"]);
    assert_eq!(
        cluster.ok(&["trash", "restore", "--dry-run", "/d"]),
        "/d/\n/d/a\n/d/moved/\n/d/moved/c\n/d/sub/\n/d/sub/b\n"
    );
    assert!(cluster.fails(&["trash", "empty", &on_mount("d")]).contains("not in the trash"));

    let restored = cluster.run(&["trash", "restore", &on_mount("d")]);
    let report = String::from_utf8_lossy(&restored.stderr);
    assert!(restored.status.success() && report.contains("/d: restored 6 files and directories"), "{report}");
    shell(&point, "cat d/a d/sub/b d/moved/c; test ! -e d/earlier");

    let (_, command) = report.trim_end().split_once("to add them: cairn ").expect(&report);
    cluster.ok(&Vec::from_iter(command.split(' ')));
    assert_eq!(cluster.ok(&["cat", "/d/earlier"]), "x\n");

    // A part of an item has no number, which would purge all of it.
    cluster.ok(&["rm", "-r", "/d/sub"]);
    assert!(cluster.ok(&["trash", "ls", "/d/*/b"]).lines().nth(1).unwrap().trim_start().starts_with("- "));
    shell(&point, "rm -r d");
    cluster.ok(&["trash", "restore", "/d", "/d/a", "--to", &on_mount("")]);
    shell(&point, "cat d/a d/earlier; test ! -e a");
}

/// Removes a tree with the log of another database while it writes to its own.
const SQLITE_BYSTANDER: &str = r#"
import shutil, sqlite3
db = sqlite3.connect("catalog.db", isolation_level=None)
db.executescript("create table t(x); begin; insert into t values (1)")
shutil.rmtree("d")
db.execute("commit")
"#;

#[test]
fn a_lock_on_one_database_makes_no_other_file_a_journal() {
    if !is_installed("python3") {
        return;
    }
    let Some((cluster, point)) = mounted(&[]) else { return };
    shell(
        &point,
        &format!(
            "mkdir d; echo x | tee d/db d/db-wal d/travel-journal; sync d/*; python3 -c '{SQLITE_BYSTANDER}'"
        ),
    );
    assert_eq!(listed(&cluster), ["/d/"]);

    cluster.ok(&["trash", "restore", "/d"]);
    assert_eq!(cluster.ok(&["ls", "/d"]), "db\ndb-wal\ntravel-journal\n");
    cluster.ok(&["trash", "restore", "/catalog.db-journal", "--to", "/journal"]);

    cluster.ok(&["trash", "empty"]);
    assert!(cluster.fails(&["trash", "restore", "/catalog.db-journal"]).contains("not in the trash"));
}

#[test]
fn an_incomplete_tree_is_marked_and_its_restore_fails() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    shell(&point, "mkdir -p tree/part; echo x | tee tree/stays tree/part/goes; rm -r tree");
    cluster.ok(&["trash", "empty", "/tree/part/goes"]);
    assert!(cluster.ok(&["trash", "ls"]).ends_with("/tree/ (incomplete)\n"));

    let report = cluster.fails(&["trash", "restore", "/tree"]);
    assert!(report.contains("/tree/part: incomplete, 1 file or directory missing"), "{report}");
    assert_eq!(cluster.ok(&["cat", "/tree/stays"]), "x\n");
}

#[test]
fn a_file_is_restored_while_it_is_open() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    let path = point.join("d/log");
    shell(&point, "mkdir d; echo one > d/log");
    let open = File::open(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert_eq!(open.metadata().unwrap().nlink(), 0);

    cluster.ok(&["trash", "restore", "/d/log"]);
    let more = cluster.scratch("more");
    fs::write(&more, "two\n").unwrap();
    cluster.ok(&["append", text(&more), "/d/log"]);
    shell(&point, "echo three >> d/log");
    assert_eq!(cluster.ok(&["cat", "/d/log"]), "one\ntwo\nthree\n");
    assert_eq!(fs::metadata(&path).unwrap().nlink(), 1);
}

#[test]
fn what_is_deleted_for_good_is_not_kept() {
    let Some((cluster, point)) = mounted(&[]) else { return };
    shell(&point, "mkdir -p tree rolled scratch/deep");
    cluster.ok(&["snapshot", "create", "/rolled", "s"]);
    cluster.ok(&["dfs", "-setfattr", "-n", "user.cairn.skip_trash", "/scratch"]);
    shell(&point, "echo x | tee kept a b tree/f rolled/f scratch/deep/f off");

    cluster.ok(&["rm", "-r", "--skip-trash", "/a", "/tree"]);
    cluster.ok(&["dfs", "-rm", "-skipTrash", "/b"]);
    cluster.ok(&["snapshot", "restore", "--delete", "/rolled", "s"]);
    shell(&point, "test ! -e rolled/f; rm kept scratch/deep/f");
    cluster.ok(&["trash", "keep", "off"]);
    shell(&point, "rm off");
    assert_eq!(listed(&cluster), ["/kept"]);

    cluster.ok(&["config", "set", "trash_unlinks", "off"]);
    assert!(cluster.fails(&["trash", "restore", "/off"]).contains("trash_unlinks on"));
}

#[test]
fn a_write_takes_the_space_of_a_removed_file() {
    let shape = "--capacity 48M --chunk-size 2M --session-lease 3 --garbage-grace 3";
    let Some((cluster, point)) = mounted(&Vec::from_iter(shape.split(' '))) else { return };
    let file = cluster.scratch("file");
    // With three replicas, it fits only once.
    make_file(&file, 34 << 20, 1);
    cluster.ok(&["put", text(&file), "/old"]);
    shell(&point, "rm old");
    assert_eq!(listed(&cluster), ["/old"]);

    shell(&point, &format!("cp '{}' new", text(&file)));
    assert_eq!(digest(&point.join("new")), digest(&file));
    assert!(listed(&cluster).is_empty());
    assert!(cluster.fails(&["trash", "restore", "/old"]).contains("/old: not restored: purged early"));
}

#[test]
fn deleted_objects_return_with_their_etags_and_metadata() {
    let (cluster, s3) = S3::up();
    keep_new_files(&cluster);
    s3.put("/data", b"");
    let large = vec![7; 5_000_000];
    let etag = s3.put("/data/logs/old/large", &large).etag();
    s3.send("PUT", "/data/logs/small", &[("x-amz-meta-colour", "red")], b"hello").ok();
    assert!(listed(&cluster).is_empty(), "staged content is not kept");

    s3.send("DELETE", "/data/logs/old/large", &[("if-match", etag.as_str())], b"").ok();
    s3.send("DELETE", "/data/logs/small", &[], b"").ok();
    assert_eq!(listed(&cluster), ["/data/logs/"]);

    cluster.ok(&["trash", "restore", "/data/logs"]);
    let restored = s3.get("/data/logs/old/large").ok();
    assert!(restored.body == large);
    assert_eq!(restored.etag(), etag);
    assert_eq!(s3.get("/data/logs/small").ok().header("x-amz-meta-colour"), Some("red"));
}
