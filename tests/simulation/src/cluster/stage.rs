//! A cluster whose faults follow the script of a [scenario](crate::scenarios).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use cairn_host::Env;
use cairn_simulated_disk::SimulatedDisk;
use tokio::sync::{mpsc, oneshot};

use super::{CHECKER, Cluster, nanos};
use crate::clock::SimulatedClock;
use crate::event;
use crate::history::History;
use crate::machine::{Id, now};
use crate::network::Net;
use crate::nodes::datanode::DiskClasses;
use crate::scenarios::{Failure, Scenario};

/// Virtual time after which a script counts as hanging, so that its waits need no limits of their own.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(150);
/// The first place in the network for a script's clients.
const FIRST_PLACE: Id = 101;

/// A change of the machines. It is made between two steps, because the script itself runs on a machine.
type Action = Box<dyn FnOnce(&mut Cluster) + Send>;

/// What a script controls.
pub struct Stage {
    /// The seed of the run.
    pub seed: u64,
    /// The network.
    pub net: Net,
    /// The machines of the namenodes.
    pub namenodes: Vec<Id>,
    /// Their addresses.
    pub addresses: Vec<String>,
    /// The machines of the datanodes.
    pub datanodes: Vec<Id>,
    /// Their addresses and disks.
    pub disks: Vec<(String, SimulatedDisk)>,
    actions: mpsc::UnboundedSender<Action>,
    next_place: AtomicUsize,
    /// Time at which the script counts as hanging.
    deadline_ns: Arc<AtomicU64>,
}

impl Cluster {
    /// Runs the servers until the script has ended.
    pub fn play(mut self, scenario: &Scenario) -> Arc<History> {
        let (actions, mut requested) = mpsc::unbounded_channel();
        let deadline_ns = Arc::new(AtomicU64::new(nanos(SCRIPT_TIMEOUT)));
        let script = (scenario.script)(Stage {
            seed: self.plan.seed,
            net: self.net.clone(),
            namenodes: self.namenodes(),
            addresses: self.addresses(),
            datanodes: self.datanodes(),
            disks: self.datanode_disks(),
            actions,
            next_place: FIRST_PLACE.into(),
            deadline_ns: deadline_ns.clone(),
        });
        let (done, mut outcome) = oneshot::channel();
        self.machines.start(CHECKER, "play", async move { drop(done.send(script.await)) });
        let failure = loop {
            self.step();
            if let Some(problem) = self.moves.check(|| self.datanode_disks()) {
                break problem;
            }
            while let Ok(action) = requested.try_recv() {
                action(&mut self);
            }
            match outcome.try_recv() {
                Ok(Ok(())) => return self.history,
                Ok(Err(Failure(what))) => break what,
                Err(oneshot::error::TryRecvError::Closed) => break "the script panicked".into(),
                Err(_) if now() >= deadline_ns.load(Ordering::Relaxed) => {
                    break "the script did not end".into();
                }
                Err(_) => {}
            }
        };
        self.history.violation(failure);
        self.history
    }
}

impl Stage {
    /// Returns a new place in the network, and the environment of a client there.
    pub fn new_place(&self) -> (Id, Env) {
        let place = self.next_place.fetch_add(1, Ordering::Relaxed);
        (place, Env { network: self.net.of(place), clock: Arc::new(SimulatedClock::default()), tls: None })
    }

    /// Returns the machines of all namenodes and datanodes.
    pub fn servers(&self) -> Vec<Id> {
        [&self.namenodes[..], &self.datanodes].concat()
    }

    /// Lets time pass that does not count towards the script's timeout.
    pub async fn idle(&self, time: Duration) {
        self.deadline_ns.fetch_add(nanos(time), Ordering::Relaxed);
        tokio::time::sleep(time).await;
    }

    /// Cuts the links between one machine and others, in both directions.
    pub fn separate(&self, one: Id, others: &[Id]) {
        event!("fault: {one} is cut off from {others:?}");
        for &other in others {
            self.net.cut(one, other);
            self.net.cut(other, one);
        }
    }

    /// Adds latency to all links from some machines to others.
    pub fn delay(&self, from: &[Id], to: &[Id], latency_ms: u64) {
        event!("fault: {latency_ms} ms from {from:?} to {to:?}");
        for &from in from {
            to.iter().for_each(|&to| self.net.set_extra_latency(from, to, latency_ms * 1_000_000));
        }
    }

