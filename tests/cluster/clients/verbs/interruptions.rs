//! One disturbance at a chosen moment of a copy: a change of the source, a second copier, a pause, a signal.

use std::fs;
use std::io::{Read, Write};
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::small;
use crate::support::one_mount::mounted;
use crate::support::{Cluster, Killed, make_file, text};

fn start(cluster: &Cluster, args: &[&str]) -> Killed {
    Killed(cluster.command(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap())
}

fn send(process: &Killed, signal: Signal) {
    kill(Pid::from_raw(process.0.id() as i32), signal).unwrap();
}

fn code(mut process: Killed) -> Option<i32> {
    process.0.wait().unwrap().code()
}

fn drafts(cluster: &Cluster) -> Vec<String> {
    cluster.ok(&["find", "/", "-draft"]).lines().map(String::from).collect()
}

#[test]
fn a_second_copier_leaves_a_draft_alone_and_a_later_one_continues_it() {
    let cluster = small();
    let file = cluster.scratch("file");
    make_file(&file, 64 << 20, 1);
    let first = start(&cluster, &["put", "--bwlimit", "2M", text(&file), "/file"]);
    let has_position = |draft: &String| cluster.ok(&["dfs", "-getfattr", "-d", draft]).contains("complete");
    cluster.wait_for("a draft to continue", |_| drafts(&cluster).iter().any(has_position));
    send(&first, Signal::SIGSTOP);
    let inode = cluster.ok(&["stat", "-c", "%i", &drafts(&cluster)[0]]);
    let second = start(&cluster, &["put", "--bwlimit", "4M", text(&file), "/file"]);
    cluster.wait_for("a second draft", |_| drafts(&cluster).len() == 2);
    drop((first, second));
    cluster.ok(&["put", text(&file), "/file"]);
    assert_eq!((cluster.ok(&["stat", "-c", "%i", "/file"]), drafts(&cluster)), (inode, Vec::new()));
    cluster.ok(&["verify", text(&file), "cairn:/file"]);
}

#[test]
fn files_and_pipes_outlive_the_loss_of_their_session() {
    let cluster =
        Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1", "--session-lease", "3"]);
    let file = cluster.scratch("file");
    make_file(&file, 20 << 20, 1);
    let content = fs::read(&file).unwrap();
    let mut piped = start(&cluster, &["put", "/dev/fd/0", "/piped"]);
    piped.0.stdin.as_mut().unwrap().write_all(&content[..12 << 20]).unwrap();
    let mut append = start(&cluster, &["append", "-", "/log"]);
    append.0.stdin.as_mut().unwrap().write_all(b"before\n").unwrap();
    cluster.wait_for("the first line", |_| cluster.run(&["cat", "/log"]).stdout == b"before\n");
    let mut leased = start(&cluster, &["dfs", "-appendToFile", "-", "/leased"]);
    leased.0.stdin.as_mut().unwrap().write_all(b"before\n").unwrap();
    cluster.wait_for("the leased line", |_| cluster.run(&["cat", "/leased"]).stdout == b"before\n");
    let plain = start(&cluster, &["put", "--bwlimit", "10M", text(&file), "/plain"]);
    cluster.wait_for("all files", |_| super::names(&cluster, "/").lines().count() == 4);
    [&piped, &plain, &append, &leased].into_iter().for_each(|put| send(put, Signal::SIGSTOP));
    cluster.wait_for("the end of their sessions", |status| status["sessions"] == 0);
    [&piped, &plain, &append, &leased].into_iter().for_each(|put| send(put, Signal::SIGCONT));
    piped.0.stdin.as_mut().unwrap().write_all(&content[12 << 20..]).unwrap();
    append.0.stdin.as_mut().unwrap().write_all(b"after\n").unwrap();
    leased.0.stdin.as_mut().unwrap().write_all(b"after\n").unwrap();
    assert_eq!((code(leased), cluster.ok(&["cat", "/leased"])), (Some(1), "before\n".into()));
    assert_eq!([piped, plain, append].map(code), [Some(0); 3]);
    assert_eq!(cluster.ok(&["cat", "/log"]), "before\nafter\n");
    assert!(cluster.run(&["cat", "/piped", "/plain"]).stdout == content.repeat(2));
    assert_eq!(super::names(&cluster, "/"), "leased\nlog\npiped\nplain\n");
}

#[test]
fn what_changes_after_the_listing_is_copied_whole_or_named_and_never_lost() {
    let cluster = small();
    let (tree, back) = (cluster.scratch("tree"), cluster.scratch("back"));
    fs::create_dir(&tree).unwrap();
    // Their lines are more than a pipe holds, so the copy cannot reach the last names before its output is read.
    for number in 0..300 {
        std::os::unix::fs::symlink("x", tree.join(format!("{number:0250}"))).unwrap();
    }
    fs::write(tree.join("edited"), "old").unwrap();
    fs::write(tree.join("moved"), "old").unwrap();
    fs::write(tree.join("rewritten"), "old").unwrap();
    fs::write(tree.join("vanished"), "longer than old").unwrap();
    cluster.ok(&["put", text(&tree), "/t"]);
    fs::create_dir(&back).unwrap();
    fs::write(back.join("returned"), "precious").unwrap();
    let mut sync = start(&cluster, &["sync", "-vu", "-j1", "--delete", "cairn:/t", text(&back)]);
    let mut lines = sync.0.stdout.take().unwrap();
    lines.read_exact(&mut [0]).unwrap();
    cluster.ok(&["truncate", "-s", "0", "/t/rewritten"]);
    cluster.ok(&["append", text(&tree.join("vanished")), "/t/rewritten"]);
    cluster.ok(&["put", text(&back.join("returned")), "/t"]);
    cluster.ok(&["rm", "--skip-trash", "/t/vanished"]);
    cluster.ok(&["mv", "/t/moved", "/elsewhere"]);
    cluster.ok(&["append", text(&tree.join("moved")), "/elsewhere"]);
    fs::write(back.join("edited"), "newer").unwrap();
    lines.read_to_end(&mut Vec::new()).unwrap();
    assert_eq!(code(sync), Some(24));
    assert!(!back.join("moved").exists());
    let read = |name| fs::read_to_string(back.join(name)).unwrap();
    assert_eq!(["edited", "rewritten", "returned"].map(read), ["newer", "longer than old", "precious"]);
}

#[test]
fn a_reader_holds_its_file_and_an_appender_holds_nothing_back() {
    let cluster = small();
    let file = cluster.scratch("file");
    make_file(&file, 24 << 20, 1);
    cluster.ok(&["put", text(&file), "/file"]);
    let (mut cat, mut read) = (start(&cluster, &["cat", "/file"]), vec![0]);
    cat.0.stdout.as_mut().unwrap().read_exact(&mut read).unwrap();
    let mut late = start(&cluster, &["append", "-", "/file"]);
    late.0.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    cluster.wait_for("the first append", |status| status["live_bytes"] == (24 << 20) + 1);
    cluster.ok(&["rm", "--skip-trash", "/file"]);
    assert_eq!(cluster.status().unwrap()["live_bytes"], (24 << 20) + 1);
    late.0.stdin.as_mut().unwrap().write_all(b"to a file without a name\n").unwrap();
    assert_eq!(code(late), Some(1));
    cat.0.stdout.as_mut().unwrap().read_to_end(&mut read).unwrap();
    assert!(code(cat) == Some(0) && read == fs::read(&file).unwrap());

    let mut append = start(&cluster, &["append", "-", "/log"]);
    let mut pipe = append.0.stdin.take().unwrap();
    pipe.write_all(b"line\nfragment").unwrap();
    cluster.wait_for("the line", |_| cluster.run(&["cat", "/log"]).stdout.starts_with(b"line\n"));
    send(&append, Signal::SIGTERM);
    assert_eq!((code(append), cluster.ok(&["cat", "/log"])), (Some(143), "line\nfragment".into()));
}

#[test]
fn a_file_that_is_moved_to_a_copied_directory_stays_in_the_copy() {
    let cluster = small();
    let (tree, back) = (cluster.scratch("tree"), cluster.scratch("back"));
    ["a", "m", "z/d"].into_iter().for_each(|name| fs::create_dir_all(tree.join(name)).unwrap());
    fs::write(tree.join("z/d/f"), "precious").unwrap();
    fs::write(tree.join("a/h"), "linked").unwrap();
    fs::hard_link(tree.join("a/h"), tree.join("z/h")).unwrap();
    let sides = [[text(&tree), "cairn:/t"], ["cairn:/t", text(&back)]];
    sides.iter().for_each(|[from, to]| drop(cluster.ok(&["sync", from, to])));
    // Their lines are more than a pipe holds.
    for number in 0..300 {
        std::os::unix::fs::symlink("x", tree.join(format!("m/{number:0250}"))).unwrap();
    }
    let sync_during = |[from, to]: [&str; 2], change: &dyn Fn()| {
        let mut sync = start(&cluster, &["sync", "-v", "-j1", "--delete", from, to]);
        let mut lines = sync.0.stdout.take().unwrap();
        lines.read_exact(&mut [0; 100]).unwrap();
        change();
        lines.read_to_end(&mut Vec::new()).unwrap();
        assert_eq!(code(sync), Some(0));
        cluster.ok(&["verify", "--times", "--exclude", "/a/h", from, to]);
    };
    sync_during(sides[0], &|| {
        fs::rename(tree.join("z/d"), tree.join("a/d")).unwrap();
        fs::rename(tree.join("a/h"), tree.join("a/g")).unwrap();
    });
    cluster.ok(&["mv", "/t/a/d", "/t/z/d"]);
    assert_eq!(cluster.ok(&["cat", "/t/a/h"]), "linked", "only the first pass removes names");
    // Nothing is removed if the old name is taken again.
    sync_during(sides[1], &|| {
        cluster.ok(&["mv", "/t/z/d/f", "/t/a/f"]);
        cluster.ok(&["touch", "/t/z/d/f"]);
    });
}

#[test]
fn drafts_are_hidden_and_only_live_ones_keep_their_directory() {
    let Some((cluster, point)) = mounted() else { return };
    cluster.ok(&["mkdir", "/d"]);
    let mut put = start(&cluster, &["put", "-", "/d/f"]);
    put.0.stdin.as_mut().unwrap().write_all(&vec![1; 10 << 20]).unwrap();
    cluster.wait_for("a draft", |_| drafts(&cluster).len() == 1);
    assert_eq!(fs::read_dir(point.join("d")).unwrap().count(), 0);
    assert_eq!([cluster.ok(&["ls", "-a", "/d"]), cluster.ok(&["find", "/d"])], ["", "/d\n"]);
    assert!(
        fs::remove_dir(point.join("d")).is_err()
            && cluster.fails(&["dfs", "-rmdir", "/d"]).contains("not empty")
    );
    drop(put);
    cluster.ok(&["dfs", "-rmdir", "/d"]);

    // More drafts than the mount lists at a time.
    for (directory, count) in [("removed", 520), ("swept", 1)] {
        fs::create_dir(point.join(directory)).unwrap();
        for name in (0..count).map(|token| format!(".f.cairn-part-{token:012x}")).chain(["f".into()]) {
            fs::write(point.join(directory).join(name), "").unwrap();
        }
    }
    cluster.ok(&["sync", "cairn:/removed", text(&point.join("swept"))]);
    fs::remove_dir_all(point.join("removed")).unwrap();
    assert!(drafts(&cluster).is_empty());
}

#[test]
fn a_target_that_is_restricted_during_its_replacement_stays_so() {
    let cluster = small();
    cluster.ok(&["touch", "/f"]);
    let mut put = start(&cluster, &["put", "-f", "-", "/f"]);
    // More than is read ahead, so the command has looked at its target.
    put.0.stdin.as_mut().unwrap().write_all(&vec![1; 7 << 20]).unwrap();
    cluster.ok(&["chmod", "600", "/f"]);
    assert_eq!((code(put), cluster.ok(&["stat", "-c", "%a", "/f"])), (Some(0), "600\n".into()));
}
