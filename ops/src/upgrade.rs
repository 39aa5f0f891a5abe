//! Derives from a cluster's status how far an upgrade is. An unfinished one is no fault, so it is no part of the health.

use cairn_proto::fs::{ClusterStatus, NamenodeInfo};

/// The state of an upgrade.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Upgrade {
    /// No namenode is known to support a higher feature level than the cluster has.
    None,
    /// Some namenodes support the feature level `level`; those with the ids `waiting_for` are older, or not known to.
    UnderWay {
        /// The highest level that a namenode supports.
        level: u32,
        /// Ids of the other namenodes.
        waiting_for: Vec<u64>,
    },
    /// All namenodes support this feature level, which the cluster gets when the upgrade is finalized.
    Due(u32),
}

impl Upgrade {
    /// Returns the state of the cluster with this status.
    pub fn of(status: &ClusterStatus) -> Upgrade {
        let level = status.namenodes.iter().map(|node| node.feature_level).max().unwrap_or(0);
        if level <= status.fs.as_ref().map_or(0, |fs| fs.feature_level) {
            return Upgrade::None;
        }
        let waiting_for: Vec<u64> = older_namenodes(&status.namenodes, level).map(|node| node.id).collect();
        if waiting_for.is_empty() { Upgrade::Due(level) } else { Upgrade::UnderWay { level, waiting_for } }
    }

    /// Whether it only remains to finalize the upgrade.
    pub fn is_due(&self) -> bool {
        matches!(self, Upgrade::Due(_))
    }
}

/// Returns the namenodes that are not known to support the feature level `level`.
pub fn older_namenodes(namenodes: &[NamenodeInfo], level: u32) -> impl Iterator<Item = &NamenodeInfo> {
    namenodes.iter().filter(move |node| node.feature_level < level)
}

/// Returns the version of a namenode, if it is known.
pub fn namenode_version(node: &NamenodeInfo) -> Option<&str> {
    Some(node.version.as_str()).filter(|version| !version.is_empty())
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::FsStats;

    use super::*;

    #[test]
    fn finalizing_is_due_when_all_namenodes_support_more_than_the_cluster_has() {
        let upgrade = |feature_level, supported: [u32; 3]| {
            let node = |(id, feature_level)| NamenodeInfo { id, feature_level, ..Default::default() };
            Upgrade::of(&ClusterStatus {
                fs: Some(FsStats { feature_level, ..Default::default() }),
                namenodes: (1..).zip(supported).map(node).collect(),
                ..Default::default()
            })
        };
        assert_eq!(upgrade(14, [14, 14, 14]), Upgrade::None);
        assert_eq!(upgrade(14, [15, 0, 15]), Upgrade::UnderWay { level: 15, waiting_for: vec![2] });
        assert_eq!(upgrade(14, [14, 15, 15]), Upgrade::UnderWay { level: 15, waiting_for: vec![1] });
        assert_eq!(upgrade(14, [15, 15, 15]), Upgrade::Due(15));
        assert_eq!(upgrade(15, [15, 15, 0]), Upgrade::None, "one has not answered this leader");
    }
}
