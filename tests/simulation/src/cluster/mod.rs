//! All machines of a run with their processes and disks. Their faults are in `faults`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use cairn_host::Env;
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_simulated_disk::SimulatedDisk;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock::SimulatedClock;
use crate::history::History;
use crate::invariants::silence::Silence;
use crate::invariants::{moves, namespace, one_leader, protection};
use crate::machine::{Id, Machines, now};
use crate::network::Net;
use crate::nodes::{datanode, namenode};
use crate::plan::{Disaster, Fault, Plan};
use crate::random::Random;
use crate::{check, client, event, outages, upgrade};

mod disaster;
pub(crate) mod faults;
pub mod stage;

use faults::{Recovery, new_disk};

/// Number of namenodes in every run.
pub const NAMENODES: u64 = 3;
const FIRST_NAMENODE: Id = 1;
const FIRST_DATANODE: Id = 11;
const FIRST_CLIENT: Id = 21;
/// The machine of the client that runs the checks at the end.
const CHECKER: Id = 31;
/// The machine that watches the leaders. No fault concerns it.
const WATCHER: Id = 32;
/// The machine of the two clients that go through outages, and their places in the network. Only the servers' faults
/// concern them.
const HOLDER: Id = 33;
const OTHER: Id = 34;
/// The machine of the client that takes a backup. Only the servers' faults concern it.
const ARCHIVIST: Id = 35;
/// The machine of the client that finalizes an upgrade. Only the servers' faults concern it.
const ADMINISTRATOR: Id = 36;
/// Time that suffices for an election and for a new namenode to catch up, in milliseconds.
const CATCH_UP_MS: u64 = 12_000;

/// The role of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Namenode,
    Datanode,
    Client(u64),
    Checker,
}

struct Node {
    role: Role,
    name: String,
    address: String,
    clock: SimulatedClock,
    slow_ms: Arc<AtomicU64>,
    stop: watch::Sender<bool>,
    /// Number of starts.
    starts: u64,
    /// Time of the next start, while the process is down.
    restart_at: Option<u64>,
    /// Reason for the last end of the process.
    exit_reason: Option<String>,
}

/// A simulated cluster with its clients, network, disks and faults.
pub struct Cluster {
    plan: Plan,
    random: Random,
    machines: Machines,
    net: Net,
    nodes: BTreeMap<Id, Node>,
    disks: BTreeMap<Id, SimulatedDisk>,
    history: Arc<History>,
    /// The last log index whose state was audited.
    audited: Arc<AtomicU64>,
    /// Watches the protection of chunks, in scenarios with storage classes.
    moves: moves::Monitor,
    exits: Arc<Mutex<Vec<(Id, String)>>>,
    /// Pending recoveries with their times.
    recoveries: Vec<(u64, Recovery)>,
    next_fault: u64,
    faults_over: bool,
    /// The namenode whose disk was emptied or damaged. There is at most one in a run: a second disk might
    /// hold the last copy of committed entries.
    faulty_namenode: Option<Id>,
    /// The store of `faulty_namenode` is damaged, and the namenode has not noticed yet.
    is_store_damaged: bool,
    /// Chunks that were sealed on a sound disk at the last fault.
    sealed_chunks: BTreeSet<u64>,
    /// Chunks that were sealed and synced on a sound disk at some time.
    safe_chunks: BTreeSet<u64>,
    /// The datanodes that may have lost bytes that they had not synced.
    forgetful: BTreeSet<Id>,
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}

