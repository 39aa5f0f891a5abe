//! Eight writers fill a cluster with unequal disks and scheduled snapshots, and half of the files are removed, again and again.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use serde_json::Value;

use crate::gateways::hdfs::web::Web;
use crate::gateways::s3::client::S3;
use crate::support::isolation::become_cluster_root;
use crate::support::one_mount::{can_mount, unmount};
use crate::support::{Cluster, text};

const CAPACITIES_MIB: [u64; 4] = [80, 80, 96, 160];
const CHUNK_BYTES: u64 = 2 << 20;
const WRITERS: u64 = 8;
const LATER_PASSES: u64 = 3;
const REPLICAS: u64 = 3;

/// The acknowledged files, with their lengths and digests.
type Files = BTreeMap<String, (u64, blake3::Hash)>;

struct Doors {
    cluster: Cluster,
    mounts: [PathBuf; 2],
    s3: S3,
    web: Web,
}

/// Starts a datanode with its own capacity. A local cluster has one setting for all, which each start reads.
fn start_datanode(cluster: &Cluster, index: usize) {
    let path = cluster.dir().join("cluster.json");
    let mut spec: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    spec["shape"]["capacity"] = (CAPACITIES_MIB[index] << 20).into();
    fs::write(&path, spec.to_string()).unwrap();
    cluster.start(&format!("dn{}", index + 1));
    cluster.wait_for("the datanode's capacity", |status| {
        status["datanodes"].as_array().unwrap().iter().any(|node| {
            node["host"] == format!("dn{}", index + 1) && node["capacity"] == CAPACITIES_MIB[index] << 20
        })
    });
}

/// Describes where the space is, to explain a round that is stuck.
fn describe_space(cluster: &Cluster) -> String {
    let status = cluster.wait_for("the status", |_| true);
    let nodes = status["datanodes"].as_array().unwrap().iter();
    let kib = |bytes: &Value| bytes.as_u64().unwrap_or(0) >> 10;
    let free =
        nodes.map(|node| (node["host"].as_str().unwrap(), (kib(&node["used"]), kib(&node["available"]))));
    format!("KiB used and free: {:?}; {} in files", BTreeMap::from_iter(free), kib(&status["live_bytes"]))
}

/// Returns the file bytes that a full cluster has lost to uneven placement (docs/reference/quotas.md), up to one chunk for each writer.
fn stranded(status: &Value) -> u64 {
    let nodes = status["datanodes"].as_array().unwrap().iter();
    let mut free = Vec::from_iter(nodes.map(|node| node["available"].as_u64().unwrap()));
    free.sort_unstable();
    // The largest disk always has space left. Each chunk needs two of the other three.
    let uneven = if status["available"] == 0 { (free[2] - free[0]) / 2 } else { 0 };
    uneven.min(WRITERS * CHUNK_BYTES)
}

/// Writes a file without a sync, and checks the close, too.
fn save(path: &Path, content: &[u8]) -> std::io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(content)?;
    Ok(nix::unistd::close(file)?)
}

impl Doors {
    fn up() -> Doors {
        become_cluster_root();
        let chunk_size = CHUNK_BYTES.to_string();
        let cluster = Cluster::up(&["--datanodes", "4", "--chunk-size", &chunk_size, "--dead-after", "5"]);
        for index in 0..CAPACITIES_MIB.len() {
            cluster.kill(&format!("dn{}", index + 1));
            start_datanode(&cluster, index);
        }
        let (s3, web) = (S3::numbered(&cluster, 1), Web::start(&cluster, "root"));
        cluster.ok(&["mkdir", "--mode", "777", "/data", "/notes"]);
        cluster.ok(&["snapshot", "schedule", "/data", "--every", "3s", "--keep", "2"]);
        cluster.ok(&["snapshot", "schedule", "/notes", "--every", "10s", "--keep", "1000"]);
        let mounts = ["m0", "m1"].map(|name| cluster.scratch(name));
        for point in &mounts {
            fs::create_dir(point).unwrap();
            cluster.ok(&["mount", "--daemon", text(point)]);
        }
        Doors { cluster, mounts, s3, web }
    }

