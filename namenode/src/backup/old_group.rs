//! Finds out, before a new group is made, whether the old one is really gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::Network;
use cairn_proto::control::GetLeaderReply;
use futures::future::join_all;

use crate::membership::peer_client;

/// Time limit for a namenode's answer, and for a connection to it.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The group that a restored state is from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OldGroup {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Incarnation of the group.
    pub incarnation: u64,
    /// The addresses of its members, by their ids.
    pub members: BTreeMap<u64, String>,
    /// Term and index of the last log entry in the state.
    pub last_entry: (u64, u64),
    /// The member whose state it is; `None`: it is a backup's.
    pub survivor: Option<u64>,
}

/// What runs at an address.
#[derive(Debug, Clone)]
pub enum Found {
    /// Nothing accepts connections.
    Nothing,
    /// A process accepts connections and does not answer: it is stopped, or does not accept this certificate.
    Silent,
    /// A namenode.
    Namenode(GetLeaderReply),
}

impl OldGroup {
    /// Asks the members, and the namenodes at the addresses `others`.
    pub async fn survey(&self, network: &Arc<dyn Network>, others: &[String]) -> BTreeMap<String, Found> {
        let ask = async |address: &String| {
            let found = match peer_client::get_leader(network, address, TIMEOUT).await {
                Some(reply) => Found::Namenode(reply),
                None if accepts_connections(address).await => Found::Silent,
                None => Found::Nothing,
            };
            (address.clone(), found)
        };
        join_all(self.members.values().chain(others).map(ask)).await.into_iter().collect()
    }

    /// Returns why no new group should be made, with the next step; the weightiest reason first.
    pub fn objection(&self, found: &BTreeMap<String, Found>) -> Option<String> {
        let objections = found.iter().filter_map(|(address, found)| self.objection_to(address, found));
        objections.min().map(|(_, text)| text)
    }

    fn objection_to(&self, address: &str, found: &Found) -> Option<(u8, String)> {
        let reply = match found {
            Found::Nothing => return None,
            Found::Namenode(reply) if reply.blank => return None,
            Found::Namenode(reply) => reply,
            Found::Silent => {
                let what =
                    "accepts connections and does not answer; stop it, or give a certificate with --tls";
                return Some((5, format!("the process at {address} {what}")));
            }
        };
        let (rank, what) = if reply.cluster_id != self.cluster_id {
            (
                0,
                format!(
                    "is of cluster {}, and this state of {}; take one of that cluster",
                    reply.cluster_id, self.cluster_id
                ),
            )
        } else if reply.leader_id != 0 {
            (1, "has a leader: the group lives; a namenode joins it with an empty directory".into())
        } else if (reply.incarnation, (reply.last_log_term, reply.last_log_index))
            > (self.incarnation, self.last_entry)
        {
            (2, "has changes that this state lacks; stop it, and run `cairn metadata recover` there".into())
        } else {
            (3, "still runs; stop it, and keep its directory until the new group works".into())
        };
        Some((rank, format!("the namenode at {address} {what}")))
    }
}

/// Without TLS, whatever the cluster uses.
async fn accepts_connections(address: &str) -> bool {
    matches!(tokio::time::timeout(TIMEOUT, cairn_host::net::dial(address)).await, Ok(Ok(_)))
}

/// Returns the greatest incarnation of the cluster's namenodes that have answered.
pub fn newest_incarnation(cluster_id: &str, found: &BTreeMap<String, Found>) -> u64 {
    let incarnation = |found: &Found| match found {
        Found::Namenode(reply) if reply.cluster_id == cluster_id => reply.incarnation,
        _ => 0,
    };
    found.values().map(incarnation).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_namenodes_that_are_gone_or_blank_are_no_objection() {
        let old = OldGroup { cluster_id: "c".into(), last_entry: (3, 50), ..OldGroup::default() };
        let member = GetLeaderReply {
            cluster_id: "c".into(),
            last_log_term: 3,
            last_log_index: 50,
            ..Default::default()
        };
        let objection = |found: Vec<Found>| {
            let named = found.into_iter().enumerate().map(|(number, found)| (format!("nn{number}:1"), found));
            old.objection(&named.collect()).unwrap_or_default()
        };
        let blank = Found::Namenode(GetLeaderReply { blank: true, ..Default::default() });
        assert_eq!(objection(vec![Found::Nothing, blank]), "");
        assert!(objection(vec![Found::Silent]).contains("does not answer"));
        for (reply, expected) in [
            (member.clone(), "still runs"),
            (GetLeaderReply { last_log_term: 2, last_log_index: 70, ..member.clone() }, "still runs"),
            (GetLeaderReply { last_log_index: 51, ..member.clone() }, "has changes that this state lacks"),
            (GetLeaderReply { incarnation: 9, last_log_index: 1, ..member.clone() }, "has changes"),
            (GetLeaderReply { leader_id: 2, ..member.clone() }, "the group lives"),
            (GetLeaderReply { cluster_id: "other".into(), ..member.clone() }, "is of cluster other"),
        ] {
            let text = objection(vec![Found::Silent, Found::Namenode(reply)]);
            assert!(text.contains("nn1:1") && text.contains(expected), "{text}");
        }
    }
}
