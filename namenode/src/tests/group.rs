//! Three namenodes: elections, lost disks, followers that lag.

use std::collections::BTreeMap;

use cairn_host::Env;
use cairn_proto::control::membership_request::Action;
use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::{MembershipRequest, RaftBytes};
use cairn_proto::limits::FEATURE_LEVEL;
use cairn_proto::version::VERSION;

use super::*;
use crate::identity::{Identity, Phase};

pub struct Group {
    pub nodes: Vec<Node>,
    pub client: Client,
    pub _dir: tempfile::TempDir,
}

pub fn group(adjust: impl Fn(&mut Config)) -> Group {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = configs(dir.path(), 3);
    configs.iter_mut().for_each(adjust);
    let nodes = configs.iter().cloned().map(Node::start).collect();
    let mut client = Client::new(&configs);
    client.open_session();
    Group { nodes, client, _dir: dir }
}

impl Group {
    fn change_members(&self, action: Action, id: u64) -> Option<Error> {
        let leader = &self.client.addresses[self.client.leader()];
        let request = MembershipRequest { action: action as i32, id, ..MembershipRequest::default() };
        let reply = async {
            peer_client::namenode(&Env::default().network, leader)
                .unwrap()
                .change_membership(request)
                .await
                .unwrap()
        };
        self.client.block_on(reply).into_inner().error.map(Error::from)
    }

    fn id_at(&self, at: usize) -> Option<u64> {
        let status = self.client.status();
        let address = &self.client.addresses[at];
        status.namenodes.iter().find(|namenode| namenode.address == *address).map(|namenode| namenode.id)
    }
}

#[test]
fn a_killed_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    let mut group = group(|_| {});
    assert_eq!(error_of(&group.client.mkdir("before")), None);
    let first = group.client.change_as(500, mkdir("once"));
    let leader = group.client.leader();
    let term = group.client.status().term;
    group.nodes[leader].kill();
    assert_eq!(error_of(&group.client.mkdir("after")), None);
    assert!(group.client.exists("before"));
    assert!(group.client.status().term > term);
    assert_eq!(group.client.change_as(500, mkdir("once")), first, "the outcome survives the leader");
    group.nodes[leader].restart();
    let address = group.client.addresses[leader].clone();
    group.client.wait_status("the killed one catches up", |status| {
        let back = status.namenodes.iter().find(|namenode| namenode.address == address);
        back.is_some_and(|back| back.reachable && back.matched >= status.applied)
    });
}

#[test]
fn a_follower_names_the_leader() {
    let group = group(|_| {});
    let leader = group.client.leader();
    let follower = (leader + 1) % 3;
    let query = call::Kind::Query(Query { op: Some(query::Op::Status(GetStatus {})) });
    let start = Instant::now();
    loop {
        // A follower learns the leader with its first heartbeat.
        let reply = group.client.call_one(&group.client.addresses[follower], query.clone()).unwrap();
        if reply.leader_address == group.client.addresses[leader] {
            assert!(matches!(reply.result, Some(reply::Result::Error(_))));
            break;
        }
        assert!(start.elapsed() < TIMEOUT, "{reply:?}");
    }
    let info = group.client.leader_info(&group.client.addresses[follower]).unwrap();
    assert_eq!(info.leader_address, group.client.addresses[leader]);
    assert!(!info.blank);
}

#[test]
fn a_namenode_that_lost_its_disk_joins_again_under_a_new_id() {
    let mut group = group(|_| {});
    group.client.mkdir("kept");
    let lost = (group.client.leader() + 1) % 3;
    let old = group.id_at(lost).unwrap();
    group.nodes[lost].kill();
    std::fs::remove_dir_all(&group.nodes[lost].config.dir).unwrap();
    group.nodes[lost].restart();
    let address = group.client.addresses[lost].clone();
    let status = group.client.wait_status("it votes under a new id", |status| {
        let at: Vec<_> = status.namenodes.iter().filter(|namenode| namenode.address == address).collect();
        at.len() == 1 && at[0].id > 3 && at[0].voter && at[0].matched >= status.applied
    });
    assert!(status.namenodes.iter().all(|namenode| namenode.id != old));
    assert_eq!(status.namenodes.len(), 3);
    // Its vote counts: with one of the others gone, there is a majority only with it.
    let other = (0..3).find(|&at| at != lost && at != group.client.leader()).unwrap();
    group.nodes[other].kill();
    assert_eq!(error_of(&group.client.mkdir("more")), None);
    assert!(group.client.exists("kept"));
}

