//! Nobody may read a copy who could not read the original, or the file that it replaces.

use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::support::{Cluster, text};

#[test]
fn copies_are_as_private_as_their_originals() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--replication", "1"]);
    let local = cluster.scratch("local");
    fs::create_dir(&local).unwrap();
    fs::write(local.join("content"), "secret").unwrap();
    let ok = |line: &str| cluster.ok(&line.replace('~', text(&local)).split(' ').collect::<Vec<_>>());
    // All entries below a path, without the comments that have the names.
    let lists = |path: &str| {
        let printed = ok(&format!("dfs -getfacl -R {path}"));
        printed.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join(" ")
    };
    let local_mode = |name: &str| local.join(name).metadata().unwrap().mode() & 0o777;
    for line in [
        "mkdir -m 700 /from /team",
        "put ~/content /from/listed",
        "put ~/content /from/plain",
        "chmod 600 /from/listed",
        "chmod 640 /from/plain",
        "dfs -setfacl -m user:4711:rw- /from/listed",
        "dfs -setfacl -m user:4711:r-x,default:user:4711:r-- /from",
        "dfs -setfacl -m default:user:4712:rwx /team",
        "snapshot create /from s",
    ] {
        ok(line);
    }
    let original = lists("/from");
    assert!(original.contains("user:4711:rw- group::--- mask::rw-"), "{original}");

    // Where modes are kept, lists are, and none is inherited.
    for (lines, copy) in [
        (&["sync cairn:/from cairn:/team/a"][..], "/team/a"),
        (&["cp -a /from /team/b"], "/team/b"),
        (&["dfs -cp -p /from /team/c"], "/team/c"),
        (&["get -p /from ~/d", "put -p ~/d /team/d"], "/team/d"),
        (&["sync cairn:/from ~/e", "sync ~/e cairn:/team/e"], "/team/e"),
        (&["dfs -setfacl -R -m user:4712:r-- /team/a", "sync cairn:/from cairn:/team/a"], "/team/a"),
        (
            &["ln /team/b/plain /twin", "dfs -setfacl -m user:4712:r-- /twin", "cp -a /from/. /team/b"],
            "/team/b",
        ),
        (&["rm /from/listed", "dfs -setfacl -b /from", "snapshot restore /from s"], "/from"),
    ] {
        lines.iter().for_each(|line| drop(ok(line)));
        assert_eq!(lists(copy), original, "{lines:?}");
    }
    assert_eq!(ok("sync -v cairn:/from ~/e") + &ok("sync -v ~/e cairn:/team/e"), "");

    // Elsewhere, the mask does not become the rights of the group.
    for line in ["cp -r /from /f", "put ~/d /g", "get /from ~/h", "dfs -getmerge /from ~/merged"] {
        ok(line);
    }
    assert_eq!(ok("stat -c %a /f /f/listed /g /g/listed"), "700\n600\n700\n600\n");
    assert_eq!(["h", "h/listed", "merged"].map(local_mode), [0o700, 0o600, 0o600]);

    // A file that is replaced keeps its rights.
    fs::set_permissions(local.join("content"), fs::Permissions::from_mode(0o644)).unwrap();
    for line in [
        "put ~/content /public",
        "get -f /public ~/d/listed",
        "dfs -getmerge /public ~/e/listed",
        "cp /public /team/a/listed",
    ] {
        ok(line);
    }
    ok("put -p ~/d /i");
    ok("put -p ~/e /j");
    assert_eq!(["/i", "/j", "/team/a"].map(lists), [(); 3].map(|()| original.clone()));

    // So does its successor while it is written.
    let mut put = cluster.command(&["put", "-f", "-", "/i/listed"]).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.as_mut().unwrap().write_all(&vec![7; 10 << 20]).unwrap();
    let deadline = Instant::now() + Duration::from_secs(60);
    let temporary = loop {
        let found = ok("find /i -draft");
        if !found.is_empty() {
            break found;
        }
        assert!(Instant::now() < deadline, "there is no temporary file");
    };
    assert_eq!(ok(&format!("stat -c %a {}", temporary.trim_end())), "600\n");
    assert!(put.wait().unwrap().success());
    assert_eq!(lists("/i"), original);

    // Also if the file appears only during the copy. Both lengths exceed the buffer of a pipe.
    for length in [2 << 20, 10 << 20] {
        let mut put = cluster.command(&["put", "-f", "-", "/late"]).stdin(Stdio::piped()).spawn().unwrap();
        put.stdin.as_mut().unwrap().write_all(&vec![7; length]).unwrap();
        ok("cp -p /i/listed /late");
        assert!(put.wait().unwrap().success());
        assert_eq!(lists("/late"), lists("/i/listed"));
        ok("rm /late");
    }
}

#[test]
fn a_default_list_counts_instead_of_the_umask() {
    let cluster = super::small();
    let tree = cluster.scratch("tree");
    fs::create_dir(&tree).unwrap();
    for (name, length, mode) in [("small", 1, 0o664), ("large", 9 << 20, 0o460)] {
        fs::write(tree.join(name), vec![1; length]).unwrap();
        fs::set_permissions(tree.join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    fs::set_permissions(&tree, fs::Permissions::from_mode(0o775)).unwrap();
    let ok = |line: &str| cluster.ok(&line.replace('~', text(&tree)).split(' ').collect::<Vec<_>>());
    for line in
        ["mkdir -m 755 /t", "dfs -setfacl -m default:user:4711:rwx /t", "put ~ /t/a", "cp -r /t/a /t/b"]
    {
        ok(line);
    }
    assert_eq!(ok("stat -c %a /t/b /t/b/small /t/b/large"), "775\n664\n460\n");
}

#[test]
fn a_user_who_takes_the_name_during_a_copy_does_not_get_it() {
    crate::support::isolation::become_cluster_root();
    let cluster = super::small();
    let mut put = cluster.command(&["put", "-f", "-", "/f"]).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.as_mut().unwrap().write_all(&vec![7; 2 << 20]).unwrap();
    cluster.ok(&["touch", "/f"]);
    cluster.ok(&["chown", "4711", "/f"]);
    assert!(put.wait().unwrap().success());
    assert_eq!(cluster.ok(&["stat", "-c", "%u %a", "/f"]), "0 600\n");
}
