//! Injects faults into the machines of a run, and repairs them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_datanode::store::format::{HEADER, Header, Kind};
use cairn_simulated_disk::{Operation, SimulatedDisk};

use super::{CHECKER, Cluster, FIRST_DATANODE, Role, nanos};
use crate::event;
use crate::machine::{Id, now};
use crate::network::LinkSpeed;
use crate::nodes::{datanode, namenode};
use crate::plan::Fault;

/// Number of datanodes that acknowledge a write with the default policy.
const CHAIN_LENGTH: usize = 3;

/// The end of a fault.
#[derive(Debug, Clone)]
pub(super) enum Recovery {
    Link(Id, Id),
    LinkSpeed(Id, Id),
    Latency(Id, Id),
    Jitter,
    Names(Id),
    Clock(Id),
    Disk(Id),
    SlowDisk(Id),
    /// A machine whose writes were torn loses power and restarts.
    Torn(Id),
    /// A leader that gets answers late gets none any more.
    Deposed(Id),
}

impl Cluster {
    pub(super) fn inject(&mut self, fault: Fault) {
        self.begin(fault);
        let is_torn = |id: Id| {
            self.recoveries
                .iter()
                .any(|(_, recovery)| matches!(recovery, Recovery::Torn(torn) if *torn == id))
        };
        let working = self.datanodes().into_iter().filter(|id| self.machines.is_up(*id) && !is_torn(*id));
        if working.count() < 2 || self.forgetful.len() >= CHAIN_LENGTH {
            self.history.chains_at_risk.store(true, Ordering::Relaxed);
        }
    }

