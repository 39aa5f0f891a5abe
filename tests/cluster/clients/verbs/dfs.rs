//! `cairn dfs` takes the command lines of `hdfs dfs`. Expected texts and exit codes are those of Hadoop 3.3.6.

use std::fs;

use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, text};

#[test]
fn scripts_for_hdfs_dfs_get_what_they_expect() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let local = |name: &str, content: &[u8]| {
        let path = cluster.scratch(name);
        fs::write(&path, content).unwrap();
        text(&path).to_owned()
    };
    let (a, b) = (local("a.txt", b"one\ntwo\n"), local("b.txt", b"three"));
    // Made by `printf 'zipped\n' | gzip -n`.
    let zipped: &[u8] = b"\x1f\x8b\x08\0\0\0\0\0\0\x03\xab\xca,(HM\xe1\x02\0\xac\0:\xc7\x07\0\0\0";
    let z = local("z.gz", zipped);
    // Runs a verb; returns its exit code, and stdout or else the first line of stderr.
    let dfs = |args: &[&str]| {
        let output = cluster.run(&[&["dfs"], args].concat());
        let shown = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        let shown = String::from_utf8_lossy(&shown).into_owned();
        let code = output.status.code().unwrap();
        (code, if code == 0 { shown } else { shown.lines().next().unwrap_or_default().to_owned() })
    };
    let silent = (0, String::new());
    assert_eq!(dfs(&["-mkdir", "-p", "/t/a/b"]), silent);
    assert_eq!(dfs(&["-mkdir", "/t"]), (1, "mkdir: `/t': File exists".into()));
    assert_eq!(dfs(&["-put", &a, &b, &z, "hdfs://cairn/t"]), silent);
    assert_eq!(dfs(&["-put", &a, "/t"]), (1, "put: `/t/a.txt': File exists".into()));
    assert_eq!(dfs(&["-copyFromLocal", "-f", &a, "/t"]), silent);
    assert_eq!(dfs(&["-D", "dfs.replication=2", "-put", &a, "/t/two"]), silent);
    assert_eq!(dfs(&["-stat", "%r %b %n %F", "/t/two"]), (0, "2 8 two regular file\n".into()));
    assert_eq!(dfs(&["-rm", "-skipTrash", "/t/two"]), (0, "Deleted /t/two\n".into()));

    let (code, listed) = dfs(&["-ls", "/t"]);
    let lines: Vec<&str> = listed.lines().collect();
    assert_eq!((code, lines[0], lines.len()), (0, "Found 4 items", 5), "{listed}");
    assert!(lines[1].starts_with("drwxr-xr-x   - ") && lines[1].ends_with(" /t/a"), "{listed}");
    assert!(lines[2].starts_with("-rw-r--r--   1 ") && lines[2].ends_with(" /t/a.txt"), "{listed}");
    assert_eq!(dfs(&["-ls", "-C", "/t/*.txt"]), (0, "/t/a.txt\n/t/b.txt\n".into()));
    assert_eq!(dfs(&["-ls", "/nosuch"]), (1, "ls: `/nosuch': No such file or directory".into()));
    assert_eq!(dfs(&["-ls", "-Q", "/"]), (255, "-ls: Illegal option -Q".into()));

    assert_eq!(dfs(&["-cat", "/t/a.txt", "/t/b.txt"]), (0, "one\ntwo\nthree".into()));
    assert_eq!(dfs(&["-text", "/t/z.gz"]), (0, "zipped\n".into()));
    assert_eq!(dfs(&["-du", "-s", "/t"]), (0, "40  40  /t\n".into()));
    assert_eq!(dfs(&["-count", "/t"]), (0, "           3            3                 40 /t\n".into()));
    for (flag, path, code) in [
        ("-e", "/t", 0),
        ("-e", "/no", 1),
        ("-d", "/t/a.txt", 1),
        ("-f", "/t/a.txt", 0),
        ("-z", "/t/a.txt", 1),
    ] {
        assert_eq!(dfs(&["-test", flag, path]), (code, String::new()), "{flag} {path}");
    }
    let merged = text(&cluster.scratch("merged")).to_owned();
    assert_eq!(dfs(&["-getmerge", "-nl", "/t/a.txt", "/t/b.txt", &merged]), silent);
    assert_eq!(fs::read_to_string(&merged).unwrap(), "one\ntwo\n\nthree\n");
    assert_eq!(dfs(&["-get", "/t/a.txt", &merged]), (1, format!("get: `{merged}': File exists")));
    assert_eq!(dfs(&["-setrep", "2", "/t/a.txt"]), (0, "Replication 2 set: /t/a.txt\n".into()));
    assert_eq!(dfs(&["-touchz", "/t/a.txt"]), (1, "touchz: `/t/a.txt': Not a zero-length file".into()));
    assert_eq!(dfs(&["-cp", "/t/a.txt", "/t/b.txt"]), (1, "cp: `/t/b.txt': File exists".into()));
    assert_eq!(dfs(&["-mv", "/t/a.txt", "/t/moved"]), silent);
    assert_eq!(dfs(&["-find", "/t", "-name", "m*"]), (0, "/t/moved\n".into()));
    assert_eq!(dfs(&["-truncate", "3", "/t/moved"]), (0, "Truncated /t/moved to length: 3\n".into()));
    assert_eq!(dfs(&["-rm", "/t/a"]), (1, "rm: `/t/a': Is a directory".into()));
    assert_eq!(dfs(&["-rmdir", "/t/a"]), (1, "rmdir: `/t/a': Directory is not empty".into()));
    assert_eq!(dfs(&["-rm", "/t/moved"]), silent);
    assert_eq!(dfs(&["-rm", "-r", "-skipTrash", "/t/nosuch", "/t/a"]), (1, "Deleted /t/a".into()));
    assert_eq!(dfs(&["-rm", "-f", "/t/nosuch"]), silent);
    assert_eq!(dfs(&["-cat"]), (255, "-cat: Not enough arguments: expected 1 but got 0".into()));
    assert_eq!(dfs(&["-foo"]), (255, "-foo: Unknown command".into()));
}