impl Cluster {
    /// Creates all machines of a plan. None of them runs yet.
    pub fn new(plan: Plan) -> Cluster {
        let seed = plan.seed;
        let mut cluster = Cluster {
            random: Random::new(seed, "faults"),
            machines: Machines::new(seed),
            net: Net::new(seed),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            history: History::new(plan.initial_level),
            audited: Arc::default(),
            moves: moves::Monitor::default(),
            exits: Arc::default(),
            recoveries: Vec::new(),
            next_fault: 2_500_000_000,
            faults_over: false,
            faulty_namenode: None,
            is_store_damaged: false,
            sealed_chunks: BTreeSet::new(),
            safe_chunks: BTreeSet::new(),
            forgetful: BTreeSet::new(),
            plan,
        };
        for at in 0..NAMENODES as Id {
            cluster.add(FIRST_NAMENODE + at, Role::Namenode, format!("n{}", at + 1), 7400);
        }
        (0..cluster.plan.datanodes).for_each(|_| cluster.add_datanode());
        for at in 0..cluster.plan.clients as Id {
            cluster.add(FIRST_CLIENT + at, Role::Client(at as u64 + 1), format!("c{}", at + 1), 0);
        }
        for (from, to) in cluster.namenode_links() {
            cluster.net.set_extra_latency(from, to, cluster.plan.namenode_latency_ms * 1_000_000);
        }
        cluster
    }

    /// Adds a machine, which starts with the next step.
    fn add(&mut self, id: Id, role: Role, name: String, port: u16) {
        let node = Node {
            role,
            name,
            address: format!("10.0.0.{id}:{port}"),
            clock: SimulatedClock::default(),
            slow_ms: Arc::default(),
            stop: watch::Sender::new(false),
            starts: 0,
            restart_at: Some(0),
            exit_reason: None,
        };
        self.nodes.insert(id, node);
        if matches!(role, Role::Namenode | Role::Datanode) {
            self.disks.insert(id, new_disk(self.plan.seed ^ id as u64));
        }
    }

    fn add_datanode(&mut self) {
        let count = self.datanodes().len();
        self.add(FIRST_DATANODE + count, Role::Datanode, format!("d{}", count + 1), 7500);
    }

    fn nodes_where(&self, which: impl Fn(Role) -> bool) -> Vec<Id> {
        self.nodes.iter().filter(|(_, node)| which(node.role)).map(|(id, _)| *id).collect()
    }

    fn namenodes(&self) -> Vec<Id> {
        self.nodes_where(|role| role == Role::Namenode)
    }

    fn datanodes(&self) -> Vec<Id> {
        self.nodes_where(|role| role == Role::Datanode)
    }

    fn clients(&self) -> Vec<Id> {
        self.nodes_where(|role| matches!(role, Role::Client(_)))
    }

    fn addresses(&self) -> Vec<String> {
        self.namenodes().iter().map(|id| self.nodes[id].address.clone()).collect()
    }

    fn datanode_disks(&self) -> Vec<(String, SimulatedDisk)> {
        self.datanodes().iter().map(|id| (self.nodes[id].address.clone(), self.disks[id].clone())).collect()
    }

    /// Returns the history of the run.
    pub fn history(&self) -> &Arc<History> {
        &self.history
    }

    /// Runs the whole simulation: operations under faults, healing, checks.
    pub fn run(mut self) -> Arc<History> {
        event!("{:?}", self.plan);
        if self.plan.faults.contains(&Fault::LateAnswers) {
            let watch = one_leader::watch(self.addresses(), self.net.of(WATCHER), self.history.clone());
            self.machines.start(WATCHER, "watch", watch);
        }
        if self.plan.has_outages {
            self.start_outages();
        }
        if self.plan.disaster == Some(Disaster::AllLost) {
            self.start_archivist();
        }
        if self.plan.initial_level < FEATURE_LEVEL {
            self.start_upgrade();
        }
        let faults_end = nanos(self.plan.workload_time);
        while now() < faults_end {
            self.step();
        }
        self.end_faults();
        self.machines.crash(WATCHER);
        let deadline = now() + 40_000_000_000;
        while now() < deadline && self.clients().iter().any(|id| self.machines.is_up(*id)) {
            self.step();
        }
        for id in self.clients() {
            if self.machines.is_up(id) {
                self.history.violation(format!("client {} did not end", self.nodes[&id].name));
                self.take_down(id, false, None);
            }
        }
        self.net.disconnect(HOLDER);
        self.net.disconnect(OTHER);
        self.machines.crash(HOLDER);
        self.await_upgrade();
        if self.plan.disaster == Some(Disaster::AllLost) {
            self.await_archivist();
        }
        self.run_checker(check::run);
        self.run_for(1_500);
        self.await_faulty_namenode();
        self.stop(self.namenodes().into_iter().chain(self.datanodes()).collect());
        self.align_namenodes();
        let disks =
            |ids: Vec<Id>| ids.into_iter().map(|id| (self.nodes[&id].name.clone(), self.disks[&id].clone()));
        // A damaged store stays in place until the namenode reads the damage.
        let damaged = self.faulty_namenode.filter(|_| self.is_store_damaged);
        let sound: Vec<Id> = self.namenodes().into_iter().filter(|id| Some(*id) != damaged).collect();
        let first = sound[0];
        check::offline(&self.history, disks(sound).collect(), disks(self.datanodes()).collect());
        if let Some(disaster) = self.plan.disaster {
            self.go_through(disaster, first);
        }
        self.history
    }

