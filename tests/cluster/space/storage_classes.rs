//! Storage classes. The class of a replica is that of the directory with its file, whatever the leader says.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Cluster, digests, make_file, make_tree, text};

/// Time between two files of the writer.
const WRITER_PAUSE: Duration = Duration::from_millis(400);

/// Starts a cluster in which each datanode has a directory of each class.
fn up(args: &[&str]) -> Cluster {
    Cluster::up(&[args, &["--classes", "ssd,hdd", "--chunk-size", "1M"]].concat())
}

fn entries(directory: PathBuf) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Returns the chunks with a data file in a data directory.
fn chunks_in(directory: &Path) -> Vec<u64> {
    let chunk =
        |file: PathBuf| u64::from_str_radix(file.file_name()?.to_str()?.strip_suffix(".data")?, 16).ok();
    entries(directory.join("chunks")).flat_map(entries).filter_map(chunk).collect()
}

/// Returns the classes of each chunk's data files, `ssd` first.
fn classes_on_disk(cluster: &Cluster) -> BTreeMap<u64, Vec<&'static str>> {
    let mut found: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
    for class in ["ssd", "hdd"] {
        for chunk in entries(cluster.dir()).flat_map(|node| chunks_in(&node.join(class))) {
            found.entry(chunk).or_default().push(class);
        }
    }
    found
}

/// Returns the chunks of files, each with whether it is in a stripe.
fn chunks_of(cluster: &Cluster, paths: &[impl AsRef<str>]) -> BTreeMap<u64, bool> {
    let mut args = vec!["chunks", "--json"];
    args.extend(paths.iter().map(AsRef::<str>::as_ref));
    let files: Vec<Value> = serde_json::from_str(&cluster.ok(&args)).unwrap();
    let chunks = files.iter().flat_map(|file| file["chunks"].as_array().unwrap());
    chunks.map(|chunk| (chunk["chunk"].as_u64().unwrap(), !chunk["coding"].is_null())).collect()
}

/// Waits until each chunk of the files has exactly these replicas.
#[track_caller]
pub fn wait_for_replicas(cluster: &Cluster, paths: &[impl AsRef<str>], expected: &[&str]) {
    cluster.wait_for(&format!("replicas on {expected:?}"), |_| {
        let chunks = chunks_of(cluster, paths);
        assert!(!chunks.is_empty());
        let on_disk = classes_on_disk(cluster);
        chunks.keys().all(|chunk| on_disk.get(chunk).is_some_and(|found| found == expected))
    });
}

/// Whether the files are on `hdd` alone, with at least three stripes of `ec-2+1`. Chunks that fill no stripe keep replicas.
fn has_aged(cluster: &Cluster, paths: &[String]) -> bool {
    let chunks = chunks_of(cluster, paths);
    let mut on_disk = classes_on_disk(cluster);
    let is_on_hdd = chunks.iter().all(|(chunk, is_coded)| {
        let found = on_disk.remove(chunk).unwrap_or_default();
        !found.contains(&"ssd") && if *is_coded { found.len() == 1 } else { found.len() >= 2 }
    });

    // What is left is parity and garbage.
    let coded = chunks.values().filter(|is_coded| **is_coded).count();
    let parity = on_disk.values().filter(|found| **found == ["hdd"]).count();
    is_on_hdd && coded >= 6 && 2 * parity >= coded
}

/// Returns the paths that the files of a local tree have in the cluster.
fn paths_in_cluster(tree: &Path) -> Vec<String> {
    digests(tree).keys().map(|path| format!("/data/tree/{}", text(path))).collect()
}

/// Runs `disturb` while a writer adds files to a local tree and to its copy in the cluster.
fn under_writer(cluster: &Cluster, tree: &Path, disturb: impl FnOnce()) {
    thread::scope(|scope| {
        // Dropping the sender stops the writer, also after a panic.
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            for number in 100.. {
                let file = tree.join(format!("new{number}"));
                make_file(&file, 300_000, number);
                cluster.ok(&["put", text(&file), "/data/tree"]);
                if stopped.recv_timeout(WRITER_PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        });
        disturb();
    });
}

