//! Predicts when the repair of a silent datanode begins, by the rules of [`cairn_planner::liveness`].

use std::fmt;

use cairn_metadata::settings::{DEAD_AFTER_MS, REPAIR_RATE, REPAIR_WAIT_MS, SUSPECT_AFTER_MS};
use cairn_ops::names;
use cairn_planner::liveness::repair_wait_ms;
use cairn_proto::fs::{AdminState, ClusterStatus, DatanodeInfo, Liveness, SettingInfo};
use cairn_proto::settings::in_force;
use cairn_proto::units::span;
use serde_json::{Value, json};

/// What happens if a datanode stays silent. It prints as a clause, such as "repair begins in 7 s".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Countdown {
    /// Time until the leader declares the datanode dead, in milliseconds.
    pub dead_in_ms: u64,
    /// What follows from that.
    pub outlook: Outlook,
}

/// What follows from the death of a datanode. The order is that of urgency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outlook {
    /// Its replicas are replaced. Those of chunks in danger are at its death already.
    Repair {
        /// Time from now until that begins, in milliseconds.
        in_ms: u64,
    },
    /// Repair is paused.
    Paused,
    /// Fewer datanodes are left than new files have replicas.
    TooFewDatanodes,
    /// Only chunks in danger are repaired while it is in maintenance.
    Maintenance,
    /// It holds nothing.
    NoReplicas,
}

impl Countdown {
    /// Returns what happens if this datanode sends no further heartbeat. `None`: this leader or an earlier one has declared it
    /// dead.
    pub fn of(status: &ClusterStatus, settings: &[SettingInfo], node: &DatanodeInfo) -> Option<Countdown> {
        let was_dead = node.liveness() == Liveness::Unknown && node.silent_since_ns != 0;
        if node.liveness() == Liveness::Dead || was_dead {
            return None;
        }

        let dead_after_ms = in_force(settings, DEAD_AFTER_MS)?.max(in_force(settings, SUSPECT_AFTER_MS)?);
        let dead_in_ms = dead_after_ms.saturating_sub(node.last_heard_ms);
        let awaited_ms = repair_wait_ms(node.used, in_force(settings, REPAIR_WAIT_MS).unwrap_or(0));

        let outlook = match node.admin() {
            // A new leader knows only the bytes of a datanode that it has not heard.
            _ if node.replicas == 0 && node.used == 0 => Outlook::NoReplicas,
            _ if status.repair.is_some_and(|repair| repair.paused) => Outlook::Paused,
            _ if leaves_too_few(status, node) => Outlook::TooFewDatanodes,
            AdminState::Maintenance => Outlook::Maintenance,
            AdminState::Normal => {
                Outlook::Repair { in_ms: dead_in_ms.max(awaited_ms.saturating_sub(node.last_heard_ms)) }
            }
            AdminState::Decommissioning => Outlook::Repair { in_ms: dead_in_ms },
        };
        Some(Countdown { dead_in_ms, outlook })
    }
}

impl fmt::Display for Countdown {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.outlook {
            Outlook::Repair { in_ms } => {
                let (all, urgent) = (time_left(in_ms), time_left(self.dead_in_ms));
                write!(out, "repair begins in {all}")?;
                if all == urgent { Ok(()) } else { write!(out, ", for chunks in danger in {urgent}") }
            }
            Outlook::Paused => {
                write!(out, "repair is paused (`cairn config unset {REPAIR_RATE}` resumes it)")
            }
            Outlook::TooFewDatanodes => out.write_str("too few datanodes are left for a full repair"),
            Outlook::Maintenance => out.write_str("repair waits for the end of its maintenance"),
            Outlook::NoReplicas => out.write_str("it holds no replica to repair"),
        }
    }
}

/// Returns the most urgent countdown of the silent datanodes for a sample, or null.
pub(super) fn most_urgent(status: &ClusterStatus, settings: &[SettingInfo]) -> Value {
    let silent = status.datanodes.iter().filter(|node| is_silent(node, settings));
    let countdowns = silent.filter_map(|node| Some((node.node, Countdown::of(status, settings, node)?)));
    let Some((node, countdown)) = countdowns.min_by_key(|(_, countdown)| countdown.outlook) else {
        return Value::Null;
    };
    let text = format!("{} is silent; {countdown}", names::datanode(status, node));
    json!({ "node": node, "text": text })
}

