//! A namenode whose store is not in memory.

use std::sync::Arc;

use cairn_host::disk::CachedRead;
use tokio::sync::mpsc;
use tonic::Streaming;

use super::*;
use crate::store::slow_disk::SlowDisk;

const DIRECTORIES: u64 = 1000;

fn name(number: u64) -> String {
    format!("{number:0200}")
}

fn call(id: u64, kind: call::Kind) -> Call {
    Call { id, cred: Some(Cred::root()), kind: Some(kind), ..Call::default() }
}

/// Returns a query of the directory with this number, which is also its id.
fn stat(number: u64) -> Call {
    let stat = Stat { at: Some(at(&name(number))), follow: false, skips_buffered: false };
    call(number, call::Kind::Query(Query { op: Some(query::Op::Stat(stat)) }))
}

struct Stream<'a> {
    client: &'a Client,
    calls: mpsc::Sender<CallBatch>,
    replies: Streaming<ReplyBatch>,
}

impl Stream<'_> {
    fn open(client: &Client) -> Stream<'_> {
        let (calls, batches) = mpsc::channel(4);
        let replies = client.block_on(async {
            let mut stub = peer_client::namenode(&Env::default().network, &client.addresses[0]).unwrap();
            stub.client_stream(tokio_stream::wrappers::ReceiverStream::new(batches)).await.unwrap()
        });
        Stream { client, calls, replies: replies.into_inner() }
    }

    fn send(&self, session: u64, calls: Vec<Call>) {
        self.calls.blocking_send(CallBatch { session, calls, ..CallBatch::default() }).unwrap();
    }

    fn next(&mut self) -> ReplyBatch {
        let next = async { tokio::time::timeout(TIMEOUT, self.replies.message()).await };
        self.client.block_on(next).unwrap().unwrap().unwrap()
    }

    /// Returns the ids of the next `count` replies, which have to be attributes.
    fn found(&mut self, count: usize) -> Vec<u64> {
        let mut ids = Vec::new();
        while ids.len() < count {
            for Reply { id, result, .. } in self.next().replies {
                let Some(reply::Result::Answer(answer)) = result else { panic!("{result:?}") };
                assert!(matches!(answer.result, Some(answer::Result::Attr(_))), "{answer:?}");
                ids.push(id);
            }
        }
        ids
    }
}

/// Returns a namenode that has many directories, and has read only the first since its start.
fn cold_namenode(dir: &Path, disk: &SlowDisk) -> (Node, Client) {
    let mut configs = configs(dir, 1);
    configs[0].disk = Arc::new(disk.clone());
    let mut node = Node::start(configs[0].clone());
    let mut client = Client::new(&configs);
    client.open_session();
    let make = |number| {
        let mutation = Some(Mutation { op: Some(mkdir(&name(number))) });
        call(number, call::Kind::Mutation(MutationCall { seq: number, mutation, ..Default::default() }))
    };
    let calls = (1..=DIRECTORIES).map(make).collect();
    let batch = CallBatch { session: client.session, calls, ..CallBatch::default() };
    client.block_on(Client::exchange(&client.addresses[0], batch)).unwrap();

    assert_eq!(node.stop(), Ok(()));
    node.restart();
    assert!(client.exists(&name(1)));
    (node, client)
}

#[test]
fn queries_that_miss_wait_together_and_hold_up_no_cached_one_on_their_stream() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SlowDisk::new(CachedRead::Miss));
    let (_node, client) = cold_namenode(dir.path(), &disk);
    let mut stream = Stream::open(&client);

    // More than the pool has threads.
    let (hold, cold) = (disk.hold(), 500..DIRECTORIES);
    stream.send(client.session, cold.clone().chain([1]).map(stat).collect());
    assert_eq!(stream.found(1), [1]);
    disk.until_waiting(64);
    stream.send(client.session, vec![stat(1)]);
    assert_eq!(stream.found(1), [1]);

    drop(hold);
    let mut found = stream.found(cold.clone().count());
    found.sort_unstable();
    assert!(found.into_iter().eq(cold));
}

/// The client takes an answer without that news for a renewal of its session.
#[test]
fn an_answer_that_has_missed_comes_with_the_news_that_its_session_has_ended() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), SlowDisk::new(CachedRead::Miss));
    let (_node, client) = cold_namenode(dir.path(), &disk);
    let mut stream = Stream::open(&client);

    let hold = disk.hold();
    stream.send(client.session + 1, vec![stat(DIRECTORIES / 2)]);
    disk.until_waiting(1);
    drop(hold);
    let batch = stream.next();
    assert_eq!((batch.replies.len(), batch.session_expired), (1, true));
}
