//! The storage classes that the cluster has: their space for answers, and the check of new policies against them.

use std::collections::{BTreeMap, BTreeSet};

use cairn_planner::Nodes;
use cairn_planner::class_supply::{self, Supplier};
use cairn_planner::space;
use cairn_planner::trash::shortage;
use cairn_proto::fs::{AdminState, BlockedClass, ClassSpace, FsStats, Liveness};
use cairn_proto::policy::Policy;
use cairn_proto::storage_class::StorageClass;
use cairn_proto::{Error, ErrorCode};

use super::ReplicationManager;
use super::shared::not_leading;
use crate::replication::datanodes::registry::{DatanodeEntry, DatanodeRegistry};
use crate::replication::moves::Blocked;
use crate::replication::round::leader_state::LeaderState;
use crate::replication::settings::chunk_size;

impl ReplicationManager {
    /// Fails if the datanodes can never meet the classes of a policy.
    pub fn check_policy(&self, policy: Policy) -> Result<(), Error> {
        self.0.with(None, |leader, _| check(&leader.replicas.registry, policy)).ok_or_else(not_leading)?
    }
}

fn check(registry: &DatanodeRegistry, policy: Policy) -> Result<(), Error> {
    let suppliers = Vec::from_iter(members(registry).map(|(_, entry)| Supplier {
        rack: &entry.record.rack,
        host: &entry.record.host,
        classes: classes_of(entry),
    }));
    let Err(cause) = class_supply::check(policy, &suppliers) else { return Ok(()) };

    // The client tries again, and by then the datanode has reported or is dead.
    let may_have_any = |(id, entry): (u32, &DatanodeEntry)| {
        entry.space.is_none() && classes_of(entry).is_empty() && registry.liveness(id) != Liveness::Dead
    };
    if members(registry).any(may_have_any) {
        return Err(
            ErrorCode::Unavailable.because("not all datanodes have reported their storage classes yet")
        );
    }
    Err(ErrorCode::Invalid.because(cause))
}

/// Lists the datanodes that are neither leaving nor replaced. Dead ones may return.
fn members(registry: &DatanodeRegistry) -> impl Iterator<Item = (u32, &DatanodeEntry)> {
    let replaced = registry.replaced();
    let all = registry.datanodes.iter().map(|(id, entry)| (*id, entry));
    all.filter(move |(id, entry)| {
        entry.record.admin() != AdminState::Decommissioning && !replaced.contains(id)
    })
}

/// Returns the classes that a datanode has reported to this leader, or else the recorded ones.
fn classes_of(entry: &DatanodeEntry) -> BTreeSet<StorageClass> {
    if entry.file_systems.is_empty() && entry.disks.is_empty() {
        return entry.record.classes.iter().copied().map(StorageClass::from_number).collect();
    }

    // A registration has no disks, and a datanode on an unknown machine may report no file systems.
    let of_disks = entry.disks.iter().map(|disk| disk.storage_class);
    entry
        .file_systems
        .iter()
        .map(|one| one.storage_class)
        .chain(of_disks)
        .map(StorageClass::from_number)
        .collect()
}

/// Returns the space of each class, by name. `nodes` have their own parts of shared space and what gives way, and `totals` are complete.
pub fn spaces(leader: &LeaderState, nodes: &Nodes, totals: &FsStats) -> Vec<ClassSpace> {
    // A class whose datanodes are all dead still exists, without any space.
    let registry = &leader.replicas.registry;
    let mut datanodes: BTreeMap<StorageClass, u32> = BTreeMap::new();
    for (id, entry) in members(registry) {
        for class in classes_of(entry) {
            *datanodes.entry(class).or_default() += u32::from(registry.liveness(id) != Liveness::Dead);
        }
    }
    if datanodes.keys().all(|class| class.is_none()) {
        return Vec::new();
    }

    // A single class has the totals, which spares each statfs the work.
    let is_single = datanodes.len() == 1;
    let describe = |(class, datanodes): (StorageClass, u32)| {
        let [capacity, available] =
            if is_single { [totals.capacity, totals.available] } else { space::of_class(nodes, class) };
        let used = used_on(registry, class);
        ClassSpace { storage_class: class.number(), capacity: capacity.max(used), available, used, datanodes }
    };
    let mut spaces = Vec::from_iter(datanodes.into_iter().map(describe));
    spaces.sort_by_cached_key(|space| StorageClass::from_number(space.storage_class).to_string());
    spaces
}

