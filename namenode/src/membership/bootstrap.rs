//! Bootstrap: brings a namenode with an empty directory into a group.
//!
//! A new group is formed only when every listed peer answers and all are blank. The first of the sorted
//! addresses creates the cluster id and offers id `n` to the `n`th address. The others request their ids and
//! save them, with the addresses of all members. When all report their ids, the first one starts the group; no
//! vote is cast before. So until then any of them may crash or lose its disk, and the bootstrap starts again
//! without harm. Afterwards no id is ever reused: a namenode that lost its disk joins under a new one. The
//! others know the members, so they elect a leader even if the first one loses its disk at that moment.
//!
//! Joining: as soon as any peer belongs to a cluster, the namenode requests a new id from its leader.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::control::membership_request::Action;
use cairn_proto::control::{GetLeaderReply, MembershipReply, MembershipRequest};
use cairn_proto::{Error, ErrorCode};
use futures::future::join_all;

use crate::config::Config;
use crate::identity::{Identity, Phase};
use crate::membership::node_state::NodeState;
use crate::membership::peer_client;
use crate::repeated_log::RepeatedLog;

/// Time limit for a peer's answer.
const PEER_TIMEOUT: Duration = cairn_host::net::FIRST_REPLY_TIMEOUT;
/// Time limit for the leader to admit a namenode.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between two rounds of queries.
const ROUND_INTERVAL: Duration = Duration::from_millis(150);
/// Number of rounds between two log messages that this namenode still waits.
const REPORT_ROUNDS: u32 = 40;

/// Next step after a round of queries.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Wait for the other peers.
    Wait,
    /// Request an id in the cluster of this leader.
    Join { through: String },
    /// Request the id that the first namenode offers.
    RequestId,
    /// All other namenodes have their ids: form the group.
    Form,
}

/// Queries the peers until this namenode has an identity, and saves it.
pub async fn join_or_form(config: &Config, node_state: &NodeState) -> Result<Identity, Error> {
    let cluster_id = uuid::Uuid::new_v4().to_string();
    for round in 0.. {
        let held = node_state.identity();
        let replies = query_peers(config).await;
        let step = decide(config, held.as_ref(), &cluster_id, &replies);
        let are_blank = replies.values().all(|reply| reply.as_ref().is_some_and(|reply| reply.blank));
        if are_blank && !config.may_form {
            return Err(ErrorCode::Invalid.because(format!(
                "no new cluster is formed: this machine belongs to one, but {} is empty and no other namenode has the \
                 metadata; mount its disk, or run `cairn metadata restore`",
                config.dir.display()
            )));
        }
        if is_first(config) && are_blank {
            node_state.offer(cluster_id.clone(), config.peers.clone());
        } else {
            node_state.withdraw_offer();
        }
        match step {
            Step::Form => {
                node_state.withdraw_offer();
                return form_group(config, node_state, cluster_id);
            }
            Step::Join { through } => {
                if let Some(identity) = join(config, node_state, &through).await? {
                    return Ok(identity);
                }
            }
            Step::RequestId => request_id(config, node_state, held).await?,
            Step::Wait => {}
        }
        if round % REPORT_ROUNDS == REPORT_ROUNDS - 1 {
            tracing::warn!("no cluster joined yet: {}; retrying", obstacle(config, &replies));
        }
        tokio::select! {
            () = node_state.contacted.notified() => {
                if let Some(identity) = node_state.identity() {
                    return enter_group(config, node_state, identity);
                }
            }
            () = tokio::time::sleep(ROUND_INTERVAL) => {}
        }
    }
    Err(ErrorCode::NoLeader.into())
}

fn is_first(config: &Config) -> bool {
    config.peers.first() == Some(&config.advertise)
}

type Replies = BTreeMap<String, Option<GetLeaderReply>>;

/// Sends `GetLeader` to every other peer.
async fn query_peers(config: &Config) -> Replies {
    let others = config.peers.iter().filter(|peer| **peer != config.advertise);
    let queries = others.map(|peer| async move {
        (peer.clone(), peer_client::get_leader(&config.host.network, peer, PEER_TIMEOUT).await)
    });
    join_all(queries).await.into_iter().collect()
}

