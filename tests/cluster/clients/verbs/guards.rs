//! Commands that remove or replace reject what would destroy their source, or what nobody has named.

use std::fs;

use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::can_mount;
use crate::support::{Cluster, text};

const SMALL: [&str; 6] = ["--namenodes", "1", "--datanodes", "1", "--replication", "1"];

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs lines that must fail with their text and change nothing.
#[track_caller]
fn all_are_refused(cluster: &Cluster, lines: &[(&str, &str)]) {
    let state = || cluster.ok(&["find", "/", "-ls"]);
    let before = state();
    for (line, why) in lines {
        let said = cluster.fails(&words(line));
        assert!(said.contains(why), "{line}: {said}");
    }
    assert_eq!(state(), before);
}

#[test]
fn a_command_that_would_destroy_its_source_or_guess_its_target_changes_nothing() {
    let cluster = Cluster::up(&SMALL);
    let ok = |line: &str| cluster.ok(&words(line));
    let (fresh, file) = (cluster.scratch("fresh"), cluster.scratch("f"));
    fs::create_dir_all(fresh.join("lost+found")).unwrap();
    fs::write(fresh.join("x.tmp"), "").unwrap();
    fs::write(&file, "one").unwrap();
    let (fresh, file) = (text(&fresh), text(&file));
    ok("mkdir -p /site/new /links /user/x");
    for line in ["put FILE /site/new/f", "put FILE /site/g", "ln -s site /alias", "ln -s ../site/g /links/g"]
    {
        ok(&line.replace("FILE", file));
    }
    let config = fs::read_to_string(cluster.dir().join("cairn.toml")).unwrap();
    let address = config.split('"').nth(1).expect("an address");
    all_are_refused(
        &cluster,
        &[
            ("sync --delete cairn:/site/new cairn:/site", "FROM lies in TO"),
            ("sync --delete cairn:/alias/new cairn:/site", "FROM lies in TO"),
            (&format!("sync --delete cairn:/site/new cairn://{address}/alias"), "FROM lies in TO"),
            ("sync cairn:/site cairn:/alias/new/copy", "TO lies in FROM"),
            ("sync cairn:/site cairn:/alias", "the same"),
            ("sync --delete cairn:/links cairn:///site", "address is empty"),
            ("sync --delete cairn:/links cairn:", "path is empty"),
            ("sync --delete --exclude= cairn:/links cairn:/site", "is empty"),
            (&format!("sync --delete --exclude *.tmp {fresh} cairn:/site"), "--force"),
            ("rm -r /site/.", "name the directory"),
            ("mv /links/g /site/g", "the same file"),
            ("mv /nothing* /site/new/f /site/g", "not a directory"),
            ("cp -r /links/. /site", "the same file"),
            ("ln -sf ../site/g /alias/g", "the same file"),
            ("ln -sf /links/g /site/g", "the same file"),
            ("find site ! -path site/g -delete", "of the form /a/b"),
            ("dfs -rm /site/g s3a://bucket/site/new/f", "another file system"),
            ("dfs -rm -r hdfs://old:8020/site", "CAIRN_DFS_NAMES"),
            ("dfs -fs hdfs://old -rm -r /site", "CAIRN_DFS_NAMES"),
            ("dfs -rm -r ", "empty string"),
            ("dfs -concat /site/g /site/new/f /alias/g", "named twice"),
            ("dfs -concat /nothing /site/g /site/new/f /links/g", "No such file"),
            ("rmdir /site", "dfs -rmdir"),
        ],
    );
    ok(&format!("dfs -test -e cairn://{address}/site"));
    let mut named = cluster.command(&words("dfs -test -e hdfs://old:8020/site"));
    assert!(named.env("CAIRN_DFS_NAMES", "other,old:8020").status().unwrap().success());
    assert_eq!(ok("dfs -find /site ! -type f"), "/site\n/site/new\n");

    // These overlaps do no harm.
    ok("sync --exclude /backup cairn:/site cairn:/site/backup");
    ok("sync cairn:/site/new cairn:/site");
    ok("snapshot create /site s");
    ok("rm /site/f");
    ok("sync --delete cairn:/site/.snapshot/s cairn:/site");
    assert_eq!(ok("cat /site/f /site/backup/g"), "oneone");

    // Other names of a file keep their content, and only contents count for --checksum.
    ok("ln /site/g /monday");
    fs::write(file, "two").unwrap();
    ok(&format!("sync {file} cairn:/site/g"));
    assert_eq!(ok("cat /site/g /monday"), "twoone");
    let time = fs::metadata(file).unwrap().modified().unwrap();
    fs::write(file, "six").unwrap();
    fs::File::open(file).unwrap().set_modified(time).unwrap();
    assert_eq!(ok(&format!("sync -c -n {file} cairn:/site/g")), "copy g\n");
    ok("ln /site/new/f /site/new/twin");
    ok("find /site/new -type f -links +1 -delete");
    assert_eq!(ok("ls /site/new"), "twin\n");

    ok("rm -r /site/new");
    ok("ln -s /user/x /site/new");
    all_are_refused(&cluster, &[("snapshot restore /site s new/f", "leads elsewhere")]);
}