    fn write(&self, writer: u64, path: &str, content: &[u8]) -> Result<(), String> {
        match writer / 2 {
            0 => save(&self.mounts[writer as usize].join(&path[1..]), content)
                .map_err(|error| error.to_string()),
            1 => {
                let source = self.cluster.scratch(&format!("source{writer}"));
                fs::write(&source, content).unwrap();
                let done = self.cluster.run(&["put", text(&source), path]);
                if done.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&done.stderr).into()) }
            }
            2 => match self.s3.try_send("PUT", path, content) {
                Some(reply) if reply.status == 200 => Ok(()),
                reply => Err(reply.map(|reply| reply.text()).unwrap_or_default()),
            },
            _ => self.web.try_create(path, content),
        }
    }

    /// Writes until there is no space. Every fourth file is a note, which snapshots keep for good.
    fn fill(&self, round: u64, writer: u64) -> Files {
        let (mut random, mut files) = (SmallRng::seed_from_u64(round * WRITERS + writer), Files::new());
        loop {
            let (directory, most) = if files.len() % 4 == 3 { ("notes", 200) } else { ("data", 1 << 20) };
            let path = format!("/{directory}/{round}-{writer}-{}", files.len());
            let mut content = vec![0; random.random_range(1..most)];
            random.fill_bytes(&mut content);
            if let Err(error) = self.write(writer, &path, &content) {
                assert!(error.to_lowercase().contains("space"), "{path}: {error}");
                self.cluster.ok(&["rm", "-f", &path]);
                return files;
            }
            files.insert(path, (content.len() as u64, blake3::hash(&content)));
        }
    }

    fn verify(&self, files: &Files, round: u64) {
        let copy = self.cluster.scratch("copy");
        fs::create_dir(&copy).unwrap();
        self.cluster.ok(&["get", "/data", "/notes", text(&copy)]);
        for (path, expected) in files {
            let found = fs::read(copy.join(&path[1..])).unwrap_or_else(|error| panic!("{path}: {error}"));
            assert_eq!((found.len() as u64, blake3::hash(&found)), *expected, "{path} in round {round}");
        }
        fs::remove_dir_all(copy).unwrap();
    }
}

#[test]
#[ignore = "stress test: `just verify-all` runs it"]
fn a_cluster_that_is_filled_and_half_emptied_loses_nothing_and_never_gets_stuck() {
    if !can_mount() {
        return;
    }
    let rounds =
        std::env::var("CAIRN_FILL_ROUNDS").map_or(20, |text| text.parse().expect("a number of rounds"));
    let (doors, mut files, mut random) = (&Doors::up(), Files::new(), SmallRng::seed_from_u64(1));
    let bytes = |files: &Files| files.values().map(|(length, _)| length).sum::<u64>();
    let (cluster, mut removed) = (&doors.cluster, 0);
    for round in 0..rounds {
        let victim = (round % 3 == 1).then_some((round / 3) as usize % CAPACITIES_MIB.len());
        let mut written: Files = std::thread::scope(|scope| {
            let writers =
                Vec::from_iter((0..WRITERS).map(|writer| scope.spawn(move || doors.fill(round, writer))));
            if let Some(index) = victim {
                cluster.wait_for("the first writes", |status| {
                    status["files"].as_u64() > Some(files.len() as u64 + WRITERS)
                });
                cluster.kill(&format!("dn{}", index + 1));
            }
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        let at_once = bytes(&written);
        // A writer is refused while the others have grants, which they give back later.
        let is_refilled = |written: &Files, status: &Value| {
            // Repair takes the space when a datanode dies.
            victim.is_some() || bytes(written) + stranded(status) >= removed / 10 * 9
        };
        for pass in 1.. {
            let status = cluster.wait_for("the unused grants", |status| {
                is_refilled(&written, status) || status["available"].as_u64() > Some(0)
            });
            if is_refilled(&written, &status) {
                break;
            }
            assert!(
                pass <= LATER_PASSES,
                "round {round} is stuck; {}\n{}",
                describe_space(cluster),
                cluster.logs()
            );
            written.extend(doors.fill(pass * rounds + round, 0));
        }
        eprintln!(
            "round {round}: {removed} bytes removed, {} written, {at_once} of them at once, victim {victim:?}; {}",
            bytes(&written),
            describe_space(cluster)
        );
        files.extend(written);
        doors.verify(&files, round);
        let (gone, left): (Files, Files) = files.into_iter().partition(|_| random.random_bool(0.5));
        cluster.ok(&Vec::from_iter(["rm"].into_iter().chain(gone.keys().map(String::as_str))));
        (files, removed) = (left, bytes(&gone));
        victim.into_iter().for_each(|index| start_datanode(cluster, index));
        cluster.wait_for("the space of the removed files", |status| {
            status["available"].as_u64() > Some(removed / 10 * 8 * REPLICAS)
        });
    }
    doors.verify(&files, rounds);
    doors.mounts.iter().for_each(|point| unmount(cluster, point));
}
