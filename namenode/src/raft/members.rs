//! Membership of the group: namenodes join, leave and transfer the leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_metadata::store::{Store, View};
use cairn_proto::fs::{CertificateEnds, NamenodeDisk, NamenodeInfo, SpaceStep};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;
use cairn_proto::{Error, ErrorCode};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{BasicNode, ChangeMembers, Instant, ServerState};

use super::roll_call::Roll;
use super::types::Types;
use super::{RaftHandle, forward, highest_id, stopped};

/// Maximum number of entries that a learner may lag behind when the leader starts to wait for it to catch up.
const CLOSE_ENTRIES: u64 = 1_000;
/// Minimum time without an answer after which a member counts as unreachable.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(1);

fn refused(error: RaftError<Types, ClientWriteError<Types>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => forward(&to),
        RaftError::APIError(other) => {
            ErrorCode::Unavailable.because(format!("changing the members: {other}"))
        }
        RaftError::Fatal(error) => stopped(error),
    }
}

impl RaftHandle {
    async fn change(&self, change: ChangeMembers<u64, BasicNode>) -> Result<(), Error> {
        self.renew_lease().await;
        self.raft.change_membership(change, false).await.map_err(refused)?;
        Ok(())
    }

    /// Returns the ids and addresses of all members, and the ids of the voters.
    fn members(&self) -> (BTreeMap<u64, String>, BTreeSet<u64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let nodes = membership.nodes().map(|(&id, node)| (id, node.addr.clone())).collect();
        (nodes, membership.voter_ids().collect())
    }

    /// Adds the namenode at `address` as a learner, under an id that was never used. When it has caught up,
    /// [`RaftHandle::promote`] makes it a voter in place of an earlier member at the same address.
    pub async fn admit(&self, address: &str) -> Result<u64, Error> {
        let _one = self.changing.lock().await;
        self.ensure_readable().await?;
        let (members, voters) = self.members();
        let stale: BTreeSet<u64> = members
            .iter()
            .filter(|(id, known)| known.as_str() == address && !voters.contains(id))
            .map(|(&id, _)| id)
            .collect();
        if !stale.is_empty() {
            // An earlier request succeeded, but its answer was lost.
            self.change(ChangeMembers::RemoveNodes(stale)).await?;
        }
        let id = self.highest_id_ever()?.max(members.keys().max().copied().unwrap_or(0)) + 1;
        self.renew_lease().await;
        self.raft.add_learner(id, BasicNode::new(address), false).await.map_err(refused)?;
        tracing::info!(id, address, "namenode added as a learner");
        Ok(id)
    }

    /// Records a new address of this namenode, if it is the only member. Any other one is replaced instead.
    pub async fn move_only_member(&self, address: &str) -> Result<(), Error> {
        let (members, _) = self.members();
        if members.len() == 1 && members.get(&self.id).is_some_and(|known| known != address) {
            let _one = self.changing.lock().await;
            self.change(ChangeMembers::SetNodes(BTreeMap::from([(self.id, BasicNode::new(address))])))
                .await?;
            tracing::info!(address, "address of the only namenode changed");
        }
        Ok(())
    }

    fn highest_id_ever(&self) -> Result<u64, Error> {
        let mut highest = 0;
        let mut body = |view: &dyn View| {
            highest = highest_id(view)?;
            Ok(())
        };
        self.store.read(&mut body).map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        Ok(highest)
    }

