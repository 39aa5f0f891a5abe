//! What namenodes send each other and store for Raft, with the bytes of all releases.
//!
//! Postcard writes neither names nor numbers of fields, so the fields and variants here, and their order, are the format.
//! The library is built without serde: its own types, which change between its versions, cannot be written.
//! `golden_tests.rs` has the bytes, and `docs/internals/formats/raft-log.md` explains them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use openraft::raft::{self, AppendError, AppendResult};
use openraft::{BasicNode, EntryPayload};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::types::{self, Proposal, Types};

/// Encodes a message or a record.
pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_vec(message).expect("these types have no sequence of unknown length").into()
}

/// Decodes a message or a record.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The namenode that a member supports in a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    term: u64,
    voted_for: VotedFor,
    /// Whether a majority has granted it, so that it is a leader's.
    is_committed: bool,
}

/// An id with the bytes of an `Option` that is never `None`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Option<u64>", into = "Option<u64>")]
struct VotedFor(u64);

impl TryFrom<Option<u64>> for VotedFor {
    type Error = &'static str;

    fn try_from(id: Option<u64>) -> Result<VotedFor, &'static str> {
        id.map(VotedFor).ok_or("a vote names no namenode")
    }
}

impl From<VotedFor> for Option<u64> {
    fn from(id: VotedFor) -> Option<u64> {
        Some(id.0)
    }
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Vote {
        let leader = vote.leader_id;
        Vote { term: leader.term, voted_for: VotedFor(leader.voted_for), is_committed: vote.committed }
    }
}

impl From<Vote> for types::Vote {
    fn from(vote: Vote) -> types::Vote {
        types::Vote { committed: vote.is_committed, ..types::Vote::new(vote.term, vote.voted_for.0) }
    }
}

/// The place of an entry in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogId {
    term: u64,
    index: u64,
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> LogId {
        LogId { term: id.committed_leader_id().term, index: id.index() }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> types::LogId {
        types::LogId::new_term_index(id.term, id.index)
    }
}

/// The members of the group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// Two sets while a change is unfinished.
    voters: Vec<BTreeSet<u64>>,
    /// Of voters and learners.
    addresses: BTreeMap<u64, String>,
}

impl From<&types::Membership> for Membership {
    fn from(membership: &types::Membership) -> Membership {
        Membership {
            voters: membership.get_joint_config().clone(),
            addresses: membership.nodes().map(|(&id, node)| (id, node.addr.clone())).collect(),
        }
    }
}

impl TryFrom<Membership> for types::Membership {
    type Error = io::Error;

