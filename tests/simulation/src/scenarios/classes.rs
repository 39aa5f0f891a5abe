//! Storage classes. After each step of these scripts, [no move has lowered protection](crate::invariants::moves).

use std::time::Duration;

use cairn_engine::{File, fs};
use cairn_proto::storage_class::StorageClass;
use cairn_simulated_disk::SimulatedDisk;

use super::actor::{Actor, content, new_file};
use super::{Failure, Outcome, pause};
use crate::client::{at, root, snapshots};
use crate::cluster::stage::Stage;
use crate::invariants::classes::ClassesOnDisk;
use crate::invariants::garbage::replicas_on;
use crate::machine::{Id, now};
use crate::network::machine_at;
use crate::nodes::datanode::{DiskClasses, directories};
use crate::plan::SCRIPTED_CHUNK_BYTES;
use crate::random::Random;

const SSD: StorageClass = StorageClass::SSD;
const HDD: StorageClass = StorageClass::HDD;
const NONE: StorageClass = StorageClass::NONE;

/// Of three replicas that change their class, two stay on their datanodes and one is copied. The last datanode has no
/// classes.
const CLASSES: [DiskClasses; 5] = [[SSD, HDD], [SSD, HDD], [SSD, SSD], [HDD, HDD], [NONE, NONE]];
/// Indexes into [`CLASSES`].
const MIXED: usize = 0;
const OTHER_MIXED: usize = 1;
const ONLY_SSD: usize = 2;
const ONLY_HDD: usize = 3;

const FILE: &str = "top/file";
/// Two stripes of `ec-2+1`.
const FILE_BYTES: u64 = 4 * SCRIPTED_CHUNK_BYTES;
/// Size of a file that shares its chunk.
const SMALL_BYTES: u64 = 2_000;
/// Size of the log beside it. The smaller file leaves the chunk, and so has no garbage around it.
const LOG_BYTES: u64 = 2 * SMALL_BYTES;
/// A datanode needs more disk operations than this to receive the chunks of [`FILE`].
const MOVE_OPERATIONS: u64 = 20;
/// Time in which data has to reach its class.
const MOVE_TIMEOUT_NS: u64 = 60_000_000_000;

pub async fn interrupted_moves_keep_protection_and_end(stage: &Stage) -> Outcome {
    let site = Site::new(stage, "3x@ssd").await?;
    site.write(FILE).await?;
    site.await_replicas(FILE, &[SSD; 3]).await?;

    // The power fails on a datanode that relocates replicas, then on one that receives copies.
    let mut random = Random::new(stage.seed, "moves");
    for (victim, class) in [(MIXED, HDD), (OTHER_MIXED, SSD), (ONLY_HDD, HDD), (ONLY_SSD, SSD)] {
        site.await_idle().await?;
        let operations = random.between(1, MOVE_OPERATIONS);
        site.disks[victim].1.cut_after(operations);
        site.begin_move(class, victim, operations).await?;
        stage.cut_power(&[site.machine(victim)]).await;
        stage.start(&[site.machine(victim)]).await;
        site.await_replicas(FILE, &[class; 3]).await?;
    }

    // The leader misses the results of its orders, and the next one is asked for other classes.
    site.await_idle().await?;
    let leader = [site.client.group().await?.leader];
    stage.delay(&stage.datanodes, &leader, 200);
    site.begin_move(HDD, MIXED, 1).await?;
    stage.kill(&leader).await;
    stage.delay(&stage.datanodes, &leader, 0);
    stage.start(&leader).await;
    set_policy(&Actor::new(stage).await?, FILE, "3x@ssd+hdd").await?;
    site.await_replicas(FILE, &[SSD, HDD, HDD]).await?;
    site.verify(FILE, FILE_BYTES).await
}

pub async fn replicas_leave_relabelled_disks(stage: &Stage) -> Outcome {
    let mut site = Site::new(stage, "3x@ssd").await?;
    site.write(FILE).await?;
    site.await_replicas(FILE, &[SSD; 3]).await?;
    // The leader has recorded the classes that are about to be wrong.
    site.await_repair(|repair| repair.off_class == 0).await?;

    site.classes[MIXED].reverse();
    site.restart(&[site.machine(MIXED)]).await;
    site.await_replicas(FILE, &[SSD; 3]).await?;
    site.await_repair(|repair| repair.off_class == 0).await?;

    // No leader sees these datanodes with both labels.
    site.classes.swap(ONLY_SSD, ONLY_HDD);
    let mut servers = stage.namenodes.clone();
    servers.extend([site.machine(ONLY_SSD), site.machine(ONLY_HDD)]);
    site.restart(&servers).await;
    site.await_replicas(FILE, &[SSD; 3]).await?;
    site.verify(FILE, FILE_BYTES).await
}

