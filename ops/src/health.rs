//! Derives the health of a cluster from its status: healthy, degraded, or missing data, with the reasons.

use std::fmt;

use cairn_proto::fs::session_wait::Reason as WaitReason;
use cairn_proto::fs::{self, Liveness};

use crate::health_code::HealthCode;

/// The health of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// There is no known problem.
    Healthy,
    /// No data is known to be missing, but something needs an administrator, or is being repaired.
    Degraded,
    /// Some data cannot be read.
    Missing,
}

impl Health {
    /// Returns the health in words.
    pub fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Missing => "data missing",
        }
    }

    /// Returns the exit code of `cairn status`.
    pub fn exit_code(self) -> u8 {
        match self {
            Health::Healthy => 0,
            Health::Degraded => 1,
            Health::Missing => 2,
        }
    }
}

/// Why a cluster is not healthy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// The code of the reason.
    pub code: HealthCode,
    /// A description, with numbers.
    pub text: String,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The health of a cluster, with the reasons.
pub struct HealthReport {
    /// The health.
    pub health: Health,
    /// Why it is not healthy.
    pub reasons: Vec<Reason>,
}

impl HealthReport {
    /// Returns the descriptions of the reasons.
    pub fn texts(&self) -> Vec<&str> {
        self.reasons.iter().map(|reason| reason.text.as_str()).collect()
    }
}

/// Derives the health from a status. The most severe reason comes first.
pub fn judge(status: &fs::ClusterStatus) -> HealthReport {
    let mut reasons = Vec::new();
    let mut add = |code, text: String| reasons.push(Reason { code, text });
    let repair = status.repair.unwrap_or_default();
    if repair.missing > 0 {
        add(
            HealthCode::ChunksMissing,
            format!("{} without any live replica", counted(repair.missing, "chunk")),
        );
    }
    if status.fs.as_ref().is_some_and(|fs| fs.safe_mode) {
        add(HealthCode::SafeMode, "safe mode: all changes are rejected".into());
    }
    if repair.under_replicated > 0 {
        let mut text = format!("{} under-replicated", counted(repair.under_replicated, "chunk"));
        if let Some(obstacle) = repair_obstacle(status) {
            text += &format!(": {obstacle}");
        }
        add(HealthCode::ChunksUnderReplicated, text);
    }
    if repair.misplaced > 0 {
        add(
            HealthCode::ChunksMisplaced,
            format!("{} would not survive the loss of one rack or host", counted(repair.misplaced, "chunk")),
        );
    }
    if repair.counting {
        add(HealthCode::ChunksCounting, "counting of under-replicated chunks in progress".into());
    }
    let silent = [(Liveness::Dead, "dead"), (Liveness::Suspect, "suspect")];
    for ((liveness, word), code) in
        silent.into_iter().zip([HealthCode::DatanodesDead, HealthCode::DatanodesSuspect])
    {
        // Drained datanodes, and those in maintenance, are expected to be down.
        let gone = |node: &&fs::DatanodeInfo| match node.admin() {
            fs::AdminState::Normal => false,
            fs::AdminState::Decommissioning => is_drained(node, &repair),
            fs::AdminState::Maintenance => liveness == Liveness::Suspect,
        };
        let down =
            status.datanodes.iter().filter(|node| node.liveness() == liveness).filter(|node| !gone(node));
        let count = down.filter(|node| !replaced(status, node) && node.unreachable.is_empty()).count() as u64;
        if count > 0 {
            add(code, format!("{} {word}", counted(count, "datanode")));
        }
    }
    let unreachable: Vec<_> = status.datanodes.iter().filter(|node| !node.unreachable.is_empty()).collect();
    if let Some(fs::DatanodeInfo { node, unreachable: cause, .. }) = unreachable.first() {
        let count = counted(unreachable.len() as u64, "datanode");
        add(HealthCode::DatanodesUnreachable, format!("{count} unreachable (datanode {node}: {cause})"));
    }
    if let Some((longest, others)) = status.waits.split_first() {
        let mut text = describe_wait(longest);
        if !others.is_empty() {
            text += &format!("; {} more", counted(others.len() as u64, "session"));
        }
        add(HealthCode::SessionsBlocking, text);
    }
    let failed_dirs = failed_directories(status);
    if failed_dirs > 0 {
        let text = format!("{} failed", counted(failed_dirs, "data directory").replace("ys", "ies"));
        add(HealthCode::DirectoriesFailed, text);
    }
    for node in status.datanodes.iter().filter(|node| !node.rival.is_empty()) {
        let text = format!("the identity of datanode {} is claimed from {} too", node.node, node.rival);
        add(HealthCode::DatanodeIdentityTwice, text);
    }
    let down = status.namenodes.iter().filter(|node| !node.reachable && !node.leader).count() as u64;
    if down > 0 {
        add(HealthCode::NamenodesUnreachable, format!("{} unreachable", counted(down, "namenode")));
    }
    // One namenode is a choice, or the first step of an installation. Two fail twice as often, and gain nothing.
    if status.namenodes.iter().filter(|node| node.voter).count() == 2 {
        add(HealthCode::NamenodesTooFew, "a group of 2 namenodes survives no failure".into());
    }
    let fs = status.fs.clone().unwrap_or_default();
    let stays = |node: &&fs::DatanodeInfo| {
        node.liveness() != Liveness::Dead && node.admin() != fs::AdminState::Decommissioning
    };
    let usable = status.datanodes.iter().filter(stays).count() as u64;
    if usable < u64::from(fs.default_replication) {
        let wanted = fs.default_replication;
        add(HealthCode::DatanodesTooFew, format!("{} for {wanted} replicas", counted(usable, "datanode")));
    }
    for text in unmet_policies(status, usable) {
        add(HealthCode::PolicyUnmet, text);
    }
    if fs.capacity > 0 && fs.available < fs.capacity / 20 {
        add(HealthCode::SpaceLow, space_low(&fs, &status.datanodes));
    } else if fs.capacity == 0 && status.datanodes.iter().any(|node| node.liveness() == Liveness::Live) {
        let text = "no datanode has space for files: each leaves `reserve_bytes` of its disks free";
        add(HealthCode::SpaceLow, text.into());
    }
    reasons.extend(crate::disks::reasons(status));
    reasons.extend(crate::certificates::reasons(status));
    reasons.extend(crate::backups::reasons(status));
    reasons.extend(clock_step(status.clock_step_s));
    let health = match reasons.first() {
        None => Health::Healthy,
        Some(Reason { code: HealthCode::ChunksMissing, .. }) => Health::Missing,
        Some(_) => Health::Degraded,
    };
    HealthReport { health, reasons }
}