    /// Kills the processes of servers. Their disks lose nothing.
    pub async fn kill(&self, servers: &[Id]) {
        event!("fault: {servers:?} are killed");
        self.apply(servers, |cluster, id| cluster.take_down(id, false, None)).await;
    }

    /// Has servers lose power at the same time.
    pub async fn cut_power(&self, servers: &[Id]) {
        event!("fault: {servers:?} lose power");
        self.apply(servers, |cluster, id| cluster.take_down(id, true, None)).await;
    }

    /// Sets the clocks of servers to the right time plus `skew_ns`.
    pub async fn set_clocks(&self, servers: &[Id], skew_ns: i64) {
        event!("fault: the clocks of {servers:?} are off by {skew_ns} ns");
        let servers = servers.to_vec();
        self.change(move |cluster| servers.iter().for_each(|id| cluster.nodes[id].clock.set_skew(skew_ns)))
            .await;
    }

    /// Starts servers that are down.
    pub async fn start(&self, servers: &[Id]) {
        self.apply(servers, Cluster::start).await;
    }

    /// Runs a process on a machine of its own from the next step on.
    pub fn spawn(&self, place: Id, name: &'static str, process: impl Future<Output = ()> + Send + 'static) {
        let _ = self.actions.send(Box::new(move |cluster| cluster.machines.start(place, name, process)));
    }

    /// Ends such a process.
    pub async fn end(&self, place: Id) {
        self.apply(&[place], |cluster, id| cluster.machines.crash(id)).await;
    }

    /// Suspends such a process.
    pub fn freeze(&self, place: Id, time: Duration) {
        let _ = self.actions.send(Box::new(move |cluster| cluster.machines.freeze(place, time)));
    }

    /// Ends the audits of policies, each of which reads the whole namespace.
    pub async fn end_audits(&self) {
        self.change(|cluster| cluster.audited.store(u64::MAX, Ordering::Relaxed)).await;
    }

    /// Starts further datanodes. Returns the addresses and disks of all.
    pub async fn add_datanodes(&self, count: usize) -> Vec<(String, SimulatedDisk)> {
        self.change(move |cluster| {
            (0..count).for_each(|_| cluster.add_datanode());
            cluster.datanode_disks()
        })
        .await
    }

    /// Puts the datanodes into racks, while all servers are down.
    pub async fn set_racks(&self, racks: &'static [&'static str]) {
        self.change(move |cluster| cluster.plan.racks = racks).await;
    }

    /// Restarts the namenodes with the default election timeout and heartbeat interval.
    pub async fn use_default_timeouts(&self) {
        self.kill(&self.namenodes).await;
        self.change(|cluster| cluster.plan.has_default_timeouts = true).await;
        self.start(&self.namenodes).await;
    }

    /// Sets the storage classes that the datanodes have from their next start on. From now on, no chunk may
    /// [lose protection](crate::invariants::moves).
    pub async fn set_classes(&self, classes: Vec<DiskClasses>) {
        event!("the disks have the classes {classes:?}");
        self.change(move |cluster| {
            cluster.plan.classes = classes;
            cluster.moves.start();
        })
        .await;
    }

    /// Has two datanodes that are down exchange their addresses: each one's disk goes to the machine of the other.
    pub async fn swap_addresses(&self, one: Id, other: Id) {
        event!("fault: {one} and {other} exchange their addresses");
        self.change(move |cluster| {
            let swapped = [(one, cluster.disks[&other].clone()), (other, cluster.disks[&one].clone())];
            cluster.disks.extend(swapped);
        })
        .await;
    }

    async fn apply(&self, servers: &[Id], change: fn(&mut Cluster, Id)) {
        let servers = servers.to_vec();
        self.change(move |cluster| servers.into_iter().for_each(|id| change(cluster, id))).await;
    }

    async fn change<T: Send + 'static>(&self, change: impl FnOnce(&mut Cluster) -> T + Send + 'static) -> T {
        let (done, applied) = oneshot::channel();
        let _ = self.actions.send(Box::new(move |cluster| drop(done.send(change(cluster)))));
        applied.await.expect("the cluster outlives the script")
    }
}