/// The expected texts are the output of Hadoop 3.3.6 after the same commands.
#[test]
fn lists_attributes_and_home_directories_are_those_of_hadoop() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let local = cluster.scratch("f");
    fs::write(&local, "one\n").unwrap();
    cluster.ok(&["user", "set", "bob", "--uid", "1007", "--gid", "1007"]);
    cluster.ok(&["user", "set", "--group", "staff", "--gid", "1050"]);
    let dfs = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        cluster.ok(&[&["dfs"], &words[..]].concat())
    };
    dfs("-mkdir /s");
    for name in ["f", "g", "h"] {
        dfs(&format!("-put {} /s/{name}", text(&local)));
    }
    dfs("-chown bob:staff /s/f");
    dfs("-setfacl -m user:bob:r--,group:staff:rwx /s/f");
    let entries = "user::rw-\nuser:bob:r--\ngroup::r--\ngroup:staff:rwx\nmask::rwx\nother::r--\n\n";
    assert_eq!(dfs("-getfacl /s/f"), format!("# file: /s/f\n# owner: bob\n# group: staff\n{entries}"));
    assert!(dfs("-ls /s/f").starts_with("-rw-rwxr--+  1 bob staff "));
    dfs("-setfacl -b /s/f");
    assert!(dfs("-getfacl /s/f").ends_with("\nuser::rw-\ngroup::r--\nother::r--\n\n"));
    dfs("-setfacl -m default:user:bob:rwx /s");
    assert!(dfs("-getfacl /s").contains("\ndefault:user::rwx\ndefault:user:bob:rwx\ndefault:group::r-x\n"));
    assert!(cluster.fails(&["dfs", "-setfacl", "-m", "zzz", "/s"]).contains("Invalid type of acl"));

    dfs("-setfattr -n user.a -v hello /s/f");
    assert_eq!(dfs("-getfattr -d /s/f"), "# file: /s/f\nuser.a=\"hello\"\n");
    assert_eq!(dfs("-getfattr -n user.a -e hex /s/f"), "# file: /s/f\nuser.a=0x68656c6c6f\n");

    dfs("-concat /s/f /s/g /s/h");
    assert_eq!(dfs("-cat /s/f"), "one\none\none\n");
    assert_eq!(dfs("-ls -C /s"), "/s/f\n");
    assert_eq!(dfs("-createSnapshot /s one"), "Created snapshot /s/.snapshot/one\n");
    assert_eq!(dfs("-renameSnapshot /s one two"), "Renamed snapshot one to two under /s\n");
    assert_eq!(dfs("-deleteSnapshot /s two"), "Deleted snapshot two under /s\n");

    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap().expect("a user with a name").name;
    dfs(&format!("-mkdir -p /user/{user}/rel"));
    dfs(&format!("-put {} rel", text(&local)));
    assert_eq!(dfs("-ls -C rel"), "rel/f\n");
    assert_eq!(dfs("-du rel"), "4  4  rel/f\n");
}
