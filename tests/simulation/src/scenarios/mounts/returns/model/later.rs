//! The calls that end after the return: invariant 3, and that no other call fails without a reason.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Call, History, Phase, ROOT, Record, Slot, Trouble, User};
use super::outage::{Certainty, Outage};
use super::posix::{Client, Impossible};
use super::tree::{Change, Time};
use super::{Invariant, Violation};

pub struct Later {
    pub outage: Outage,
    /// The bytes that these calls have removed from their last file, each with the caller.
    pub given_up: BTreeMap<u8, User>,
    client: Client,
    trouble: Trouble,
    blocked: BTreeMap<User, Certainty>,
    /// The descriptors of files that have lost something on which their writes rest.
    broken: BTreeSet<Slot>,
}

impl Later {
    pub fn of(history: &History, client: Client, outage: Outage) -> Later {
        let earlier = history.own.iter().filter(|record| record.is_acknowledged());
        let broken = earlier
            .filter(|record| matches!(record.call, Call::Open(_) | Call::Create(..)))
            .map(|record| record.slot)
            .filter(|slot| client.file(*slot).is_some_and(|file| outage.broken.contains(&file)))
            .collect();
        let blocked = outage.blocked.clone();
        let mut later =
            Later { outage, given_up: BTreeMap::new(), client, trouble: history.trouble, blocked, broken };

        for record in history.own.iter().filter(|record| record.ended == Phase::Returned) {
            let effect = later.client.interpret(&later.outage.tree, record);
            let violation = later.check(record, &effect);
            later.outage.violations.extend(violation);
            if let (Ok(()), Ok(change)) = (record.result, effect) {
                later.apply(record, change);
            }
        }
        later
    }

    fn check(&self, record: &Record, effect: &Result<Option<Change>, Impossible>) -> Option<Violation> {
        let blocked = self.blocked.get(&record.user).copied().unwrap_or_default();
        let is_barred = record.call.needs_acceptance() && blocked != Certainty::No;
        let is_removed =
            self.client.file(record.slot).is_some_and(|file| self.outage.tree.names_of(file) == 0);

        let (invariant, what) = match (record.result, effect) {
            (Ok(()), _) if is_barred && blocked == Certainty::Yes => {
                (Invariant::NoBuildingOnLoss, "a user goes on after a loss")
            }
            (Ok(()), _) if record.call == Call::SyncFs && blocked == Certainty::Yes => {
                (Invariant::NoBuildingOnLoss, "a loss is not reported")
            }
            (Ok(()), Err(Impossible)) if !self.broken.contains(&record.slot) => {
                (Invariant::Order, "a call rests on something that is not stored")
            }
            (Ok(()), _) | (Err(_), Err(Impossible)) => return None,

            // Only a user who is blocked, and root, need to accept anything.
            (Err(_), _) if record.call == Call::AcceptLoss => {
                match record.user == ROOT || blocked == Certainty::Yes {
                    true => (Invariant::NoBuildingOnLoss, "a loss cannot be accepted"),
                    false => return None,
                }
            }
            (Err(_), _) if is_removed || record.is_overdue_close() => return None,
            (Err(libc::EIO), _) if is_barred => return None,
            (Err(_), _) if is_barred && blocked == Certainty::Yes => {
                (Invariant::NoBuildingOnLoss, "a blocked user gets another error than EIO")
            }
            (Err(libc::EIO), _) if record.began == Phase::Silent && self.trouble == Trouble::SessionEnd => {
                return None;
            }
            (Err(_), _) if self.meets_loss(record) => return None,
            (Err(_), _) => (Invariant::NothingElseLost, "a call fails without a loss"),
        };
        Some(invariant.broken(format!("{what}: {record}")))
    }

    /// Whether the call may report a loss.
    fn meets_loss(&self, record: &Record) -> bool {
        let Outage { tree, damaged, has_loss, .. } = &self.outage;
        match record.call {
            Call::Sync | Call::SyncFs => *has_loss,
            _ => self.client.inodes_of(tree, record).iter().any(|id| damaged.contains(id)),
        }
    }

    fn apply(&mut self, record: &Record, change: Option<Change>) {
        if record.call == Call::AcceptLoss {
            self.blocked.retain(|user, _| ![ROOT, *user].contains(&record.user));
        }

        let Some(change) = change.filter(|_| !self.broken.contains(&record.slot)) else { return };
        let bytes = self.outage.tree.bytes();
        self.outage.tree.apply(&change, Time::AfterReturn);
        self.given_up.extend(bytes.difference(&self.outage.tree.bytes()).map(|byte| (*byte, record.user)));
    }
}
