//! The loss of the namenodes at the end of a run, and the new group after it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_host::clock::Clock;
use cairn_host::disk::SharedDisk;
use cairn_namenode::backup::restore::NewGroup;

use super::faults::new_disk;
use super::{ARCHIVIST, Cluster, nanos};
use crate::check::RECOVERY_TIMEOUT;
use crate::clock::SimulatedClock;
use crate::machine::{Id, now};
use crate::nodes::namenode::{self, COMPACT_AFTER_MS, GRACE_MS, LEASE_MS};
use crate::plan::Disaster;
use crate::{archive, event};

impl Cluster {
    pub(super) fn start_archivist(&mut self) {
        let env = self.steady_env(ARCHIVIST);
        let make = archive::make(self.plan.seed, self.addresses(), env, self.history.clone());
        self.machines.start(ARCHIVIST, "arc", make);
    }

    /// Waits for the backup, and then for long enough that what it names is compacted, and would be purged.
    pub(super) fn await_archivist(&mut self) {
        let deadline = now() + nanos(RECOVERY_TIMEOUT);
        while self.history.records().archive.is_none() {
            if now() >= deadline {
                return self.history.violation("no backup was taken after the faults had ended");
            }
            self.step();
        }
        self.net.disconnect(ARCHIVIST);
        self.machines.crash(ARCHIVIST);
        self.run_for(LEASE_MS + COMPACT_AFTER_MS + 2 * GRACE_MS);
    }

    /// Makes a new group on the machine `first`, whose namenode has a sound disk, and checks it. All servers are stopped.
    pub(super) fn go_through(&mut self, disaster: Disaster, first: Id) {
        let backup = self.history.records().archive.as_ref().map(|archive| archive.backup.clone());
        // A datanode that fills up ends the hold of a backup.
        let backup = backup.filter(|_| !self.history.disk_full.load(Ordering::Relaxed));
        if !self.history.records().violations.is_empty()
            || (disaster == Disaster::AllLost && backup.is_none())
        {
            return;
        }
        event!("disaster: {disaster:?}");
        self.is_store_damaged = false;
        for id in self.namenodes().into_iter().filter(|id| *id != first || disaster == Disaster::AllLost) {
            self.disks.insert(id, new_disk(self.random.any()));
        }
        let (disk, dir): (SharedDisk, _) = (Arc::new(self.disks[&first].mount()), namenode::directory());
        let group = match disaster {
            Disaster::AllLost => NewGroup::from_backup(&disk, &dir, &backup.unwrap_or_default()[..]),
            Disaster::OneSurvives => NewGroup::from_survivor(&disk, &dir),
        };
        let now_ns = SimulatedClock::default().now_ns();
        if let Err(error) = group.and_then(|group| group.create(&self.nodes[&first].address, 0, now_ns)) {
            return self.history.violation(format!("no new group after {disaster:?}: {error}"));
        }
        // What the command has made must survive a power failure.
        self.disks[&first].crash();
        self.namenodes().into_iter().chain(self.datanodes()).for_each(|id| self.start(id));
        self.run_checker(move |setup| archive::check(setup, disaster == Disaster::OneSurvives));
    }
}
