//! The space, the failed directories and the replicas of a store, as the datanode reports them to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_host::disk::Space;
use cairn_proto::checksum::crc32c;
use cairn_proto::control::{DiskSpace, FileSystem, Inventory, ReplicaReport};
use cairn_proto::fs::{DiskInfo, FailedDirectory};
use cairn_proto::ladder::datanode_reserve;

use super::{Directory, Replica, ReplicaState, Store};

impl Store {
    /// Returns the space and the number of replicas, for a heartbeat. Directories on one device count its
    /// space once.
    pub fn space(&self) -> DiskSpace {
        self.measure_savings();
        self.space_by(|dir| dir.measure())
    }

    /// Returns the same from the last measurements, less the bytes written since, without a request to the
    /// disks.
    pub fn last_space(&self) -> DiskSpace {
        self.space_by(|dir| dir.last_space())
    }

    fn space_by(&self, measure: impl Fn(&Directory) -> Space) -> DiskSpace {
        let mut space = DiskSpace {
            used: self.usage.used(),
            failed_dirs: self.lost.len() as u32,
            plain_dirs: Some(self.count_plain_directories()),
            saved_bytes: self.saved_bytes.load(Ordering::Relaxed),
            ..DiskSpace::default()
        };
        let (mut devices, mut open) = (BTreeSet::new(), BTreeSet::new());
        for dir in &self.dirs {
            if !dir.is_usable() {
                space.failed_dirs += 1;
                continue;
            }
            let measured = measure(dir);
            if devices.insert(dir.device()) {
                space.capacity += measured.total;
            }
            if !dir.is_draining() && open.insert(dir.device()) {
                space.available += measured.available;
                space.kept += datanode_reserve(measured.total);
            }
        }
        if let Some(limit) = self.usage.limit() {
            space.capacity = space.capacity.min(limit);
            // Whichever limit is reached first, clients find room here only as long as both have some to
            // spare.
            let for_clients = space.available.saturating_sub(space.kept);
            let for_clients = for_clients.min(self.usage.room().saturating_sub(datanode_reserve(limit)));
            let has_less_room = self.usage.room() < space.available;
            space.available = space.available.min(self.usage.room());
            space.kept = match for_clients {
                // The whole reserve, of which the leader computes what owed bytes may use.
                0 if has_less_room => space.available.max(datanode_reserve(limit)),
                0 => space.available.max(space.kept),
                _ => space.available - for_clients,
            };
        }
        space.disks = devices.len() as u32;
        space.replicas = self.replica_count();
        space
    }

    /// Returns the file systems that hold the directories, as last measured, once for each of their classes.
    pub fn file_systems(&self) -> Vec<FileSystem> {
        // On an unknown machine they only serve to tell the classes, under ids that no other datanode has.
        let own = || u64::from(crc32c(self.uuid().as_bytes())) << 32;
        let machine = self.disk.machine().or_else(|| (self.class_digest() != 0).then(own));
        let Some(machine) = machine else { return Vec::new() };

        let mut found = BTreeMap::new();
        for dir in self.dirs.iter().filter(|dir| dir.is_usable()) {
            let space = dir.last_space();
            let entry = found.entry((dir.device(), dir.class())).or_insert(FileSystem {
                id: machine.wrapping_add(dir.device()),
                capacity: space.total,
                available: 0,
                storage_class: dir.class().number(),
            });
            if !dir.is_draining() {
                entry.available = space.available;
            }
        }
        found.into_values().collect()
    }

    /// Returns the directories that work, as last measured, for a heartbeat.
    pub fn disks(&self) -> Vec<DiskInfo> {
        let usable = self.dirs.iter().filter(|dir| dir.is_usable());
        let disks = usable.map(|dir| {
            let Space { total: capacity, available, .. } = dir.last_space();
            let path = dir.path().display().to_string();
            let worst = dir.ladders().max_by_key(|ladder| ladder.step());
            let (step, lacks_inodes) =
                worst.map_or((0, false), |worst| (worst.step().into(), worst.lacks_inodes()));
            DiskInfo {
                path,
                capacity,
                available,
                used: dir.used(),
                replicas: dir.replica_count(),
                step,
                lacks_inodes,
                storage_class: dir.class().number(),
                encryption: dir.encryption().into(),
            }
        });
        disks.collect()
    }

    /// Returns the number of bytes of replicas that were copied here, since the start.
    pub fn bytes_copied(&self) -> u64 {
        self.usage.copied()
    }

    /// Returns the directories that are not used any more, with the reasons, for a heartbeat.
    pub fn failed_directories(&self) -> Vec<FailedDirectory> {
        let failed = self.dirs.iter().filter_map(|dir| {
            Some(FailedDirectory { path: dir.path().display().to_string(), cause: dir.failure()? })
        });
        self.lost.iter().cloned().chain(failed).collect()
    }

    /// Returns the number of replicas on disks that work.
    pub fn replica_count(&self) -> u64 {
        self.dirs.iter().filter(|dir| dir.is_usable()).map(|dir| dir.replica_count()).sum()
    }

    /// Returns the page of the inventory that starts at chunk `first`; its `next` is the start of the page
    /// after it.
    pub fn inventory_page(&self, first: u64, limit: usize) -> Inventory {
        let index = self.replicas.read();
        let mut page = Inventory { first, ..Inventory::default() };
        for (&chunk, replica) in index.range(first..) {
            if page.replicas.len() == limit {
                page.next = chunk;
                break;
            }
            page.replicas.extend(report(replica));
        }
        page
    }
}

fn report(replica: &Replica) -> Option<ReplicaReport> {
    let phase = replica.phase();
    if phase == ReplicaState::Gone || !replica.dir().is_usable() {
        return None;
    }
    Some(ReplicaReport {
        chunk: replica.chunk(),
        length: replica.length(),
        sealed: phase == ReplicaState::Sealed,
        unchecked: phase == ReplicaState::Unchecked,
        blake3: replica.digest().map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default(),
        storage_class: replica.dir().class().number(),
    })
}