#[test]
fn a_follower_behind_the_log_gets_the_whole_store() {
    let mut group = group(|config| {
        config.snapshot_interval_entries = 20;
        config.log_retain_entries = 5;
        config.log_retain_bytes = Some(0);
    });
    let behind = (group.client.leader() + 1) % 3;
    let id = group.id_at(behind).unwrap();
    group.nodes[behind].kill();
    let (last, file) = (group.client.status().applied, group.store_file(behind));
    for number in 0..150 {
        assert_eq!(error_of(&group.client.mkdir(&format!("d{number}"))), None);
    }
    group.wait_purged(behind, last);
    group.nodes[behind].restart();
    group.client.wait_status("it catches up", |status| {
        status.namenodes.iter().any(|namenode| namenode.id == id && namenode.matched >= status.applied)
    });
    assert_ne!(group.store_file(behind), file);
    let start = Instant::now();
    while group.client.leader() != behind {
        assert_eq!(
            group.change_members(Action::TransferLeader, id).filter(|e| e.code == ErrorCode::NotFound),
            None
        );
        assert!(start.elapsed() < TIMEOUT, "leadership was not handed over");
        std::thread::sleep(Duration::from_millis(300));
    }
    for number in [0, 77, 149] {
        assert!(group.client.exists(&format!("d{number}")));
    }
    assert!(!group.client.exists("d150"));
    // The installed snapshot survives a restart.
    group.nodes[behind].restart();
    assert_eq!(error_of(&group.client.mkdir("last")), None);
    group.client.wait_status("it is back", |status| {
        status.namenodes.iter().any(|namenode| namenode.id == id && namenode.matched >= status.applied)
    });
}

#[test]
fn members_leave_but_not_the_last() {
    let group = group(|_| {});
    let leader = group.client.leader();
    let gone = group.id_at((leader + 1) % 3).unwrap();
    assert_eq!(group.change_members(Action::Remove, gone), None);
    let status = group.client.wait_status("two are left", |status| status.namenodes.len() == 2);
    assert!(status.namenodes.iter().all(|namenode| namenode.id != gone));
    assert_eq!(group.change_members(Action::Remove, 99).unwrap().code, ErrorCode::NotFound);
}

#[test]
fn no_change_of_the_members_counts_on_one_that_has_just_died() {
    let mut group = group(|_| {});
    let leader = group.client.leader();
    let (dead, other) = ((leader + 1) % 3, (leader + 2) % 3);
    let [leader_id, dead_id, other_id] = [leader, dead, other].map(|at| group.id_at(at).unwrap());
    group.client.wait_status("all answer", |status| status.namenodes.iter().all(|node| node.reachable));
    group.nodes[dead].kill();
    let silent = format!("namenode {dead_id} ({}) does not answer", group.client.addresses[dead]);
    for (action, id) in
        [(Action::Remove, other_id), (Action::Remove, leader_id), (Action::TransferLeader, dead_id)]
    {
        let refused = group.change_members(action, id).expect("a refusal");
        assert!(refused.detail.contains(&silent), "{action:?} {id}: {refused}");
    }
    assert_eq!(error_of(&group.client.mkdir("still")), None);
    assert_eq!(group.change_members(Action::Remove, dead_id), None);
    // The leader may go, too, if the rest can do without it.
    let leader = group.client.leader();
    assert_eq!(group.change_members(Action::Remove, group.id_at(leader).unwrap()), None);
    group.nodes[leader].kill();
    assert_eq!(error_of(&group.client.mkdir("alone")), None);
    let last = group.client.wait_status("one is left", |status| status.namenodes.len() == 1).namenodes[0].id;
    assert_eq!(group.change_members(Action::Remove, last).unwrap().code, ErrorCode::Invalid);
}

