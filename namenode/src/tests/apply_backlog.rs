//! Followers that have the log, and do not apply it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_proto::fs::{CloseInodes, NamenodeInfo};

use super::*;
use crate::Observer;

/// Keeps a namenode from applying entries, as a slow disk does.
#[derive(Default)]
struct Brake(Arc<AtomicBool>);

impl Brake {
    fn install(config: &mut Config) -> Brake {
        let brake = Brake::default();
        let is_set = brake.0.clone();
        config.observer = Some(Observer::new(move |_, _| {
            while is_set.load(Ordering::Acquire) {
                tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(20)));
            }
        }));
        brake
    }

    fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    fn release(&self) {
        self.0.store(false, Ordering::Release);
    }
}

impl Drop for Brake {
    fn drop(&mut self) {
        self.release();
    }
}

/// Three namenodes with brakes. The brakes are dropped first: a namenode cannot stop within a transaction.
struct BrakedGroup {
    brakes: Vec<Brake>,
    nodes: Vec<Node>,
    client: Client,
    _dir: tempfile::TempDir,
}

impl BrakedGroup {
    fn start() -> BrakedGroup {
        let dir = tempfile::tempdir().unwrap();
        let mut configs = configs(dir.path(), 3);
        let brakes = configs.iter_mut().map(Brake::install).collect();
        let nodes = configs.iter().cloned().map(Node::start).collect();
        let mut client = Client::new(&configs);
        client.open_session();
        client.wait_status("all have applied the log", |status| status.namenodes.iter().all(has_caught_up));
        BrakedGroup { brakes, nodes, client, _dir: dir }
    }

    fn wait_behind(&self, at: usize) -> ClusterStatus {
        self.client.wait_status("the backlog is reported", |status| {
            let node =
                status.namenodes.iter().find(|node| node.address == self.client.addresses[at]).unwrap();
            node.progress.is_some_and(|at| at.backlog_ms > 3000 && at.applied < status.applied)
        })
    }

    /// Sends a change of files and then the upkeep of the session in one batch. Returns which was answered first.
    fn first_answered(&mut self, name: &str) -> &'static str {
        let mut call = |id, op| {
            self.client.seq += 1;
            let mutation = Some(Mutation { op: Some(op) });
            let write = MutationCall { seq: self.client.seq, mutation, ..MutationCall::default() };
            Call { id, cred: Some(Cred::root()), kind: Some(call::Kind::Mutation(write)), ..Call::default() }
        };
        let calls = vec![call(0, mkdir(name)), call(1, mutation::Op::Close(CloseInodes::default()))];
        let session = self.client.session;
        let batch = CallBatch { session, calls, reports_uncommitted: true, ..CallBatch::default() };

        let leader = &self.client.addresses[self.client.leader()];
        let replies = self.client.block_on(Client::exchange(leader, batch)).unwrap().replies;
        let is_done = |reply: &Reply| matches!(&reply.result, Some(reply::Result::Outcome(outcome)) if error_of(outcome).is_none());
        assert!(replies.iter().all(is_done), "{replies:?}");
        ["change", "upkeep"][replies[0].id as usize]
    }
}

fn has_caught_up(node: &NamenodeInfo) -> bool {
    node.progress.is_some_and(|progress| progress.applied >= node.matched && progress.backlog_ms == 0)
}

#[test]
fn changes_are_slowed_while_both_followers_are_behind() {
    let mut group = BrakedGroup::start();
    let leader = group.client.leader();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];

    group.brakes[followers[0]].set();
    group.client.mkdir("a");
    assert_eq!(group.wait_behind(followers[0]).change_delay_ms, 0);

    group.brakes[followers[1]].set();
    group.client.mkdir("c");
    assert_eq!(group.wait_behind(followers[1]).change_delay_ms, 1000);
    assert_eq!(group.first_answered("d"), "upkeep");

    group.brakes[followers[0]].release();
    group.client.wait_status("the delay ends", |status| status.change_delay_ms == 0);
    assert!(group.client.exists("d"));
}

#[test]
fn a_new_leader_with_a_backlog_hands_over() {
    let mut group = BrakedGroup::start();
    let first = group.client.leader();
    let (slow, fast) = ((first + 1) % 3, (first + 2) % 3);

    // Only the slow one gets this entry, so only it can win the election.
    group.nodes[fast].kill();
    group.brakes[slow].set();
    group.client.mkdir("before");
    group.wait_behind(slow);
    group.nodes[first].kill();
    group.nodes[fast].restart();

    assert_eq!(error_of(&group.client.mkdir("after")), None);
    assert_eq!(group.client.leader(), fast);
    assert!(group.client.exists("before"));
}
