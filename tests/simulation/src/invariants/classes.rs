//! Without faults, all data ends on its storage class. The class of a replica is that of the directory with its file.

use std::collections::BTreeMap;

use cairn_engine::Cluster;
use cairn_engine::fs::{ChunkInfo, Classes};
use cairn_proto::storage_class::StorageClass;
use cairn_simulated_disk::SimulatedDisk;

use super::garbage::{chunk_of, is_used};
use crate::client::root;
use crate::nodes::datanode::{DiskClasses, directories};

/// The classes of each chunk's data files.
pub struct ClassesOnDisk(BTreeMap<u64, Vec<StorageClass>>);

impl ClassesOnDisk {
    /// Lists the disks. `classes` are those of the first datanodes.
    pub fn read(datanodes: &[(String, SimulatedDisk)], classes: &[DiskClasses]) -> ClassesOnDisk {
        let mut found: BTreeMap<u64, Vec<StorageClass>> = BTreeMap::new();
        for (index, (_, disk)) in datanodes.iter().enumerate() {
            let classes = classes.get(index).copied().unwrap_or_default();
            for (directory, class) in directories().into_iter().zip(classes) {
                for chunk in disk.files(directory).iter().filter_map(|path| chunk_of(path)) {
                    found.entry(chunk).or_default().push(class);
                }
            }
        }
        ClassesOnDisk(found)
    }

    /// Returns a problem unless a chunk has exactly these replicas, in any order.
    pub fn compare(&self, chunk: u64, expected: &[StorageClass]) -> Option<String> {
        let found = names(self.0.get(&chunk).map(Vec::as_slice).unwrap_or_default());
        let expected = names(expected);
        (found != expected).then(|| format!("chunk {chunk} is on {found:?}, expected {expected:?}"))
    }
}

fn names(classes: &[StorageClass]) -> Vec<String> {
    let mut names: Vec<String> = classes.iter().map(StorageClass::to_string).collect();
    names.sort();
    names
}

/// Returns the used chunks that are not on the classes that they ask for.
pub async fn check(
    cluster: &Cluster,
    datanodes: &[(String, SimulatedDisk)],
    classes: &[DiskClasses],
) -> Vec<String> {
    let on_disk = ClassesOnDisk::read(datanodes, classes);
    let mut problems = Vec::new();
    let mut from = 0;
    loop {
        let page = match cluster.check_chunks(&root(), from).await {
            Ok(page) => page,
            Err(error) => return vec![format!("chunks from {from}: {error}")],
        };
        for info in &page.chunks {
            if let Some(classes) = required_classes(info) {
                problems.extend(on_disk.compare(info.chunk, &classes.slots(info.replication as usize)));
            }
        }
        from = page.next;
        if from == 0 {
            return problems;
        }
    }
}

/// Returns the classes that a chunk must reach.
fn required_classes(info: &ChunkInfo) -> Option<Classes> {
    // Such a stripe may occupy all datanodes of a class, and protection outranks class.
    let has_replicated_part =
        info.coding != 0 && (info.replication > 1 || info.others.iter().any(|part| part.holders.len() > 1));
    // Files in the trash stay where they are.
    let is_moved = is_used(info) && !info.is_removed;
    info.classes.filter(|classes| !classes.is_any() && is_moved && !has_replicated_part)
}