    fn begin(&mut self, fault: Fault) {
        let all: Vec<Id> = self.nodes.keys().copied().collect();
        let servers: Vec<Id> = self.namenodes().into_iter().chain(self.datanodes()).collect();
        let faulty_datanode = FIRST_DATANODE + self.plan.faulty_datanode as Id;
        let victim = match fault {
            Fault::LateAnswers => self.net.busiest(&self.namenodes()),
            Fault::NamenodePower
            | Fault::NamenodeKill
            | Fault::NamenodeTorn
            | Fault::NamenodeSync
            | Fault::NamenodeFull
            | Fault::NamenodeFlip
            | Fault::NamenodeWipe
            | Fault::ClockStep
            | Fault::FarNamenodes => self.pick_running(self.namenodes()),
            Fault::DatanodePower
            | Fault::DatanodeKill
            | Fault::DatanodeTorn
            | Fault::SlowDisk
            | Fault::Relabel => self.pick_running(self.datanodes()),
            Fault::Remote | Fault::SlowNames => self.pick_running(all.clone()),
            Fault::ClientCrash => self.pick_running(self.clients()),
            Fault::Freeze | Fault::Isolate | Fault::OneWay | Fault::Skew => self.pick_running(all.clone()),
            Fault::DatanodeDisk | Fault::FullDisk | Fault::Flip | Fault::DatanodeWipe => {
                self.pick_running(vec![faulty_datanode])
            }
            Fault::CutPair | Fault::SlowLink | Fault::Resets | Fault::Jitter | Fault::Blackout => {
                self.pick_running(servers.clone())
            }
        };
        self.look_at_replicas(faulty_datanode);
        let Some(id) = victim else { return };
        if matches!(fault, Fault::Flip | Fault::DatanodeWipe) && self.has_only_copy(id) {
            return;
        }
        if matches!(fault, Fault::Flip | Fault::DatanodeDisk | Fault::DatanodeTorn) {
            self.note_forgetful(id);
        }
        let name = self.nodes[&id].name.clone();
        event!("fault: {fault:?} at {name}");
        let restart_after = Some(self.random.millis(100, 5_000));
        match fault {
            Fault::NamenodePower | Fault::DatanodePower => self.take_down(id, true, restart_after),
            Fault::NamenodeKill | Fault::DatanodeKill | Fault::ClientCrash => {
                self.take_down(id, false, restart_after)
            }
            Fault::NamenodeTorn | Fault::DatanodeTorn => {
                self.disks[&id].cut_after(self.random.between(1, 25));
                self.schedule(50, 900, Recovery::Torn(id));
            }
            Fault::Relabel => {
                self.take_down(id, false, restart_after);
                if let Some(classes) = self.plan.classes.get_mut(id - FIRST_DATANODE) {
                    classes.reverse();
                }
            }
            Fault::Freeze => {
                let time = self.random.millis(100, 8_000);
                self.machines.freeze(id, time);
            }
            Fault::Isolate | Fault::OneWay => {
                let (receives, sends) = match fault {
                    Fault::Isolate => (false, false),
                    _ if self.random.chance(50) => (true, false),
                    _ => (false, true),
                };
                let until = now() + nanos(self.random.millis(300, 8_000));
                for other in all.into_iter().chain([CHECKER]).filter(|other| *other != id) {
                    if !sends {
                        self.cut(id, other, until);
                    }
                    if !receives {
                        self.cut(other, id, until);
                    }
                }
            }
            Fault::CutPair => {
                let others: Vec<Id> = all.into_iter().filter(|other| *other != id).collect();
                let other = *self.random.pick(&others);
                let until = now() + nanos(self.random.millis(300, 8_000));
                self.cut(id, other, until);
                self.cut(other, id, until);
            }
            Fault::SlowLink => {
                let others: Vec<Id> = all.into_iter().filter(|other| *other != id).collect();
                let other = *self.random.pick(&others);
                let speed = LinkSpeed {
                    min_latency_ns: 20_000_000,
                    max_latency_ns: self.random.between(50, 900) * 1_000_000,
                    byte_time_ns: self.random.between(0, 20_000),
                };
                self.net.set_link_speed(id, other, Some(speed));
                self.schedule(300, 6_000, Recovery::LinkSpeed(id, other));
            }
            Fault::FarNamenodes => {
                // Either all links between namenodes are slow, or only those of one namenode.
                let is_global = self.random.chance(50);
                let latency_ms = self.random.between(25, if is_global { 75 } else { 100 });
                let until = now() + nanos(self.random.millis(1_000, 10_000));
                for (from, to) in self.namenode_links() {
                    if is_global || from == id || to == id {
                        self.net.set_extra_latency(from, to, latency_ms * 1_000_000);
                        self.recoveries.push((until, Recovery::Latency(from, to)));
                    }
                }
            }
            Fault::LateAnswers => self.delay_answers(id),
            Fault::Remote => self.make_remote(id),
            Fault::SlowNames => {
                self.net.set_slow_names(id, true);
                self.schedule(2_000, 12_000, Recovery::Names(id));
            }
            Fault::ClockStep => self.step_clocks(id),
            Fault::Jitter => {
                let max_latency_ns = self.random.between(20, 300) * 1_000_000;
                self.net.set_default_speed(LinkSpeed { min_latency_ns: 0, max_latency_ns, byte_time_ns: 0 });
                self.schedule(300, 5_000, Recovery::Jitter);
            }
            Fault::Resets => {
                for other in all.into_iter().filter(|other| *other != id) {
                    self.net.reset(id, other, 60);
                }
            }
            Fault::Skew => {
                let skew_ns = self.random.below(20_000_000_000) as i64 - 10_000_000_000;
                self.nodes[&id].clock.set_skew(skew_ns);
            }
            Fault::SlowDisk => {
                self.nodes[&id].slow_ms.store(self.random.between(5, 600), Ordering::Relaxed);
                self.schedule(300, 5_000, Recovery::SlowDisk(id));
            }
            Fault::NamenodeSync => {
                self.disks[&id].fail(namenode::directory(), Operation::Sync, libc::EIO, Some(1));
            }
            Fault::NamenodeFull => {
                self.disks[&id].limit(namenode::directory(), self.random.between(0, 3 << 20));
                self.schedule(300, 4_000, Recovery::Disk(id));
            }
            Fault::DatanodeDisk => {
                let directory = self.random.pick(&datanode::directories()).clone();
                let operation = *self.random.pick(&[Operation::Read, Operation::Write, Operation::Sync]);
                let errno = if operation == Operation::Write && self.random.chance(50) {
                    libc::EROFS
                } else {
                    libc::EIO
                };
                let times = [None, Some(1), Some(3)];
                self.disks[&id].fail(directory, operation, errno, *self.random.pick(&times));
                self.schedule(500, 5_000, Recovery::Disk(id));
            }
            Fault::FullDisk => {
                self.history.disk_full.store(true, Ordering::Relaxed);
                self.disks[&id].limit("/data", self.random.between(0, 200 << 10));
                self.schedule(500, 5_000, Recovery::Disk(id));
            }
            Fault::Flip => {
                for _ in 0..self.random.between(1, 3) {
                    let flipped = self.disks[&id]
                        .flip_somewhere(self.random.pick(&datanode::directories()).join("chunks"));
                    event!("flipped {flipped:?}");
                }
            }
            Fault::NamenodeFlip => {
                if *self.faulty_namenode.get_or_insert(id) == id {
                    let flipped = self.disks[&id].flip_somewhere(namenode::directory().join("store.redb"));
                    event!("flipped {flipped:?}");
                    self.is_store_damaged = true;
                }
            }
            Fault::NamenodeWipe => {
                if self.faulty_namenode.is_none() {
                    self.take_down(id, true, restart_after);
                    self.replace_disk(id);
                }
            }
            Fault::DatanodeWipe => {
                self.take_down(id, true, restart_after);
                self.disks.insert(id, new_disk(self.random.any()));
            }
            Fault::Blackout => {
                for id in servers {
                    let restart_after = Some(self.random.millis(100, 2_500));
                    if self.machines.is_up(id) {
                        self.take_down(id, true, restart_after);
                    }
                }
            }
        }
    }