/// All datanodes are unknown to a new leader at first. They count as silent when a known one would.
fn is_silent(node: &DatanodeInfo, settings: &[SettingInfo]) -> bool {
    match node.liveness() {
        Liveness::Suspect => true,
        Liveness::Unknown => in_force(settings, SUSPECT_AFTER_MS).is_some_and(|ms| node.last_heard_ms >= ms),
        _ => false,
    }
}

fn leaves_too_few(status: &ClusterStatus, silent: &DatanodeInfo) -> bool {
    let takes_replicas = |node: &&DatanodeInfo| {
        node.node != silent.node
            && node.admin() == AdminState::Normal
            && matches!(node.liveness(), Liveness::Live | Liveness::Unknown)
    };
    let wanted = status.fs.as_ref().map_or(1, |stats| stats.default_replication);
    status.datanodes.iter().filter(takes_replicas).count() < wanted as usize
}

/// Rounds up to whole seconds, so that a wait never reads as "0 s".
fn time_left(ms: u64) -> String {
    span(ms.div_ceil(1000).max(1).saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{FsStats, RepairInfo};

    use super::*;

    fn settings() -> Vec<SettingInfo> {
        let setting =
            |(name, value): (&str, u64)| SettingInfo { name: name.into(), value, ..Default::default() };
        [(DEAD_AFTER_MS, 10_000), (SUSPECT_AFTER_MS, 3_000), (REPAIR_WAIT_MS, 900_000)].map(setting).into()
    }

    /// Returns the text for four datanodes, of which the first is silent for 3.5 s, after a change of the status.
    fn shown(change: impl FnOnce(&mut ClusterStatus)) -> Option<String> {
        let live = |node| DatanodeInfo {
            node,
            host: format!("dn{node}"),
            liveness: Liveness::Live.into(),
            replicas: 9,
            used: 9 << 20,
            ..Default::default()
        };
        let mut status = ClusterStatus { datanodes: (1..=4).map(live).collect(), ..Default::default() };
        status.fs.get_or_insert_with(FsStats::default).default_replication = 3;
        status.datanodes[0].set_liveness(Liveness::Suspect);
        status.datanodes[0].last_heard_ms = 3_500;
        change(&mut status);
        most_urgent(&status, &settings())["text"].as_str().map(str::to_owned)
    }

    #[test]
    fn repair_begins_at_the_death_or_after_the_wait_for_a_reboot() {
        assert_eq!(shown(|_| ()).unwrap(), "dn1 is silent; repair begins in 7 s");
        assert_eq!(
            shown(|status| status.datanodes[0].used = 1 << 40).unwrap(),
            "dn1 is silent; repair begins in 14 min 57 s, for chunks in danger in 7 s"
        );
        let leaving = shown(|status| {
            status.datanodes[0].used = 1 << 40;
            status.datanodes[0].set_admin(AdminState::Decommissioning);
        });
        assert_eq!(leaving.unwrap(), "dn1 is silent; repair begins in 7 s");
    }

    #[test]
    fn no_repair_is_promised_that_will_not_begin() {
        let paused = Some(RepairInfo { paused: true, ..Default::default() });
        for (text, expected) in [
            (shown(|status| status.repair = paused), "is paused"),
            (shown(|status| status.datanodes[0].set_admin(AdminState::Maintenance)), "its maintenance"),
            (shown(|status| status.datanodes[3].set_liveness(Liveness::Dead)), "too few datanodes"),
            (shown(|status| (status.datanodes[0].replicas, status.datanodes[0].used) = (0, 0)), "no replica"),
        ] {
            let text = text.unwrap();
            assert!(text.contains(expected) && !text.contains("begins"), "{text}");
        }
        for liveness in [Liveness::Live, Liveness::Dead] {
            assert_eq!(shown(|status| status.datanodes[0].set_liveness(liveness)), None);
        }
    }

    #[test]
    fn a_new_leader_counts_down_only_for_a_datanode_that_is_late() {
        let unknown = |last_heard_ms, silent_since_ns| {
            shown(|status| {
                let node = &mut status.datanodes[0];
                node.set_liveness(Liveness::Unknown);
                (node.replicas, node.last_heard_ms, node.silent_since_ns) =
                    (0, last_heard_ms, silent_since_ns);
            })
        };
        assert_eq!(unknown(500, 0), None);
        assert_eq!(unknown(4_000, 0).unwrap(), "dn1 is silent; repair begins in 6 s");
        assert_eq!(unknown(60_000, 1), None, "its silence is older than the leader's own wait");
    }
}
