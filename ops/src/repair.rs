//! The progress of repair, as every view shows it.

use cairn_proto::fs;
use cairn_proto::units::{size, span};
use serde_json::{Value, json};

use crate::health::{counted, repair_obstacle, under_replicated};

/// What repair does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairState {
    /// No chunk lacks a replica.
    Idle,
    /// The leader does not know all the work yet.
    Counting,
    /// Replicas are being made.
    Copying,
    /// There is work, but none of it can proceed.
    Waiting,
}

impl RepairState {
    fn name(self) -> &'static str {
        match self {
            RepairState::Idle => "idle",
            RepairState::Counting => "counting",
            RepairState::Copying => "copying",
            RepairState::Waiting => "waiting",
        }
    }
}

/// The progress of repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// What it does.
    pub state: RepairState,
    /// The progress in one line, or what it waits for.
    pub text: String,
    /// Chunks to copy. Missing ones cannot be copied, and do not count.
    pub chunks_left: u64,
    /// Bytes to copy.
    pub bytes_left: u64,
    /// The estimate, if all of the work is known and can proceed.
    pub seconds_left: Option<u64>,
    /// What this leader has repaired, in words; `None` if that is nothing, or repair is not idle.
    pub completed: Option<String>,
}

impl Repair {
    /// Returns the progress in a cluster with this status.
    pub fn of(status: &fs::ClusterStatus) -> Repair {
        let info = status.repair.unwrap_or_default();
        let chunks_left = under_replicated(&info) + info.decommissioning;
        let obstacle = repair_obstacle(status);

        // An estimate promises an end.
        let can_end = obstacle.is_none() && !info.counting && info.missing == 0;
        let seconds_left = info.seconds_left.filter(|_| can_end && chunks_left > 0 && info.bytes_left > 0);

        let is_done = chunks_left == 0 && info.in_flight == 0;
        let is_blocked =
            info.paused || info.waiting > 0 || info.lack_datanodes + info.lack_space >= chunks_left;
        let (state, text) = match obstacle {
            _ if is_done && info.missing > 0 => {
                (RepairState::Waiting, format!("waiting: {}", missing(&info)))
            }
            Some(obstacle) if is_blocked && info.in_flight == 0 => {
                (RepairState::Waiting, format!("waiting: {obstacle}"))
            }
            _ if info.counting => {
                let chunks = counted(chunks_left, "chunk");
                (RepairState::Counting, format!("counting; {chunks} known to lack replicas so far"))
            }
            _ if is_done => (RepairState::Idle, idle(&info)),
            _ => (RepairState::Copying, copying(&info, chunks_left, seconds_left)),
        };
        let completed = repaired(&info).filter(|_| state == RepairState::Idle);
        Repair { state, text, chunks_left, bytes_left: info.bytes_left, seconds_left, completed }
    }

    pub(crate) fn as_json(&self) -> Value {
        json!({
            "state": self.state.name(), "text": self.text, "chunks_left": self.chunks_left,
            "bytes_left": self.bytes_left, "seconds_left": self.seconds_left, "completed": self.completed,
        })
    }
}

fn idle(info: &fs::RepairInfo) -> String {
    repaired(info).map_or("idle".into(), |work| format!("idle; {work}"))
}

fn repaired(info: &fs::RepairInfo) -> Option<String> {
    match info.chunks_repaired {
        0 => None,
        count => Some(format!("{} repaired, {}", counted(count, "chunk"), size(info.bytes_copied))),
    }
}

fn missing(info: &fs::RepairInfo) -> String {
    format!("no replica to copy from for {}", counted(info.missing, "missing chunk"))
}

fn copying(info: &fs::RepairInfo, chunks_left: u64, seconds_left: Option<u64>) -> String {
    // As for a move to another storage class.
    if chunks_left == 0 {
        let lack = match info.missing {
            0 => "no chunk lacks a replica".into(),
            _ => missing(info),
        };
        return format!("{lack}; {} in flight", counted(info.in_flight, "transfer"));
    }
    let chunks = counted(chunks_left, "chunk");
    let mut text = match info.bytes_left {
        // The leader counts no bytes for the rebuild of a stripe.
        0 => format!("{chunks} left, {} in flight", info.in_flight),
        bytes => format!("{chunks} left ({}), {} in flight", size(bytes), info.in_flight),
    };
    if info.bytes_per_second > 0 {
        text += &format!(", {}/s", size(info.bytes_per_second));
    }
    match seconds_left {
        None => text,
        Some(seconds) => format!("{text}, about {} to go", span(seconds.max(1).saturating_mul(1000))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(info: fs::RepairInfo) -> Repair {
        Repair::of(&fs::ClusterStatus { repair: Some(info), ..Default::default() })
    }

    #[test]
    fn only_work_that_can_end_has_an_estimate() {
        let running = fs::RepairInfo {
            under_replicated: 4,
            in_flight: 2,
            bytes_left: 8 << 20,
            bytes_per_second: 1 << 20,
            seconds_left: Some(8),
            ..Default::default()
        };
        assert_eq!(shown(running).text, "4 chunks left (8.0 MiB), 2 in flight, 1.0 MiB/s, about 8 s to go");
        let rebuilding = fs::RepairInfo { bytes_left: 0, bytes_per_second: 0, ..running };
        assert_eq!(shown(rebuilding).text, "4 chunks left, 2 in flight");
        let moving = fs::RepairInfo { under_replicated: 0, ..running };
        assert_eq!(shown(moving).text, "no chunk lacks a replica; 2 transfers in flight");
        let lost = fs::RepairInfo { under_replicated: 1, missing: 1, ..running };
        assert_eq!(shown(lost).text, "no replica to copy from for 1 missing chunk; 2 transfers in flight");

        let still = fs::RepairInfo { in_flight: 0, bytes_left: 0, seconds_left: Some(0), ..running };
        for (info, state) in [
            (fs::RepairInfo { lack_datanodes: 4, ..still }, RepairState::Waiting),
            (fs::RepairInfo { missing: 4, ..still }, RepairState::Waiting),
            (fs::RepairInfo { paused: true, in_flight: 0, ..running }, RepairState::Waiting),
            (fs::RepairInfo { lack_space: 1, ..running }, RepairState::Copying),
            (fs::RepairInfo { counting: true, ..running }, RepairState::Counting),
            (fs::RepairInfo { under_replicated: 0, ..still }, RepairState::Idle),
        ] {
            let repair = shown(info);
            assert_eq!((repair.state, repair.seconds_left), (state, None), "{info:?}");
            assert!(!repair.text.contains("to go"), "{}", repair.text);
        }
    }

    #[test]
    fn only_an_idle_repair_that_has_done_work_is_completed() {
        let done = fs::RepairInfo { chunks_repaired: 4, bytes_copied: 8 << 20, ..Default::default() };
        assert_eq!(shown(done).text, "idle; 4 chunks repaired, 8.0 MiB");
        assert_eq!(shown(done).as_json()["completed"], "4 chunks repaired, 8.0 MiB");
        for info in [
            fs::RepairInfo::default(),
            fs::RepairInfo { under_replicated: 1, ..done },
            fs::RepairInfo { under_replicated: 1, missing: 1, ..done },
            fs::RepairInfo { counting: true, ..done },
        ] {
            assert_eq!(shown(info).completed, None, "{info:?}");
        }
    }
}
