//! The feature level of the group: the commands that all its members apply identically.
//!
//! Every namenode applies the log by itself. If a member of an earlier version rejected a command that the
//! others execute, its namespace would diverge unnoticed. So the level, which is stored in the namespace, rises
//! only when all members that count support it (`upgrade.rs`). It never falls: a namenode of an earlier version cannot
//! join any more, nor open the directory of a member, and its messages are rejected. A namenode below
//! [`MIN_FEATURE_LEVEL`] never counts, whatever the level of the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use cairn_host::disk::SharedDisk;
use cairn_host::net::{FIRST_REPLY_TIMEOUT, Network};
use cairn_metadata::records;
use cairn_metadata::store::Store;
use cairn_proto::limits::{FEATURE_LEVEL, MIN_FEATURE_LEVEL};
use cairn_proto::version::{self, VERSION};
use cairn_proto::{Error, ErrorCode};
use futures::future::join_all;

use crate::identity::Identity;
use crate::membership::peer_client;
use crate::raft::RaftHandle;

/// Returns the level in the namespace; `None` before the cluster is formed.
pub fn stored_level(store: &dyn Store) -> Option<u32> {
    let mut level = None;
    let read = store.read(&mut |view| {
        level =
            records::meta(view)?.filter(|meta| !meta.cluster_id.is_empty()).map(|meta| meta.feature_level);
        Ok(())
    });
    // A store that fails stops the namenode at the next request.
    read.ok().and(level)
}

/// Rejects a cluster whose commands this program may not know.
pub fn check_supported(level: u32) -> Result<(), Error> {
    if level <= FEATURE_LEVEL {
        return Ok(());
    }
    Err(ErrorCode::UnsupportedVersion.because(format!(
        "the cluster has feature level {level}, and version {VERSION} supports {FEATURE_LEVEL}"
    )))
}

/// Returns why a namenode that supports the level `reported` is rejected by a cluster of the level `cluster`.
pub fn check_namenode(reported: u32, cluster: u32) -> Result<(), String> {
    let required = cluster.max(MIN_FEATURE_LEVEL);
    if reported >= required {
        return Ok(());
    }
    Err(format!(
        "it has version {}, and the cluster needs {} or later; install {VERSION} on all older namenodes and datanodes",
        version::of_level(reported),
        version::of_level(required)
    ))
}

/// The level that this namenode has applied, which keeps programs below it out. Clones share it.
#[derive(Debug, Clone)]
pub struct RequiredLevel {
    level: Arc<AtomicU32>,
    disk: SharedDisk,
    dir: PathBuf,
}

impl RequiredLevel {
    /// Starts at level 0, for the namenode with the directory `dir`.
    pub fn new(disk: SharedDisk, dir: PathBuf) -> RequiredLevel {
        RequiredLevel { level: Arc::default(), disk, dir }
    }

    /// Closes the directory and the group to programs below `level`. After an error this namenode must stop.
    pub fn raise(&self, level: u32) -> Result<(), Error> {
        check_supported(level)?;
        if level > self.level.load(Ordering::Acquire) {
            Identity::require_level(&*self.disk, &self.dir, level)?;
            self.level.fetch_max(level, Ordering::AcqRel);
        }
        Ok(())
    }

    /// Returns why a member with the level `reported` in its message is rejected. The directory does not stop a member
    /// that was taken back to an earlier version before it had applied the rise.
    pub fn check_member(&self, reported: u32) -> Result<(), String> {
        check_namenode(reported, self.level.load(Ordering::Acquire))
    }
}

/// Queries the members of a new cluster, and returns the level to form it with.
pub async fn level_of_new_cluster(group: &RaftHandle, network: &Arc<dyn Network>) -> Result<u32, Error> {
    let others = group.namenodes().into_iter().filter(|other| other.id != group.id());
    let queries = others.map(|other| async move {
        Some(peer_client::get_leader(network, &other.address, FIRST_REPLY_TIMEOUT).await?.feature_level)
    });
    first_level(&join_all(queries).await).ok_or_else(|| {
        ErrorCode::Unavailable.because("a namenode does not answer while the cluster is formed")
    })
}

/// Returns the level of a new cluster, given those of the other members; `None`: ask again. A silent minority may be
/// gone for good, so it is not waited for. It is rejected if it returns with an earlier version.
fn first_level(others: &[Option<u32>]) -> Option<u32> {
    let served: Vec<u32> =
        others.iter().flatten().copied().filter(|&level| level >= MIN_FEATURE_LEVEL).collect();
    (2 * served.len() >= others.len()).then(|| served.into_iter().fold(FEATURE_LEVEL, u32::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_cluster_has_the_level_that_all_its_members_support() {
        let own = Some(FEATURE_LEVEL);
        assert_eq!(first_level(&[]), own);
        assert_eq!(first_level(&[own, Some(FEATURE_LEVEL + 1)]), own);
        assert_eq!(first_level(&[own, Some(MIN_FEATURE_LEVEL)]), Some(MIN_FEATURE_LEVEL));
        assert_eq!(first_level(&[own, None]), own, "the silent one is rejected if it is older");
        assert_eq!(first_level(&[own, Some(MIN_FEATURE_LEVEL - 1)]), own, "the old one does not count");
        assert_eq!(first_level(&[None, None]), None);
        assert_eq!(first_level(&[None]), None);
    }

    #[test]
    fn a_raised_level_rejects_older_members_and_one_beyond_this_program_stops_it() {
        let dir = tempfile::tempdir().unwrap();
        let required = RequiredLevel::new(cairn_host::disk::real(), dir.path().into());
        required.raise(1).unwrap();
        let refusal = required.check_member(MIN_FEATURE_LEVEL - 1).unwrap_err();
        assert!(refusal.contains("has version 0.5.0") && refusal.contains("needs 0.6.0"), "{refusal}");
        assert_eq!(required.check_member(MIN_FEATURE_LEVEL), Ok(()));

        required.raise(FEATURE_LEVEL).unwrap();
        required.raise(1).unwrap();
        assert!(required.check_member(MIN_FEATURE_LEVEL).unwrap_err().contains("has version 0.6.0"));
        assert_eq!(required.check_member(FEATURE_LEVEL), Ok(()));
        assert_eq!(required.raise(FEATURE_LEVEL + 1).unwrap_err().code, ErrorCode::UnsupportedVersion);
    }
}