/// Describes a step of the leader's clock, if there was one.
fn clock_step(seconds: i32) -> Option<Reason> {
    let way = if seconds < 0 { "back" } else { "forward" };
    let span = crate::events::span(i64::from(seconds).abs() * 1_000_000_000);
    let text = format!("the leader's clock has jumped {way} by {span}");
    (seconds != 0).then_some(Reason { code: HealthCode::ClockStepped, text })
}

/// Describes the policies that `usable` datanodes cannot meet. Chunks that lack replicas have a reason of their own.
fn unmet_policies(status: &fs::ClusterStatus, usable: u64) -> Vec<String> {
    let (repair, stripes) = (status.repair.unwrap_or_default(), status.stripes.unwrap_or_default());
    let mut unmet = Vec::new();
    if repair.lack_datanodes > 0 && repair.under_replicated == 0 && repair.decommissioning > 0 {
        unmet.extend(
            repair_obstacle(status).map(|obstacle| format!("decommissioning cannot end: {obstacle}")),
        );
    }
    if stripes.lack_datanodes > 0 {
        let (chunks, parts) = (counted(stripes.lack_datanodes, "chunk"), stripes.most_parts);
        unmet.push(format!("erasure coding of {chunks} needs {parts} datanodes, not {usable}"));
    }
    let older = status.datanodes.iter().filter(|node| node.lacks_coding);
    let older: Vec<String> = older.map(|node| node.node.to_string()).collect();
    if stripes.candidates > 0 && !older.is_empty() {
        let (chunks, older) = (counted(stripes.candidates, "chunk"), older.join(", "));
        unmet.push(format!("erasure coding of {chunks} waits for the upgrade of datanodes ({older})"));
    }
    unmet
}

