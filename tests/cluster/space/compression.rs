//! A storage class of Btrfs disks that compress.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use serde_json::Value;

use crate::support::loop_disk::{Format, LoopDisk};
use crate::support::{Cluster, Killed, digests, text};

const DISK_BYTES: u64 = 128 << 20;
const FILE_BYTES: u64 = 4 << 20;

fn start_packed(cluster: &Cluster, disk: &LoopDisk, host: &str) -> Killed {
    let log = fs::File::create(cluster.dir().join(format!("logs/{host}.log"))).expect("a log");
    let mut command = cluster.command(&["datanode", "--listen", "127.0.0.1:0", "--host", host]);
    // The rack of the other datanodes: with a second one, each class would have to be in both.
    command.args(["--rack", "/rack1"]);
    command.args(["--reserve", "0", "--class", "packed", "--dir", text(&disk.at.join("data"))]);
    Killed(command.stdout(Stdio::null()).stderr(log).spawn().expect("cairn starts"))
}

/// Returns a number of each disk of the class `packed`.
fn of_packed(status: &Value, key: &str) -> Vec<u64> {
    let nodes = status["datanodes"].as_array().into_iter().flatten();
    let disks = nodes.flat_map(|node| node["disks"].as_array().into_iter().flatten());
    disks.filter(|disk| disk["class"] == "packed").map(|disk| disk[key].as_u64().unwrap()).collect()
}

/// Writes files with four random bits in each byte: no compressor can save more than half.
fn make_half_random(dir: &Path, bytes: u64) {
    fs::create_dir(dir).unwrap();
    for number in 0..bytes.div_ceil(FILE_BYTES) {
        let mut content = vec![0; FILE_BYTES as usize];
        SmallRng::seed_from_u64(number).fill_bytes(&mut content);
        content.iter_mut().for_each(|byte| *byte &= 0x0f);
        fs::write(dir.join(number.to_string()), content).unwrap();
    }
}

fn saved_bytes(cluster: &Cluster) -> u64 {
    let shown: Value = serde_json::from_str(&cluster.ok(&["df", "--json"])).unwrap();
    shown["compression_saved_bytes"].as_u64().unwrap()
}

#[track_caller]
fn check_copy(cluster: &Cluster, path: &str, tree: &Path) {
    let back = cluster.scratch("back");
    cluster.ok(&["get", path, text(&back)]);
    assert_eq!(digests(tree), digests(&back));
    fs::remove_dir_all(back).unwrap();
}

#[test]
fn files_age_onto_compressing_disks_until_those_are_full_and_the_rest_stays_elsewhere() {
    let Some(first) = LoopDisk::new(Format::CompressingBtrfs, DISK_BYTES) else { return };
    let Some(second) = LoopDisk::new(Format::CompressingBtrfs, DISK_BYTES) else { return };
    let cluster =
        Cluster::up(&["--datanodes", "2", "--replication", "2", "--classes", "ssd", "--chunk-size", "1M"]);
    let _packed = [start_packed(&cluster, &first, "first"), start_packed(&cluster, &second, "second")];
    let status = cluster.wait_for("the packed disks", |status| of_packed(status, "available").len() == 2);
    let room = of_packed(&status, "available")[0];

    let tree = cluster.scratch("tree");
    make_half_random(&tree, 5 * room / 2);
    cluster.ok(&["mkdir", "/data", "/late"]);
    cluster.ok(&["policy", "set", "2x@ssd", "/data"]);
    cluster.ok(&["put", text(&tree), "/data"]);
    assert_eq!(saved_bytes(&cluster), 0);

    // The disks take more than their size.
    cluster.ok(&["policy", "set", "2x@ssd", "--after", "1s", "--then", "2x@packed", "/data"]);
    cluster.wait_for("a full class", |status| {
        let used: u64 = of_packed(status, "used").iter().sum();
        assert!(saved_bytes(&cluster) <= 2 * room, "savings that the disks have no room for");
        used > 2 * room && status["codes"].to_string().contains("CLASS_UNMET")
    });
    cluster.wait_for("savings, of at most a half", |status| {
        let used: u64 = of_packed(status, "used").iter().sum();
        (used / 4..=used / 2).contains(&saved_bytes(&cluster))
    });
    assert!(String::from_utf8_lossy(&cluster.run(&["df"]).stderr).contains("compression saves at least"));

    // Writes for the full class go to other disks.
    let late = cluster.scratch("late");
    make_half_random(&late, 4 * FILE_BYTES);
    cluster.ok(&["policy", "set", "2x@packed", "/late"]);
    cluster.ok(&["put", text(&late), "/late"]);

    let status = cluster.wait_healed();
    assert!(status["datanodes"].as_array().unwrap().iter().all(|node| node["failed_dirs"] == 0), "{status}");
    check_copy(&cluster, "/data/tree", &tree);
    check_copy(&cluster, "/late/late", &late);
}
