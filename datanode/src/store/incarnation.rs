//! The newest group of namenodes that a datanode has obeyed.
//!
//! A restore makes a group with a greater incarnation. Members of the old one may come back and elect a leader, whose
//! records would have the new group's replicas deleted.

use cairn_host::disk;
use cairn_proto::{ErrorCode, Result};

use super::Store;

/// Name of the file in each data directory; without it, the incarnation is 0.
const FILE: &str = "INCARNATION";

impl Store {
    /// Refuses the leader of a group that was replaced, and records a newer group durably.
    pub fn adopt_incarnation(&self, incarnation: u64) -> Result<()> {
        let usable = || self.dirs.iter().filter(|dir| dir.is_usable());
        let read = |dir: &super::Directory| {
            let text = disk::read(dir.disk(), &dir.path().join(FILE)).unwrap_or_default();
            String::from_utf8_lossy(&text).trim().parse::<u64>().unwrap_or(0)
        };
        let newest = usable().map(|dir| read(dir)).max().unwrap_or(0);
        if incarnation < newest {
            return Err(ErrorCode::Unavailable.because(format!(
                "the leader is of a group that a restore has replaced (incarnation {incarnation}, not {newest}); stop \
                 the namenodes of that group"
            )));
        }
        // No leader can have anything deleted on fenced disks, and their replicas may be needed.
        let mut is_recorded = incarnation == newest || self.dirs.iter().all(|dir| dir.is_fenced());
        for dir in usable().filter(|dir| read(dir) < incarnation) {
            // A directory that fails is fenced, and one that has the file is enough.
            is_recorded |= dir.replace(&dir.path().join(FILE), format!("{incarnation}\n").as_bytes()).is_ok();
        }
        if !is_recorded {
            return Err(ErrorCode::DiskFailed.because("no data directory can record the leader's group"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::StoreConfig;
    use super::*;

    #[test]
    fn the_leader_of_a_replaced_group_is_refused_also_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let open =
            || Store::open(&StoreConfig { dirs: vec![dir.path().into()], ..StoreConfig::default() }).unwrap();
        let store = open();
        assert_eq!(
            [0, 7, 0, 7].map(|incarnation| store.adopt_incarnation(incarnation).is_ok()),
            [true, true, false, true]
        );
        drop(store);
        let store = open();
        assert_eq!(
            [6, 8, 7].map(|incarnation| store.adopt_incarnation(incarnation).is_ok()),
            [false, true, false]
        );
    }
}
