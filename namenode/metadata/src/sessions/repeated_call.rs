//! Recorded outcomes, and the calls by which commands are known in other sessions.
//!
//! A gateway does what its clients ask for in a session of its own. A client that loses its gateway before the answer asks
//! another one, with the same number for the call. Then the outcome of the first command counts. It is kept in a queue that
//! belongs to no session, since the client may come minutes later, when the first gateway's session has ended.

use std::ops::{ControlFlow, Range};

use cairn_proto::fs::{self, Command, Outcome, file_outcome, outcome};
use cairn_proto::limits::{CALL_KEEP_SECONDS, LEVEL_0_7, MAX_KEPT_CALL_BYTES};
use cairn_proto::store::OutcomeCall;
use prost::Message;

use crate::levels::{LEVEL_0_2, REPEATED_CALLS};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{key, records};

/// Stands in the place of a session, in the keys that lead from a call to its outcome.
const CALLS: u64 = u64::MAX;
/// Stands in the place of a session, in the keys of the queue. Alone, it is the key of the queue's ends and size.
const QUEUE: u64 = u64::MAX - 1;
/// Size of the keys of an outcome in the queue with some overhead of the store, in bytes.
const KEY_BYTES: u64 = 96;
/// Maximum number of outcomes that one command deletes for their age: more than it adds, and never a long pause.
const MAX_EXPIRED: u64 = 4;

/// Returns the outcome of the command that has succeeded for the same call before.
pub(crate) fn find(view: &dyn View, call: u64) -> Result<Option<Outcome>, StoreError> {
    if call == 0 {
        return Ok(None);
    }
    let Some(place) = view.get(Table::Outcome, &key::two(CALLS, call))? else { return Ok(None) };
    let found = view.get(Table::Outcome, &place)?;
    found.map(|bytes| records::decode(Table::Outcome, &bytes)).transpose()
}

/// Records the outcome of a command.
pub(crate) fn record(batch: &mut Batch, command: &Command, outcome: &Outcome) -> Result<(), StoreError> {
    let place = key::two(command.session, command.seq);
    let mut bytes = encode(batch.meta.feature_level, outcome);
    let has_failed = matches!(outcome.result, Some(outcome::Result::Error(_)) | None);
    let (call, level) = (if has_failed { 0 } else { command.call }, batch.meta.feature_level);
    if call != 0 && level >= LEVEL_0_2 {
        keep(batch, call, bytes.clone(), MAX_KEPT_CALL_BYTES)?;
    } else if call != 0 && level >= REPEATED_CALLS {
        // Messages are joined by writing one after the other.
        bytes.extend(OutcomeCall { call, time_ns: 0 }.encode_to_vec());
        batch.set(Table::Outcome, &key::two(CALLS, call), place.to_vec());
    }
    batch.set(Table::Outcome, &place, bytes);
    Ok(())
}

/// Returns an outcome as it is stored.
fn encode(feature_level: u32, outcome: &Outcome) -> Vec<u8> {
    if feature_level >= LEVEL_0_7 {
        return outcome.encode_to_vec();
    }

    // Namenodes of version 0.6.0 have to store the same bytes, and do not know which directory's quota has refused.
    let mut stored = outcome.clone();
    visit_errors(&mut stored, &mut |error| error.quota_directory = 0);
    stored.encode_to_vec()
}

/// Calls `visit` with the error of a command, or with those of its parts.
fn visit_errors(outcome: &mut Outcome, visit: &mut dyn FnMut(&mut fs::Error)) {
    match &mut outcome.result {
        Some(outcome::Result::Error(error)) => visit(error),
        Some(outcome::Result::Commit(commit)) => {
            for file in &mut commit.files {
                if let Some(file_outcome::Result::Error(error)) = &mut file.result {
                    visit(error);
                }
            }
        }
        Some(
            outcome::Result::DelegatedOps(fs::DelegatedOpsOutcome { outcomes, .. })
            | outcome::Result::Transaction(fs::TransactionDone { outcomes }),
        ) => outcomes.iter_mut().for_each(|outcome| visit_errors(outcome, visit)),
        Some(
            outcome::Result::RemovedStep(fs::RemovedStep { kept, .. })
            | outcome::Result::TreeRemoved(fs::TreeRemoved { kept, .. }),
        ) => kept.iter_mut().filter_map(|entry| entry.error.as_mut()).for_each(visit),
        _ => {}
    }
}

/// Adds an outcome to the queue, and deletes the oldest ones if their time is over, or the queue exceeds `max_bytes`.
pub(crate) fn keep(
    batch: &mut Batch,
    call: u64,
    mut outcome: Vec<u8>,
    max_bytes: u64,
) -> Result<(), StoreError> {
    let queue = batch.get(Table::Outcome, &key::one(QUEUE))?.unwrap_or_default();
    let [mut first, next, mut bytes] = [0, 1, 2].map(|index| key::number(&queue, index).unwrap_or(0));
    outcome.extend(OutcomeCall { call, time_ns: batch.now }.encode_to_vec());
    bytes += KEY_BYTES + outcome.len() as u64;
    let (expired_ns, last_expired) =
        (batch.now - CALL_KEEP_SECONDS as i64 * 1_000_000_000, first + MAX_EXPIRED);
    while let Some(oldest) = batch.get(Table::Outcome, &key::two(QUEUE, first))? {
        let kept: OutcomeCall = records::decode(Table::Outcome, &oldest)?;
        if bytes <= max_bytes && (kept.time_ns > expired_ns || first >= last_expired) {
            break;
        }
        remove(batch, &key::two(QUEUE, first), kept.call)?;
        (first, bytes) = (first + 1, bytes.saturating_sub(KEY_BYTES + oldest.len() as u64));
    }
    batch.set(Table::Outcome, &key::two(QUEUE, next), outcome);
    batch.set(Table::Outcome, &key::two(CALLS, call), key::two(QUEUE, next).to_vec());
    batch.set(Table::Outcome, &key::one(QUEUE), [first, next + 1, bytes].map(key::one).concat());
    Ok(())
}

/// Deletes recorded outcomes of a session, by the numbers of their commands.
pub(crate) fn forget(batch: &mut Batch, session: u64, seqs: Range<u64>) -> Result<(), StoreError> {
    let mut old = Vec::new();
    let (start, end) = (key::two(session, seqs.start), key::two(session, seqs.end));
    batch.scan(Table::Outcome, &start, &end, &mut |at, bytes| {
        old.push((at.to_vec(), records::decode::<OutcomeCall>(Table::Outcome, bytes).map(|with| with.call)));
        ControlFlow::Continue(())
    })?;
    old.into_iter().try_for_each(|(at, call)| remove(batch, &at, call?))
}

fn remove(batch: &mut Batch, place: &[u8], call: u64) -> Result<(), StoreError> {
    let index = key::two(CALLS, call);
    // The call may have been repeated since.
    if call != 0 && batch.get(Table::Outcome, &index)?.as_deref() == Some(place) {
        batch.remove(Table::Outcome, &index);
    }
    batch.remove(Table::Outcome, place);
    Ok(())
}