    fn make_remote(&mut self, id: Id) {
        let speed =
            LinkSpeed { min_latency_ns: 280_000_000, max_latency_ns: 290_000_000, byte_time_ns: 4_000 };
        let until = now() + nanos(self.random.millis(1_000, 10_000));
        for &other in self.nodes.keys().filter(|other| **other != id) {
            for (from, to) in [(id, other), (other, id)] {
                self.net.set_link_speed(from, to, Some(speed));
                self.recoveries.push((until, Recovery::LinkSpeed(from, to)));
            }
        }
    }

    fn step_clocks(&mut self, namenode: Id) {
        let hours: i64 = *self.random.pick(&[-8_760, -8, 8, 8_760]);
        let stepped = if self.random.chance(50) { self.namenodes() } else { vec![namenode] };
        for id in stepped {
            self.nodes[&id].clock.set_skew(hours * 3_600_000_000_000);
            self.schedule(1_000, 15_000, Recovery::Clock(id));
        }
    }

    /// Delays the answers to a leader's heartbeats by almost as much as it accepts, and cuts it off from the others a
    /// while later. Their promises to it expire before the last answers arrive.
    fn delay_answers(&mut self, leader: Id) {
        let latency_ns = self.random.between(850, 930) * 1_000_000;
        let deposed_at = now() + nanos(self.random.millis(1_200, 2_000));
        for other in self.namenodes().into_iter().filter(|id| *id != leader) {
            self.net.set_extra_latency(other, leader, latency_ns);
            self.recoveries.push((deposed_at, Recovery::Latency(other, leader)));
        }
        self.recoveries.push((deposed_at, Recovery::Deposed(leader)));
    }

    /// The links between namenodes, by direction.
    pub(super) fn namenode_links(&self) -> Vec<(Id, Id)> {
        let all = self.namenodes();
        let pairs = all.iter().flat_map(|&from| all.iter().map(move |&to| (from, to)));
        pairs.filter(|(from, to)| from != to).collect()
    }

