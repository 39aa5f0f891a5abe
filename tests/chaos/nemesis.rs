//! Injects faults in an order that follows from a seed, and repairs them: several at once, none permanent.
//!
//! The faults never destroy data that the cluster promises to keep. A killed process keeps its synced data,
//! so any number may be killed. Faults that destroy data (a wiped disk, damaged files) hit one node or chunk
//! at a time, and the next one only after the cluster has healed.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::Value;

use crate::history::Recorder;
use crate::nodes::{Node, Nodes, Role, all_voters, replicated};

/// Maximum number of simultaneous faults.
const AT_ONCE: usize = 3;
/// Minimum time between two losses of data: longer than a client keeps an unused chunk open.
const BETWEEN_LOSSES: Duration = Duration::from_secs(32);

/// Size of a block with its own checksum, in bytes.
const BLOCK: u64 = 64 << 10;

/// A fault that will be repaired.
enum Broken {
    Down(String),
    Paused(String),
    Parted(Vec<usize>),
    Slow(usize),
}

/// The kind of process to kill.
#[derive(Clone, Copy)]
pub enum Target {
    Datanode,
    Leader,
    Mount,
}

/// A damaged byte of a replica, to check whether the damage is still there.
struct Damage {
    path: PathBuf,
    at: u64,
    byte: u8,
}

impl Damage {
    fn is_there(&self) -> bool {
        let mut byte = [0];
        let read = std::fs::File::open(&self.path).and_then(|file| file.read_exact_at(&mut byte, self.at));
        read.is_ok() && byte[0] == self.byte
    }
}

pub struct Nemesis<'a> {
    nodes: &'a mut Nodes,
    recorder: &'a Recorder,
    random: SmallRng,
    broken: Vec<(Instant, Broken)>,
    /// Number of faults so far.
    pub faults: usize,
    /// Time of the last loss of data.
    lost: Option<Instant>,
    damage: Vec<Damage>,
    /// Processes that ended unexpectedly.
    pub fallen: Vec<String>,
}

