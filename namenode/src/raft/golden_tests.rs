//! The bytes of everything that namenodes exchange or store for Raft.
//!
//! These bytes are those of all releases, and never change; `docs/internals/formats/raft-log.md` explains them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, EntryPayload};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::types::{
    Entry, LogId, Membership, Proposal, SnapshotMeta, StoredMembership, Types, Vote, to_entry, to_record,
};
use super::wire::{self, AppendAnswer, AppendRange, Ballot, Progress, SnapshotHead, decode, encode};

/// [`leader`].
const LEADER: &str = "ac02 0102 01";
/// [`candidate`].
const CANDIDATE: &str = "ad02 0103 00";
/// [`at`] index 70,000.
const LAST: &str = "ab02 f0a204";
/// [`at`] index 5.
const EARLY: &str = "ab02 05";
/// [`joint`]: the two sets of voters, and the addresses.
const JOINT: &str = "02 02 01 02 02 02 03  04 01 03613a31 02 03623a31 03 03633a31 04 03643a31";

fn leader() -> Vote {
    Vote::new_committed(300, 2)
}

fn candidate() -> Vote {
    Vote::new(301, 3)
}

fn at(index: u64) -> LogId {
    LogId::new_term_index(299, index)
}

/// Returns a membership during a change of the voters, with a learner.
fn joint() -> Membership {
    let nodes: BTreeMap<u64, BasicNode> =
        (1..).zip(["a:1", "b:1", "c:1", "d:1"].map(BasicNode::new)).collect();
    Membership::new(vec![BTreeSet::from([1, 2]), BTreeSet::from([2, 3])], nodes).unwrap()
}

fn entries() -> Vec<Entry> {
    let batch = EntryPayload::Normal(Proposal(Bytes::from_static(b"batch")));
    let payloads = [EntryPayload::Blank, batch, EntryPayload::Membership(joint())];
    (6..).zip(payloads).map(|(index, payload)| Entry::new(at(index), payload)).collect()
}

fn bytes(hex: &str) -> Vec<u8> {
    let hex = hex.replace(' ', "");
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// Checks that `value` is written as these bytes, and returns what is read from them.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + Debug + PartialEq>(value: T, hex: &str) -> T {
    let golden = bytes(hex);
    assert_eq!(format!("{:02x?}", &encode(&value)[..]), format!("{golden:02x?}"), "{value:?}");
    let read: T = decode(&golden).unwrap();
    assert_eq!(read, value);
    read
}

#[test]
fn votes_have_the_released_bytes() {
    for (ballot, last_log_id, leadership_transfer_from, hex) in [
        (Ballot::PreVote, None, None, format!("01 {CANDIDATE} 00 00")),
        (Ballot::Vote, Some(at(70_000)), Some(leader()), format!("00 {CANDIDATE} 01 {LAST} 01")),
    ] {
        let request = VoteRequest { vote: candidate(), last_log_id, leadership_transfer_from };
        assert_eq!(check(wire::VoteRequest::new(ballot, &request), &hex).for_voter(Some(leader())), request);
    }

    for (answer, hex) in [
        (VoteResponse::<Types>::new(candidate(), None, true), format!("{CANDIDATE} 01 00")),
        (VoteResponse::new(leader(), Some(at(70_000)), false), format!("{LEADER} 00 01 {LAST}")),
    ] {
        assert_eq!(VoteResponse::from(check(wire::VoteAnswer::from(answer.clone()), &hex)), answer);
    }
}

