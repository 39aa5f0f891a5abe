//! Commands that are typed beside a mount, where a path can be read in two ways.

use std::fs;
use std::path::Path;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::one_mount::{mounted, unmount};
use crate::support::text;

#[test]
fn a_relative_path_inside_a_mount_does_not_hit_its_namesake_in_the_root() {
    let Some((cluster, point)) = mounted() else { return };
    let run_in = |directory: &Path, args: &[&str]| {
        let output = cluster.command(args).current_dir(directory).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    cluster.ok(&["mkdir", "-p", "/tmp", "/other", "/work/tmp"]);
    cluster.ok(&["snapshot", "create", "/work", "s"]);
    let (work, subdir) = (point.join("work"), cluster.scratch("subdir"));
    fs::create_dir(&subdir).unwrap();
    cluster.ok(&["mount", "--daemon", "--subdir", "/work", text(&subdir)]);

    for here in [&work, &subdir] {
        for args in [
            &["rm", "-r", "--skip-trash", "./tmp"][..],
            &["rm", "-r", "tmp"],
            &["rm", "-r", "*"],
            &["rm", "-rf", "other"],
            &["cp", "-r", "/tmp", "other"],
            &["sync", "--delete", "tmp", "cairn:."],
            &["mv", "tmp", "/moved"],
            &["chmod", "-R", "0", "."],
            &["find", "tmp", "-delete"],
            &["trash", "empty", "*"],
        ] {
            let (code, printed) = run_in(here, args);
            assert!(code == 2 && printed.contains("is ambiguous"), "{args:?}: {code} {printed}");
        }
    }
    unmount(&cluster, &subdir);
    cluster.ok(&["stat", "/tmp", "/other", "/work/tmp"]);

    let (code, printed) = run_in(&work, &["stat", "other"]);
    assert!(code == 0 && printed.contains("other means /other"), "{printed}");
    assert_eq!(run_in(&work, &["snapshot", "restore", "-q", "/work", "s", "tmp"]), (0, String::new()));
    for (here, path) in [(&work, "/tmp"), (&work, "cairn:/tmp"), (&point, "./tmp"), (&subdir, "./tmp")] {
        assert_eq!(run_in(here, &["stat", path]), (0, String::new()), "{path} in {here:?}");
    }
}

#[test]
fn a_copy_with_a_local_path_in_the_wrong_place_names_the_right_line() {
    let Some((cluster, point)) = mounted() else { return };
    cluster.ok(&["mkdir", "-p", "/work/my docs"]);
    let (home, subdir) = (cluster.scratch("home"), cluster.scratch("subdir"));
    fs::create_dir(&home).unwrap();
    fs::create_dir(&subdir).unwrap();
    fs::write(home.join("a $b"), "content").unwrap();
    cluster.ok(&["mount", "--daemon", "--subdir", "/work", text(&subdir)]);
    let failure = |args: &[&str]| {
        let output = cluster.command(args).current_dir(&home).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    for (typed, meant) in [
        (format!("{}/", text(&point)), "/"),
        (format!("{}/work/new", text(&point)), "/work/new"),
        (format!("{}/my docs/", text(&subdir)), "'/work/my docs/'"),
    ] {
        let printed = failure(&["put", "a $b", &typed]);
        assert!(printed.contains(&format!("in the cluster, it is {meant};")), "{printed}");
    }
    unmount(&cluster, &subdir);

    let printed = failure(&["cp", "a $b", "/work/my docs/"]);
    assert!(printed.contains("use `cairn put 'a $b' '/work/my docs/'`"), "{printed}");
    assert!(failure(&["cp", "../home", "/work"]).contains("use `cairn put ../home /work`"));
    assert!(!failure(&["cp", "nowhere", "/work"]).contains("cairn put"));

    // The cluster may have a directory with the name of the mount point.
    cluster.ok(&["mkdir", "-p", text(&point)]);
    cluster.ok(&["put", text(&home.join("a $b")), &format!("{}/", text(&point))]);
    cluster.ok(&["stat", text(&point.join("a $b"))]);
}

#[test]
fn the_mistakes_of_a_first_hour_get_hints() {
    let Some((cluster, point)) = mounted() else { return };
    cluster.ok(&["mkdir", "-p", "/data/sub"]);
    cluster.ok(&["quota", "set", "/data", "--bytes", "10M"]);
    cluster.ok(&["snapshot", "create", "/data", "s"]);
    let expect = |args: &[&str], hint: &str| {
        let output = cluster.run(args);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(printed.contains(hint), "{args:?}: {printed}");
    };
    expect(&["ls", text(&point.join("data"))], "is a local mount point");
    expect(&["mkdir", "-p", text(&point.join("new"))], "is a local mount point");
    expect(&["sync", "cairn:/data", &format!("cairn:{}/copy", text(&point))], "is a local mount point");
    expect(&["snapshot", "restore", "/data", "s", "/data/sub"], "relative to it");
    expect(&["snapshot", "restore", "/data/.snapshot/s", "sub"], "write `/data s`");
    expect(&["df", "/data/sub"], "the quota of /data leaves 10.0 MiB");
    expect(&["config", "set", "reserve_bytes", "0"], "[datanode]");
    expect(&["metadata", "backup", text(&point.join("backup"))], "keep a copy elsewhere");

    let dead = format!("{}: its process has ended", text(&point));
    let is_reported = || String::from_utf8_lossy(&cluster.run(&["doctor"]).stdout).contains(&dead);
    assert!(!is_reported());
    kill(Pid::from_raw(cluster.pid("mount") as i32), Signal::SIGSTOP).unwrap();
    expect(&["doctor", "--local"], &format!("{}: does not answer", text(&point)));
    cluster.kill("mount");
    cluster.wait_for("a report of the dead mount", |_| is_reported());
}