/// Returns the number of namenodes that can fail now without stopping the cluster.
pub fn namenode_failures_tolerated(status: &fs::ClusterStatus) -> usize {
    let voters = || status.namenodes.iter().filter(|node| node.voter);
    voters().filter(|node| node.reachable || node.leader).count().saturating_sub(voters().count() / 2 + 1)
}

/// Whether a datanode is dead for good reason: it was drained, or another one has taken its place.
pub fn is_removed(status: &fs::ClusterStatus, node: &fs::DatanodeInfo) -> bool {
    let has_left = node.liveness() == Liveness::Dead
        && node.admin() == fs::AdminState::Decommissioning
        && is_drained(node, &status.repair.unwrap_or_default());
    has_left || replaced(status, node)
}

/// Returns why repair cannot copy some of the chunks that lack replicas; `None` if it can copy all.
pub fn repair_obstacle(status: &fs::ClusterStatus) -> Option<String> {
    let repair = status.repair.unwrap_or_default();
    let mut obstacles = Vec::new();
    if repair.paused && repair.under_replicated + repair.decommissioning > 0 {
        obstacles.push("it is paused (`cairn config unset repair_bytes_per_second` resumes it)".into());
    }
    if repair.lack_datanodes > 0 {
        let takes = |node: &&fs::DatanodeInfo| {
            node.liveness() == Liveness::Live && node.admin() == fs::AdminState::Normal
        };
        let datanodes = counted(status.datanodes.iter().filter(takes).count() as u64, "datanode");
        let chunks = counted(repair.lack_datanodes, "chunk");
        let wants = if repair.lack_datanodes == 1 { "wants" } else { "want up to" };
        let wanted = counted(u64::from(repair.most_wanted), "replica");
        let parts =
            if status.stripes.is_some_and(|info| info.stripes > 0) { " or parts of a stripe" } else { "" };
        obstacles.push(format!("{chunks} {wants} {wanted}{parts}, but only {datanodes} can have one"));
    }
    if repair.lack_space > 0 {
        let chunks = counted(repair.lack_space, "chunk");
        obstacles.push(format!("no datanode has space for another replica of {chunks}"));
    }
    let awaited_ms = status.datanodes.iter().map(|node| node.awaited_ms).max().unwrap_or(0);
    if repair.waiting > 0 && awaited_ms > 0 {
        obstacles.push(format!(
            "dead datanodes have {} more to return before {} not in danger are copied (`cairn node decommission` ends the wait)",
            time_left(awaited_ms),
            counted(repair.waiting, "chunk")
        ));
    }
    (!obstacles.is_empty()).then(|| obstacles.join("; "))
}

/// Describes a wait of the leader for a session.
pub fn describe_wait(wait: &fs::SessionWait) -> String {
    let cause = match wait.reason() {
        WaitReason::Lease => "it is being ended".into(),
        WaitReason::Recall => "its client does not return a directory".into(),
        WaitReason::CommitRecords => {
            let nodes: Vec<String> = wait.nodes.iter().map(u32::to_string).collect();
            format!(
                "its last synced writes may be on datanodes that do not answer or lack files ({})",
                nodes.join(", ")
            )
        }
    };
    let limit = match (wait.reason(), wait.left_ms) {
        (WaitReason::CommitRecords, 0) => String::new(),
        (_, left_ms) => format!(" for up to {} more", time_left(left_ms)),
    };
    format!("session {} holds up other clients{limit}: {cause}", wait.session)
}

fn time_left(ms: u64) -> String {
    match ms.div_ceil(1000) {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3600)),
    }
}

