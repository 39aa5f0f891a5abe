//! At most one namenode answers reads at a time: a deposed leader would answer from an old state.
//!
//! Checked directly, because a client sees an old state only if another one has changed just what it reads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::{Connector, Network};
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::{Call, CallBatch, call, reply};
use cairn_proto::fs;
use futures::StreamExt;
use parking_lot::Mutex;
use tonic::transport::{Channel, Endpoint};

use crate::client::root;
use crate::history::History;
use crate::machine::now;
use crate::nodes::namenode::MIN_ELECTION_MS;

/// Interval between two reads from one namenode.
const INTERVAL: Duration = Duration::from_millis(20);
/// Time for an answer. A late one proves nothing about the order.
const TIMEOUT: Duration = Duration::from_millis(400);

/// A read that a namenode answered, with the times at which the read was sent and the answer arrived.
#[derive(Debug, Clone, Copy)]
struct Answer {
    namenode: usize,
    sent: u64,
    arrived: u64,
}

/// The latest answers.
#[derive(Debug, Default)]
struct Answers(VecDeque<Answer>);

impl Answers {
    /// Adds an answer. Returns another namenode that has answered between this answer and an earlier one of the same
    /// namenode, if the time was too short for it to be elected again.
    fn add(&mut self, answer: Answer) -> Option<usize> {
        let start = answer.arrived.saturating_sub(MIN_ELECTION_MS * 1_000_000);
        while self.0.front().is_some_and(|oldest| oldest.sent <= start) {
            self.0.pop_front();
        }
        let earlier = self.0.iter().find(|earlier| earlier.namenode == answer.namenode).copied();
        let is_between = |other: &&Answer| {
            other.namenode != answer.namenode
                && other.arrived < answer.sent
                && earlier.is_some_and(|earlier| earlier.arrived < other.sent)
        };
        let between = self.0.iter().find(is_between).map(|other| other.namenode);
        self.0.push_back(answer);
        between
    }
}

/// Reads from each namenode until the clients stop.
pub async fn watch(namenodes: Vec<String>, network: Arc<dyn Network>, history: Arc<History>) {
    let answers = Mutex::new(Answers::default());
    let reads =
        (0..namenodes.len()).map(|namenode| read(&namenodes, namenode, &network, (&answers, &history)));
    futures::future::join_all(reads).await;
}

async fn read(
    namenodes: &[String],
    namenode: usize,
    network: &Arc<dyn Network>,
    (answers, history): (&Mutex<Answers>, &History),
) {
    let address = &namenodes[namenode];
    let channel = channel(address, network.clone());
    while !history.stopping() {
        let sent = now();
        if let Ok(true) = tokio::time::timeout(TIMEOUT, is_answered(channel.clone())).await {
            let answer = Answer { namenode, sent, arrived: now() };
            let other = answers.lock().add(answer);
            if let Some(other) = other {
                let other = &namenodes[other];
                return history.violation(format!("{address} answers reads, although {other} leads"));
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Returns a connection to one namenode. The client library would turn to the others.
pub fn channel(address: &str, network: Arc<dyn Network>) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a valid address");
    endpoint.connect_with_connector_lazy(Connector(network))
}

/// Returns whether the namenode executes a query, which only the leader does.
pub async fn is_answered(channel: Channel) -> bool {
    let query = fs::Query { op: Some(fs::query::Op::StatFs(fs::StatFs::default())) };
    let kind = Some(call::Kind::Query(query));
    let calls = vec![Call { id: 1, cred: Some(root()), kind, ..Call::default() }];
    // The namenode drops its answers when the caller has ended the stream.
    let batches = futures::stream::iter([CallBatch { calls, ..CallBatch::default() }])
        .chain(futures::stream::pending());
    let Ok(answers) = NamenodeClient::new(channel).client_stream(batches).await else { return false };
    let mut answers = answers.into_inner();
    while let Ok(Some(batch)) = answers.message().await {
        if let Some(reply) = batch.replies.first() {
            return matches!(reply.result, Some(reply::Result::Answer(_)));
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(answers: &mut Answers, namenode: usize, sent_ms: u64, arrived_ms: u64) -> Option<usize> {
        answers.add(Answer { namenode, sent: sent_ms * 1_000_000, arrived: arrived_ms * 1_000_000 })
    }

    #[test]
    fn a_leader_that_answers_after_its_successor_is_found() {
        let mut answers = Answers::default();
        assert_eq!(add(&mut answers, 0, 1_000, 1_020), None);
        assert_eq!(add(&mut answers, 1, 1_030, 1_050), None, "a new leader");
        assert_eq!(add(&mut answers, 0, 1_040, 1_060), None, "sent before the new leader's answer arrived");
        assert_eq!(add(&mut answers, 0, 1_080, 1_100), Some(1));
    }

    #[test]
    fn a_leader_may_be_elected_again() {
        let mut answers = Answers::default();
        assert_eq!(add(&mut answers, 0, 1_000, 1_020), None);
        assert_eq!(add(&mut answers, 1, 1_030, 1_050), None);
        assert_eq!(add(&mut answers, 0, 1_580 + MIN_ELECTION_MS, 1_600 + MIN_ELECTION_MS), None);
    }
}
