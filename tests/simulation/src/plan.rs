//! The faults of a run and their times, derived from the seed alone.

use std::time::Duration;

use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::storage_class::StorageClass;

use crate::nodes::datanode::DiskClasses;
use crate::random::Random;

/// Chunk size in a [scenario](crate::scenarios), in bytes.
pub const SCRIPTED_CHUNK_BYTES: u64 = 64 << 10;
/// One in so many seeds begins at the feature level of the last release.
const UPGRADE_EVERY: u64 = 5;
/// The first seed with [`Fault::ENVIRONMENT`] or storage classes. The plans of those before it are known to find the
/// planted bugs.
const FIRST_ENVIRONMENT_SEED: u64 = 10;
/// The disks of a seed with storage classes. The first three datanodes can meet all policies of the clients.
const CLASSES: [DiskClasses; 4] = [
    [StorageClass::SSD, StorageClass::HDD],
    [StorageClass::SSD, StorageClass::HDD],
    [StorageClass::HDD, StorageClass::SSD],
    [StorageClass::SSD, StorageClass::SSD],
];

/// A kind of fault. Each run has a random selection of them, so that rare combinations occur too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Fault {
    /// A namenode's machine loses power.
    NamenodePower,
    /// A namenode's process is killed.
    NamenodeKill,
    /// A namenode's machine loses power in the middle of a write.
    NamenodeTorn,
    DatanodePower,
    DatanodeKill,
    DatanodeTorn,
    /// A client process dies without closing its sessions.
    ClientCrash,
    /// A process is suspended for a while and resumes.
    Freeze,
    /// A machine is cut off from all others.
    Isolate,
    /// A machine can only receive from the others, or only send to them.
    OneWay,
    /// Two machines cannot reach each other.
    CutPair,
    /// Messages between two machines have a high latency.
    SlowLink,
    /// All messages have a high latency, which differs between connections.
    Jitter,
    /// Connections are reset, and data in flight is lost.
    Resets,
    /// A machine's time of day jumps.
    Skew,
    /// A datanode's disk is slow.
    SlowDisk,
    /// A namenode's fsync fails.
    NamenodeSync,
    /// A namenode's disk is full.
    NamenodeFull,
    /// Reads, writes or syncs of a datanode's disk fail.
    DatanodeDisk,
    /// A datanode's disk is full.
    FullDisk,
    /// A bit of a datanode's disk flips.
    Flip,
    /// A bit of a namenode's store flips. The log is spared: a flip in its last acknowledged record cannot be
    /// told from a torn write.
    NamenodeFlip,
    /// A namenode restarts with an empty disk.
    NamenodeWipe,
    /// A datanode restarts with an empty disk.
    DatanodeWipe,
    /// All servers lose power at once.
    Blackout,
    /// The latency between namenodes is high for a while.
    FarNamenodes,
    /// The leader gets the other namenodes' answers late, and then loses them.
    LateAnswers,
    /// A machine is behind a link of 2 Mbit/s with a round trip of 600 ms.
    Remote,
    /// A machine's first name server is silent.
    SlowNames,
    /// The clocks of one namenode or of all are wrong by up to a year, and are corrected.
    ClockStep,
    /// A datanode is killed, and restarts with the storage classes of its directories exchanged.
    Relabel,
}

impl Fault {
    /// Faults of the site's network and time source.
    const ENVIRONMENT: [Fault; 3] = [Fault::Remote, Fault::SlowNames, Fault::ClockStep];

    /// The faults up to `Blackout`. Later ones are drawn separately, so that the other choices of a seed stay the same.
    pub const ALL: [Fault; 25] = [
        Fault::NamenodePower,
        Fault::NamenodeKill,
        Fault::NamenodeTorn,
        Fault::DatanodePower,
        Fault::DatanodeKill,
        Fault::DatanodeTorn,
        Fault::ClientCrash,
        Fault::Freeze,
        Fault::Isolate,
        Fault::OneWay,
        Fault::CutPair,
        Fault::SlowLink,
        Fault::Jitter,
        Fault::Resets,
        Fault::Skew,
        Fault::SlowDisk,
        Fault::NamenodeSync,
        Fault::NamenodeFull,
        Fault::DatanodeDisk,
        Fault::FullDisk,
        Fault::Flip,
        Fault::NamenodeFlip,
        Fault::NamenodeWipe,
        Fault::DatanodeWipe,
        Fault::Blackout,
    ];
}

/// The loss of namenodes with their disks, at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disaster {
    /// A new group begins with a backup that was taken under the faults.
    AllLost,
    /// A new group begins with the directory of one namenode.
    OneSurvives,
}

