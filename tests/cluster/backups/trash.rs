//! Removed files can be restored for a while.

mod removed_names;

use std::time::{Duration, Instant};

use cairn_engine::{Config, FileSystem, User};
use cairn_host::tls::Tls;
use serde_json::Value;

use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, digest, digests, keep_checking, make_file, make_tree, over_tls, text};

fn items(cluster: &Cluster) -> Vec<Value> {
    let list: Value = serde_json::from_str(&cluster.ok(&["trash", "ls", "--json"])).expect("JSON");
    list["items"].as_array().expect("items").clone()
}

#[test]
fn removed_files_are_restored_from_the_trash() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
    let (one, two) = (cluster.scratch("one"), cluster.scratch("two"));
    make_file(&one, 100_000, 1);
    make_file(&two, 50_000, 2);
    assert_eq!(cluster.ok(&["trash", "keep", "off"]), "off\n");
    cluster.ok(&["put", text(&one), "/f"]);
    cluster.ok(&["rm", "/f"]);
    assert!(items(&cluster).is_empty(), "off, it removes for good");
    assert_eq!(cluster.ok(&["trash", "keep", "7d"]), "7 d\n");

    let tree = cluster.scratch("tree");
    make_tree(&tree, 60, 20_000, 3);
    cluster.ok(&["put", text(&tree), "/tree"]);
    assert!(cluster.fails(&["rm", "/tree"]).contains("use -r"));
    cluster.ok(&["rm", "-r", "/tree"]);
    assert!(cluster.fails(&["ls", "/tree"]).contains("no such file"));
    assert!(cluster.fails(&["trash", "empty", "/tree/d01"]).contains("it is a part of item"));
    cluster.ok(&["trash", "restore", "/tree"]);
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/tree", text(&back)]);
    assert_eq!(digests(&tree), digests(&back));

    // Removes two files with the same name, and then their directory.
    cluster.ok(&["mkdir", "/d"]);
    for file in [&one, &two] {
        cluster.ok(&["put", text(file), "/d/f"]);
        cluster.ok(&["rm", "/d/f"]);
    }
    cluster.ok(&["rm", "-r", "/d"]);
    assert_eq!(items(&cluster).len(), 3);
    assert!(cluster.fails(&["trash", "restore", "/d/f"]).contains("-p"));
    cluster.ok(&["trash", "restore", "-p", "/d/f"]);
    assert!(cluster.ok(&["ls", "-ld", "/d"]).starts_with("drwx------"));
    cluster.ok(&["get", "/d/f", text(&cluster.scratch("newest"))]);
    assert_eq!(digest(&cluster.scratch("newest")), digest(&two));
    assert!(cluster.fails(&["trash", "restore", "/d/f"]).contains("--to"));
    cluster.ok(&["trash", "restore", "/d/f", "--to", "/d/older"]);
    cluster.ok(&["get", "/d/older", text(&cluster.scratch("older"))]);
    assert_eq!(digest(&cluster.scratch("older")), digest(&one));

    cluster.ok(&["rm", "/d/f"]);
    cluster.ok(&["trash", "restore", "/d/[f]*"]);
    cluster.ok(&["rm", "--skip-trash", "/d/older"]);
    assert_eq!(items(&cluster).len(), 1);
    assert!(cluster.fails(&["rm", "-r", "/.trash"]).contains("--skip-trash"));
    assert!(cluster.fails(&["trash", "restore", "/nothing"]).contains("not in the trash"));
    cluster.ok(&["trash", "empty"]);
    assert!(items(&cluster).is_empty());
    assert!(cluster.ok(&["fsck"]).contains("HEALTHY"));
}

#[test]
fn expired_trash_is_purged_after_a_leader_change() {
    let cluster = Cluster::for_failover();
    let tree = cluster.scratch("tree");
    make_tree(&tree, 1_500, 100, 4);
    cluster.ok(&["put", text(&tree), "/tree"]);
    cluster.ok(&["trash", "keep", "1h"]);
    cluster.ok(&["rm", "-r", "/tree"]);
    cluster.ok(&["mkdir", "/stays"]);
    // Two rounds of the task that purges.
    keep_checking(Duration::from_secs(5), || assert_eq!(items(&cluster).len(), 1, "its time is not over"));
    cluster.ok(&["trash", "keep", "1s"]);
    cluster.kill(&cluster.leader());
    let began = Instant::now();
    while !items(&cluster).is_empty() {
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}\n{}", items(&cluster), cluster.logs());
        std::thread::sleep(Duration::from_millis(300));
    }
    let usage: Value = serde_json::from_str(&cluster.ok(&["quota", "get", "/", "--json"])).expect("JSON");
    // `/stays`, and the rest of the trash: its directory and the user's directory in it.
    assert_eq!((&usage[0]["names"], &usage[0]["bytes"]), (&3.into(), &0.into()), "{usage}");
}

#[test]
fn rm_warns_once_if_the_cluster_is_too_full_to_keep_what_it_removes() {
    let cluster = Cluster::up(&["--datanodes", "1", "--capacity", "32M", "--chunk-size", "2M"]);
    let warnings = |options: &[&str]| {
        cluster.ok(&["touch", "/a", "/b"]);
        let output = cluster.run(&[&["rm", "/a", "/b"][..], options].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).matches("the trash may not keep").count()
    };
    assert_eq!(warnings(&[]), 0);

    // A write that fails gives space back, so ever shorter ones follow.
    let (file, mut length) = (cluster.scratch("file"), 8 << 20);
    cluster.wait_for("one warning for two paths", |_| {
        make_file(&file, length, 1);
        if !cluster.run(&["append", text(&file), "/filler"]).status.success() {
            length = (length / 4).max(100_000);
        }
        warnings(&[]) == 1
    });
    assert_eq!(warnings(&["--skip-trash"]), 0);
}

#[test]
fn items_of_programs_and_of_commands_give_way_to_a_write() {
    let shape =
        "--namenodes 1 --datanodes 1 --capacity 32M --chunk-size 2M --session-lease 3 --garbage-grace 3";
    let cluster = Cluster::up(&shape.split(' ').collect::<Vec<_>>());
    let file = cluster.scratch("file");
    // There is room for 20 MiB. A file that filled it could have the leader purge the trash before the next write.
    make_file(&file, 14 << 20, 1);
    cluster.ok(&["put", text(&file), "/old"]);
    let status: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).unwrap();
    let namenodes = serde_json::from_value(status["namenodes"].clone()).unwrap();
    let mut config = Config { namenodes, ..Config::default() };
    config.machine.tls = over_tls().then(|| Tls::load(&cluster.dir().join("ca/users/client")).unwrap());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let files = FileSystem::connect(config, &User::current()).await.unwrap();
        files.delete_tree("/old").await.unwrap();
        files.close().await.unwrap();
    });
    assert_eq!(items(&cluster).len(), 1);
    cluster.ok(&["put", text(&file), "/new"]);
    assert!(items(&cluster).is_empty());

    cluster.ok(&["rm", "/new"]);
    cluster.ok(&["put", text(&file), "/third"]);
    assert!(cluster.fails(&["trash", "restore", "/new"]).contains("cairn events"));
    assert!(cluster.ok(&["events"]).contains("the trash deletes files before they expire"));
}