pub async fn data_returns_to_a_class_that_was_full_or_dead(stage: &Stage) -> Outcome {
    let site = Site::new(stage, "3x@ssd").await?;
    let full = &site.disks[MIXED].1;
    // Then `hdd` is the only other place.
    stage.kill(&[site.machine(CLASSES.len() - 1)]).await;

    full.limit(&directories()[0], 4_096);
    pause(6_000).await;
    site.write(FILE).await?;
    site.await_replicas(FILE, &[SSD, SSD, HDD]).await?;
    site.await_repair(|repair| repair.off_class_blocked > 0).await?;
    full.limit(&directories()[0], 1 << 40);
    site.await_replicas(FILE, &[SSD; 3]).await?;

    // Repair adds a replica to those on the disks, of which one is dead.
    stage.kill(&[site.machine(ONLY_SSD)]).await;
    site.await_replicas(FILE, &[SSD, SSD, SSD, HDD]).await?;
    stage.start(&[site.machine(ONLY_SSD)]).await;
    site.await_replicas(FILE, &[SSD; 3]).await?;
    site.await_repair(|repair| repair.off_class + repair.off_class_blocked == 0).await?;
    site.verify(FILE, FILE_BYTES).await
}

pub async fn files_and_snapshots_age_into_stripes(stage: &Stage) -> Outcome {
    let site = Site::new(stage, "3x@ssd,15s:ec-2+1@hdd").await?;
    site.write(FILE).await?;
    site.write("top/removed").await?;
    site.client.create_snapshot(&root(), at("top"), "s".into()).await?;
    site.client.unlink(&root(), at("top/removed")).await?;
    let kept = format!("{}/removed", snapshots::path("top", "s"));

    // Nothing ages early, and a new leader knows what is due.
    pause(5_000).await;
    site.await_replicas(FILE, &[SSD; 3]).await?;
    site.await_replicas(&kept, &[SSD; 3]).await?;
    site.restart(&stage.namenodes).await;
    site.await_replicas(FILE, &[HDD]).await?;
    site.await_replicas(&kept, &[HDD]).await?;

    stage.kill(&[site.machine(ONLY_HDD)]).await;
    site.verify(FILE, FILE_BYTES).await?;
    site.verify(&kept, FILE_BYTES).await
}

pub async fn a_cold_file_ages_beside_a_busy_log(stage: &Stage) -> Outcome {
    const LOG: &str = "top/log";
    let site = Site::new(stage, "3x@ssd,8s:3x@hdd").await?;
    let writer = Actor::new(stage).await?;
    writer.write(new_file(FILE, 0, 0), SMALL_BYTES).await?;
    writer.write(new_file(LOG, 0, 0), LOG_BYTES).await?;
    writer.close().await?;
    ensure!(site.chunks(FILE).await? == site.chunks(LOG).await?, "the files share no chunk");

    let log = site.client.verify(LOG, LOG_BYTES).await?;
    let split = async {
        site.await_replicas(FILE, &[HDD; 3]).await?;
        site.await_replicas(LOG, &[SSD; 3]).await?;

        // Compaction must not join the two small chunks again.
        let cold = site.chunks(FILE).await?;
        pause(12_000).await;
        ensure!(site.chunks(FILE).await? == cold, "the cold file was copied again");
        site.verify(FILE, SMALL_BYTES).await
    };
    tokio::select! {
        outcome = split => outcome,
        outcome = keep_appending(&log) => outcome,
    }
}

async fn keep_appending(log: &File) -> Outcome {
    let mut size = LOG_BYTES;
    loop {
        log.write_at(size, content(size..size + 10)).await?;
        log.flush().await?;
        size += 10;
        pause(1_000).await;
    }
}

async fn set_policy(client: &Actor, path: &str, policy: &str) -> Outcome {
    client.set_storage_policy(&root(), at(path), policy.parse().map_err(Failure)?).await?;
    Ok(())
}

/// A cluster whose disks have classes.
struct Site<'a> {
    stage: &'a Stage,
    client: Actor,
    disks: Vec<(String, SimulatedDisk)>,
    classes: [DiskClasses; 5],
}