/// Decides on the next step. `cluster_id` is the one that this namenode would form.
fn decide(config: &Config, held: Option<&Identity>, cluster_id: &str, replies: &Replies) -> Step {
    // Members of a group that a restore has replaced may still run.
    let newest = replies.values().flatten().map(|reply| reply.incarnation).max().unwrap_or(0);
    let mut members = replies.iter().filter_map(|(address, reply)| {
        reply
            .as_ref()
            .filter(|reply| !reply.blank && reply.incarnation == newest)
            .map(|reply| (address, reply))
    });
    if let Some((address, member)) = members.next() {
        let leader =
            std::iter::once((address, member)).chain(members).find(|(_, reply)| reply.leader_id != 0);
        let promised = held.is_some_and(|held| held.cluster_id == member.cluster_id);
        return match leader {
            // The offered id stays valid: the group contacts this namenode when it starts.
            _ if promised => Step::Wait,
            Some((_, reply)) if !reply.leader_address.is_empty() => {
                Step::Join { through: reply.leader_address.clone() }
            }
            _ => Step::Wait,
        };
    }
    if replies.values().any(Option::is_none) {
        return Step::Wait;
    }
    if !is_first(config) {
        return Step::RequestId;
    }
    let has_id = |address: &String, reply: &GetLeaderReply| {
        let position = config.peers.iter().position(|peer| peer == address);
        reply.cluster_id == cluster_id && position.is_some_and(|position| reply.id == position as u64 + 1)
    };
    match replies.iter().all(|(address, reply)| reply.as_ref().is_some_and(|reply| has_id(address, reply))) {
        true => Step::Form,
        false => Step::Wait,
    }
}

/// Returns the reason why this namenode still waits.
fn obstacle(config: &Config, replies: &Replies) -> String {
    let silent: Vec<&str> =
        replies.iter().filter(|(_, reply)| reply.is_none()).map(|(address, _)| address.as_str()).collect();
    let member = replies.iter().find(|(_, reply)| reply.as_ref().is_some_and(|reply| !reply.blank));
    match (member, config.peers.first()) {
        (Some((address, _)), _) => format!("the cluster of {address} has no leader"),
        (None, _) if !silent.is_empty() => format!("no answer from {}", silent.join(", ")),
        (None, Some(first)) if *first != config.advertise => format!("{first} has not formed a cluster"),
        _ => "the other namenodes have not taken their ids".into(),
    }
}

fn save_identity(config: &Config, node_state: &NodeState, identity: Identity) -> Result<Identity, Error> {
    identity.save(&*config.disk, &config.dir)?;
    node_state.set_identity(identity.clone());
    Ok(identity)
}

/// Returns the first members of a group by their ids.
fn by_id(addresses: &[String]) -> BTreeMap<u64, String> {
    (1..).zip(addresses.iter().cloned()).collect()
}

/// Saves the identity with which the first namenode forms the group.
fn form_group(config: &Config, node_state: &NodeState, cluster_id: String) -> Result<Identity, Error> {
    let mut identity = Identity::new(1, cluster_id, Phase::Entering);
    identity.first_members = by_id(&config.peers);
    tracing::info!(cluster = %identity.cluster_id, members = ?config.peers, "forming a cluster");
    save_identity(config, node_state, identity)
}

/// Saves the offered identity as a member's, after the group has contacted this namenode.
fn enter_group(config: &Config, node_state: &NodeState, mut identity: Identity) -> Result<Identity, Error> {
    identity.phase = Phase::Entering;
    save_identity(config, node_state, identity)
}

async fn request_membership(config: &Config, address: &str) -> Option<MembershipReply> {
    let request = MembershipRequest {
        action: Action::Join as i32,
        address: config.advertise.clone(),
        encryption: config.encryption().into(),
        ..MembershipRequest::default()
    };
    let answer = async {
        peer_client::namenode(&config.host.network, address).ok()?.change_membership(request).await.ok()
    };
    Some(tokio::time::timeout(JOIN_TIMEOUT, answer).await.ok()??.into_inner())
}

/// Requests the id that the first namenode offers, and saves it before any peer can read it.
async fn request_id(config: &Config, node_state: &NodeState, held: Option<Identity>) -> Result<(), Error> {
    let Some(first) = config.peers.first() else { return Ok(()) };
    let Some(reply) = request_membership(config, first).await else { return Ok(()) };
    if reply.error.is_some() || reply.id == 0 || reply.cluster_id.is_empty() {
        return Ok(());
    }
    let mut offered = Identity::new(reply.id, reply.cluster_id, Phase::Awaiting);
    offered.first_members = by_id(&reply.first_members);
    if held.as_ref() != Some(&offered) {
        save_identity(config, node_state, offered)?;
    }
    Ok(())
}

