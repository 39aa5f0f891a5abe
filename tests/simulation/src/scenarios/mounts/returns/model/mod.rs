//! The rule for a mount that returns from an outage, as a pure function of what programs have seen. It uses no code of the
//! product.
//!
//! A mount stores its unsent changes in order, up to the first that conflicts. That one and the later ones are lost, and
//! reported. [`Invariant`] has the parts of this rule. The model puts the acknowledged calls into their [order], applies the
//! [outage] to them and then the [later] calls, and compares the result with what is [stored].
//!
//! Programs cannot see how much the mount had sent before the cut. So a run is right if any such [progress] explains it.

pub mod history;
mod later;
mod order;
mod outage;
mod posix;
mod progress;
mod purpose;
pub mod stored;
pub mod tree;

use self::history::History;
use self::later::Later;
use self::order::{Order, WaitingClose};
use self::outage::Outage;
use self::progress::Progress;
use self::stored::Found;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// 1. Changes of names and attributes, truncations, and the content of closed files are stored in the order in which
    ///    they were made. After the first that is lost, all are.
    Order,
    /// 2. Such a change is lost if another client has changed or locked a file that it touches or replaces, or has changed a
    ///    directory whose entries it changes. Appends conflict only with a removal.
    NoUndoing,
    /// 3. A user who has lost such a change gets `EIO` for every further one, until that user or root accepts the loss.
    NoBuildingOnLoss,
    /// 4. A call that has failed, or was waiting when its program was killed, has no effect.
    FailedCalls,
    /// 5. What is stored after a lapse has the time of its arrival, ascending in the order of the changes, unless a program
    ///    has set that time.
    Times,
    /// 6. Nothing else is lost, and no other call fails.
    NothingElseLost,
    /// What they are for: see [purpose].
    Purpose,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub what: String,
}

impl Invariant {
    fn broken(self, what: String) -> Violation {
        Violation { invariant: self, what }
    }
}

/// Returns the violations under the assumption that has the fewest.
pub fn judge(history: &History, found: &Found) -> Vec<Violation> {
    let mut verdicts = Vec::new();
    for waiting_close in [WaitingClose::StillOpen, WaitingClose::Closed] {
        let order = Order::of(history, waiting_close);
        for progress in Progress::all(&order) {
            let violations = judge_with(history, found, &order, progress);
            if violations.is_empty() {
                return violations;
            }
            verdicts.push(violations);
        }
    }

    // Wrong times say less about the assumption than wrong files.
    let weight = |violation: &Violation| if violation.invariant == Invariant::Times { 1 } else { 100 };
    let best = verdicts.into_iter().min_by_key(|violations| violations.iter().map(weight).sum::<u32>());
    best.expect("what is synced was made before the cut")
}

fn judge_with(history: &History, found: &Found, order: &Order, progress: Progress) -> Vec<Violation> {
    let later = Later::of(history, order.client.clone(), Outage::of(history, order, progress));

    let mut differences = stored::check_states(&later.outage, found);
    if differences.is_empty() {
        differences = stored::check_times(&later.outage.tree, found, history.returned_ns);
    }

    let vanished = purpose::check(history, order, &later, found);
    [order.violations.clone(), later.outage.violations, differences, vanished].concat()
}