    /// Fails if a voter has no address.
    fn try_from(membership: Membership) -> io::Result<types::Membership> {
        let nodes: BTreeMap<u64, BasicNode> =
            membership.addresses.into_iter().map(|(id, addr)| (id, BasicNode { addr })).collect();
        types::Membership::new(membership.voters, nodes)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}

/// A membership and the entry that has set it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

impl From<&types::StoredMembership> for StoredMembership {
    fn from(stored: &types::StoredMembership) -> StoredMembership {
        StoredMembership { log_id: stored.log_id().map(Into::into), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembership> for types::StoredMembership {
    type Error = io::Error;

    fn try_from(stored: StoredMembership) -> io::Result<types::StoredMembership> {
        Ok(types::StoredMembership::new(stored.log_id.map(Into::into), stored.membership.try_into()?))
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Entry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Payload {
    Blank,
    Batch(Proposal),
    Membership(Membership),
}

impl From<&types::Entry> for Entry {
    fn from(entry: &types::Entry) -> Entry {
        let payload = match &entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(batch) => Payload::Batch(batch.clone()),
            EntryPayload::Membership(membership) => Payload::Membership(membership.into()),
        };
        Entry { log_id: entry.log_id.into(), payload }
    }
}

impl TryFrom<Entry> for types::Entry {
    type Error = io::Error;

    fn try_from(entry: Entry) -> io::Result<types::Entry> {
        let payload = match entry.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Batch(batch) => EntryPayload::Normal(batch),
            Payload::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(types::Entry { log_id: entry.log_id.into(), payload })
    }
}

/// A leader's entries for a member. A heartbeat has none.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct AppendRequest {
    vote: Vote,
    previous: Option<LogId>,
    entries: Vec<Entry>,
    committed: Option<LogId>,
}

impl From<&raft::AppendEntriesRequest<Types>> for AppendRequest {
    fn from(request: &raft::AppendEntriesRequest<Types>) -> AppendRequest {
        AppendRequest {
            vote: request.vote.into(),
            previous: request.prev_log_id.map(Into::into),
            entries: request.entries.iter().map(Into::into).collect(),
            committed: request.leader_commit.map(Into::into),
        }
    }
}

impl TryFrom<AppendRequest> for raft::AppendEntriesRequest<Types> {
    type Error = io::Error;

    fn try_from(request: AppendRequest) -> io::Result<raft::AppendEntriesRequest<Types>> {
        Ok(raft::AppendEntriesRequest {
            vote: request.vote.into(),
            prev_log_id: request.previous.map(Into::into),
            entries: request.entries.into_iter().map(TryInto::try_into).collect::<io::Result<_>>()?,
            leader_commit: request.committed.map(Into::into),
        })
    }
}

/// A member's answer to an [`AppendRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendAnswer {
    /// All entries are on its disk.
    Success,
    /// Those up to this one are. No release sends this.
    PartialSuccess(Option<LogId>),
    /// It lacks the entry before them.
    Conflict,
    /// It no longer follows the sender.
    HigherVote(Vote),
}

impl From<&AppendResult<Types>> for AppendAnswer {
    fn from(result: &AppendResult<Types>) -> AppendAnswer {
        match result {
            Ok(_) => AppendAnswer::Success,
            Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote((*vote).into()),
        }
    }
}

/// The part of the log that an append request covers. Its answer does not repeat it.
#[derive(Debug, Clone, Copy)]
pub struct AppendRange {
    /// The entry before the first.
    pub previous: Option<types::LogId>,
    /// The same as `previous` if it has no entries.
    pub last: Option<types::LogId>,
}

impl AppendRange {
    /// Returns the range of a request.
    pub fn of(request: &raft::AppendEntriesRequest<Types>) -> AppendRange {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        AppendRange { previous: request.prev_log_id, last }
    }

    /// Returns what an answer says about this range. Fails if no member can have given it.
    pub fn result(self, answer: AppendAnswer) -> io::Result<AppendResult<Types>> {
        let misfit =
            || io::Error::new(io::ErrorKind::InvalidData, "an answer does not fit its append request");
        Ok(match answer {
            AppendAnswer::Success => Ok(self.last),
            AppendAnswer::PartialSuccess(last) => {
                let is_within = |last: &Option<types::LogId>| (self.previous..=self.last).contains(last);
                Ok(Some(last.map(Into::into)).filter(is_within).ok_or_else(misfit)?)
            }
            AppendAnswer::Conflict => {
                Err(AppendError::Conflict { log_id: self.previous.ok_or_else(misfit)?, hint: None })
            }
            AppendAnswer::HigherVote(vote) => Err(AppendError::HigherVote(vote.into())),
        })
    }
}

/// What a candidate asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ballot {
    /// The member's vote.
    Vote,
    /// Whether it would get the vote. That changes nothing.
    PreVote,
}

/// A candidate's request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    /// What it asks for.
    pub ballot: Ballot,
    vote: Vote,
    last: Option<LogId>,
    /// Whether a leader has told it to campaign.
    is_transfer: bool,
}

impl VoteRequest {
    /// Returns the message for a request of the library.
    pub fn new(ballot: Ballot, request: &raft::VoteRequest<Types>) -> VoteRequest {
        VoteRequest {
            ballot,
            vote: request.vote.into(),
            last: request.last_log_id.map(Into::into),
            is_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Returns the library's request, for a voter whose vote is `own`.
    ///
    /// A transfer overrides the lease of the leader that began it, and of no other. The message does not name that leader,
    /// but a candidate campaigns in the next term, and a term has one leader.
    pub fn for_voter(self, own: Option<types::Vote>) -> raft::VoteRequest<Types> {
        let began_transfer = |own: &types::Vote| {
            self.is_transfer && own.committed && own.leader_id.term.checked_add(1) == Some(self.vote.term)
        };
        raft::VoteRequest {
            vote: self.vote.into(),
            last_log_id: self.last.map(Into::into),
            leadership_transfer_from: own.filter(began_transfer),
        }
    }
}

/// A member's answer to a [`VoteRequest`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct VoteAnswer {
    vote: Vote,
    is_granted: bool,
    last: Option<LogId>,
}

impl From<raft::VoteResponse<Types>> for VoteAnswer {
    fn from(answer: raft::VoteResponse<Types>) -> VoteAnswer {
        VoteAnswer {
            vote: answer.vote.into(),
            is_granted: answer.vote_granted,
            last: answer.last_log_id.map(Into::into),
        }
    }
}

impl From<VoteAnswer> for raft::VoteResponse<Types> {
    fn from(answer: VoteAnswer) -> raft::VoteResponse<Types> {
        raft::VoteResponse {
            vote: answer.vote.into(),
            vote_granted: answer.is_granted,
            last_log_id: answer.last.map(Into::into),
        }
    }
}

/// The first message of a snapshot. The answer to the last one is the receiver's [`Vote`].
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct SnapshotHead {
    vote: Vote,
    last: Option<LogId>,
    membership: StoredMembership,
    /// Always empty.
    id: String,
}

impl SnapshotHead {
    /// Returns the message of the leader with this vote.
    pub fn new(vote: types::Vote, meta: &types::SnapshotMeta) -> SnapshotHead {
        SnapshotHead {
            vote: vote.into(),
            last: meta.last_log_id.map(Into::into),
            membership: (&meta.last_membership).into(),
            id: String::new(),
        }
    }

