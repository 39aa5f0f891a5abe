//! Derives the health of a cluster from its status: healthy, degraded, or missing data, with the reasons.

use std::fmt;

use cairn_proto::fs::session_wait::Reason as WaitReason;
use cairn_proto::fs::{self, Liveness};
use cairn_proto::units::{size, span};
use cairn_proto::version::{VERSION, is_served};

use crate::health_code::HealthCode;
use crate::names;

/// The health of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// There is no known problem.
    Healthy,
    /// No data is known to be missing, but something needs an administrator, or is being repaired.
    Degraded,
    /// Some data cannot be read.
    Missing,
    /// No leader answers, so nothing else is known.
    Unreachable,
}

impl Health {
    /// Returns the health in words.
    pub fn name(self) -> &'static str {
        match self {
            Health::Healthy => "healthy",
            Health::Degraded => "degraded",
            Health::Missing => "data missing",
            Health::Unreachable => "unreachable",
        }
    }

    /// Returns the exit code of `cairn status`.
    pub fn exit_code(self) -> u8 {
        match self {
            Health::Healthy => 0,
            Health::Degraded => 1,
            Health::Missing | Health::Unreachable => 2,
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
    let named = |code| names::datanodes(status, concerned(status, code).map(|node| node.node));
    let repair = status.repair.unwrap_or_default();
    if repair.missing > 0 {
        add(HealthCode::ChunksMissing, format!("{} missing", counted(repair.missing, "chunk")));
    }
    if are_writes_blocked(status) {
        let lacking = counted(status.writes_lack_datanodes.into(), "more datanode");
        add(HealthCode::WritesBlocked, format!("writes wait for {lacking}"));
    }
    if status.fs.as_ref().is_some_and(|fs| fs.safe_mode) {
        add(HealthCode::SafeMode, "safe mode: all changes are rejected".into());
    }
    if under_replicated(&repair) > 0 {
        let mut text = under_replicated_text(&repair);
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
    for (code, word) in [(HealthCode::DatanodesDead, "dead"), (HealthCode::DatanodesSuspect, "suspect")] {
        let count = concerned(status, code).count() as u64;
        if count > 0 {
            add(
                code,
                format!("{} {word}: {}{}", counted(count, "datanode"), named(code), refusal(status, code)),
            );
        }
    }
    let unreachable = Vec::from_iter(concerned(status, HealthCode::DatanodesUnreachable));
    if let Some(fs::DatanodeInfo { node, unreachable: cause, .. }) = unreachable.first() {
        let count = counted(unreachable.len() as u64, "datanode");
        let name = names::datanode(status, *node);
        add(HealthCode::DatanodesUnreachable, format!("{count} unreachable ({name}: {cause})"));
    }
    if let Some((longest, others)) = status.waits.split_first() {
        let mut text = wait_text(longest, &names::datanodes(status, longest.nodes.iter().copied()));
        if !others.is_empty() {
            text += &format!("; {} more", counted(others.len() as u64, "session"));
        }
        add(HealthCode::SessionsBlocking, text);
    }
    let failed_dirs = failed_directories(status);
    if failed_dirs > 0 {
        let directories = counted(failed_dirs, "data directory").replace("ys", "ies");
        let text = format!("{directories} failed on {}", named(HealthCode::DirectoriesFailed));
        add(HealthCode::DirectoriesFailed, text);
    }
    for node in concerned(status, HealthCode::DatanodeIdentityTwice) {
        let name = names::datanode(status, node.node);
        let text = format!("the identity of datanode {name} is also used from {}", node.rival);
        add(HealthCode::DatanodeIdentityTwice, text);
    }
    let down = status.namenodes.iter().filter(|node| !node.reachable && !node.leader);
    let down = Vec::from_iter(down.map(|node| names::namenode(status, node)));
    if !down.is_empty() {
        let count = counted(down.len() as u64, "namenode");
        add(HealthCode::NamenodesUnreachable, format!("{count} unreachable: {}", names::listed(&down)));
    }
    // One namenode is a choice, or the first step of an installation. Two fail twice as often, and gain nothing.
    if status.namenodes.iter().filter(|node| node.voter).count() == 2 {
        add(HealthCode::NamenodesTooFew, "a group of 2 namenodes survives no failure".into());
    }
    let fs = status.fs.clone().unwrap_or_default();
    let usable = usable_datanodes(status) as u64;
    if usable < u64::from(fs.default_replication) {
        let wanted = fs.default_replication;
        add(HealthCode::DatanodesTooFew, format!("{} for {wanted} replicas", counted(usable, "datanode")));
    }
    for text in unmet_policies(status, usable) {
        add(HealthCode::PolicyUnmet, text);
    }
    if let Some(lines) = lack_of_space(status) {
        add(HealthCode::SpaceLow, lines.join("; "));
    }
    reasons.extend(crate::classes::reasons(status));
    reasons.extend(crate::disks::reasons(status));
    reasons.extend(crate::encryption::reasons(status));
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

/// Returns the text of a reason in lines: what is wrong, and then each obstacle or detail.
pub(crate) fn lines(status: &fs::ClusterStatus, reason: &Reason) -> Vec<String> {
    match reason.code {
        HealthCode::ChunksUnderReplicated => {
            let mut lines = vec![under_replicated_text(&status.repair.unwrap_or_default())];
            lines.extend(repair_obstacles(status));
            lines
        }
        HealthCode::SpaceLow => lack_of_space(status).unwrap_or_default(),
        _ => vec![reason.text.clone()],
    }
}

/// Returns the datanodes that have the problem with this code; none if the code is not about single datanodes.
pub(crate) fn concerned(
    status: &fs::ClusterStatus,
    code: HealthCode,
) -> impl Iterator<Item = &fs::DatanodeInfo> {
    status.datanodes.iter().filter(move |node| match code {
        HealthCode::DatanodesDead => node.liveness() == Liveness::Dead && is_missed(status, node),
        HealthCode::DatanodesSuspect => node.liveness() == Liveness::Suspect && is_missed(status, node),
        HealthCode::DatanodesUnreachable => !node.unreachable.is_empty(),
        HealthCode::DatanodeIdentityTwice => !node.rival.is_empty(),
        HealthCode::DirectoriesFailed => {
            let has_left =
                node.admin() == fs::AdminState::Decommissioning && node.liveness() == Liveness::Dead;
            node.failed_dirs > 0 && !has_left && !replaced(status, node)
        }
        _ => false,
    })
}

/// Returns a remark if silent datanodes are refused for their version, and otherwise nothing.
fn refusal(status: &fs::ClusterStatus, code: HealthCode) -> String {
    let mut versions = concerned(status, code).map(|node| &node.version);
    let refused = versions.find(|version| !version.is_empty() && !is_served(version));
    refused.map_or_else(String::new, |version| {
        format!(" (version {version} is refused; install {VERSION} there)")
    })
}

/// Whether the silence of a datanode is a problem. Drained datanodes, and those in maintenance, are expected to be down.
fn is_missed(status: &fs::ClusterStatus, node: &fs::DatanodeInfo) -> bool {
    let is_expected = match node.admin() {
        fs::AdminState::Normal => false,
        fs::AdminState::Decommissioning => is_drained(node, &status.repair.unwrap_or_default()),
        // Unless reads or writes need it.
        fs::AdminState::Maintenance => {
            status.repair.unwrap_or_default().missing == 0 && !are_writes_blocked(status)
        }
    };
    !is_expected && !replaced(status, node) && node.unreachable.is_empty()
}

/// Whether writes wait for datanodes. Not in a cluster that has none yet, nor while they report to a new leader.
fn are_writes_blocked(status: &fs::ClusterStatus) -> bool {
    let is_expected = |node: &fs::DatanodeInfo| node.liveness() == Liveness::Unknown && !was_dead(node);
    status.writes_lack_datanodes > 0
        && !status.datanodes.is_empty()
        && !status.datanodes.iter().any(is_expected)
}

/// Returns the number of datanodes that can have a replica, now or after their maintenance.
pub fn usable_datanodes(status: &fs::ClusterStatus) -> usize {
    let stays = |node: &&fs::DatanodeInfo| match node.admin() {
        fs::AdminState::Normal => node.liveness() != Liveness::Dead,
        fs::AdminState::Maintenance => !replaced(status, node),
        fs::AdminState::Decommissioning => false,
    };
    status.datanodes.iter().filter(stays).count()
}

/// Returns the number of chunks that can be read, but lack replicas. The leader's count includes the missing ones.
pub fn under_replicated(repair: &fs::RepairInfo) -> u64 {
    repair.under_replicated.saturating_sub(repair.missing)
}

fn under_replicated_text(repair: &fs::RepairInfo) -> String {
    format!("{} under-replicated", counted(under_replicated(repair), "chunk"))
}

/// Describes a step of the leader's clock, if there was one.
fn clock_step(seconds: i32) -> Option<Reason> {
    let way = if seconds < 0 { "back" } else { "forward" };
    let step = span(u64::from(seconds.unsigned_abs()) * 1000);
    let text = format!("the leader's clock has jumped {way} by {step}");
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
    let obstacles = repair_obstacles(status);
    (!obstacles.is_empty()).then(|| obstacles.join("; "))
}

fn repair_obstacles(status: &fs::ClusterStatus) -> Vec<String> {
    let repair = status.repair.unwrap_or_default();
    let mut obstacles = Vec::new();
    if repair.paused && repair.under_replicated + repair.decommissioning > 0 {
        obstacles.push("repair is paused (`cairn config unset repair_bytes_per_second` resumes it)".into());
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
    obstacles
}

/// Describes a wait of the leader for a session.
pub fn describe_wait(wait: &fs::SessionWait) -> String {
    wait_text(wait, &Vec::from_iter(wait.nodes.iter().map(u32::to_string)).join(", "))
}

fn wait_text(wait: &fs::SessionWait, datanodes: &str) -> String {
    let cause = match wait.reason() {
        WaitReason::Lease => "it is being ended".into(),
        WaitReason::Recall => "its client does not return a directory".into(),
        WaitReason::CommitRecords => {
            format!(
                "its last synced writes may be on datanodes that do not answer or lack files ({datanodes})"
            )
        }
    };
    let limit = match (wait.reason(), wait.left_ms) {
        (WaitReason::CommitRecords, 0) => String::new(),
        (_, left_ms) => format!(" for up to {} more", time_left(left_ms)),
    };
    format!("session {} holds up other clients{limit}: {cause}", wait.session)
}

/// Rounds up to seconds, so that a countdown does not flicker or end early.
fn time_left(ms: u64) -> String {
    span(ms.div_ceil(1000).saturating_mul(1000))
}

/// Returns the size of all files in the trash, whichever way they were removed.
fn trash_bytes(fs: &fs::FsStats) -> u64 {
    fs.trash_bytes.saturating_add(fs.removed_bytes)
}

/// Whether snapshots keep more than all files outside the trash have.
pub(crate) fn is_mostly_snapshots(fs: &fs::FsStats) -> bool {
    fs.kept_bytes > fs.live_bytes.saturating_sub(trash_bytes(fs))
}

/// Describes the lack of space in lines; `None` if there is enough.
fn lack_of_space(status: &fs::ClusterStatus) -> Option<Vec<String>> {
    let fs = status.fs.clone().unwrap_or_default();
    if fs.capacity > 0 {
        return (fs.available < fs.capacity / 20).then(|| space_low(&fs, status));
    }

    let has_datanodes = status.datanodes.iter().any(|node| node.liveness() == Liveness::Live);
    let text = "no datanode has space for files: each leaves `reserve_bytes` of its disks free";
    has_datanodes.then(|| vec![text.into()])
}

/// Describes how much space is left, and what occupies the rest apart from files.
fn space_low(fs: &fs::FsStats, status: &fs::ClusterStatus) -> Vec<String> {
    let left = size(fs.available / u64::from(fs.default_replication.max(1)));
    let mut lines = vec![format!("less than 5% of the space is left, {left} for files")];

    // A few bytes would read as the cause.
    if trash_bytes(fs) >= 1 << 20 {
        // Emptying it would cost everybody's undo, for space that counts as free already or that snapshots keep.
        let mut line = format!("the trash holds {}, and gives way by itself", size(trash_bytes(fs)));
        if fs.snapshots > 0 {
            line += ", but frees nothing that a snapshot has";
        }
        lines.push(line);
    }
    if fs.kept_bytes >= 1 << 20 {
        lines.push(format!("snapshots alone keep {} (`cairn snapshot ls`)", size(fs.kept_bytes)));
    }
    // Without their size: data is charged to the newest snapshot that has it, which need not be the locked one.
    if let Some(locks) = status.snapshot_locks {
        let locked = counted(locks.snapshots, "locked snapshot");
        let wait = crate::events::span_of_ns(locks.first_ends_in_ns);
        lines.push(format!("no removal frees the data of {locked}, and the first lock ends in {wait}"));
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
    if let Some(node) =
        status.datanodes.iter().filter(reports_all_free).filter(is_crowded).max_by_key(foreign)
    {
        let foreign = size(foreign(&node));
        let name = names::datanode(status, node.node);
        lines.push(format!(
            "{foreign} on the disks of datanode {name} are not its data (`du` on its machine)"
        ));
    }
    lines
}

/// Whether a datanode was dead under an earlier leader, and has not reported to this one.
pub fn was_dead(node: &fs::DatanodeInfo) -> bool {
    node.liveness() == Liveness::Unknown && node.silent_since_ns != 0
}

/// Whether a datanode that is being decommissioned is no longer needed.
pub fn is_drained(node: &fs::DatanodeInfo, repair: &fs::RepairInfo) -> bool {
    // A dead datanode does not delete its replicas; if the leader does not say, they are replaced once no chunk lacks any.
    let is_repaired = !repair.counting && repair.under_replicated == 0;
    node.vacant || node.liveness() == Liveness::Dead && node.drained.unwrap_or(is_repaired)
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
    concerned(status, HealthCode::DirectoriesFailed).map(|node| u64::from(node.failed_dirs)).sum()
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
mod tests;