    fn schedule(&mut self, min_ms: u64, max_ms: u64, recovery: Recovery) {
        let at = now() + nanos(self.random.millis(min_ms, max_ms));
        self.recoveries.push((at, recovery));
    }

    fn cut(&mut self, from: Id, to: Id, until: u64) {
        self.net.cut(from, to);
        self.recoveries.push((until, Recovery::Link(from, to)));
    }

    pub(super) fn run_due_recoveries(&mut self) {
        let (due, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.recoveries).into_iter().partition(|(at, _)| *at <= now());
        self.recoveries = rest;
        due.into_iter().for_each(|(_, recovery)| self.recover(recovery));
    }

    fn recover(&mut self, recovery: Recovery) {
        match recovery {
            Recovery::Link(from, to) => {
                // The same link may have been cut again, for longer.
                let again = |(_, other): &(u64, Recovery)| matches!(other, Recovery::Link(f, t) if (*f, *t) == (from, to));
                if !self.recoveries.iter().any(again) {
                    self.net.heal(from, to);
                }
            }
            Recovery::Latency(from, to) => self.net.set_extra_latency(from, to, 0),
            Recovery::Deposed(leader) => {
                let until = now() + nanos(self.random.millis(2_500, 4_000));
                // Some clients turn to the next leader, while the others still read through this one.
                let (mut others, clients) = (self.namenodes(), self.clients());
                others.retain(|id| *id != leader);
                others.extend(clients.into_iter().filter(|_| self.random.chance(50)));
                for other in others {
                    self.cut(leader, other, until);
                    self.cut(other, leader, until);
                }
            }
            Recovery::LinkSpeed(from, to) => self.net.set_link_speed(from, to, None),
            Recovery::Names(id) => self.net.set_slow_names(id, false),
            Recovery::Clock(id) => self.nodes[&id].clock.set_skew(0),
            Recovery::Jitter => self.net.set_default_speed(LinkSpeed::default()),
            Recovery::Disk(id) => {
                self.disks[&id].mend("/");
                reset_capacity(&self.disks[&id]);
            }
            Recovery::SlowDisk(id) => self.nodes[&id].slow_ms.store(0, Ordering::Relaxed),
            Recovery::Torn(id) => {
                let restart_after = Some(self.random.millis(100, 3_000));
                self.take_down(id, true, restart_after);
            }
        }
    }

    /// Ends all faults.
    pub(super) fn end_faults(&mut self) {
        event!("faults end");
        self.faults_over = true;
        self.history.stop.store(true, Ordering::Relaxed);
        for (_, recovery) in std::mem::take(&mut self.recoveries) {
            self.recover(recovery);
        }
        self.net.heal_all();
        self.machines.thaw();
        let soon = now() + 300_000_000;
        for (id, node) in &mut self.nodes {
            node.slow_ms.store(0, Ordering::Relaxed);
            if let Some(disk) = self.disks.get(id) {
                disk.mend("/");
            }
            match node.role {
                Role::Client(_) => node.restart_at = None,
                _ => node.restart_at = node.restart_at.map(|at| at.min(soon)),
            }
        }
        // A datanode does not use a failed disk again until it is restarted.
        let faulty_datanode = FIRST_DATANODE + self.plan.faulty_datanode as Id;
        if self.machines.is_up(faulty_datanode) && self.plan.faults.contains(&Fault::DatanodeDisk) {
            self.take_down(faulty_datanode, false, Some(Duration::from_millis(300)));
        }
    }