impl<'a> Site<'a> {
    /// Starts datanodes with [`CLASSES`], and creates the directory `top` with a policy.
    async fn new(stage: &'a Stage, policy: &str) -> Outcome<Site<'a>> {
        stage.kill(&stage.datanodes).await;
        stage.set_classes(CLASSES.to_vec()).await;
        // A file system of its own, so that it can be full alone.
        stage.disks[MIXED].1.limit(&directories()[0], 1 << 40);
        stage.start(&stage.datanodes).await;
        let disks = stage.add_datanodes(CLASSES.len() - stage.datanodes.len()).await;

        let site = Site { stage, client: Actor::new(stage).await?, disks, classes: CLASSES };
        while !site.has_all_classes(&site.client.status().await?.datanodes) {
            pause(100).await;
        }
        site.client.make_directory("top").await?;
        set_policy(&site.client, "top", policy).await?;
        Ok(site)
    }

    /// Whether each datanode is live, and has reported its classes.
    fn has_all_classes(&self, nodes: &[fs::DatanodeInfo]) -> bool {
        self.disks.iter().zip(self.classes).all(|((address, _), classes)| {
            nodes.iter().any(|node| {
                node.address == *address
                    && node.liveness() == fs::Liveness::Live
                    && node.disks.iter().map(|disk| StorageClass::from_number(disk.storage_class)).eq(classes)
            })
        })
    }

    fn machine(&self, datanode: usize) -> Id {
        machine_at(&self.disks[datanode].0).expect("a simulated address")
    }

    /// Kills servers, and starts them with the present `classes`.
    async fn restart(&self, servers: &[Id]) {
        self.stage.kill(servers).await;
        self.stage.set_classes(self.classes.to_vec()).await;
        self.stage.start(servers).await;
    }

    /// Writes a file with the policy of its directory, and seals its chunks.
    async fn write(&self, path: &str) -> Outcome {
        let writer = Actor::new(self.stage).await?;
        writer.write(new_file(path, 0, 0), FILE_BYTES).await?;
        Ok(writer.close().await?)
    }

    /// Reads a file with a client that has cached nothing.
    async fn verify(&self, path: &str, size: u64) -> Outcome {
        Actor::new(self.stage).await?.verify(path, size).await.map(drop)
    }

    /// Waits until the disks have no chunks but those of [`FILE`], and the leader has no work.
    async fn await_idle(&self) -> Outcome {
        while replicas_on(&self.disks).len() > self.chunks(FILE).await?.len() {
            pause(500).await;
        }
        self.await_repair(|repair| repair.off_class + repair.in_flight == 0).await
    }

    /// Sends [`FILE`] to a class. Returns as soon as the disk of a datanode has done so many operations.
    async fn begin_move(&self, class: StorageClass, datanode: usize, operations: u64) -> Outcome {
        let disk = &self.disks[datanode].1;
        let until = disk.operations() + operations;
        set_policy(&self.client, FILE, &format!("3x@{class}")).await?;
        while disk.operations() < until {
            pause(5).await;
        }
        Ok(())
    }

    /// Returns the chunks of a file, and the other parts of their stripes.
    async fn chunks(&self, path: &str) -> Outcome<Vec<u64>> {
        let mut chunks = Vec::new();
        for info in self.client.layout(&root(), at(path), false, 0, FILE_BYTES).await?.chunks {
            chunks.push(info.chunk);
            if info.coding != 0 {
                chunks.extend(self.client.chunk(info.chunk).await?.others.iter().map(|part| part.chunk));
            }
        }
        ensure!(!chunks.is_empty(), "{path} has no chunks");
        Ok(chunks)
    }

    /// Waits until the disks have exactly these replicas of each of the [chunks](Site::chunks) of a file.
    async fn await_replicas(&self, path: &str, expected: &[StorageClass]) -> Outcome {
        let deadline = now() + MOVE_TIMEOUT_NS;
        loop {
            let chunks = self.chunks(path).await?;
            let on_disk = ClassesOnDisk::read(&self.disks, &self.classes);
            let Some(problem) = chunks.iter().find_map(|chunk| on_disk.compare(*chunk, expected)) else {
                return Ok(());
            };
            ensure!(now() < deadline, "{path} does not reach its classes: {problem}");
            self.stage.idle(Duration::from_millis(500)).await;
        }
    }

    async fn await_repair(&self, is_reached: fn(&fs::RepairInfo) -> bool) -> Outcome {
        while !is_reached(&self.client.status().await?.repair.unwrap_or_default()) {
            pause(500).await;
        }
        Ok(())
    }
}
