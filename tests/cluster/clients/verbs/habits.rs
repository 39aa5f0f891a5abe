//! Command lines as people know them from coreutils and find(1).

use std::fs;
use std::io::Write;
use std::process::Stdio;

use crate::support::{Cluster, text};

fn small() -> Cluster {
    Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"])
}

#[test]
fn the_shells_habits_work() {
    let cluster = small();
    let tree = cluster.scratch("tree");
    fs::create_dir_all(tree.join("sub")).unwrap();
    for (name, lines) in [("a.txt", 3), ("b.log", 20), (".hidden", 1), ("sub/c.LOG", 200)] {
        fs::write(tree.join(name), "line\n".repeat(lines)).unwrap();
    }
    let content = format!("{}/.", text(&tree));
    cluster.ok(&["mkdir", "/d"]);
    cluster.ok(&["put", &content, "/d"]);
    assert_eq!(cluster.ok(&["ls", "-a", "/d"]), ".hidden\na.txt\nb.log\nsub\n", "the content of `tree`");
    cluster.ok(&["touch", "-d", "2020-01-02 03:04", "/d/b.log"]);
    assert_eq!(cluster.ok(&["ls", "-1t", "/d"]).lines().last(), Some("b.log"));
    assert_eq!(cluster.ok(&["ls", "-Sr", "/d"]).lines().last(), Some("b.log"));
    assert!(cluster.ok(&["ls", "-ltr", "/d"]).lines().next().unwrap().contains("2020-01-02 03:04 b.log"));
    assert_eq!(cluster.ok(&["head", "-2", "/d/b.log"]), "line\nline\n");
    assert_eq!(cluster.ok(&["tail", "-1", "/d/a.txt", "/d/b.log"]).matches("==> /d/").count(), 2);
    assert!(cluster.ok(&["cat", "-n", "/d/a.txt", "/d/.hidden"]).ends_with("     4\tline\n"));

    cluster.ok(&["cp", "-a", "/d", "/copy/"]);
    assert!(cluster.ok(&["ls", "-l", "/copy"]).contains("2020-01-02"));
    cluster.ok(&["cp", "-r", "/d/.", "/copy"]);
    assert_eq!(cluster.ok(&["ls", "/copy"]), "a.txt\nb.log\nsub\n");
    let back = cluster.scratch("back");
    fs::create_dir(&back).unwrap();
    cluster.ok(&["get", "/d/.", text(&back)]);
    assert!(back.join(".hidden").exists() && back.join("sub/c.LOG").exists());

    cluster.ok(&["truncate", "-s", "10MB", "/new"]);
    assert_eq!(cluster.ok(&["stat", "-c", "%s", "/new"]), "10000000\n");
    let used = cluster.ok(&["du", "-d", "1", "-c", "/d"]);
    let used: Vec<Vec<&str>> = used.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(used, [["1000", "1000", "/d/sub"], ["1120", "1120", "/d"], ["1120", "1120", "total"]]);
    assert!(cluster.ok(&["help", "ls"]).contains("Usage: cairn ls"));
}

#[test]
fn find_finds_prints_and_deletes() {
    let cluster = small();
    cluster.ok(&["mkdir", "-p", "/d/empty", "/d/full"]);
    cluster.ok(&["truncate", "-s", "5M", "/d/full/large.log", "/d/full/other.LOG"]);
    cluster.ok(&["touch", "-d", "2020-01-01", "/d/old.log", "/d/a b"]);
    let found = |args: &[&str]| cluster.ok(&[&["find"], args].concat());
    assert_eq!(found(&["/d", "-name", "*.log"]), "/d/full/large.log\n/d/old.log\n");
    assert_eq!(found(&["/d", "-iname", "*.log", "-size", "+4M"]), "/d/full/large.log\n/d/full/other.LOG\n");
    assert_eq!(found(&["/d", "-type", "d", "-empty"]), "/d/empty\n");
    assert_eq!(
        found(&["/d", "-maxdepth", "1", "-type", "f", "-mtime", "+30", "-print0"]),
        "/d/a b\0/d/old.log\0"
    );
    assert_eq!(found(&["/d/*", "-mindepth", "1", "!", "-newer", "/d/old.log"]), "");
    assert_eq!(found(&["-path", "/d/f*e.log"]), "/d/full/large.log\n");
    assert!(cluster.fails(&["find", "/d", "-delete", "-name", "x"]).contains("after all tests"));
    found(&["/d/full", "-name", "l*", "-delete"]);
    assert_eq!(cluster.ok(&["ls", "/d/full"]), "other.LOG\n");
    found(&["/d", "-mindepth", "1", "-delete"]);
    assert_eq!(cluster.ok(&["ls", "-a", "/d"]), "");
}

#[test]
fn a_failure_names_the_next_step() {
    let cluster = small();
    let local = cluster.scratch("local");
    fs::write(&local, "x").unwrap();
    cluster.ok(&["put", text(&local), "/f"]);
    for (args, advice) in [
        (&["put", text(&local), "/f"][..], "file exists [use -f]"),
        (&["put", text(&local), "/no/dir/f"], "/no/dir is missing: `cairn mkdir -p` makes it"),
        (&["put", text(&local), "/new/"], "it must be a directory: `cairn mkdir` makes it"),
        (&["mkdir", "/p/q"], "use -p"),
        (&["getmerge", "/a", "b"], "cairn cat 'DIR/*' > FILE"),
        (&["ls", "-Q", "/"], "--help lists all options"),
        (&["mv", "/f/.", "/g"], "name the directory"),
    ] {
        let printed = cluster.fails(args);
        assert!(printed.contains(advice) && !printed.contains("as a value"), "{args:?}: {printed}");
    }
}

#[test]
fn a_pattern_that_the_shell_has_expanded_removes_nothing() {
    let cluster = small();
    let names = fs::read_dir("/").unwrap().flatten().map(|entry| entry.file_name().into_string().unwrap());
    // As the shell expands `/*`.
    let paths: Vec<String> =
        names.filter(|name| !name.starts_with('.')).map(|name| format!("/{name}")).collect();
    let mut args = vec!["rm", "-rf"];
    args.extend(paths.iter().map(String::as_str));
    cluster.ok(&["mkdir", &paths[0]]);
    assert!(cluster.fails(&args).contains("quote it, as '/*'"));
    cluster.ok(&[&["mkdir", "-p"], &args[2..]].concat());
    cluster.ok(&args);
    assert_eq!(cluster.ok(&["ls", "/"]), "");
}

#[test]
fn tail_ends_when_nobody_reads_any_more() {
    let cluster = small();
    let mut put = cluster.command(&["put", "-", "/log"]).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(b"one\n").unwrap();
    assert!(put.wait().unwrap().success());
    let mut tail = cluster.command(&["tail", "-f", "/log"]).stdout(Stdio::piped()).spawn().unwrap();
    drop(tail.stdout.take());
    assert_eq!(tail.wait().unwrap().code(), Some(141));
}
