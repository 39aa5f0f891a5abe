//! The present state of a namenode, for all its services: blank, waiting for its group, or a member of it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cairn_host::tls::peer::PeerIdentity;
use cairn_proto::control::{GetLeaderReply, MembershipReply, RaftBytes};
use cairn_proto::limits::FEATURE_LEVEL;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tonic::Status;

use crate::api::narrowed::NarrowedRights;
use crate::dashboard::history::History;
use crate::dashboard::last_disks::LastDisks;
use crate::identity::{Identity, Phase};
use crate::leader::recalls::Recalls;
use crate::membership::member::Member;
use crate::raft::RaftHandle;

/// Shared by the services and by the bootstrap.
#[derive(Default)]
pub struct NodeState {
    state: Mutex<State>,
    /// Notified when a message for the offered id arrives: the group has started.
    pub contacted: Notify,
    /// Streams of clients, for recalls of their delegations.
    pub recalls: Arc<Recalls>,
    /// This namenode is configured to give the cluster its authority, and no attempt has failed.
    pub imports_authority: Arc<AtomicBool>,
    /// The cluster's recent traffic, if this namenode serves the dashboard.
    pub history: Mutex<History>,
    /// The datanodes' disks, for the dashboard.
    pub last_disks: Mutex<LastDisks>,
    /// The users whose certificates state more than they may do.
    pub narrowed: NarrowedRights,
}

#[derive(Default)]
struct State {
    identity: Option<Identity>,
    /// The cluster this namenode is about to form, with the addresses in order of id.
    offer: Option<(String, Vec<String>)>,
    member: Option<Arc<Member>>,
}

impl NodeState {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the running member, once there is one.
    pub fn member(&self) -> Option<Arc<Member>> {
        self.lock().member.clone()
    }

    /// Returns the caller with its present right. A namenode outside of a group has nothing to protect.
    pub fn effective(&self, caller: &PeerIdentity) -> PeerIdentity {
        self.member().map_or_else(|| caller.clone(), |member| self.narrowed.apply(&member, caller))
    }

    /// Makes this namenode a member.
    pub fn set_member(&self, member: Arc<Member>) {
        self.lock().member = Some(member);
    }

    /// Removes the member and returns it.
    pub fn clear_member(&self) -> Option<Arc<Member>> {
        self.lock().member.take()
    }

    /// Returns the identity that this namenode has or was offered.
    pub fn identity(&self) -> Option<Identity> {
        self.lock().identity.clone()
    }

    /// Stores the identity that was written to disk.
    pub fn set_identity(&self, identity: Identity) {
        self.lock().identity = Some(identity);
    }

    /// Offers ids in a cluster to be formed: the address at index `n` gets id `n + 1`.
    pub fn offer(&self, cluster_id: String, addresses: Vec<String>) {
        self.lock().offer = Some((cluster_id, addresses));
    }

    /// Withdraws the offer.
    pub fn withdraw_offer(&self) {
        self.lock().offer = None;
    }

    /// Returns the offer to `address`, if a cluster is being formed here.
    pub fn offer_for(&self, address: &str) -> Option<MembershipReply> {
        let state = self.lock();
        let (cluster_id, addresses) = state.offer.as_ref()?;
        let position = addresses.iter().position(|known| known == address)?;
        Some(MembershipReply {
            id: position as u64 + 1,
            cluster_id: cluster_id.clone(),
            first_members: addresses.clone(),
            ..MembershipReply::default()
        })
    }

    /// Returns the group that a Raft message is for, if it is addressed to this namenode's present identity.
    pub fn group_for(&self, head: &RaftBytes) -> Result<RaftHandle, Status> {
        let state = self.lock();
        let Some(identity) = &state.identity else {
            return Err(Status::failed_precondition("this namenode belongs to no cluster yet"));
        };
        if identity.cluster_id != head.cluster_id || identity.id != head.to {
            return Err(Status::failed_precondition(format!(
                "this is namenode {} of cluster {}, not {} of {}",
                identity.id, identity.cluster_id, head.to, head.cluster_id
            )));
        }
        // The id proves nothing here: the old group may have given it out after the state that was restored.
        if identity.incarnation != head.incarnation {
            return Err(Status::failed_precondition(
                "the metadata was restored: one of the two groups is replaced",
            ));
        }
        match &state.member {
            Some(member) => Ok(member.group.clone()),
            None => {
                self.contacted.notify_one();
                Err(Status::unavailable("this namenode is starting"))
            }
        }
    }

    /// Returns the answer to `GetLeader`.
    pub fn leader_info(&self) -> GetLeaderReply {
        let state = self.lock();
        let mut reply =
            GetLeaderReply { blank: true, feature_level: FEATURE_LEVEL, ..GetLeaderReply::default() };
        if let Some(identity) = &state.identity {
            reply.cluster_id = identity.cluster_id.clone();
            reply.id = identity.id;
            reply.incarnation = identity.incarnation;
            reply.blank = identity.phase == Phase::Awaiting;
        }
        if let Some(member) = &state.member {
            let leadership = member.group.leadership();
            reply.term = leadership.term;
            reply.namenodes = member.group.namenodes().into_iter().map(|namenode| namenode.address).collect();
            (reply.last_log_term, reply.last_log_index) = member.last_entry();
            if let Some((id, address)) = leadership.leader {
                reply.leader_id = id;
                reply.leader_address = address;
            }
        }
        reply
    }
}