#[test]
fn appends_have_the_released_bytes() {
    let all_kinds = format!("03  ab02 06 00  ab02 07 01 05 6261746368  ab02 08 02 {JOINT}");
    for (prev_log_id, entries, leader_commit, hex) in [
        (None, Vec::new(), None, format!("{LEADER} 00 00 00")),
        (Some(at(5)), entries(), Some(at(70_000)), format!("{LEADER} 01 {EARLY} {all_kinds} 01 {LAST}")),
    ] {
        let request = AppendEntriesRequest::<Types> { vote: leader(), prev_log_id, entries, leader_commit };
        let read = AppendEntriesRequest::try_from(check(wire::AppendRequest::from(&request), &hex)).unwrap();
        assert_eq!(format!("{read:?}"), format!("{request:?}"));
        assert_eq!(read.entries, request.entries);
    }

    let range = AppendRange { previous: Some(at(5)), last: Some(at(8)) };
    for (result, hex) in [
        (Ok(Some(at(8))), "00".into()),
        (Err(AppendError::Conflict { log_id: at(5), hint: None }), "02".into()),
        (Err(AppendError::HigherVote(candidate())), format!("03 {CANDIDATE}")),
    ] {
        assert_eq!(range.result(check(AppendAnswer::from(&result), &hex)).unwrap(), result);
    }
    check(AppendAnswer::PartialSuccess(None), "01 00");
    check(AppendAnswer::PartialSuccess(Some(at(5).into())), &format!("01 01 {EARLY}"));
}

#[test]
fn snapshots_have_the_released_bytes() {
    let last_membership = StoredMembership::new(Some(at(5)), joint());
    for (meta, hex) in [
        (
            SnapshotMeta { last_log_id: Some(at(70_000)), last_membership },
            format!("{LEADER} 01 {LAST} 01 {EARLY} {JOINT} 00"),
        ),
        (SnapshotMeta::default(), format!("{LEADER} 00 00 00 00 00")),
    ] {
        assert_eq!(check(SnapshotHead::new(leader(), &meta), &hex).into_parts().unwrap(), (leader(), meta));
    }
    check(Progress::Received { bytes: 300, is_busy: true }, "00 ac02 01");
    check(Progress::Installed(leader().into()), &format!("01 {LEADER}"));
}

#[test]
fn transfers_of_the_leadership_have_the_released_bytes() {
    for (last, hex) in
        [(Some(at(70_000)), format!("{LEADER} 03 01 {LAST}")), (None, format!("{LEADER} 03 00"))]
    {
        let request = TransferLeaderRequest::<Types>::new(leader(), 3, last);
        assert_eq!(
            TransferLeaderRequest::from(check(wire::TransferRequest::from(request.clone()), &hex)),
            request
        );
    }

    for (answer, hex) in [
        (Ok(()), "00".into()),
        (
            Err(TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() }),
            format!("01 00 {LEADER} {CANDIDATE}"),
        ),
        (
            Err(TransferLeaderError::LogNotFlushed { expected: Some(at(70_000)), actual: None }),
            format!("01 01 01 {LAST} 00"),
        ),
    ] {
        let read = check::<wire::TransferAnswer>(answer.clone().map_err(Into::into), &hex);
        assert_eq!(read.map_err(TransferLeaderError::<Types>::from), answer);
    }
}

#[test]
fn what_is_on_disk_has_the_released_bytes() {
    // The vote beside the log, and the last applied entry and membership in the store.
    assert_eq!(Vote::from(check(wire::Vote::from(leader()), LEADER)), leader());
    assert_eq!(Vote::from(check(wire::Vote::from(candidate()), CANDIDATE)), candidate());
    assert_eq!(LogId::from(check(wire::LogId::from(at(70_000)), LAST)), at(70_000));
    let stored = StoredMembership::new(Some(at(5)), joint());
    let read = check(wire::StoredMembership::from(&stored), &format!("01 {EARLY} {JOINT}"));
    assert_eq!(StoredMembership::try_from(read).unwrap(), stored);

    for entry in entries() {
        let hex = match entry.payload {
            EntryPayload::Blank => "00".into(),
            EntryPayload::Normal(_) => "01 6261746368".into(),
            EntryPayload::Membership(_) => format!("02 {JOINT}"),
        };
        let record = to_record(&entry);
        assert_eq!(record.payload, bytes(&hex));
        assert_eq!(to_entry(&record).unwrap(), entry);
    }
}