    /// Returns the sender's vote, and what the snapshot covers.
    pub fn into_parts(self) -> io::Result<(types::Vote, types::SnapshotMeta)> {
        let meta = types::SnapshotMeta {
            last_log_id: self.last.map(Into::into),
            last_membership: self.membership.try_into()?,
        };
        Ok((self.vote.into(), meta))
    }
}

/// The answer to `SnapshotProgress`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Progress {
    /// So many bytes of the snapshot are on the receiver's disk. A busy one still receives or installs a snapshot.
    Received { bytes: u64, is_busy: bool },
    /// The receiver has this state or a later one, and this vote.
    Installed(Vote),
}

/// A leader's notice that it hands over.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct TransferRequest {
    vote: Vote,
    successor: u64,
    last: Option<LogId>,
}

impl From<raft::TransferLeaderRequest<Types>> for TransferRequest {
    fn from(request: raft::TransferLeaderRequest<Types>) -> TransferRequest {
        TransferRequest {
            vote: (*request.from_leader()).into(),
            successor: *request.to_node_id(),
            last: request.last_log_id().map(|id| (*id).into()),
        }
    }
}

impl From<TransferRequest> for raft::TransferLeaderRequest<Types> {
    fn from(request: TransferRequest) -> raft::TransferLeaderRequest<Types> {
        raft::TransferLeaderRequest::new(request.vote.into(), request.successor, request.last.map(Into::into))
    }
}

/// A member's answer to a [`TransferRequest`].
pub type TransferAnswer = Result<(), TransferRefusal>;

/// Why a successor does not campaign.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum TransferRefusal {
    /// It no longer follows the sender.
    VoteChanged { expected: Vote, actual: Vote },
    /// The sender's last entry is not on its disk.
    LogNotFlushed { expected: Option<LogId>, actual: Option<LogId> },
}

impl From<raft::TransferLeaderError<Types>> for TransferRefusal {
    fn from(error: raft::TransferLeaderError<Types>) -> TransferRefusal {
        match error {
            raft::TransferLeaderError::VoteChanged { expected, actual } => {
                TransferRefusal::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            raft::TransferLeaderError::LogNotFlushed { expected, actual } => TransferRefusal::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}

impl From<TransferRefusal> for raft::TransferLeaderError<Types> {
    fn from(refusal: TransferRefusal) -> raft::TransferLeaderError<Types> {
        match refusal {
            TransferRefusal::VoteChanged { expected, actual } => {
                raft::TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            TransferRefusal::LogNotFlushed { expected, actual } => raft::TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_leader_of_the_term_before() {
        let (leader, candidate) = (types::Vote::new_committed(7, 1), types::Vote::new(8, 2));
        let request = |leadership_transfer_from| {
            let request = raft::VoteRequest { vote: candidate, last_log_id: None, leadership_transfer_from };
            VoteRequest::new(Ballot::Vote, &request)
        };
        let overridden = |own| request(Some(leader)).for_voter(own).leadership_transfer_from;

        assert_eq!(overridden(Some(leader)), Some(leader));
        assert_eq!(overridden(Some(types::Vote::new_committed(6, 3))), None);
        assert_eq!(overridden(Some(types::Vote::new_committed(8, 3))), None);
        assert_eq!(overridden(Some(types::Vote::new(7, 3))), None);
        assert_eq!(overridden(None), None);
        assert_eq!(request(None).for_voter(Some(leader)).leadership_transfer_from, None);
    }

    #[test]
    fn an_answer_that_does_not_fit_its_request_is_an_error() {
        let at = |index| Some(types::LogId::new_term_index(1, index));
        let partial = |index| AppendAnswer::PartialSuccess(at(index).map(Into::into));
        let range = AppendRange { previous: at(2), last: at(4) };

        assert_eq!(range.result(partial(3)).unwrap(), Ok(at(3)));
        assert!(range.result(partial(1)).is_err() && range.result(partial(5)).is_err());
        assert!(AppendRange { previous: None, ..range }.result(AppendAnswer::Conflict).is_err());
    }
}
