//! The purpose of the invariants: no synced byte vanishes unless the copy that was made before is stored.
//!
//! Each step of a program writes a letter of its own, so a byte's value says where it comes from. This check does not ask
//! which changes conflict, so it also holds if the invariants themselves are wrong.

use std::collections::BTreeSet;

use super::history::{Call, History, Record, User};
use super::later::Later;
use super::order::Order;
use super::stored::Found;
use super::{Invariant, Violation};

pub fn check(history: &History, order: &Order, later: &Later, found: &Found) -> Vec<Violation> {
    let remaining: BTreeSet<u8> = found.values().flat_map(|stored| stored.state.content.bytes()).collect();
    let is_needed = |byte: u8| {
        // After the return, a program may destroy what it finds, unless it believes that it has a copy.
        let relies_on_copy = |user: &User| has_copied(history, *user, byte);
        let is_given_up = order.given_up.contains(&byte) || later.outage.overwritten.contains(&byte);
        byte != 0 && !is_given_up && later.given_up.get(&byte).is_none_or(relies_on_copy)
    };

    let vanished = later.outage.synced_bytes.difference(&remaining).filter(|byte| is_needed(**byte));
    let describe = |byte: &u8| format!("the synced bytes {:?} have vanished", char::from(*byte));
    vanished.map(|byte| Invariant::Purpose.broken(describe(byte))).collect()
}

/// Whether the user has written bytes of the setup to a new file, and has closed that before the return.
fn has_copied(history: &History, user: User, byte: u8) -> bool {
    let synced =
        history.own.iter().position(|record| record.call == Call::SyncFs).expect("a setup is synced");
    let (setup, program) = history.own.split_at(synced);
    let has_byte =
        |record: &Record| matches!(&record.call, Call::Write { data, .. } if data.as_bytes().contains(&byte));
    let is_closed =
        |slot| program.iter().any(|it| it.slot == slot && it.call == Call::Close && it.is_acknowledged());

    setup.iter().any(has_byte)
        && program.iter().any(|it| has_byte(it) && it.user == user && is_closed(it.slot))
}