/// Requests an id from a leader; `None` if the request has to be repeated.
async fn join(config: &Config, node_state: &NodeState, leader: &str) -> Result<Option<Identity>, Error> {
    let Some(group) = peer_client::get_leader(&config.host.network, leader, PEER_TIMEOUT).await else {
        return Ok(None);
    };
    let Some(reply) = request_membership(config, leader).await else { return Ok(None) };
    if let Some(error) = reply.error {
        let error = Error::from(error);
        return match error.code {
            ErrorCode::Exists | ErrorCode::WrongCluster => Err(error),
            _ => {
                static LINES: RepeatedLog = RepeatedLog::new();
                if LINES.admit(&error.to_string()) {
                    tracing::info!(leader, "joining the cluster failed: {error}; retrying");
                }
                Ok(None)
            }
        };
    }
    if reply.id == 0 || reply.cluster_id.is_empty() {
        return Ok(None);
    }
    tracing::info!(id = reply.id, cluster = %reply.cluster_id, "joining a cluster");
    let identity =
        Identity::new(reply.id, reply.cluster_id, Phase::Entering).of_incarnation(group.incarnation);
    save_identity(config, node_state, identity).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(own: &str) -> Config {
        let peers = ["a:1", "b:1", "c:1"].map(String::from).to_vec();
        Config { dir: "/nowhere".into(), advertise: own.into(), peers, ..Config::default() }
    }

    fn blank() -> Option<GetLeaderReply> {
        Some(GetLeaderReply { blank: true, ..GetLeaderReply::default() })
    }

    fn awaiting(id: u64, cluster: &str) -> Option<GetLeaderReply> {
        Some(GetLeaderReply { blank: true, id, cluster_id: cluster.into(), ..GetLeaderReply::default() })
    }

    fn member(cluster: &str, leader: &str) -> Option<GetLeaderReply> {
        Some(GetLeaderReply {
            id: 1,
            cluster_id: cluster.into(),
            leader_id: u64::from(!leader.is_empty()),
            leader_address: leader.into(),
            ..GetLeaderReply::default()
        })
    }

    fn replies<const N: usize>(pairs: [(&str, Option<GetLeaderReply>); N]) -> Replies {
        pairs.into_iter().map(|(address, reply)| (address.to_owned(), reply)).collect()
    }

    #[test]
    fn nothing_is_formed_while_a_peer_is_silent() {
        let silent = replies([("b:1", blank()), ("c:1", None)]);
        assert_eq!(decide(&config("a:1"), None, "x", &silent), Step::Wait);
        assert_eq!(
            decide(&config("b:1"), None, "x", &replies([("a:1", blank()), ("c:1", None)])),
            Step::Wait
        );
    }

    #[test]
    fn the_first_begins_only_when_everybody_has_the_right_place_in_the_right_cluster() {
        let first = config("a:1");
        let step = |b, c| decide(&first, None, "x", &replies([("b:1", b), ("c:1", c)]));
        assert_eq!(step(blank(), blank()), Step::Wait);
        assert_eq!(step(awaiting(2, "x"), blank()), Step::Wait);
        assert_eq!(step(awaiting(2, "old"), awaiting(3, "x")), Step::Wait);
        assert_eq!(step(awaiting(3, "x"), awaiting(2, "x")), Step::Wait);
        assert_eq!(step(awaiting(2, "x"), awaiting(3, "x")), Step::Form);
    }

    #[test]
    fn the_log_says_what_is_waited_for() {
        let reason = |own, b, c| obstacle(&config(own), &replies([("b:1", b), ("c:1", c)]));
        assert_eq!(reason("a:1", None, None), "no answer from b:1, c:1");
        assert_eq!(reason("a:1", None, member("x", "")), "the cluster of c:1 has no leader");
        assert_eq!(reason("a:1", blank(), blank()), "the other namenodes have not taken their ids");
        assert_eq!(reason("d:1", blank(), blank()), "a:1 has not formed a cluster");
    }

    #[test]
    fn the_others_ask_the_first() {
        let all_blank = replies([("a:1", blank()), ("c:1", awaiting(3, "x"))]);
        assert_eq!(decide(&config("b:1"), None, "y", &all_blank), Step::RequestId);
    }

    #[test]
    fn a_formed_cluster_is_joined_through_its_leader_even_if_others_are_silent() {
        let some = replies([("a:1", member("x", "c:1")), ("b:1", None)]);
        assert_eq!(decide(&config("c:1"), None, "y", &some), Step::Join { through: "c:1".into() });
        let leaderless = replies([("a:1", member("x", "")), ("b:1", blank())]);
        assert_eq!(decide(&config("c:1"), None, "y", &leaderless), Step::Wait);
    }

    #[test]
    fn the_leader_of_a_replaced_group_is_not_joined() {
        let restored = |leader| member("x", leader).map(|reply| GetLeaderReply { incarnation: 5, ..reply });
        let step = |leader| {
            decide(
                &config("c:1"),
                None,
                "y",
                &replies([("a:1", member("x", "a:1")), ("b:1", restored(leader))]),
            )
        };
        assert_eq!(step("b:1"), Step::Join { through: "b:1".into() });
        assert_eq!(step(""), Step::Wait);
    }

    #[test]
    fn a_promised_place_is_kept_when_the_group_has_begun() {
        let begun = replies([("a:1", member("x", "a:1")), ("c:1", blank())]);
        let held = Identity::new(2, "x", Phase::Awaiting);
        assert_eq!(decide(&config("b:1"), Some(&held), "y", &begun), Step::Wait);
        let other = Identity::new(2, "old", Phase::Awaiting);
        assert_eq!(decide(&config("b:1"), Some(&other), "y", &begun), Step::Join { through: "a:1".into() });
    }
}
