//! The steps of all disks on the [ladder](cairn_proto::ladder), for the status, the health and the metrics.

use cairn_proto::fs::{self, Liveness, SpaceStep};
use cairn_proto::units::size;
use serde_json::{Value, json};

use crate::health::Reason;
use crate::health_code::HealthCode;
use crate::metrics::MetricsWriter;
use crate::names;

/// Lists the disks of the namenodes that answer.
fn of_namenodes(status: &fs::ClusterStatus) -> impl Iterator<Item = (&fs::NamenodeInfo, fs::NamenodeDisk)> {
    status.namenodes.iter().filter(|node| node.reachable).filter_map(|node| Some((node, node.disk?)))
}

/// Lists the disks of the live datanodes.
fn of_datanodes(status: &fs::ClusterStatus) -> impl Iterator<Item = (&fs::DatanodeInfo, &fs::DiskInfo)> {
    let live = status.datanodes.iter().filter(|node| node.liveness() == Liveness::Live);
    live.flat_map(|node| node.disks.iter().map(move |disk| (node, disk)))
}

fn describe(step: SpaceStep, lacks_inodes: bool) -> String {
    format!("{}{}", step.name(), if lacks_inodes { " (inodes)" } else { "" })
}

/// Returns what follows the state of a namenode in a table; nothing if it has space.
pub fn namenode_note(node: &fs::NamenodeInfo) -> String {
    let short = node.disk.filter(|disk| disk.step() > SpaceStep::Normal);
    short.map_or_else(String::new, |disk| format!(", disk {}", describe(disk.step(), disk.lacks_inodes)))
}

/// Returns the same for a datanode, by its fullest disks.
pub fn datanode_note(node: &fs::DatanodeInfo) -> String {
    let short = node.disks.iter().filter(|disk| disk.step() > SpaceStep::Normal);
    let Some(worst) = short.clone().max_by_key(|disk| (disk.step(), disk.lacks_inodes)) else {
        return String::new();
    };
    let step = describe(worst.step(), worst.lacks_inodes);
    match node.disks.len() {
        1 => format!(", disk {step}"),
        all => format!(", {} of {all} disks {step}", short.filter(|disk| disk.step == worst.step).count()),
    }
}

/// Returns the disks that need an administrator. One of a datanode that is full of bytes does not: others take its share.
pub(crate) fn reasons(status: &fs::ClusterStatus) -> Vec<Reason> {
    let mut reasons = Vec::new();
    for (node, disk) in of_namenodes(status) {
        let (code, effect) = match disk.step() {
            SpaceStep::Normal => continue,
            SpaceStep::Low => (HealthCode::NamenodeDiskLow, format!("{} left", size(disk.room))),
            SpaceStep::Restricted => (HealthCode::NamenodeDiskLow, "it takes no backups".into()),
            SpaceStep::Full => (HealthCode::NamenodeDiskFull, "only reads and removals work".into()),
        };
        let step = describe(disk.step(), disk.lacks_inodes);
        let name = names::namenode(status, node);
        reasons.push(Reason { code, text: format!("the disk of namenode {name} is {step}: {effect}") });
    }
    let lacking = of_datanodes(status).filter(|(_, disk)| disk.lacks_inodes);
    reasons.extend(lacking.max_by_key(|(_, disk)| disk.step()).map(|(node, disk)| Reason {
        code: HealthCode::InodesLow,
        text: format!(
            "a disk of datanode {} is {}",
            names::datanode(status, node.node),
            describe(disk.step(), true)
        ),
    }));
    reasons
}

/// Returns a namenode's disk as JSON.
pub(crate) fn as_json(disk: fs::NamenodeDisk) -> Value {
    json!({
        "capacity": disk.capacity, "room": disk.room, "step": disk.step().name(), "lacks_inodes": disk.lacks_inodes,
        "encryption": crate::encryption::name(disk.encryption()),
    })
}

/// Writes the step of each node.
pub fn write_metrics(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    let namenodes = of_namenodes(status).map(|(node, disk)| ("namenode", &node.address, disk.step()));
    let live = status.datanodes.iter().filter(|node| node.liveness() == Liveness::Live);
    let datanodes = live.filter_map(|node| {
        Some(("datanode", &node.address, node.disks.iter().map(|disk| disk.step()).max()?))
    });
    page.gauges(
        "cairn_disk_step",
        "Step of a node's fullest disk: 0 normal, 1 low, 2 restricted, 3 full",
        namenodes.chain(datanodes).map(|(role, address, step)| {
            (vec![("role", role.to_owned()), ("address", address.clone())], f64::from(step as i32))
        }),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_names_the_step_and_what_is_lacking() {
        let namenode = |(id, step): (u64, SpaceStep)| {
            let disk = Some(fs::NamenodeDisk { step: step.into(), room: 5 << 20, ..Default::default() });
            fs::NamenodeInfo { id, reachable: true, disk, ..Default::default() }
        };
        let full = fs::DiskInfo { step: SpaceStep::Full.into(), lacks_inodes: true, ..Default::default() };
        let disks = vec![full, fs::DiskInfo::default()];
        let status = fs::ClusterStatus {
            namenodes: (1..)
                .zip([SpaceStep::Normal, SpaceStep::Low, SpaceStep::Full])
                .map(namenode)
                .collect(),
            datanodes: vec![fs::DatanodeInfo {
                node: 7,
                liveness: Liveness::Live.into(),
                disks,
                ..Default::default()
            }],
            ..Default::default()
        };
        let expected = [
            "the disk of namenode 2 is low: 5.0 MiB left",
            "the disk of namenode 3 is full: only reads and removals work",
            "a disk of datanode 7 is full (inodes)",
        ];
        assert_eq!(Vec::from_iter(reasons(&status).into_iter().map(|reason| reason.text)), expected);
        assert_eq!(
            Vec::from_iter(status.namenodes.iter().map(namenode_note)),
            ["", ", disk low", ", disk full"]
        );
        assert_eq!(datanode_note(&status.datanodes[0]), ", 1 of 2 disks full (inodes)");
    }
}
