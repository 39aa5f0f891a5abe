//! The state of a cluster in words. `cairn status`, `top`, `doctor`, the demo and the dashboard only print it.

use cairn_proto::fs::{self, AdminState, Liveness};
use cairn_proto::protection::Protection;
use cairn_proto::units::size;
use serde_json::{Value, json};

use crate::disks::{datanode_note, namenode_note};
use crate::health::{
    Health, Reason, concerned, counted, is_drained, judge, lines, liveness_name, replaced, was_dead,
};
use crate::health_code::HealthCode;
use crate::repair::Repair;
use crate::warning::Warning;
use crate::{names, remedy};

/// The state of a cluster.
#[derive(Debug, Clone)]
pub struct Summary {
    /// The headline.
    pub health: Health,
    /// Why it is not healthy, the most severe reason first.
    pub reasons: Vec<Problem>,
    /// `None` if the cluster is unreachable.
    pub repair: Option<Repair>,
    /// What the failure of one more datanode would cost, if that is known.
    pub risk: Option<String>,
    /// `None` until all datanodes have reported to the leader.
    pub space: Option<Space>,
    /// The datanodes, in the order of the status.
    pub datanodes: Vec<Datanode>,
    /// The namenodes, in the order of the status.
    pub namenodes: Vec<Namenode>,
}

/// A reason of the health, with what to do about it.
#[derive(Debug, Clone)]
pub struct Problem {
    /// Its code, which has the remedy.
    pub code: HealthCode,
    /// What is wrong.
    pub text: String,
    /// The same in lines: what is wrong, and then each obstacle or detail.
    pub lines: Vec<String>,
    /// The command that helps.
    pub command: String,
    /// Numbers of the datanodes that have this problem.
    pub datanodes: Vec<u32>,
}

/// The space that files with the default replication can use.
#[derive(Debug, Clone)]
pub struct Space {
    /// Bytes of files that fit into the empty cluster.
    pub capacity: u64,
    /// Bytes of files that still fit.
    pub available: u64,
    /// The share that is used, from 0 to 1. What other programs have on the disks does not count.
    pub used_share: f64,
    /// The same in one line.
    pub text: String,
}

/// A datanode.
#[derive(Debug, Clone)]
pub struct Datanode {
    /// Its number.
    pub node: u32,
    /// Its name.
    pub name: String,
    /// Its liveness, and all that is unusual about it. A maintenance comes last, so that a view can add its end.
    pub state: String,
    /// The most important part of that, for a narrow column.
    pub short_state: String,
}

/// A namenode.
#[derive(Debug, Clone)]
pub struct Namenode {
    /// Its ID in the Raft group.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// `leader`, `follower` or `learner`.
    pub role: &'static str,
    /// `up` or `unreachable`, with the state of its disk if that is short of space.
    pub state: String,
}

impl Summary {
    /// Returns the state of the cluster whose leader has reported this status.
    pub fn of(status: &fs::ClusterStatus) -> Summary {
        let report = judge(status);
        let problem = |reason: Reason| Problem {
            code: reason.code,
            lines: lines(status, &reason),
            text: reason.text,
            command: remedy::command(status, reason.code),
            datanodes: concerned(status, reason.code).map(|node| node.node).collect(),
        };
        let names = names::of_datanodes(status);
        Summary {
            health: report.health,
            reasons: report.reasons.into_iter().map(problem).collect(),
            repair: Some(Repair::of(status)),
            risk: risk(status),
            space: space(status),
            datanodes: status
                .datanodes
                .iter()
                .map(|node| datanode(status, node, &names[&node.node]))
                .collect(),
            namenodes: status.namenodes.iter().map(|node| namenode(status, node)).collect(),
        }
    }

