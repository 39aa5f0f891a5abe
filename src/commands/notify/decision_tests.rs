use proptest::prelude::*;

use super::decision::{Finding, Kind, Occasion, State};

/// Two datanodes with one code, a code without datanodes, and a notice.
fn findings() -> [Finding; 4] {
    let finding =
        |kind, code: &str, datanode| Finding { kind, code: code.into(), datanode, name: String::new() };
    [
        finding(Kind::Problem, "DATANODES_DEAD", Some(1)),
        finding(Kind::Problem, "DATANODES_DEAD", Some(2)),
        finding(Kind::Problem, "CLUSTER_UNREACHABLE", None),
        finding(Kind::Notice, "REPLICAS_DAMAGED", Some(1)),
    ]
}

/// Checks in a row that see the same.
#[derive(Debug, Clone)]
struct Phase {
    is_seen: [bool; 4],
    does_script_work: bool,
    checks: usize,
}

fn phase() -> impl Strategy<Value = Phase> {
    let is_seen = prop_oneof![Just([false; 4]), prop::array::uniform4(prop::bool::weighted(0.4))];
    let checks = prop_oneof![20 => 1..7usize, 12 => 27..33usize, 1 => 1435..1450usize];
    (is_seen, prop::bool::weighted(0.7), checks).prop_map(|(is_seen, does_script_work, checks)| Phase {
        is_seen,
        does_script_work,
        checks,
    })
}

/// What has happened to a finding since it was last forgotten.
#[derive(Default)]
struct Episode {
    seen_at: Vec<usize>,
    /// Delivered messages in which it was new.
    times_new: usize,
}

impl Episode {
    fn is_owed(&self) -> bool {
        self.seen_at.len() >= 5 && self.times_new == 0
    }
}

/// The rule of the manual, in terms of the numbers of checks.
#[derive(Default)]
struct Model {
    now: usize,
    episodes: [Episode; 4],
    problem_seen_at: usize,
    message_at: usize,
    problem_reported_at: usize,
    all_clear_at: usize,
}

impl Model {
    /// Compares one check with the rule, and returns the next state.
    fn check(&mut self, state: State, phase: &Phase) -> State {
        self.now += 1;
        let all = findings();
        let mut seen = Vec::new();
        for index in (0..all.len()).filter(|index| phase.is_seen[*index]) {
            self.episodes[index].seen_at.push(self.now);
            if all[index].kind == Kind::Problem {
                self.problem_seen_at = self.now;
            }
            // A status can have one code several times, and a datanode can change its name.
            let renamed = Finding { name: self.now.to_string(), ..all[index].clone() };
            seen.extend([renamed.clone(), renamed]);
        }

        self.forget();

        let mut state = state.checked(&seen);
        let occasion = state.occasion();
        assert_eq!(occasion, self.expected(phase), "check {}: {state:?}", self.now);

        if occasion.is_some() && phase.does_script_work {
            self.receive(&state);
            state = state.delivered();
        }
        self.forget();
        state
    }

    fn expected(&self, phase: &Phase) -> Option<Occasion> {
        let all = findings();
        let is_owed =
            |kind| all.iter().zip(&self.episodes).any(|(it, past)| it.kind == kind && past.is_owed());
        let lasts = self.episodes.iter().zip(phase.is_seen).any(|(past, now)| now && past.times_new > 0);

        if is_owed(Kind::Problem) {
            Some(Occasion::Alert)
        } else if is_owed(Kind::Notice) {
            Some(Occasion::Notice)
        } else if self.problem_reported_at > self.all_clear_at && self.now - self.problem_seen_at >= 30 {
            Some(Occasion::AllClear)
        } else {
            (lasts && self.now - self.message_at >= 24 * 60).then_some(Occasion::Reminder)
        }
    }

    fn receive(&mut self, state: &State) {
        self.message_at = self.now;
        match state.occasion() {
            Some(Occasion::Alert) => self.problem_reported_at = self.now,
            Some(Occasion::AllClear) => self.all_clear_at = self.now,
            _ => {}
        }

        for (finding, episode) in findings().iter().zip(&mut self.episodes) {
            let listed = Vec::from_iter(state.open().filter(|open| open.finding.is_same(finding)));
            assert_eq!(listed.len(), usize::from(episode.seen_at.len() >= 5), "{finding:?} in {state:?}");
            episode.times_new += listed.iter().filter(|open| open.is_new()).count();
            assert_eq!(episode.times_new, listed.len(), "{finding:?} in {state:?}");
        }
    }

    fn forget(&mut self) {
        for episode in &mut self.episodes {
            if episode.seen_at.last().is_some_and(|last| self.now - last >= 30) && !episode.is_owed() {
                *episode = Episode::default();
            }
        }
    }
}

proptest! {
    #[test]
    fn what_was_seen_five_times_is_new_in_exactly_one_delivered_message(
        phases in prop::collection::vec(phase(), 0..40),
    ) {
        let calm = Phase { is_seen: [false; 4], does_script_work: true, checks: 33 };
        let (mut model, mut state) = (Model::default(), State::default());
        for phase in phases.iter().chain([&calm]) {
            for _ in 0..phase.checks {
                state = model.check(state, phase);
            }
            state = State::decode(&state.encode());
        }

        prop_assert!(model.episodes.iter().all(|episode| episode.seen_at.is_empty()));
        prop_assert!(model.all_clear_at >= model.problem_reported_at);
        prop_assert_eq!(state.open().count(), 0);
    }
}

#[test]
fn an_unreadable_state_is_empty() {
    let saved = State::default().checked(&findings()).encode();
    assert_ne!(State::decode(&saved), State::default());
    for text in [&b""[..], b"\xff", b"[1]", &saved[..saved.len() / 2]] {
        assert_eq!(State::decode(text), State::default());
    }
}