    /// Notes that a machine is about to lose what it has not synced. Published bytes outlive that on one datanode, unless
    /// no other has them.
    pub(super) fn note_forgetful(&mut self, id: Id) {
        if self.datanodes().contains(&id) {
            self.forgetful.insert(id);
            if self.plan.publishes && (self.forgetful.len() > 1 || self.has_only_copy(id)) {
                self.history.memory_losses.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Notes the sealed chunks on the disks that no fault damages.
    fn look_at_replicas(&mut self, faulty_datanode: Id) {
        if !self.plan.faults.iter().any(|fault| matches!(fault, Fault::Flip | Fault::DatanodeWipe)) {
            return;
        }
        let sound = self.datanodes().into_iter().filter(|id| *id != faulty_datanode);
        let all = sound.flat_map(|id| replicas(&self.disks[&id]));
        let sealed: BTreeSet<u64> =
            all.filter(|(_, replica)| replica.is_sealed).map(|(chunk, _)| chunk).collect();
        // A power failure may undo a seal that is seen only once.
        self.safe_chunks.extend(sealed.intersection(&self.sealed_chunks));
        self.sealed_chunks = sealed;
    }

    /// Returns whether this datanode's disk holds the only copy of a chunk, or of the end of a sealed one.
    /// That happens when the chunk was written while all other datanodes were down, or when they lost data
    /// that was not synced in a power failure, or are about to. CairnFS does not guarantee such data after
    /// the loss of this disk. It does if the others have deleted their replicas: of garbage, or of a chunk in
    /// a stripe.
    fn has_only_copy(&self, id: Id) -> bool {
        let others: Vec<_> = self.datanodes().into_iter().filter(|other| *other != id).collect();
        let others: Vec<_> = others.iter().map(|other| replicas(&self.disks[other])).collect();
        // After a power failure of all datanodes, an open replica may be shorter than this one for good.
        let can_replace = |own: &Replica, other: &Replica| {
            other.length >= own.length && (other.is_sealed || !own.is_sealed)
        };
        replicas(&self.disks[&id]).iter().any(|(chunk, own)| {
            let mut elsewhere = others.iter().filter_map(|replicas| replicas.get(chunk)).peekable();
            let is_deleted = elsewhere.peek().is_none() && self.safe_chunks.contains(chunk);
            !is_deleted && !elsewhere.any(|other| can_replace(own, other))
        })
    }
}

/// Creates a disk with separate file systems for the data of datanodes and namenodes. They exist from the
/// start: a different file system in their place would be a fault.
pub(super) fn new_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    reset_capacity(&disk);
    disk
}

/// Gives the file systems of a disk ample free space.
fn reset_capacity(disk: &SimulatedDisk) {
    for directory in [PathBuf::from("/data"), namenode::directory()] {
        disk.limit(directory, 1 << 40);
    }
}

/// A replica on one disk.
pub(crate) struct Replica {
    pub(crate) length: u64,
    pub(crate) is_sealed: bool,
}

/// Returns the replicas on a datanode's disk by chunk: the longer one if two directories hold the same chunk.
pub(crate) fn replicas(disk: &SimulatedDisk) -> BTreeMap<u64, Replica> {
    let files = datanode::directories().into_iter().flat_map(|dir| disk.files(dir.join("chunks")));
    let mut all: Vec<_> = files.filter_map(|sums| replica(disk, &sums)).collect();
    all.sort_by_key(|(chunk, replica)| (*chunk, replica.length));
    all.into_iter().collect()
}

/// Returns the replica that belongs to a checksum file, unless its header is damaged or its data file is missing.
fn replica(disk: &SimulatedDisk, sums: &Path) -> Option<(u64, Replica)> {
    sums.extension().filter(|suffix| *suffix == "crc")?;
    let chunk = u64::from_str_radix(sums.file_stem()?.to_str()?, 16).ok()?;
    let length = disk.content(sums.with_extension("data"))?.len() as u64;
    let header = Header::decode(disk.content(sums)?.first_chunk::<HEADER>()?, chunk).ok()?;
    let is_sealed = header.kind == Kind::Sealed;
    Some((chunk, Replica { length, is_sealed }))
}
