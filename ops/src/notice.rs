//! What an administrator should know although the cluster has dealt with it. A notice does not change the health.

use cairn_proto::fs::{self, Liveness};

use crate::health::counted;
use crate::names;

/// Time for which damage is a notice: a day.
const DAMAGE_NOTICE_NS: u64 = 86_400 * 1_000_000_000;

/// A notice about a datanode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    /// Its name for scripts, which no health code has.
    pub code: &'static str,
    /// The number of the datanode.
    pub datanode: u32,
    /// What has happened, and what to do.
    pub text: String,
}

impl Notice {
    /// Returns the notices of a cluster at this time.
    pub fn all(status: &fs::ClusterStatus, now_ns: i64) -> Vec<Notice> {
        let present = status.datanodes.iter().filter(|node| node.liveness() != Liveness::Dead);
        present.filter_map(|node| damage(status, node, now_ns)).collect()
    }
}

/// Repair hides a disk that damages data, until it fails.
fn damage(status: &fs::ClusterStatus, node: &fs::DatanodeInfo, now_ns: i64) -> Option<Notice> {
    // The datanode's clock may be ahead.
    let is_recent = |found_ns: i64| found_ns != 0 && now_ns.abs_diff(found_ns) < DAMAGE_NOTICE_NS;
    let scrub = node.scrub.filter(|scrub| is_recent(scrub.found_ns))?;

    let text = format!(
        "datanode {} found damage in the last 24 hours: {} so far, {} repaired; check its disks",
        names::datanode(status, node.node),
        counted(scrub.found, "bad replica"),
        scrub.mended
    );
    Some(Notice { code: "REPLICAS_DAMAGED", datanode: node.node, text })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::judge;

    const HOUR_NS: i64 = 3_600_000_000_000;

    fn cluster(found_ns: i64) -> fs::ClusterStatus {
        let node = fs::DatanodeInfo {
            node: 7,
            host: "h1".into(),
            liveness: Liveness::Live.into(),
            scrub: Some(fs::ScrubInfo { found: 2, mended: 2, found_ns, ..Default::default() }),
            ..Default::default()
        };
        fs::ClusterStatus { datanodes: vec![node], ..Default::default() }
    }

    #[test]
    fn damage_is_a_notice_for_a_day_and_leaves_the_health_alone() {
        let status = cluster(100 * HOUR_NS);
        let counts = [0, 99, 100, 123, 124].map(|hours| Notice::all(&status, hours * HOUR_NS).len());
        assert_eq!(counts, [0, 1, 1, 1, 0]);
        assert_eq!(judge(&status).reasons, judge(&cluster(0)).reasons);
    }

    #[test]
    fn damage_of_unknown_age_is_no_notice() {
        assert!(Notice::all(&cluster(0), HOUR_NS).is_empty());
    }
}
