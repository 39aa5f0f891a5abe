//! The bytes of everything that namenodes exchange or store in the Raft library's own types.
//!
//! Postcard writes neither names nor numbers of fields, so a version of the library that adds or moves one cannot talk
//! to the releases. These bytes are those of all releases, and never change; `docs/internals/formats/raft-log.md`
//! explains them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::network::{decode, encode};
use super::types::{
    Entry, LogId, Progress, Proposal, SnapshotHead, SnapshotMeta, StoredMembership, Types, Vote, VoteMessage,
    to_entry, to_record,
};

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
fn joint() -> Membership<u64, BasicNode> {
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

/// Checks that `value` is written as these bytes, and that they are read as `value`.
#[track_caller]
fn check<T: Serialize + DeserializeOwned + Debug>(value: T, hex: &str) {
    let golden = bytes(hex);
    assert_eq!(format!("{:02x?}", &encode(&value).unwrap()[..]), format!("{golden:02x?}"), "{value:?}");
    // Not all of the library's types can be compared.
    let read: T = decode(&golden).unwrap();
    assert_eq!(format!("{read:?}"), format!("{value:?}"));
    assert_eq!(encode(&read).unwrap(), golden);
}

#[test]
fn votes_have_the_released_bytes() {
    let request = |last_log_id, leadership_transfer| VoteRequest {
        vote: candidate(),
        last_log_id,
        leadership_transfer,
    };
    check::<VoteMessage>((true, request(None, false)), &format!("01 {CANDIDATE} 00 00"));
    check::<VoteMessage>((false, request(Some(at(70_000)), true)), &format!("00 {CANDIDATE} 01 {LAST} 01"));
    check(VoteResponse::<Types>::new(candidate(), None, true), &format!("{CANDIDATE} 01 00"));
    check(VoteResponse::<Types>::new(leader(), Some(at(70_000)), false), &format!("{LEADER} 00 01 {LAST}"));
}

#[test]
fn appends_have_the_released_bytes() {
    let request = |prev_log_id, entries, leader_commit| AppendEntriesRequest::<Types> {
        vote: leader(),
        prev_log_id,
        entries,
        leader_commit,
    };
    check(request(None, Vec::new(), None), &format!("{LEADER} 00 00 00"));
    let all_kinds = format!("03  ab02 06 00  ab02 07 01 05 6261746368  ab02 08 02 {JOINT}");
    check(
        request(Some(at(5)), entries(), Some(at(70_000))),
        &format!("{LEADER} 01 {EARLY} {all_kinds} 01 {LAST}"),
    );
    for response in [
        AppendEntriesResponse::<Types>::Success,
        AppendEntriesResponse::PartialSuccess(None),
        AppendEntriesResponse::PartialSuccess(Some(at(5))),
        AppendEntriesResponse::Conflict,
        AppendEntriesResponse::HigherVote(candidate()),
    ] {
        // Without a wildcard: a new variant, which the releases could not read, does not compile.
        let hex = match response {
            AppendEntriesResponse::Success => "00".into(),
            AppendEntriesResponse::PartialSuccess(None) => "01 00".into(),
            AppendEntriesResponse::PartialSuccess(Some(_)) => format!("01 01 {EARLY}"),
            AppendEntriesResponse::Conflict => "02".into(),
            AppendEntriesResponse::HigherVote(_) => format!("03 {CANDIDATE}"),
        };
        check(response, &hex);
    }
}

#[test]
fn snapshots_have_the_released_bytes() {
    let last_membership = StoredMembership::new(Some(at(5)), joint());
    let meta = SnapshotMeta { last_log_id: Some(at(70_000)), last_membership };
    // The last byte is an empty string, which the library writes in the place of a former id.
    check::<SnapshotHead>((leader(), meta), &format!("{LEADER} 01 {LAST} 01 {EARLY} {JOINT} 00"));
    let empty = SnapshotMeta { last_log_id: None, last_membership: StoredMembership::default() };
    check::<SnapshotHead>((leader(), empty), &format!("{LEADER} 00 00 00 00 00"));
    check(SnapshotResponse::<Types>::new(leader()), LEADER);
    check(Progress::Received { bytes: 300, is_busy: true }, "00 ac02 01");
    check(Progress::Installed(leader()), &format!("01 {LEADER}"));
}

#[test]
fn transfers_of_the_leadership_have_the_released_bytes() {
    check(
        TransferLeaderRequest::<Types>::new(leader(), 3, Some(at(70_000))),
        &format!("{LEADER} 03 01 {LAST}"),
    );
    check(TransferLeaderRequest::<Types>::new(leader(), 3, None), &format!("{LEADER} 03 00"));
    let responses: [TransferLeaderResponse<Types>; 3] = [
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: leader(), actual: candidate() }),
        Err(TransferLeaderError::LogNotFlushed { expected: Some(at(70_000)), actual: None }),
    ];
    for response in responses {
        let hex = match response {
            Ok(()) => "00".into(),
            Err(TransferLeaderError::VoteChanged { .. }) => format!("01 00 {LEADER} {CANDIDATE}"),
            Err(TransferLeaderError::LogNotFlushed { .. }) => format!("01 01 01 {LAST} 00"),
        };
        check(response, &hex);
    }
}

#[test]
fn what_is_on_disk_has_the_released_bytes() {
    // The vote beside the log, and the last applied entry and membership in the store.
    check(leader(), LEADER);
    check(candidate(), CANDIDATE);
    check(at(70_000), LAST);
    check(StoredMembership::new(Some(at(5)), joint()), &format!("01 {EARLY} {JOINT}"));
    for entry in entries() {
        let hex = match entry.payload {
            EntryPayload::Blank => "00".into(),
            EntryPayload::Normal(_) => "01 6261746368".into(),
            EntryPayload::Membership(_) => format!("02 {JOINT}"),
        };
        let record = to_record(&entry).unwrap();
        assert_eq!(record.payload, bytes(&hex));
        assert_eq!(to_entry(&record).unwrap(), entry);
    }
}
