//! Treats removed files as garbage that can still be restored.
//!
//! A [`survey`] finds what only the trash keeps: such chunks raise no alarm, and their bytes count as free. A [`shortage`] says where
//! something lacks room, and chooses what gives way there. Both follow a walk of `cairn_metadata::trash`.

pub mod shortage;
pub mod survey;
mod tally;

use cairn_proto::storage_class::StorageClass;

use super::Nodes;

/// The strongest user of a chunk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// It is repaired last, and nothing waits for it.
    Trash,
    /// It needs its protection. Its classes are only a wish, since nobody can change its policy.
    Snapshots,
    /// A file outside of the trash, or any user that is not known.
    #[default]
    Files,
}

/// The disks of one class in a datanode; without a class, all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The datanode.
    pub node: u32,
    /// The class.
    pub class: StorageClass,
}

impl Place {
    /// Lists the places in which the deletion of a replica here is known to free space.
    fn freed(self, nodes: &Nodes) -> impl Iterator<Item = Place> + use<> {
        let only_class = nodes.get(&self.node).and_then(|node| node.only_class());
        let class = Some(only_class.unwrap_or(self.class)).filter(|class| !class.is_none());
        [StorageClass::NONE].into_iter().chain(class).map(move |class| Place { class, ..self })
    }
}

#[cfg(test)]
mod tests;