    /// Whether a change of the voters is unfinished: the old and the new voters must both accept every entry.
    fn is_between(&self) -> bool {
        self.raft.metrics().borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Completes a membership change that another leader began, and promotes the learners that have caught
    /// up. The leader calls this function periodically.
    pub async fn promote(&self) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        if self.is_between() {
            // A change takes two steps, and only the leader that began it takes the second. If it stays
            // unfinished, the group depends on the majority of its old voters, which may be replaced because
            // they failed for good.
            self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
            tracing::info!("unfinished membership change completed");
        }
        let (members, voters) = self.members();
        let gone = superseded(&members, &voters);
        if !gone.is_empty() {
            // The leader that replaced them may have stopped after their last vote and before their removal.
            tracing::info!(?gone, "replaced members removed");
            self.change(ChangeMembers::RemoveNodes(gone.clone())).await?;
        }
        for (id, address) in members.iter().filter(|(id, _)| !voters.contains(id) && !gone.contains(id)) {
            if !self.is_close(*id) {
                continue;
            }
            let replaced: BTreeSet<u64> =
                voters.iter().filter(|voter| members.get(voter) == Some(address)).copied().collect();
            let is_safe = |roll: &Roll| roll.require([id]).and(roll.require_majorities(Some(*id), &replaced));
            self.call_roll("a learner is not promoted", is_safe).await?;
            let mut changes = vec![ChangeMembers::AddVoterIds(BTreeSet::from([*id]))];
            if !replaced.is_empty() {
                changes.push(ChangeMembers::RemoveVoters(replaced.clone()));
            }
            self.change(ChangeMembers::Batch(changes)).await?;
            tracing::info!(id, address, ?replaced, "learner promoted to voter");
        }
        Ok(())
    }

    /// Whether a learner is worth a roll call.
    fn is_close(&self, id: u64) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched =
            metrics.replication.as_ref().and_then(|replication| replication.get(&id).copied().flatten());
        let last = metrics.last_log_index.unwrap_or(0);
        let answered = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
        answered.is_some_and(|at| at.elapsed() < 2 * self.settings.silence_limit(UNREACHABLE_AFTER))
            && matched.is_some_and(|matched| matched.index() + CLOSE_ENTRIES >= last)
    }

    /// Removes a member permanently, unless the others would have no majority. `approved` runs before the change.
    pub async fn remove(&self, id: u64, approved: impl Future<Output = ()>) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        self.ensure_readable().await?;
        let (members, voters) = self.members();
        if !members.contains_key(&id) {
            return Err(ErrorCode::NotFound.because(format!("namenode {id}")));
        }
        if !voters.contains(&id) {
            approved.await;
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await;
        }
        if voters.len() == 1 {
            return Err(ErrorCode::Invalid.because(format!("namenode {id} is the last one")));
        }
        let removed = BTreeSet::from([id]);
        let refusal = format!("namenode {id} is not removed");
        self.call_roll(&refusal, |roll| roll.require_majorities(None, &removed)).await?;
        approved.await;
        self.change(ChangeMembers::RemoveVoters(removed)).await
    }

    /// Starts the transfer of the leadership to a voter that can take it, after `approved` has run. Returns before the
    /// voter leads.
    pub async fn transfer_leader(&self, to: u64, approved: impl Future<Output = ()>) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        self.ensure_readable().await?;
        let (members, voters) = self.members();
        if !members.contains_key(&to) {
            return Err(ErrorCode::NotFound.because(format!("namenode {to} among the voters")));
        }
        if !voters.contains(&to) {
            let cause = format!(
                "namenode {to} is still a learner; try again when `cairn status` shows it as a voter"
            );
            return Err(ErrorCode::Busy.because(cause));
        }
        if to == self.id {
            return Ok(());
        }
        // The library's leader accepts no proposal from the start of a transfer on, even if that fails.
        self.call_roll("the leadership is not transferred", |roll| roll.require(&[to])).await?;
        approved.await;
        self.campaign.give_way();
        self.raft.trigger().transfer_leader(to).await.map_err(stopped)
    }

    /// Returns the address of a member, or `None` if no member has this id.
    pub fn address_of(&self, id: u64) -> Option<String> {
        self.members().0.remove(&id)
    }

    /// Returns the ends of this namenode's certificate, if TLS is on.
    pub fn certificate(&self) -> Option<CertificateEnds> {
        let tls = self.settings.tls.as_ref()?;
        Some(CertificateEnds { own_ns: tls.not_after_ns(), authority_ns: tls.authority_not_after_ns() })
    }

    /// Returns a voter that answers and has a full disk. Every member stores all, so one is enough to stop growth.
    pub fn full_member(&self) -> Option<NamenodeInfo> {
        let is_full = |disk: NamenodeDisk| disk.step() == SpaceStep::Full;
        // Most mutations pass here, and must not pay for the list.
        if !self.settings.space.report().is_some_and(is_full) && !self.contact.any_disk(is_full) {
            return None;
        }
        self.namenodes()
            .into_iter()
            .find(|node| node.voter && node.reachable && node.disk.is_some_and(is_full))
    }

    /// Returns the members for display.
    pub fn namenodes(&self) -> Vec<NamenodeInfo> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader;
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let info = |(&id, node): (&u64, &BasicNode)| {
            let here = id == self.id;
            let matched = match here {
                true => metrics.last_log_index,
                false => metrics
                    .replication
                    .as_ref()
                    .and_then(|all| all.get(&id).copied().flatten())
                    .map(|at| at.index()),
            };
            let last_answer = metrics.heartbeat.as_ref().and_then(|all| all.get(&id).copied().flatten());
            let program = if here { Some((VERSION.into(), FEATURE_LEVEL)) } else { self.contact.program(id) };
            let (version, feature_level) = program.unwrap_or_default();
            NamenodeInfo {
                certificate: if here { self.certificate() } else { self.contact.certificate(id) },
                disk: if here { self.settings.space.report() } else { self.contact.disk(id) },
                progress: if here { Some(self.progress_in(&metrics)) } else { self.apply_reports().of(id) },
                id,
                address: node.addr.clone(),
                leader: metrics.current_leader == Some(id),
                voter: voters.contains(&id),
                matched: matched.unwrap_or(0),
                reachable: here
                    || (leads
                        && last_answer
                            .is_some_and(|at| at.elapsed() < self.settings.silence_limit(UNREACHABLE_AFTER))),
                version,
                feature_level,
            }
        };
        metrics.membership_config.nodes().map(info).collect()
    }
}