/// The plan of a run.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// Number of clients.
    pub clients: u64,
    /// Number of datanodes.
    pub datanodes: u64,
    /// Duration of the phase with client operations and faults.
    pub workload_time: Duration,
    /// The faults that may be injected.
    pub faults: Vec<Fault>,
    /// Shortest and longest time between two faults, in milliseconds.
    pub fault_interval_ms: (u64, u64),
    /// Longest pause between two operations of a client, in milliseconds.
    pub max_pause_ms: u64,
    /// Chunk size in bytes: small, so that chunks fill up, or several blocks.
    pub chunk_size: u64,
    /// Number of log entries that namenodes keep for followers: small, so that some followers need a
    /// snapshot.
    pub log_retain_entries: u64,
    /// Whether clients transfer the leadership, as administrators do.
    pub transfers_leadership: bool,
    /// Whether two more clients go through [outages](crate::outages).
    pub has_outages: bool,
    /// Whether the clients also write and read [logs with tails](crate::client::publishing).
    pub publishes: bool,
    /// Number of datanodes that fall [silent](crate::invariants::silence) after the cluster has healed.
    pub silent_datanodes: u64,
    /// How the run ends, after all other checks.
    pub disaster: Option<Disaster>,
    /// Number of log entries between two [audits](crate::invariants::protection::audit), each of which reads all files.
    pub audit_interval: u64,
    /// Latency between namenodes during the whole run, in milliseconds. 0: the same as on other links.
    pub namenode_latency_ms: u64,
    /// The datanode (from 0) whose disk may be damaged or lost. Replication could not make up for a second
    /// one.
    pub faulty_datanode: u64,
    /// The feature level with which the cluster is formed. One below this version's leads to an [upgrade](crate::upgrade).
    pub initial_level: u32,
    /// The racks of the first datanodes. The others share one.
    pub racks: &'static [&'static str],
    /// Whether the namenodes have the default election timeout and heartbeat interval.
    pub has_default_timeouts: bool,
    /// The storage classes of the first datanodes. The others have none.
    pub classes: Vec<DiskClasses>,
}

impl Plan {
    /// The plan of a [scenario](crate::scenarios): servers only, and no faults.
    pub fn scripted(seed: u64) -> Plan {
        Plan {
            clients: 0,
            datanodes: 3,
            faults: Vec::new(),
            chunk_size: SCRIPTED_CHUNK_BYTES,
            log_retain_entries: 400,
            audit_interval: 1,
            namenode_latency_ms: 0,
            initial_level: FEATURE_LEVEL,
            classes: Vec::new(),
            ..Plan::of(seed)
        }
    }

    /// The plan of a seed.
    pub fn of(seed: u64) -> Plan {
        let mut random = Random::new(seed, "plan");
        let percent = *random.pick(&[0, 15, 30, 30, 60, 100]);
        let mut faults: Vec<Fault> = Fault::ALL.into_iter().filter(|_| random.chance(percent)).collect();
        let mut latency_random = Random::new(seed, "distance");
        let namenode_latency_ms = if latency_random.chance(10) { latency_random.between(25, 75) } else { 0 };
        if namenode_latency_ms == 0 && latency_random.chance(percent) {
            faults.push(Fault::FarNamenodes);
        }
        let mut leader_random = Random::new(seed, "leaders");
        let has_late_answers = namenode_latency_ms == 0 && leader_random.chance(25);
        if has_late_answers {
            faults.push(Fault::LateAnswers);
        }
        let shortest = *random.pick(&[150, 400, 1_000]);
        let datanodes = random.between(3, 5);
        let mut end_random = Random::new(seed, "end");
        let disaster = *end_random.pick(&[Disaster::AllLost, Disaster::AllLost, Disaster::OneSurvives]);
        let publishes = Random::new(seed, "publishes").chance(40);
        // In turn and not by chance, so that the few seeds of the gate have both levels.
        let is_upgraded = seed % UPGRADE_EVERY == UPGRADE_EVERY - 1;
        if seed >= FIRST_ENVIRONMENT_SEED {
            let mut site_random = Random::new(seed, "environment");
            faults.extend(Fault::ENVIRONMENT.into_iter().filter(|_| site_random.chance(percent)));
        }
        let has_classes = seed >= FIRST_ENVIRONMENT_SEED && seed % UPGRADE_EVERY == 2;
        if has_classes {
            faults.push(Fault::Relabel);
        }
        Plan {
            seed,
            clients: random.between(1, 4),
            datanodes,
            workload_time: random.millis(6_000, 16_000),
            faults,
            fault_interval_ms: (shortest, shortest * 5),
            max_pause_ms: *random.pick(&[20, 60, 200]),
            log_retain_entries: *random.pick(&[8, 40, 400]),
            faulty_datanode: random.below(datanodes),
            // Leaders that change for two reasons at once would hide that two of them answer.
            transfers_leadership: !has_late_answers && leader_random.chance(50),
            has_outages: Random::new(seed, "has outages").chance(50),
            publishes,
            initial_level: if is_upgraded { MIN_FEATURE_LEVEL } else { FEATURE_LEVEL },
            silent_datanodes: *end_random.pick(&[0, 1, 1, 2]),
            disaster: end_random.chance(25).then_some(disaster),
            audit_interval: if end_random.chance(10) { 1 } else { 32 },
            namenode_latency_ms,
            racks: &[],
            has_default_timeouts: false,
            classes: if has_classes { CLASSES.to_vec() } else { Vec::new() },
            chunk_size: *random.pick(&[24 << 10, 24 << 10, 160 << 10]),
        }
    }
}