#[test]
fn the_reserved_directories_are_left_alone_unless_they_are_named() {
    let cluster = Cluster::up(&SMALL);
    let ok = |line: &str| cluster.ok(&words(line));
    let local = cluster.scratch("local");
    fs::create_dir_all(local.join(".s3/keys")).unwrap();
    fs::write(local.join(".s3/keys/foreign"), "").unwrap();
    fs::write(local.join("f"), "").unwrap();
    let local = text(&local);
    for line in [
        "snapshot create / empty",
        "mkdir -p /.s3/keys /d/.s3",
        "touch /.s3/keys/k /gone",
        "rm /gone",
        "snapshot create / all",
    ] {
        ok(line);
    }
    let state =
        || ok("find /.s3 /.trash -name k -ls -o -name gone -ls -o -name keys -ls -o -name foreign -ls");
    let before = state();
    assert_eq!(before.lines().count(), 3, "{before}");
    ok("ln -s / /top");
    assert_eq!(ok("find /top/ /.snapshot/all -name .s3"), "/top/d/.s3\n/.snapshot/all/d/.s3\n");
    ok("sync cairn:/.snapshot/all cairn:/copy");
    ok("cp -r /.snapshot/all/. /copy");
    assert_eq!(ok("ls -a /copy"), "d\n");
    assert!(cluster.fails(&words(&format!("put {local}/. /"))).contains("was not named"));
    for line in [
        "chmod -R a+rwx /",
        &format!("sync --delete {local} cairn:/top"),
        "find / -type f -delete",
        "rm -rf --skip-trash /.*",
        "dfs -rm -r -f -skipTrash /*",
        "snapshot restore --delete / empty",
    ] {
        ok(line);
        assert_eq!(state(), before, "{line}");
    }
    ok("find /.s3 -type f -delete");
    assert_eq!(ok("ls /.s3/keys"), "");
}

#[test]
fn files_that_were_written_into_the_trash_are_reported() {
    become_cluster_root();
    let cluster = Cluster::up(&SMALL);
    let notes = |line: &str| String::from_utf8(cluster.run(&words(line)).stderr).unwrap();
    let local = cluster.scratch("f");
    fs::write(&local, "stray").unwrap();
    cluster.ok(&["put", text(&local), "/gone"]);
    cluster.ok(&["rm", "/gone"]);
    assert_eq!(notes("trash ls --all"), "");
    cluster.ok(&["put", text(&local), "/.trash/0/stray"]);
    for line in ["trash ls --all", "trash empty --all"] {
        assert!(notes(line).contains(" 5 B in /.trash belong to no item"), "{line}");
    }
    cluster.ok(&["quota", "set", "/.trash", "--bytes", "5"]);
    cluster.ok(&["put", text(&local), "/next"]);
    assert!(cluster.fails(&["rm", "/next"]).contains("--skip-trash"));
}

