//! The types with which the Raft library is configured.

use std::fmt;
use std::io;

use bytes::Bytes;
use cairn_proto::fs::Outcome;
use openraft::entry::RaftEntry;
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{BasicNode, EntryPayload, OptionalSend, RaftTypeConfig};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::wire;
use crate::log::{Log, Position, Record};

/// At most one leader per term, as in the Raft paper: a term identifies its leader.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types;

impl RaftTypeConfig for Types {
    type D = Proposal;
    type R = Outcomes;
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = Vote;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, BasicNode>;
    type Payload = EntryPayload<Proposal, Membership>;
    type Entry = Entry;
    type AsyncRuntime = openraft::TokioRuntime;
    type Responder<T>
        = openraft::impls::OneshotResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// A log id of this group.
pub type LogId = openraft::LogId<CommittedLeaderId<u64>>;
/// A vote of this group.
pub type Vote = openraft::Vote<LeaderId<u64, u64>>;
/// An entry of this group's log.
pub type Entry = openraft::Entry<CommittedLeaderId<u64>, EntryPayload<Proposal, Membership>>;
/// The members of this group.
pub type Membership = openraft::Membership<u64, BasicNode>;
/// A membership and its position in the log.
pub type StoredMembership = openraft::StoredMembership<CommittedLeaderId<u64>, Membership>;
/// Metadata of a snapshot: the last entry and membership that it covers.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;

/// An encoded `CommandBatch`, which is not decoded on its way through the log and the network.
#[derive(Clone, PartialEq, Eq)]
pub struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Proposal, D::Error> {
        deserializer.deserialize_byte_buf(ProposalVisitor)
    }
}

struct ProposalVisitor;

impl Visitor<'_> for ProposalVisitor {
    type Value = Proposal;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Proposal, E> {
        Ok(Proposal(Bytes::copy_from_slice(bytes)))
    }

    fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Proposal, E> {
        Ok(Proposal(Bytes::from(bytes)))
    }
}

/// One outcome for each command of a batch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Outcomes(pub Vec<Outcome>);

// Types of records: the first byte of the payload.
const BLANK: u8 = 0;
const BATCH: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Returns the log position of a log id.
pub fn position(id: &LogId) -> Position {
    Position { index: id.index(), term: id.committed_leader_id().term }
}

/// Returns the log id of a log position.
pub fn log_id(at: Position) -> LogId {
    LogId::new_term_index(at.term, at.index)
}

/// Returns the last vote that is saved in a log, or on its way to the disk.
pub fn saved_vote(log: &Log) -> io::Result<Option<Vote>> {
    log.vote().map(|bytes| wire::decode::<wire::Vote>(&bytes).map(Vote::from)).transpose()
}

/// Encodes an entry as a record of the log.
pub fn to_record(entry: &Entry) -> Record {
    let tagged = |kind: u8, content: &[u8]| Bytes::from([&[kind], content].concat());
    let payload = match &entry.payload {
        EntryPayload::Blank => Bytes::from_static(&[BLANK]),
        EntryPayload::Normal(batch) => tagged(BATCH, &batch.0),
        EntryPayload::Membership(members) => {
            tagged(MEMBERSHIP, &wire::encode(&wire::Membership::from(members)))
        }
    };
    Record { at: position(&entry.log_id), payload }
}

/// Returns the encoded `CommandBatch` of a record, if it has one.
pub fn batch_of(record: &Record) -> Option<Bytes> {
    (record.payload.first() == Some(&BATCH)).then(|| record.payload.slice(1..))
}

/// Decodes the entry of a record.
pub fn to_entry(record: &Record) -> io::Result<Entry> {
    let unknown = || {
        let what = format!("log record {} is of an unknown kind", record.at.index);
        io::Error::new(io::ErrorKind::InvalidData, what)
    };
    let payload = match record.payload.first() {
        Some(&BLANK) => EntryPayload::Blank,
        Some(&BATCH) => EntryPayload::Normal(Proposal(record.payload.slice(1..))),
        Some(&MEMBERSHIP) => {
            let members =
                wire::decode::<wire::Membership>(&record.payload[1..]).and_then(Membership::try_from);
            EntryPayload::Membership(members.map_err(|_| unknown())?)
        }
        _ => return Err(unknown()),
    };
    Ok(Entry::new(log_id(record.at), payload))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn entries_come_back_from_the_log() {
        let nodes = BTreeMap::from([(1, BasicNode::new("a:1")), (2, BasicNode::new("b:1"))]);
        let membership = Membership::new(vec![BTreeSet::from([1])], nodes).unwrap();
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal(Bytes::from_static(b"batch"))),
            EntryPayload::Membership(membership),
        ];
        for (index, payload) in payloads.into_iter().enumerate() {
            let entry = Entry::new(LogId::new_term_index(3, index as u64), payload);
            assert_eq!(to_entry(&to_record(&entry)).unwrap(), entry);
        }
        let strange = Record { at: Position { index: 0, term: 0 }, payload: Bytes::from_static(&[9]) };
        assert!(to_entry(&strange).is_err());
    }
}