/// Describes how much space is left, and what occupies the rest apart from files.
fn space_low(fs: &fs::FsStats, datanodes: &[fs::DatanodeInfo]) -> String {
    let mib = |bytes: u64| bytes.div_ceil(1 << 20);
    let left = mib(fs.available / u64::from(fs.default_replication.max(1)));
    let mut text = format!("less than 5% of the space is left, {left} MiB for files");
    // A few bytes would read as the cause.
    if fs.trash_bytes >= 1 << 20 {
        text += &format!("; the trash holds {} MiB (`cairn trash empty`)", mib(fs.trash_bytes));
    }
    if fs.kept_bytes >= 1 << 20 {
        text += &format!("; snapshots alone keep {} MiB (`cairn snapshot`)", mib(fs.kept_bytes));
    }
    let foreign =
        |node: &&fs::DatanodeInfo| node.capacity.saturating_sub(node.used).saturating_sub(node.available);
    // A smaller share can be the overhead of the local file system.
    let is_crowded =
        |node: &&fs::DatanodeInfo| node.liveness() == Liveness::Live && foreign(node) > node.capacity / 4;
    // The free bytes of a disk that takes no replicas do not count as available.
    let reports_all_free = |node: &&fs::DatanodeInfo| {
        node.draining.is_empty() && !node.disks.iter().any(|disk| disk.lacks_inodes)
    };
    if let Some(node) = datanodes.iter().filter(reports_all_free).filter(is_crowded).max_by_key(foreign) {
        let (foreign, number) = (mib(foreign(&node)), node.node);
        text += &format!(
            "; {foreign} MiB on the disks of datanode {number} are not its data (`du` on its machine)"
        );
    }
    text
}

/// Whether a datanode that is being decommissioned is no longer needed.
pub fn is_drained(node: &fs::DatanodeInfo, repair: &fs::RepairInfo) -> bool {
    // A dead datanode does not delete its replicas; they are replaced once no chunk lacks any.
    let is_repaired = !repair.counting && repair.under_replicated == 0;
    node.vacant || node.liveness() == Liveness::Dead && is_repaired
}

/// Whether another datanode has taken this one's address, because its machine lost its disks or got new ones.
/// The successor may be dead, too, by now: it is recognized by its higher number.
pub fn replaced(status: &fs::ClusterStatus, node: &fs::DatanodeInfo) -> bool {
    let is_successor = |other: &fs::DatanodeInfo| {
        other.address == node.address
            && other.node != node.node
            && (other.liveness() == Liveness::Live || other.node > node.node)
    };
    node.liveness() == Liveness::Dead && status.datanodes.iter().any(is_successor)
}

/// Returns the number of failed data directories, except those of datanodes that were replaced, or are decommissioned and dead.
pub fn failed_directories(status: &fs::ClusterStatus) -> u64 {
    let has_left = |node: &fs::DatanodeInfo| {
        node.admin() == fs::AdminState::Decommissioning && node.liveness() == Liveness::Dead
    };
    let current = status.datanodes.iter().filter(|node| !replaced(status, node) && !has_left(node));
    current.map(|node| u64::from(node.failed_dirs)).sum()
}