    /// Returns the state of a cluster of which no leader answers.
    pub fn unreachable(cause: &str) -> Summary {
        let problem = Problem {
            code: HealthCode::ClusterUnreachable,
            text: cause.to_owned(),
            lines: vec![cause.to_owned()],
            command: "cairn doctor".into(),
            datanodes: Vec::new(),
        };
        Summary {
            health: Health::Unreachable,
            reasons: vec![problem],
            repair: None,
            risk: None,
            space: None,
            datanodes: Vec::new(),
            namenodes: Vec::new(),
        }
    }

    /// Returns the descriptions of the reasons.
    pub fn texts(&self) -> Vec<&str> {
        self.reasons.iter().map(|reason| reason.text.as_str()).collect()
    }

    /// Returns the reasons grouped by their causes, the most severe failure first.
    pub fn warnings(&self) -> Vec<Warning<'_>> {
        Warning::group(&self.reasons)
    }

    /// Returns the descriptions of the reasons in one line, each cause before its effects.
    pub fn warnings_text(&self) -> String {
        let mut texts: Vec<&str> = Vec::new();
        for warning in self.warnings() {
            for reason in warning.reasons() {
                texts.push(reason.text.as_str());
            }
        }
        texts.join("; ")
    }

    /// Returns the codes of the reasons.
    pub fn codes(&self) -> Vec<&'static str> {
        self.reasons.iter().map(|reason| reason.code.name()).collect()
    }

    /// Returns the progress of repair in one line.
    pub fn repair_text(&self) -> &str {
        self.repair.as_ref().map_or("not known", |repair| repair.text.as_str())
    }

    /// Returns the usable space in one line.
    pub fn space_text(&self) -> &str {
        let unknown = "not known yet: the datanodes report to the new leader";
        self.space.as_ref().map_or(unknown, |space| space.text.as_str())
    }

    /// Returns the datanode with this number.
    pub fn datanode(&self, node: u32) -> Option<&Datanode> {
        self.datanodes.iter().find(|known| known.node == node)
    }

    /// Returns the name of a datanode; its number if it is not known.
    pub fn name_of(&self, node: u32) -> String {
        self.datanode(node).map_or_else(|| node.to_string(), |known| known.name.clone())
    }

    /// Returns the source and the target of a copy, as `dn1→dn2`.
    pub fn route(&self, copy: &fs::CopyInfo) -> String {
        format!("{}\u{2192}{}", self.name_of(copy.from), self.name_of(copy.to))
    }

    /// Returns the summary for programs and the dashboard.
    pub fn as_json(&self) -> Value {
        let reasons = Vec::from_iter(self.reasons.iter().map(|reason| {
            json!({
                "code": reason.code.name(), "text": reason.text, "remedy": reason.code.remedy(),
                "command": reason.command, "datanodes": reason.datanodes,
            })
        }));
        let warnings: Vec<Value> = self.warnings().iter().map(|warning| warning.as_json()).collect();
        let space = |space: &Space| json!({"text": space.text, "capacity": space.capacity, "available": space.available});
        let datanode = |node: &Datanode| json!({"node": node.node, "name": node.name, "state": node.state});
        let namenode = |node: &Namenode| json!({"id": node.id, "name": node.name, "role": node.role, "state": node.state});
        json!({
            "health": self.health.name(), "reasons": reasons, "warnings": warnings, "risk": self.risk,
            "repair": self.repair.as_ref().map(Repair::as_json), "space": self.space.as_ref().map(space),
            "datanodes": Vec::from_iter(self.datanodes.iter().map(datanode)),
            "namenodes": Vec::from_iter(self.namenodes.iter().map(namenode)),
        })
    }
}

/// Whether a new leader has yet to hear from some datanodes.
fn has_unknown_datanodes(status: &fs::ClusterStatus) -> bool {
    status.datanodes.iter().any(|node| node.liveness() == Liveness::Unknown)
}

fn risk(status: &fs::ClusterStatus) -> Option<String> {
    let repair = status.repair.unwrap_or_default();
    if repair.counting || repair.auditing {
        return None;
    }
    if repair.at_risk_chunks == 0 {
        return (repair.missing == 0 && !has_unknown_datanodes(status))
            .then(|| "one more failed datanode would cost no data".into());
    }
    let node = names::datanode(status, repair.needed_node);
    let chunks = counted(repair.at_risk_chunks, "chunk");
    Some(format!(
        "if datanode {node} failed now, {chunks} ({}) could not be read",
        size(repair.at_risk_bytes)
    ))
}