#[test]
fn of_two_removals_at_once_the_second_is_judged_by_what_the_first_has_left() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 4);
    let nodes = configs.iter().cloned().map(Node::start).collect();
    let mut group = Group { nodes, client: Client::new(&configs), _dir: dir };
    group.client.wait_status("all answer", |status| status.namenodes.iter().all(|node| node.reachable));
    let leader = group.client.leader();
    let ids = [1, 2].map(|step| group.id_at((leader + step) % 4).unwrap());
    group.nodes[(leader + 3) % 4].kill();
    // Either would leave two of three, both one of two.
    let removed = std::thread::scope(|scope| {
        let group = &group;
        let removals = ids.map(|id| scope.spawn(move || group.change_members(Action::Remove, id)));
        removals.map(|removal| removal.join().unwrap().is_none())
    });
    assert!(removed[0] != removed[1], "{removed:?}");
    group.client.open_session();
    assert_eq!(group.client.status().namenodes.len(), 3);
}

#[test]
fn a_new_cluster_has_the_level_of_this_version_and_rejects_an_earlier_one() {
    let group = group(|_| {});
    let status = group.client.wait_status("all versions", |status| {
        status.namenodes.iter().all(|node| node.version == VERSION && node.feature_level == FEATURE_LEVEL)
    });
    let fs = status.fs.unwrap();
    assert_eq!(fs.feature_level, FEATURE_LEVEL);
    let leader = status.namenodes.iter().find(|node| node.leader).unwrap();
    // The level is checked before the payload.
    let vote = RaftBytes {
        cluster_id: fs.cluster_id,
        from: 9,
        to: leader.id,
        feature_level: FEATURE_LEVEL - 1,
        ..RaftBytes::default()
    };
    let answer = group.client.block_on(async {
        let channel = peer_client::connect_lazily(&Env::default().network, &leader.address).unwrap();
        RaftClient::new(channel).vote(vote).await
    });
    let rejection = answer.unwrap_err();
    assert!(rejection.message().contains("has version 0.6.0, and the cluster needs 0.7.0"), "{rejection}");
}

#[test]
fn a_group_whose_members_start_one_by_one_and_crash_meanwhile_still_forms() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3);
    let mut nodes: Vec<Node> = configs[..2].iter().cloned().map(Node::start).collect();
    let client = Client::new(&configs);
    let start = Instant::now();
    while client.leader_info(&configs[0].advertise).is_none() && start.elapsed() < TIMEOUT {}
    std::thread::sleep(Duration::from_millis(500));
    assert!(client.leader_info(&configs[0].advertise).unwrap().blank, "two of three form nothing");
    nodes[0].restart();
    nodes.push(Node::start(configs[2].clone()));
    std::thread::sleep(Duration::from_millis(300));
    nodes[1].restart();
    let status = client.wait_status("all three are members", |status| {
        status.namenodes.iter().filter(|namenode| namenode.voter && namenode.reachable).count() == 3
    });
    assert_eq!(status.namenodes.len(), 3);
}

#[test]
fn a_group_whose_first_member_lost_its_disk_while_it_formed_elects_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs = configs(dir.path(), 3);
    configs.sort_by(|a, b| a.advertise.cmp(&b.advertise));
    let first_members: BTreeMap<u64, String> =
        (1..).zip(configs.iter().map(|config| config.advertise.clone())).collect();
    // The first member had contacted the others, and was still the only one with an entry in its log.
    for (id, config) in (1..).zip(&configs).skip(1) {
        std::fs::create_dir_all(&config.dir).unwrap();
        let mut identity = Identity::new(id, "c", Phase::Entering);
        identity.first_members = first_members.clone();
        identity.save(&*config.disk, &config.dir).unwrap();
    }
    let _nodes: Vec<Node> = configs.iter().cloned().map(Node::start).collect();
    let client = Client::new(&configs);
    client.wait_status("the first member is a voter under a new id", |status| {
        let first = status.namenodes.iter().find(|namenode| namenode.address == configs[0].advertise);
        status.namenodes.len() == 3 && first.is_some_and(|first| first.id > 3 && first.voter)
    });
}