#[test(smoke)]
fn a_tree_ages_into_stripes_under_a_writer_while_datanodes_and_the_leader_are_killed() {
    let cluster = up(&["--namenodes", "3", "--datanodes", "4", "--compact-after", "1"]);
    let set_age =
        |age: &str| cluster.ok(&["policy", "set", "3x@ssd", "--after", age, "--then", "ec-2+1@hdd", "/data"]);
    let tree = cluster.scratch("tree");
    make_tree(&tree, 20, 20_000, 1);
    make_file(&tree.join("large"), 8 << 20, 2);

    // However slow the machine is, nothing ages before it is seen on `ssd`.
    cluster.ok(&["mkdir", "/data"]);
    set_age("30d");
    cluster.ok(&["put", text(&tree), "/data"]);
    wait_for_replicas(&cluster, &paths_in_cluster(&tree), &["ssd"; 3]);
    assert!(cluster.fails(&["setrep", "4", "/data/tree/large"]).contains("has a second tier"));
    assert!(cluster.ok(&["fsck", "--files", "/data"]).contains("aging: policy=3x@ssd,30d:ec-2+1@hdd"));

    let leader = cluster.leader();
    set_age("2s");
    under_writer(&cluster, &tree, || {
        cluster.wait_for("the first replica on hdd", |_| {
            classes_on_disk(&cluster).values().any(|found| found.contains(&"hdd"))
        });
        cluster.cluster_verb(&["kill", "dn1", &leader]);
        cluster.start(&leader);
        cluster.start("dn1");

        cluster.wait_for("a stripe", |status| status["stripes"]["stripes"].as_u64() > Some(0));
        cluster.kill("dn2");
        cluster.start("dn2");
    });
    let paths = paths_in_cluster(&tree);
    cluster.wait_for("stripes on hdd", |_| has_aged(&cluster, &paths));
    cluster.wait_for("no pending data", |_| {
        let shown: Value = serde_json::from_str(&cluster.ok(&["policy", "get", "--json", "/data"])).unwrap();
        let bytes = |name: &str| shown[0][name].as_u64().unwrap();
        bytes("pending_bytes") == 0 && bytes("uncoded_bytes") < bytes("bytes")
    });

    // The parity has to be right, too.
    cluster.kill("dn3");
    let back = cluster.scratch("back");
    cluster.ok(&["get", "/data/tree", text(&back)]);
    assert_eq!(digests(&tree), digests(&back));
}

#[test]
fn a_policy_places_and_moves_replicas_and_a_bad_one_changes_nothing() {
    let cluster = up(&["--datanodes", "3"]);
    let file = cluster.scratch("file");
    make_file(&file, 2 << 20, 3);
    cluster.ok(&["mkdir", "/db"]);
    cluster.ok(&["policy", "set", "3x@ssd+hdd", "/db"]);
    cluster.ok(&["put", text(&file), "/db"]);
    wait_for_replicas(&cluster, &["/db/file"], &["ssd", "hdd", "hdd"]);

    let existing = "hdd (3 datanodes), ssd (3 datanodes)";
    for (policy, words) in [
        ("3x@nvme", ["storage class nvme", existing]),
        ("3x@ssd --after 30d --then 3x@tape", ["storage class tape", existing]),
        ("ec-4+2@hdd", ["needs 6 datanodes", existing]),
        ("3x@ssd --after 30 --then 3x@hdd", ["invalid age", "unit"]),
    ] {
        let command = format!("policy set {policy} /db");
        let refusal = cluster.fails(&Vec::from_iter(command.split(' ')));
        assert!(words.iter().all(|word| refusal.contains(word)), "{policy}: {refusal}");
    }
    let shown = cluster.ok(&["policy", "get", "/db", "/db/file"]);
    assert_eq!(shown.split_whitespace().filter(|word| *word == "3x@ssd+hdd").count(), 2, "{shown}");

    // A snapshot does not hold the data on its old class.
    cluster.ok(&["snapshot", "create", "/db", "before"]);
    cluster.ok(&["policy", "set", "3x@ssd", "/db"]);
    wait_for_replicas(&cluster, &["/db/file"], &["ssd"; 3]);
    assert!(cluster.run(&["cat", "/db/.snapshot/before/file"]).stdout == fs::read(&file).unwrap());

    let status = cluster.wait_for("no chunk off its class", |status| status["repair"]["off_class"] == 0);
    assert_eq!([&status["classes"][0]["class"], &status["classes"][1]["class"]], ["hdd", "ssd"]);
}

#[test]
fn get_and_ls_show_what_keeps_a_policy_from_being_met() {
    let cluster = up(&["--namenodes", "1", "--datanodes", "1"]);
    let shown = |verb: &str, path: &str| {
        serde_json::from_str::<Value>(&cluster.ok(&["policy", verb, "--json", path])).unwrap()[0].take()
    };
    let file = cluster.scratch("file");
    make_file(&file, 1 << 20, 5);
    cluster.ok(&["mkdir", "/hot", "/archive"]);
    cluster.ok(&["policy", "set", "1x@ssd", "/hot"]);
    cluster.ok(&["policy", "set", "1x@hdd", "/archive"]);
    cluster.ok(&["put", text(&file), "/hot"]);
    cluster.wait_for("the policy to be met", |_| shown("ls", "/hot")["unmet"] == json!([]));

    // The copy shares its chunk with the file on `ssd`, so one of them stays pending.
    cluster.ok(&["cp", "/hot/file", "/archive/copy"]);
    cluster.wait_for("a pending policy", |_| {
        ["/hot", "/archive"].iter().any(|path| shown("ls", path)["unmet"] == json!(["pending"]))
    });
    cluster.ok(&["mv", "/hot/file", "/archive"]);
    assert_eq!(shown("get", "/archive")["differing_files"], 1);
    assert_eq!(shown("ls", "/archive")["unmet"][0], "differing");

    cluster.ok(&["policy", "set", "1x@hdd", "/archive"]);
    assert_eq!(shown("get", "/archive")["differing_files"], 0);
    cluster.wait_for("the policy to be met again", |_| shown("ls", "/archive")["unmet"] == json!([]));
}