fn space(status: &fs::ClusterStatus) -> Option<Space> {
    let fs = status.fs.as_ref()?;
    if has_unknown_datanodes(status) {
        return None;
    }

    let present = status.datanodes.iter().filter(|node| node.liveness() != Liveness::Dead);
    let used = present.map(|node| node.used).fold(0, u64::saturating_add);
    let used_share = used as f64 / used.saturating_add(fs.available).max(1) as f64;

    let replicas = fs.default_replication.max(1);
    let capacity = Protection::Replicas(replicas).content_of(fs.capacity);
    let available = Protection::Replicas(replicas).content_of(fs.available);
    let text = format!(
        "{} of {} free for files, at default replication {replicas}",
        size(available),
        size(capacity)
    );
    Some(Space { capacity, available, used_share, text })
}

fn datanode(status: &fs::ClusterStatus, node: &fs::DatanodeInfo, name: &str) -> Datanode {
    let liveness = liveness_name(node.liveness());
    let is_replaced = replaced(status, node);
    let is_leaving = node.admin() == AdminState::Decommissioning;
    let has_left = is_leaving && is_drained(node, &status.repair.unwrap_or_default());
    let is_maintained = node.admin() == AdminState::Maintenance;

    let notes: [(bool, String); 8] = [
        // A new leader gives it the time to register.
        (was_dead(node), ", was dead".into()),
        (is_replaced, ", replaced".into()),
        (has_left, ", drained".into()),
        (is_leaving && !has_left, ", leaving".into()),
        (!node.unreachable.is_empty(), ", unreachable".into()),
        (node.failed_dirs > 0, format!(", {} failed", counted(node.failed_dirs.into(), "dir"))),
        (true, datanode_note(node)),
        (is_maintained, ", maintenance".into()),
    ];
    let mut state = liveness.to_owned();
    state.extend(notes.into_iter().filter(|(holds, _)| *holds).map(|(_, note)| note));

    let short_state = match node.admin() {
        _ if is_replaced => "replaced".into(),
        _ if has_left => "drained".into(),
        AdminState::Decommissioning => format!("{liveness} leaving"),
        AdminState::Maintenance => format!("{liveness} maint."),
        AdminState::Normal if node.failed_dirs > 0 => format!("{liveness} {} bad", node.failed_dirs),
        AdminState::Normal => liveness.into(),
    };
    Datanode { node: node.node, name: name.to_owned(), state, short_state }
}