    fn step(&mut self) {
        self.machines.step();
        let exits = std::mem::take(&mut *self.exits.lock());
        for (id, reason) in exits {
            self.handle_exit(id, reason);
        }
        self.run_due_recoveries();
        let due: Vec<Id> = self
            .nodes
            .iter()
            .filter(|(_, node)| node.restart_at.is_some_and(|at| at <= now()))
            .map(|(id, _)| *id)
            .collect();
        due.into_iter().for_each(|id| self.start(id));
        if !self.faults_over && now() >= self.next_fault {
            let (min_ms, max_ms) = self.plan.fault_interval_ms;
            self.next_fault = now() + nanos(self.random.millis(min_ms, max_ms));
            if !self.plan.faults.is_empty() {
                let fault = *self.random.pick(&self.plan.faults.clone());
                self.inject(fault);
            }
        }
    }

    fn handle_exit(&mut self, id: Id, reason: String) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        event!("{} ended: {reason}", node.name);
        node.exit_reason = Some(reason);
        let restart_after = match node.role {
            Role::Namenode | Role::Datanode => Some(self.random.millis(200, 1_500)),
            Role::Client(_) | Role::Checker => None,
        };
        self.take_down(id, false, restart_after);
        if self.is_store_damaged && self.faulty_namenode == Some(id) {
            // A namenode that finds damage in its store stops and names an empty disk as the remedy.
            self.replace_disk(id);
        }
    }

    /// Gives an empty disk to a namenode that is down, as an administrator would.
    fn replace_disk(&mut self, id: Id) {
        self.faulty_namenode = Some(id);
        self.is_store_damaged = false;
        self.disks.insert(id, new_disk(self.random.any()));
    }

    fn env(&self, id: Id) -> Env {
        Env { network: self.net.of(id), clock: Arc::new(self.nodes[&id].clock.clone()), tls: None }
    }

    /// Returns the environment of a machine whose clock never jumps.
    fn steady_env(&self, id: Id) -> Env {
        Env { network: self.net.of(id), clock: Arc::new(SimulatedClock::default()), tls: None }
    }

    fn start(&mut self, id: Id) {
        let (peers, env) = (self.addresses(), self.env(id));
        let (seed, max_pause_ms, plan) = (self.plan.seed, self.plan.max_pause_ms, self.plan.clone());
        let check_after = self.random.millis(0, 400);
        let history = self.history.clone();
        let observer =
            protection::audit(history.clone(), plan.audit_interval, self.audited.clone(), self.moves.clone());
        let mount = self.disks.get(&id).map(|disk| Arc::new(disk.mount()) as Arc<dyn cairn_host::disk::Disk>);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.restart_at = None;
        node.starts += 1;
        node.stop = watch::Sender::new(false);
        event!("{} starts", node.name);
        let (exits, stop, address) = (self.exits.clone(), node.stop.subscribe(), node.address.clone());
        let (starts, name) = (node.starts, node.name.clone());
        let slow_ms = node.slow_ms.clone();
        let role = node.role;
        let process = async move {
            let reason = match (role, mount) {
                (Role::Namenode, Some(disk)) => {
                    let mut config = namenode::config(&address, &peers, disk, env, &plan);
                    config.observer = Some(observer);
                    namenode::run(config, stop)
                        .await
                        .map_or_else(|error| error.to_string(), |()| "stopped".into())
                }
                (Role::Datanode, Some(disk)) => {
                    let network = env.network;
                    let (namenodes, host) = (peers, format!("host-{name}"));
                    let setup = datanode::Setup {
                        address,
                        host,
                        rack: plan.racks.get(id - FIRST_DATANODE).unwrap_or(&"rack"),
                        namenodes,
                        disk,
                        classes: plan.classes.get(id - FIRST_DATANODE).copied().unwrap_or_default(),
                        network,
                        check_after,
                        slow_ms,
                    };
                    datanode::run(setup, stop)
                        .await
                        .map_or_else(|error| error.to_string(), |()| "stopped".into())
                }
                (Role::Client(number), _) => {
                    let setup = client::Setup {
                        incarnation: (number, starts),
                        seed,
                        namenodes: peers,
                        env,
                        history,
                        max_pause_ms,
                        transfers_leadership: plan.transfers_leadership,
                        publishes: plan.publishes,
                        has_classes: !plan.classes.is_empty(),
                    };
                    tokio::join!(
                        client::run(setup.clone()),
                        crate::programs::run(&setup),
                        crate::aging::run(&setup),
                        client::publishing::run(&setup),
                        client::streams::run(&setup)
                    );
                    "done".into()
                }
                _ => "no process".into(),
            };
            exits.lock().push((id, reason));
        };
        self.machines.start(id, &self.nodes[&id].name.clone(), process);
    }

    /// Ends a process immediately. `power`: the machine also loses data that was not synced.
    fn take_down(&mut self, id: Id, power: bool, restart_after: Option<Duration>) {
        if power {
            self.note_forgetful(id);
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.restart_at = restart_after.map(|after| now() + nanos(after));
        self.net.disconnect(id);
        if let Some(disk) = self.disks.get(&id) {
            if power {
                disk.crash();
            } else {
                disk.kill();
            }
        }
        self.machines.crash(id);
    }

    fn pick_running(&mut self, ids: Vec<Id>) -> Option<Id> {
        let running: Vec<Id> = ids.into_iter().filter(|id| self.machines.is_up(*id)).collect();
        (!running.is_empty()).then(|| *self.random.pick(&running))
    }

    fn start_outages(&mut self) {
        let setup = outages::Setup {
            seed: self.plan.seed,
            namenodes: self.addresses(),
            net: self.net.clone(),
            servers: FIRST_NAMENODE..FIRST_CLIENT,
            holder: HOLDER,
            other: OTHER,
            history: self.history.clone(),
        };
        self.machines.start(HOLDER, "out", outages::run(setup));
    }

    fn start_upgrade(&mut self) {
        let workload_ms = self.plan.workload_time.as_millis() as u64;
        let delay = Random::new(self.plan.seed, "upgrade").millis(workload_ms * 2 / 5, workload_ms * 4 / 5);
        let config = client::config("administrator", &self.addresses(), self.steady_env(ADMINISTRATOR));
        self.machines.start(ADMINISTRATOR, "adm", upgrade::run(delay, config, self.history.clone()));
    }

    /// Waits for an upgrade that the faults have held up.
    fn await_upgrade(&mut self) {
        let deadline = now() + nanos(check::RECOVERY_TIMEOUT);
        while !self.history.has_level(FEATURE_LEVEL) {
            if now() >= deadline {
                return self.history.violation("the upgrade was not finalized after the faults had ended");
            }
            self.step();
        }
    }

    /// Runs `checks` on the machine of the checker, to their end.
    fn run_checker<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        checks: impl FnOnce(check::Setup) -> F,
    ) {
        let silent = (self.plan.faulty_datanode..).take(self.plan.silent_datanodes as usize);
        let silent = silent.map(|at| FIRST_DATANODE + (at % self.plan.datanodes) as Id).collect();
        let setup = check::Setup {
            silence: Silence { net: self.net.clone(), datanodes: silent, all: FIRST_NAMENODE..CHECKER + 1 },
            chunk_size: self.plan.chunk_size,
            holds_garbage: self.plan.disaster == Some(Disaster::AllLost),
            namenodes: self.addresses(),
            env: self.steady_env(CHECKER),
            history: self.history.clone(),
            datanodes: self.datanode_disks(),
            classes: self.plan.classes.clone(),
        };
        let exits = self.exits.clone();
        let node = Node {
            role: Role::Checker,
            name: "chk".into(),
            address: String::new(),
            clock: SimulatedClock::default(),
            slow_ms: Arc::default(),
            stop: watch::Sender::new(false),
            starts: 1,
            restart_at: None,
            exit_reason: None,
        };
        self.nodes.insert(CHECKER, node);
        let checks = checks(setup);
        self.machines.start(CHECKER, "chk", async move {
            checks.await;
            exits.lock().push((CHECKER, "done".into()));
        });
        let deadline = now() + nanos(check::RECOVERY_TIMEOUT) * 4;
        while self.machines.is_up(CHECKER) && now() < deadline {
            self.step();
        }
        if self.machines.is_up(CHECKER) {
            self.history.violation("the checker did not end");
        }
    }

    fn run_for(&mut self, millis: u64) {
        let until = now() + millis * 1_000_000;
        while now() < until {
            self.step();
        }
    }

    /// Waits for a namenode whose disk was replaced. It may have found the damage on the old disk only now,
    /// and then still has to start and to catch up.
    fn await_faulty_namenode(&mut self) {
        let Some(id) = self.faulty_namenode.filter(|id| !self.machines.is_up(*id)) else { return };
        let deadline = now() + 10_000_000_000;
        while !self.machines.is_up(id) && now() < deadline {
            self.step();
        }
        self.run_for(CATCH_UP_MS);
    }

    /// Brings the namenodes to the same applied log index. A leader may be stopped right after it has
    /// proposed commands of its own (expiry of a lease, a purge of garbage). Then the followers have these
    /// entries in their logs without knowing that they are committed. Without clients, the leader soon has no
    /// more commands to propose.
    fn align_namenodes(&mut self) {
        for _ in 0..5 {
            // One that has just joined with an empty disk may have applied nothing yet.
            let positions: BTreeSet<Option<Vec<u8>>> =
                self.namenodes().iter().map(|id| namespace::applied(&self.disks[id])).collect();
            if positions.len() == 1 || !self.history.records().violations.is_empty() {
                return;
            }
            event!("the namenodes have applied different log entries");
            self.namenodes().into_iter().for_each(|id| self.start(id));
            self.run_for(CATCH_UP_MS);
            self.await_faulty_namenode();
            self.stop(self.namenodes());
        }
        self.history.violation("the namenodes did not apply the same log entries");
    }

    /// Shuts down servers in an orderly way, all at the same time.
    fn stop(&mut self, ids: Vec<Id>) {
        let mut waiting: BTreeSet<Id> = BTreeSet::new();
        for &id in &ids {
            if self.machines.is_up(id) {
                self.nodes[&id].stop.send_replace(true);
                waiting.insert(id);
            } else {
                let (name, reason) = (&self.nodes[&id].name, &self.nodes[&id].exit_reason);
                self.history
                    .violation(format!("{name} is not running: {}", reason.clone().unwrap_or_default()));
            }
        }
        let deadline = now() + 20_000_000_000;
        while !waiting.is_empty() && now() < deadline {
            self.machines.step();
            let exits = std::mem::take(&mut *self.exits.lock());
            for (id, reason) in exits {
                waiting.remove(&id);
                let is_damaged = self.is_store_damaged && self.faulty_namenode == Some(id);
                if reason != "stopped" && !is_damaged {
                    self.history
                        .violation(format!("{} did not shut down cleanly: {reason}", self.nodes[&id].name));
                }
            }
        }
        for id in waiting {
            self.history.violation(format!("{} did not shut down", self.nodes[&id].name));
        }
        for id in ids {
            self.take_down(id, false, None);
        }
    }
}