/// Returns the bytes of the replicas on a class, on datanodes that are not dead.
fn used_on(registry: &DatanodeRegistry, class: StorageClass) -> u64 {
    let present = registry.datanodes.iter().filter(|(id, _)| registry.liveness(**id) != Liveness::Dead);
    let disks =
        present.flat_map(|(_, entry)| &entry.disks).filter(|disk| disk.storage_class == class.number());
    disks.map(|disk| disk.used).fold(0, u64::saturating_add)
}

/// Whether a datanode has the class, even a dead one.
fn exists(registry: &DatanodeRegistry, class: StorageClass) -> bool {
    registry.datanodes.values().any(|entry| classes_of(entry).contains(&class))
}

/// Lists the existing classes that chunks cannot move to. A mirror may name others, and its policies cannot be changed.
pub fn blocked(leader: &LeaderState) -> impl Iterator<Item = BlockedClass> {
    // The counts are of the last pass, and the chunks may be gone since.
    let is_current = leader.sums().off_class_chunks > 0;
    let is_reported = move |class: StorageClass| is_current && exists(&leader.replicas.registry, class);

    // A class is not full while the trash can give way on it.
    let gives_way = |class| {
        shortage::can_give_way(
            &leader.replicas.registry.nodes,
            &leader.replicas.trash.survey,
            class,
            chunk_size(&leader.meta),
        )
    };
    let describe = move |(class, chunks): (&StorageClass, &Blocked)| BlockedClass {
        storage_class: class.number(),
        lack_space: if gives_way(*class) { 0 } else { chunks.lack_space },
        lack_datanodes: chunks.lack_datanodes,
    };
    let reported = leader.moves.class_moves.blocked().iter().filter(move |(class, _)| is_reported(**class));
    reported.map(describe).filter(|class| class.lack_space + class.lack_datanodes > 0)
}

#[cfg(test)]
mod tests {
    use cairn_proto::control::FileSystem;
    use cairn_proto::store::Datanode;

    use super::*;

    #[test]
    fn a_new_leader_refuses_a_policy_only_once_it_knows_all_classes() {
        let refusal = |registry: &DatanodeRegistry, policy: &str| {
            check(registry, policy.parse().unwrap()).err().map(|error| error.code)
        };
        let mut registry = DatanodeRegistry::default();
        let recorded = Datanode { classes: vec![StorageClass::SSD.number()], ..Datanode::default() };
        registry.load(vec![(1, recorded), (2, Datanode::default())]);
        assert!(exists(&registry, StorageClass::SSD) && !exists(&registry, StorageClass::HDD));
        assert_eq!(refusal(&registry, "1x@ssd"), None);
        assert_eq!(refusal(&registry, "2x@ssd"), Some(ErrorCode::Unavailable));

        let disk = FileSystem { storage_class: StorageClass::HDD.number(), ..FileSystem::default() };
        registry.datanodes.entry(2).or_default().file_systems.push(disk);
        assert_eq!(refusal(&registry, "2x@ssd+hdd"), None);
        assert_eq!(refusal(&registry, "2x@ssd"), Some(ErrorCode::Invalid));

        registry.set_admin_state(1, AdminState::Decommissioning, 0);
        assert_eq!(refusal(&registry, "1x@ssd"), Some(ErrorCode::Invalid));
    }
}