/// Returns the members without a vote at whose address there is a member with a higher id: they lost their
/// disk and never return.
fn superseded(members: &BTreeMap<u64, String>, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
    let has_later = |id: u64, address: &String| members.range(id + 1..).any(|(_, other)| other == address);
    let without_vote = members.iter().filter(|(id, _)| !voters.contains(id));
    without_vote.filter(|(id, address)| has_later(**id, address)).map(|(id, _)| *id).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::{EntryPayload, Membership};

    use super::*;
    use crate::fatal::FatalSignal;
    use crate::log::{Log, LogOptions};
    use crate::raft::GroupSettings;
    use crate::store::RedbStore;

    #[tokio::test]
    async fn a_change_of_voters_that_was_left_half_done_is_completed() {
        let dir = tempfile::tempdir().unwrap();
        let disk = cairn_host::disk::real();
        let log = Log::open(&dir.path().join("log"), LogOptions::default(), disk.clone()).unwrap();
        let store = RedbStore::open(&dir.path().join("store"), 1 << 20, disk.clone()).unwrap();
        let settings = GroupSettings::of_test(dir.path(), disk);
        let alarm = FatalSignal::default();
        let group = RaftHandle::start(1, "c".into(), log, Arc::new(store), settings, alarm).await.unwrap();
        let members = BTreeMap::from([(1, "127.0.0.1:1".to_owned())]);
        group.initialize(&members).await.unwrap();
        while group.ensure_readable().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // The state after the first step of a change whose leader stopped before the second.
        let voters = BTreeSet::from([1]);
        let nodes = BTreeMap::from([(1, BasicNode::new("127.0.0.1:1"))]);
        let joint = Membership::new(vec![voters.clone(), voters], nodes).unwrap();
        group.raft.append_membership(joint, EntryPayload::Blank, []).await.unwrap();
        assert!(group.is_between());
        group.promote().await.unwrap();
        assert!(!group.is_between());
        assert_eq!(group.members().1, BTreeSet::from([1]));
        group.shutdown().await;
    }

    #[test]
    fn a_member_without_a_vote_goes_when_a_later_one_has_its_address() {
        let members = [(1, "a"), (2, "b"), (3, "c"), (4, "a"), (5, "a"), (6, "d")];
        let members: BTreeMap<u64, String> = members.map(|(id, at)| (id, at.to_owned())).into();
        assert_eq!(superseded(&members, &[2, 3, 5].into()), [1, 4].into());
        assert_eq!(superseded(&members, &[1, 2, 3].into()), [4].into(), "5 is on its way in");
        assert_eq!(superseded(&members, &[1, 2, 3, 4].into()), [].into());
    }
}
