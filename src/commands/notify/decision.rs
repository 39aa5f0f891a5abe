//! When a message is due. Pure: it counts checks, which a timer starts once a minute, and needs no clock.
//!
//! A finding that was seen five times is new in exactly one delivered message before it is forgotten.

use serde::{Deserialize, Serialize};

/// Checks that must see a finding before it is reported. A failover or a short reboot is over sooner.
const SIGHTINGS: u32 = 5;
/// Checks in a row without a finding, after which it is forgotten.
const ABSENCES: u32 = 30;
/// Checks from a message to its reminder: a day.
const REMINDER_CHECKS: u32 = 24 * 60;

/// Whether a finding concerns the health.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Problem,
    /// It neither gets nor delays an all-clear.
    Notice,
}

/// A problem or a notice that a check has seen. It has no text, because the numbers in that change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    pub code: String,
    pub datanode: Option<u32>,
    /// The name of that datanode, for messages at a time when the cluster does not answer.
    pub name: String,
}

impl Finding {
    pub fn is_same(&self, other: &Finding) -> bool {
        self.code == other.code && self.datanode == other.datanode
    }
}

/// Why a message is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Alert,
    Notice,
    Reminder,
    AllClear,
    Test,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Counting { sightings: u32 },
    Due,
    Reported,
}

/// A finding that is not forgotten yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tracked {
    pub finding: Finding,
    stage: Stage,
    /// Checks since the last one that saw it.
    absences: u32,
}

impl Tracked {
    /// Whether it waits for its first delivery.
    pub fn is_new(&self) -> bool {
        self.stage == Stage::Due
    }

    /// Whether the last check saw it.
    pub fn is_current(&self) -> bool {
        self.absences == 0
    }

    fn sighted(&mut self, finding: &Finding) {
        self.finding.clone_from(finding);
        self.absences = 0;
        if let Stage::Counting { sightings } = self.stage {
            let sightings = sightings.saturating_add(1);
            self.stage = if sightings < SIGHTINGS { Stage::Counting { sightings } } else { Stage::Due };
        }
    }

    fn is_remembered(&self) -> bool {
        self.absences < ABSENCES || self.is_new()
    }
}

/// What a watcher keeps between its checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    tracked: Vec<Tracked>,
    /// A problem was delivered, and no all-clear since.
    owes_all_clear: bool,
    checks_since_message: u32,
}

impl State {
    /// Reads the output of [`State::encode`]. Anything else is the empty state, from which lasting problems are reported again.
    pub fn decode(text: &[u8]) -> State {
        serde_json::from_slice(text).unwrap_or_default()
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the state has no maps")
    }

    /// Returns the state after a check that has seen these findings.
    pub fn checked(mut self, seen: &[Finding]) -> State {
        self.checks_since_message = self.checks_since_message.saturating_add(1);

        for finding in seen {
            if !self.tracked.iter().any(|tracked| tracked.finding.is_same(finding)) {
                let stage = Stage::Counting { sightings: 0 };
                self.tracked.push(Tracked { finding: finding.clone(), stage, absences: 0 });
            }
        }

        for tracked in &mut self.tracked {
            match seen.iter().find(|finding| finding.is_same(&tracked.finding)) {
                Some(finding) => tracked.sighted(finding),
                None => tracked.absences = tracked.absences.saturating_add(1),
            }
        }

        self.tracked.retain(Tracked::is_remembered);
        self
    }

    /// Returns why a message is due, if one is.
    pub fn occasion(&self) -> Option<Occasion> {
        let has_new = |kind| self.open().any(|open| open.is_new() && open.finding.kind == kind);
        let has_problem = self.tracked.iter().any(|tracked| tracked.finding.kind == Kind::Problem);

        if has_new(Kind::Problem) {
            Some(Occasion::Alert)
        } else if has_new(Kind::Notice) {
            Some(Occasion::Notice)
        } else if self.owes_all_clear && !has_problem {
            Some(Occasion::AllClear)
        } else if self.checks_since_message >= REMINDER_CHECKS && self.open().any(Tracked::is_current) {
            Some(Occasion::Reminder)
        } else {
            None
        }
    }

    /// Returns the findings that a message lists.
    pub fn open(&self) -> impl Iterator<Item = &Tracked> {
        self.tracked.iter().filter(|tracked| !matches!(tracked.stage, Stage::Counting { .. }))
    }

    /// Returns the state after the message that was due has been delivered.
    pub fn delivered(mut self) -> State {
        match self.occasion() {
            Some(Occasion::Alert) => self.owes_all_clear = true,
            Some(Occasion::AllClear) => self.owes_all_clear = false,
            _ => {}
        }
        self.checks_since_message = 0;

        for tracked in self.tracked.iter_mut().filter(|tracked| tracked.is_new()) {
            tracked.stage = Stage::Reported;
        }
        self.tracked.retain(Tracked::is_remembered);
        self
    }
}
