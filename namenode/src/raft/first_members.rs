//! The first entry of the log: the members with which a group begins.

use std::collections::BTreeMap;

use cairn_proto::{Error, ErrorCode};
use openraft::entry::RaftEntry;
use openraft::{BasicNode, EntryPayload, Membership};

use super::log_storage::flushed;
use super::types::{Entry, log_id, to_record};
use crate::log::{Log, Position};

/// Returns the members in the library's form.
pub fn to_nodes(members: &BTreeMap<u64, String>) -> BTreeMap<u64, BasicNode> {
    members.iter().map(|(&id, address)| (id, BasicNode::new(address))).collect()
}

/// Writes the entry that [`super::RaftHandle::initialize`] creates on the first namenode to the empty log of
/// another first member. So this one can campaign before a leader has sent the entry, for example because the
/// first namenode has lost its disk. Does nothing and returns false if the log has entries, or if `members` is
/// empty.
pub async fn write_first_members(log: &Log, members: &BTreeMap<u64, String>) -> Result<bool, Error> {
    if members.is_empty() || log.last().is_some() {
        return Ok(false);
    }
    let written = async {
        let voters = vec![members.keys().copied().collect()];
        let membership = Membership::new(voters, to_nodes(members)).map_err(std::io::Error::other)?;
        let first = log_id(Position { term: 0, index: 0 });
        let record = to_record(&Entry::new(first, EntryPayload::Membership(membership)));
        flushed(|done| log.append(vec![record], done)).await.map(|()| true)
    };
    written.await.map_err(|error| ErrorCode::Io.because(format!("writing the first members: {error}")))
}

/// Appends a batch to a log that has its first entry, in term 1.
#[cfg(test)]
pub fn append_for_test(log: &Log, batch: &cairn_proto::fs::CommandBatch) {
    let at = log_id(Position { term: 1, index: log.last().unwrap().index + 1 });
    let proposal = super::types::Proposal(prost::Message::encode_to_vec(batch).into());
    let record = to_record(&Entry::new(at, EntryPayload::Normal(proposal)));
    futures::executor::block_on(flushed(|done| log.append(vec![record], done))).unwrap();
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::fatal::FatalSignal;
    use crate::log::LogOptions;
    use crate::raft::{GroupSettings, RaftHandle};
    use crate::store::RedbStore;

    /// Two logs with different first entries at the same position would never be repaired.
    #[tokio::test]
    async fn every_first_member_writes_the_same_entry() {
        let dir = tempfile::tempdir().unwrap();
        let disk = cairn_host::disk::real();
        let open = |name| Log::open(&dir.path().join(name), LogOptions::default(), disk.clone()).unwrap();
        let (first, other) = (open("first"), open("other"));
        let members = BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, "127.0.0.1:2".to_owned())]);
        let store = RedbStore::open(&dir.path().join("store"), 1 << 20, disk.clone()).unwrap();
        let settings = GroupSettings::of_test(dir.path(), disk.clone());
        let store = Arc::new(store);
        let group = RaftHandle::start(1, "c".into(), first.clone(), store, settings, FatalSignal::default());
        let group = group.await.unwrap();
        group.initialize(&members).await.unwrap();
        assert!(write_first_members(&other, &members).await.unwrap());
        assert!(!write_first_members(&other, &members).await.unwrap());
        assert_eq!(first.read(0..9, usize::MAX).unwrap(), other.read(0..9, usize::MAX).unwrap());
        assert_eq!(other.last(), Some(Position { term: 0, index: 0 }));
        group.shutdown().await;
    }
}