impl<'a> Nemesis<'a> {
    pub fn new(nodes: &'a mut Nodes, recorder: &'a Recorder, random: SmallRng) -> Nemesis<'a> {
        Nemesis {
            nodes,
            recorder,
            random,
            broken: Vec::new(),
            faults: 0,
            lost: None,
            damage: Vec::new(),
            fallen: Vec::new(),
        }
    }

    /// Injects and repairs faults for the given time, and repairs all of them at the end.
    pub fn inject_faults(&mut self, time: Duration) {
        let over = Instant::now() + time;
        while Instant::now() < over {
            let pause = Duration::from_millis(self.random.random_range(200..1500));
            let next = Instant::now() + pause;
            self.repair(|due| due <= next);
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
            self.watch();
            if self.broken.len() < AT_ONCE {
                self.inject_fault();
            }
        }
        self.repair_all();
    }

    pub fn nodes(&self) -> &Nodes {
        self.nodes
    }

    /// Kills one process, if there is such a one now. [`Nemesis::repair_due`] restarts it after some seconds.
    pub fn kill_one(&mut self, target: Target) {
        match target {
            Target::Datanode => self.kill(|node| node.role == Role::Datanode),
            Target::Leader => self.kill_leader(),
            Target::Mount => self.kill(|node| node.role == Role::Mount),
        }
    }

    /// Kills all mounts for good, which ends the calls that hang in them.
    pub fn abort_mounts(&mut self) {
        for name in self.nodes.names(Role::Mount) {
            self.nodes.kill(&name);
        }
    }

    /// Repairs the faults whose time is over, and looks for processes that have ended or come up.
    pub fn repair_due(&mut self) {
        let now = Instant::now();
        self.repair(|due| due <= now);
        self.watch();
    }

    /// Repairs all faults, and waits for the mounts.
    pub fn repair_all(&mut self) {
        self.repair(|_| true);
        self.nodes.network.heal().expect("links can be restored");
        self.nodes.wait_all_mounted();
        self.recorder.note("all repaired");
        self.watch();
    }

    fn watch(&mut self) {
        for fallen in self.nodes.ended_by_themselves() {
            self.recorder.note(&fallen);
            self.fallen.push(fallen);
        }
        for name in self.nodes.names(Role::Mount) {
            self.nodes.came_up(&name);
        }
    }

    fn repair(&mut self, due: impl Fn(Instant) -> bool) {
        let (over, kept) = std::mem::take(&mut self.broken).into_iter().partition(|(until, _)| due(*until));
        self.broken = kept;
        let over: Vec<(Instant, Broken)> = over;
        for (_, broken) in over {
            match broken {
                Broken::Down(name) if !self.nodes.node(&name).running() => {
                    self.recorder.note(&format!("start {name}"));
                    self.nodes.begin(&name);
                }
                Broken::Paused(name) if self.nodes.node(&name).paused => {
                    self.recorder.note(&format!("resume {name}"));
                    self.nodes.resume(&name);
                }
                Broken::Parted(set) => {
                    self.recorder.note(&format!("join {set:?}"));
                    self.nodes.network.join(&set).expect("links can be restored");
                }
                Broken::Slow(host) => {
                    self.recorder.note(&format!("quicken {host}"));
                    self.nodes.network.remove_limit(host).expect("a limit can be removed");
                }
                Broken::Down(_) | Broken::Paused(_) => {}
            }
        }
    }

    fn seconds(&mut self, least: f64, most: f64) -> Instant {
        Instant::now() + Duration::from_secs_f64(self.random.random_range(least..most))
    }

    /// Returns the name of a random running process that satisfies `fits`.
    fn victim(&mut self, fits: impl Fn(&Node) -> bool) -> Option<String> {
        let working = self.nodes.nodes.iter().filter(|node| node.running() && !node.paused && fits(node));
        let names: Vec<&str> = working.map(|node| node.name.as_str()).collect();
        names.choose(&mut self.random).map(|name| name.to_string())
    }

    fn inject_fault(&mut self) {
        match self.random.random_range(0..100) {
            0..24 => self.kill(|_| true),
            24..32 => self.kill_leader(),
            32..50 => self.pause(),
            50..68 => self.part(),
            68..76 => self.slow(),
            76..80 => self.power_cut(),
            _ => self.destroy(),
        }
    }

    fn record_fault(&mut self, what: &str) {
        self.recorder.note(what);
        self.faults += 1;
    }

    fn kill(&mut self, fits: impl Fn(&Node) -> bool) {
        let Some(name) = self.victim(fits) else { return };
        self.record_fault(&format!("kill {name}"));
        self.nodes.kill(&name);
        let until = self.seconds(0.1, 6.0);
        self.broken.push((until, Broken::Down(name)));
    }

    fn kill_leader(&mut self) {
        let Some(name) = self.nodes.leader_now() else { return };
        if self.nodes.node(&name).running() {
            self.record_fault(&format!("kill the leader, {name}"));
            self.nodes.kill(&name);
            let until = self.seconds(0.1, 4.0);
            self.broken.push((until, Broken::Down(name)));
        }
    }

    fn pause(&mut self) {
        let Some(name) = self.victim(|_| true) else { return };
        self.record_fault(&format!("pause {name}"));
        self.nodes.pause(&name);
        let until = self.seconds(0.3, 8.0);
        self.broken.push((until, Broken::Paused(name)));
    }

    fn part(&mut self) {
        let hosts = self.nodes.nodes.len() + self.nodes.shape.clients;
        let leader = if self.random.random_bool(0.35) { self.nodes.leader_now() } else { None };
        let set: Vec<usize> = match leader {
            Some(name) => vec![self.nodes.node(&name).host],
            None => {
                let size = *[1, 1, 1, 2, 2, 3, 4].choose(&mut self.random).expect("sizes");
                let mut all: Vec<usize> = (0..hosts).collect();
                all.shuffle(&mut self.random);
                all[..size].to_vec()
            }
        };
        let (sends, hears) = *[(true, true), (true, true), (true, false), (false, true)]
            .choose(&mut self.random)
            .expect("kinds");
        self.record_fault(&format!("part {set:?} from all others, sends cut: {sends}, hears cut: {hears}"));
        self.nodes.network.part(&set, sends, hears).expect("links can be cut");
        let until = self.seconds(0.5, 8.0);
        self.broken.push((until, Broken::Parted(set)));
    }

    fn slow(&mut self) {
        let host = self.random.random_range(0..self.nodes.nodes.len());
        let kilobits = self.random.random_range(500..8000);
        self.record_fault(&format!("slow {host} down to {kilobits} kbit/s"));
        self.nodes.network.slow(host, kilobits).expect("a link can be slowed");
        let until = self.seconds(1.0, 6.0);
        self.broken.push((until, Broken::Slow(host)));
    }

    /// Kills all servers at once and restarts them in any order.
    fn power_cut(&mut self) {
        self.record_fault("power cut");
        let mut names: Vec<String> = self.nodes.names(Role::Namenode);
        names.extend(self.nodes.names(Role::Datanode));
        for name in &names {
            if self.nodes.node(name).running() {
                self.nodes.kill(name);
            }
        }
        names.shuffle(&mut self.random);
        let mut at = self.seconds(0.1, 1.0);
        for name in names {
            at += Duration::from_millis(self.random.random_range(0..400));
            self.broken.push((at, Broken::Down(name)));
        }
    }

    /// Destroys data, if the cluster has healed from the last loss.
    fn destroy(&mut self) {
        if self.lost.is_some_and(|lost| lost.elapsed() < BETWEEN_LOSSES) {
            return;
        }
        let Some(status) = self.nodes.status() else { return };
        let (datanodes, namenodes) = (self.nodes.shape.datanodes, self.nodes.shape.namenodes);
        let live = |node: &&Value| node["liveness"] == "live";
        let live = status["datanodes"].as_array().map_or(0, |nodes| nodes.iter().filter(live).count());
        let whole = replicated(&status) && live == datanodes && all_voters(&status, namenodes);
        let healed = whole && !self.damage.iter().any(Damage::is_there);
        if !healed {
            return;
        }
        self.damage.clear();
        match self.random.random_range(0..10) {
            0..4 => self.wipe(Role::Datanode),
            4..7 => self.wipe(Role::Namenode),
            _ => self.damage(),
        }
    }

    fn wipe(&mut self, role: Role) {
        let Some(name) = self.victim(|node| node.role == role) else { return };
        self.record_fault(&format!("wipe {name}"));
        self.nodes.kill(&name);
        self.nodes.wipe(&name);
        self.lost = Some(Instant::now());
        let until = self.seconds(0.1, 3.0);
        self.broken.push((until, Broken::Down(name)));
    }

    /// Flips a bit in some or all replicas of a chunk, each time in another block, so that every block has
    /// intact copies left.
    fn damage(&mut self) {
        let all = self.nodes.replicas(true);
        let Some((chunk, ..)) = all.choose(&mut self.random) else { return };
        let mut replicas: Vec<_> = all.iter().filter(|(of, ..)| of == chunk).collect();
        // With fewer replicas, the damaged one might be the only one.
        if replicas.len() < 3 {
            return;
        }
        replicas.shuffle(&mut self.random);
        let length = std::fs::metadata(&replicas[0].2).map_or(0, |found| found.len());
        let mut blocks: Vec<u64> = (0..length.div_ceil(BLOCK)).collect();
        blocks.shuffle(&mut self.random);
        let many = self.random.random_range(1..=replicas.len());
        for ((_, node, path), block) in replicas.into_iter().zip(blocks).take(many) {
            let at = block * BLOCK + self.random.random_range(0..BLOCK.min(length - block * BLOCK));
            if let Some(damage) = flip(path, at) {
                self.damage.push(damage);
                self.record_fault(&format!("damage byte {at} of chunk {chunk} on {node}"));
                self.lost = Some(Instant::now());
            }
        }
    }
}

fn flip(path: &Path, at: u64) -> Option<Damage> {
    let file = OpenOptions::new().read(true).write(true).open(path).ok()?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).ok()?;
    byte[0] ^= 0x20;
    file.write_all_at(&byte, at).ok()?;
    Some(Damage { path: path.to_owned(), at, byte: byte[0] })
}