fn namenode(status: &fs::ClusterStatus, node: &fs::NamenodeInfo) -> Namenode {
    let role = match (node.leader, node.voter) {
        (true, _) => "leader",
        (false, true) => "follower",
        (false, false) => "learner",
    };
    let reach = if node.reachable || node.leader { "up" } else { "unreachable" };
    let state = format!("{reach}{}", namenode_note(node));
    Namenode { id: node.id, name: names::namenode(status, node), role, state }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a cluster of datanodes with these hosts, of which the first is dead.
    fn cluster(ip: &str, hosts: &[&str]) -> fs::ClusterStatus {
        let node = |(node, host): (u32, &&str)| fs::DatanodeInfo {
            node,
            address: format!("{ip}:{node}"),
            host: (*host).to_owned(),
            liveness: i32::from(if node == 1 { Liveness::Dead } else { Liveness::Live }),
            ..Default::default()
        };
        let fs = fs::FsStats {
            capacity: 8 << 30,
            available: 2 << 30,
            default_replication: 2,
            ..Default::default()
        };
        fs::ClusterStatus {
            fs: Some(fs),
            datanodes: (1..).zip(hosts).map(node).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn a_reason_names_its_datanodes_and_the_command_that_helps() {
        let shown = Summary::of(&cluster("127.0.0.1", &["dn3", "dn1", "dn2"])).as_json();
        let expected = json!([{
            "code": "DATANODES_DEAD", "text": "1 datanode dead: dn3", "command": "cairn cluster start dn3",
            "remedy": HealthCode::DatanodesDead.remedy(), "datanodes": [1],
        }]);
        assert_eq!(shown["reasons"], expected);

        let installed = Summary::of(&cluster("10.0.0.1", &["h3", "h1", "h2"]));
        assert_eq!(installed.reasons[0].command, "systemctl start cairn-datanode  # on h3");
    }

    #[test]
    fn a_name_that_a_shell_would_interpret_is_in_no_command() {
        for host in ["dn1\nls", "dn1;ls", "$(ls)", ""] {
            let summary = Summary::of(&cluster("127.0.0.1", &[host, "dn2", "dn3"]));
            assert_eq!(summary.reasons[0].command, "cairn doctor --explain DATANODES_DEAD");
        }
    }

    #[test]
    fn datanodes_on_one_host_go_by_their_addresses() {
        let status = cluster("10.0.0.1", &["a", "a", "b"]);
        assert_eq!(names::datanodes(&status, 1..=7), "10.0.0.1:1, 10.0.0.1:2, b, 4, 5 and 2 more");
    }

    #[test]
    fn space_is_what_files_can_use() {
        let mut status = cluster("10.0.0.1", &["a", "b", "c"]);
        assert_eq!(
            Summary::of(&status).space_text(),
            "1.0 GiB of 4.0 GiB free for files, at default replication 2"
        );
        status.datanodes[1].set_liveness(Liveness::Unknown);
        assert!(Summary::of(&status).space.is_none());
    }

    #[test]
    fn a_new_leader_promises_no_safety_before_it_has_heard_from_all() {
        let mut status = cluster("10.0.0.1", &["a", "b", "c"]);
        assert!(Summary::of(&status).risk.is_some());
        status.datanodes[1].set_liveness(Liveness::Unknown);
        assert_eq!(Summary::of(&status).risk, None);
    }

    #[test]
    fn a_missing_chunk_is_not_also_under_replicated() {
        let mut status = cluster("10.0.0.1", &["a", "b", "c"]);
        status.repair = Some(fs::RepairInfo { missing: 1, under_replicated: 1, ..Default::default() });
        assert_eq!(Summary::of(&status).codes(), ["CHUNKS_MISSING", "DATANODES_DEAD"]);
    }

    #[test]
    fn each_obstacle_to_repair_has_a_line() {
        let mut status = cluster("10.0.0.1", &["a", "b", "c"]);
        status.repair =
            Some(fs::RepairInfo { under_replicated: 3, lack_space: 2, paused: true, ..Default::default() });
        let expected = [
            "3 chunks under-replicated",
            "repair is paused (`cairn config unset repair_bytes_per_second` resumes it)",
            "no datanode has space for another replica of 2 chunks",
        ];
        assert_eq!(Summary::of(&status).reasons[0].lines, expected);
    }

    #[test]
    fn a_name_with_a_semicolon_stays_in_its_line() {
        let mut status = cluster("10.0.0.1", &["a", "b; c", "d"]);
        status.fs.as_mut().unwrap().available = 2 << 20;
        status.datanodes[1].capacity = 1 << 30;
        let expected = [
            "less than 5% of the space is left, 1.0 MiB for files",
            "1.0 GiB on the disks of datanode b; c are not its data (`du` on its machine)",
        ];
        assert_eq!(Summary::of(&status).reasons.last().unwrap().lines, expected);
    }

    #[test]
    fn unreachable_is_a_state() {
        let summary = Summary::unreachable("no leader");
        assert_eq!((summary.health.name(), summary.health.exit_code()), ("unreachable", 2));
        assert_eq!(summary.codes(), ["CLUSTER_UNREACHABLE"]);
    }
}