#[test]
fn a_mount_is_known_as_another_way_into_its_cluster() {
    if !can_mount() {
        return;
    }
    let above = tempfile::tempdir().unwrap();
    let point = above.path().join("mount");
    fs::create_dir(&point).unwrap();
    let cluster = Cluster::up(&[&SMALL[..], &["--mount", text(&point)]].concat());
    let (above, mount) = (text(above.path()), text(&point));
    cluster.ok(&["mkdir", "-p", "/site/new", "/.s3/keys"]);
    cluster.ok(&["touch", "/site/new/f"]);
    all_are_refused(
        &cluster,
        &[
            (&format!("sync --delete cairn:/site/new {mount}/site"), "FROM lies in TO"),
            (&format!("sync --delete {mount}/site/new cairn:/site"), "FROM lies in TO"),
            (&format!("sync --delete cairn:/site {above}"), "FROM lies in TO"),
            (&format!("sync {above} cairn:/site/copy"), "TO lies in FROM"),
            (&format!("put {mount}/site /site/new"), "into itself"),
            (&format!("get /site {mount}/site/new"), "into itself"),
            (&format!("dfs -moveFromLocal -f {mount}/site/new/f /site/new/f"), "into itself"),
        ],
    );
    cluster.ok(&["sync", "cairn:/site", &format!("{mount}/copy")]);

    // Another cluster has the same paths and inode numbers.
    let other = Cluster::up(&SMALL);
    other.ok(&["mkdir", "-p", "/site/other"]);
    other.ok(&["sync", "--delete", "cairn:/", mount]);
    assert_eq!(cluster.ok(&["find", "/", "/.s3"]), "/\n/site\n/site/other\n/.s3\n/.s3/keys\n");
}

#[test]
fn addresses_and_options_of_other_programs_are_refused_and_names_with_colons_are_not() {
    let cluster = Cluster::up(&SMALL);
    let here = cluster.scratch("here");
    fs::create_dir(&here).unwrap();
    fs::write(here.join("f@g:h"), "").unwrap();
    let run = |line: &str| cluster.command(&words(line)).current_dir(&here).output().unwrap();
    cluster.ok(&["mkdir", "/d"]);
    for (line, why) in [
        ("sync cairn:/d s3://bucket/key", "remote address"),
        ("sync cairn:/d me@host:dir", "remote address"),
        ("sync cairn:/d host:dir", "remote address"),
        ("sync cairn:/d nas-01:22/srv", "put ./ before"),
        ("get /d nas:backup", "put ./ before"),
        ("get /d me@host:dir", "remote address"),
        ("put cairn:/d /d", "remote address"),
        ("mkdir -p cairn://127.0.0.1:1/x", "remote address"),
        ("mv cairn:/d ./d2", "no local paths"),
        ("rm -rf hdfs:///d", "remote address"),
        ("metadata backup me@host:file", "remote address"),
        ("sync -rtv . cairn:/d", "add -a"),
        ("sync -h . cairn:/d", "add -a"),
        ("sync -avh", "a path is missing"),
        ("sync . . cairn:/d", "several sources"),
        ("sync -a . cairn:/d cairn:/e", "different places"),
        ("chown -h 7 /d", "nothing was done"),
    ] {
        let output = run(line);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(why), "{line}: {output:?}");
    }
    assert_eq!(fs::read_dir(&here).unwrap().count(), 1);
    assert_eq!((cluster.ok(&["ls", "/"]), cluster.ok(&["ls", "/d"])), ("d\n".into(), String::new()));
    for line in [
        "sync -h",
        "put f@g:h /d",
        "put -f f@g:h cairn:/d",
        "cp -rf cairn:/d cairn:/e",
        "ls cairn:/e/f@g:h",
        "sync cairn:/d ./a:b",
        "sync cairn:/d a:b",
        "sync cairn:/d at-2026-01-01T12:30",
        "mkdir -p a:b /s3:/x ./cairn:/x",
        "ln -s s3://bucket/key /link",
    ] {
        let output = run(line);
        assert!(output.status.success(), "{line}: {output:?}");
    }
    assert!(here.join("a:b/f@g:h").exists());
}