/// Returns a number with its noun: `1 chunk`, `2 chunks`.
pub fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// Returns the name of a liveness.
pub fn liveness_name(liveness: Liveness) -> &'static str {
    match liveness {
        Liveness::Unknown => "unknown",
        Liveness::Live => "live",
        Liveness::Suspect => "suspect",
        Liveness::Dead => "dead",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> fs::ClusterStatus {
        let node = |number: u32| fs::DatanodeInfo {
            node: number,
            address: format!("dn{number}:1"),
            liveness: Liveness::Live as i32,
            ..Default::default()
        };
        fs::ClusterStatus {
            fs: Some(fs::FsStats {
                capacity: 100,
                available: 50,
                default_replication: 3,
                ..Default::default()
            }),
            datanodes: vec![node(1), node(2), node(3)],
            namenodes: vec![fs::NamenodeInfo { leader: true, reachable: true, ..Default::default() }],
            repair: Some(fs::RepairInfo::default()),
            ..Default::default()
        }
    }

    #[test]
    fn a_whole_cluster_is_healthy() {
        let report = judge(&cluster());
        assert_eq!(report.health, Health::Healthy);
        assert!(report.reasons.is_empty());
    }

    #[test]
    fn a_clock_step_is_reported() {
        let report = judge(&fs::ClusterStatus { clock_step_s: -600, ..cluster() });
        assert_eq!(report.texts(), ["the leader's clock has jumped back by 10 min"]);
    }

    #[test]
    fn a_dead_datanode_degrades_and_a_lost_chunk_is_worse() {
        let mut status = cluster();
        status.datanodes[0].liveness = Liveness::Dead as i32;
        status.repair = Some(fs::RepairInfo { under_replicated: 2, ..Default::default() });
        let report = judge(&status);
        assert_eq!(report.health, Health::Degraded);
        assert_eq!(
            report.texts(),
            ["2 chunks under-replicated", "1 datanode dead", "2 datanodes for 3 replicas"]
        );
        status.repair = Some(fs::RepairInfo { counting: true, ..Default::default() });
        assert_eq!(judge(&status).reasons[0].text, "counting of under-replicated chunks in progress");
        status.repair = Some(fs::RepairInfo { missing: 1, ..Default::default() });
        assert_eq!(judge(&status).health, Health::Missing);
        assert_eq!(judge(&status).health.exit_code(), 2);
    }

    #[test]
    fn a_cluster_without_any_space_is_not_healthy() {
        let mut status = cluster();
        let fs = status.fs.as_mut().unwrap();
        (fs.capacity, fs.available) = (0, 0);
        let report = judge(&status);
        assert_eq!((report.health, report.reasons[0].code), (Health::Degraded, HealthCode::SpaceLow));
    }

    #[test]
    fn repair_that_cannot_end_says_why() {
        let mut status = cluster();
        let stuck =
            fs::RepairInfo { under_replicated: 1, lack_datanodes: 1, most_wanted: 5, ..Default::default() };
        status.repair = Some(stuck);
        assert_eq!(
            judge(&status).texts(),
            ["1 chunk under-replicated: 1 chunk wants 5 replicas, but only 3 datanodes can have one"]
        );
        status.repair = Some(fs::RepairInfo { under_replicated: 3, paused: true, ..Default::default() });
        assert!(repair_obstacle(&status).unwrap().contains("repair_bytes_per_second"));
        status.repair = Some(fs::RepairInfo { under_replicated: 3, lack_space: 2, ..Default::default() });
        assert_eq!(
            judge(&status).texts(),
            ["3 chunks under-replicated: no datanode has space for another replica of 2 chunks"]
        );
    }

    #[test]
    fn a_planned_decommission_leaves_the_cluster_healthy() {
        let mut status = cluster();
        let leaving = fs::DatanodeInfo { node: 4, admin: 1, ..status.datanodes[0].clone() };
        status.datanodes.push(leaving);
        status.repair = Some(fs::RepairInfo { decommissioning: 60, ..Default::default() });
        assert_eq!(judge(&status).health, Health::Healthy);
    }

    #[test]
    fn a_full_cluster_says_what_holds_room() {
        let mut status = cluster();
        let fs = status.fs.as_mut().unwrap();
        (fs.capacity, fs.available) = (900 << 30, 30 << 20);
        (fs.trash_bytes, fs.kept_bytes) = (12, 12);
        assert_eq!(judge(&status).texts(), ["less than 5% of the space is left, 10 MiB for files"]);
        let fs = status.fs.as_mut().unwrap();
        (fs.trash_bytes, fs.kept_bytes) = (5 << 20, 1 << 20);
        let text = judge(&status).reasons[0].text.clone();
        assert!(
            text.contains("the trash holds 5 MiB") && text.contains("snapshots alone keep 1 MiB"),
            "{text}"
        );
        (status.datanodes[1].capacity, status.datanodes[1].used) = (96 << 20, 33 << 20);
        assert!(
            judge(&status).reasons[0].text.contains("63 MiB on the disks of datanode 2 are not its data")
        );
        status.datanodes[1].disks = vec![fs::DiskInfo { lacks_inodes: true, ..Default::default() }];
        assert!(!judge(&status).texts().concat().contains("not its data"));
    }

    #[test]
    fn a_dead_datanode_whose_address_is_served_again_is_history() {
        let mut status = cluster();
        let mut old = status.datanodes[0].clone();
        (old.node, old.liveness) = (9, Liveness::Dead as i32);
        status.datanodes.push(old);
        assert_eq!(judge(&status).health, Health::Healthy);
    }

    #[test]
    fn a_datanode_is_drained_when_it_is_vacant_or_dead_and_nothing_lacks() {
        let node = |liveness: Liveness, vacant| fs::DatanodeInfo {
            liveness: liveness.into(),
            vacant,
            ..Default::default()
        };
        let repaired = fs::RepairInfo::default();
        assert!(is_drained(&node(Liveness::Live, true), &repaired));
        assert!(!is_drained(&node(Liveness::Live, false), &repaired));
        assert!(is_drained(&node(Liveness::Dead, false), &repaired));
        assert!(!is_drained(
            &node(Liveness::Dead, false),
            &fs::RepairInfo { under_replicated: 1, ..repaired }
        ));
        assert!(!is_drained(&node(Liveness::Dead, false), &fs::RepairInfo { counting: true, ..repaired }));
    }

    #[test]
    fn a_replaced_datanode_is_not_counted_even_if_its_successor_is_dead() {
        let mut status = cluster();
        let place = status.datanodes.len();
        let mut old = status.datanodes[0].clone();
        (old.liveness, old.failed_dirs) = (Liveness::Dead as i32, 1);
        let mut new = fs::DatanodeInfo { node: 99, ..status.datanodes[0].clone() };
        status.datanodes[0] = old.clone();
        status.datanodes.push(new.clone());
        assert_eq!((judge(&status).texts(), failed_directories(&status)), (vec![], 0));
        new.liveness = Liveness::Dead as i32;
        status.datanodes[place] = new.clone();
        assert_eq!(judge(&status).texts(), ["1 datanode dead", "2 datanodes for 3 replicas"]);
        // The old disks are back.
        old.liveness = Liveness::Live as i32;
        status.datanodes[0] = old;
        assert_eq!(judge(&status).texts(), ["1 data directory failed"]);
        status.datanodes[0].set_admin(fs::AdminState::Decommissioning);
        status.datanodes[0].set_liveness(Liveness::Dead);
        assert_eq!(failed_directories(&status), 0, "it has left");
    }

    fn codes(status: &fs::ClusterStatus) -> Vec<HealthCode> {
        judge(status).reasons.iter().map(|reason| reason.code).collect()
    }

    #[test]
    fn safe_mode_degrades() {
        let mut status = cluster();
        status.fs.as_mut().unwrap().safe_mode = true;
        assert_eq!((judge(&status).health, codes(&status)), (Health::Degraded, vec![HealthCode::SafeMode]));
    }

    #[test]
    fn two_namenodes_are_too_few_and_one_is_a_choice() {
        let judged = |members: &[(bool, bool)]| {
            let node = |&(voter, reachable): &_| fs::NamenodeInfo { voter, reachable, ..Default::default() };
            let status = fs::ClusterStatus { namenodes: members.iter().map(node).collect(), ..cluster() };
            (codes(&status), namenode_failures_tolerated(&status))
        };
        let (up, down, learner) = ((true, true), (true, false), (false, true));
        assert_eq!(judged(&[up]), (vec![], 0));
        assert_eq!(judged(&[up, up, learner]), (vec![HealthCode::NamenodesTooFew], 0));
        assert_eq!(judged(&[up, up, up]), (vec![], 1));
        assert_eq!(judged(&[up, up, down]), (vec![HealthCode::NamenodesUnreachable], 0));
        assert_eq!(judged(&[up; 5]), (vec![], 2));
    }

    #[test]
    fn a_policy_that_cannot_be_met_degrades() {
        let mut status = cluster();
        status.stripes = Some(fs::StripesInfo { lack_datanodes: 2, most_parts: 9, ..Default::default() });
        assert_eq!(judge(&status).texts(), ["erasure coding of 2 chunks needs 9 datanodes, not 3"]);
        status.stripes = Some(fs::StripesInfo { candidates: 39, ..Default::default() });
        assert_eq!(codes(&status), []);
        status.datanodes[2].lacks_coding = true;
        assert_eq!(
            judge(&status).texts(),
            ["erasure coding of 39 chunks waits for the upgrade of datanodes (3)"]
        );
        status.stripes = None;
        assert_eq!(codes(&status), [], "nothing is to be coded");
        status.repair = Some(fs::RepairInfo {
            decommissioning: 1,
            lack_datanodes: 1,
            most_wanted: 6,
            ..Default::default()
        });
        assert_eq!(codes(&status), [HealthCode::PolicyUnmet]);
    }
}
