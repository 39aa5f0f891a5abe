//! The datanode's session with a scripted namenode, and copies.

use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_proto::control::namenode_server::{Namenode, NamenodeServer};
use cairn_proto::control::{
    BalanceReply, BalanceRequest, CallBatch, ClientReplicaReport, ClientReplicaReportReply, CopyReplica,
    DashboardQuery, DashboardReply, DatanodeMessage, DeleteReplica, GetLeaderReply, GetLeaderRequest,
    MembershipReply, MembershipRequest, MetadataPart, NamenodeMessage, Order, OrderResult, Registered,
    ReplyBatch, ScrubReply, ScrubRequest, SealReplica, SnapshotMetadataRequest, datanode_message,
    namenode_message, order,
};
use cairn_proto::{Error, ErrorCode};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_stream::Stream;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

use super::{CLUSTER, Client, LONG, Node, bytes, settings};
use crate::copy::copy;
use crate::local_node::NamenodeSession;
use crate::orders::{Copier, Executor};
use crate::{Config, run};

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type Session = (Streaming<DatanodeMessage>, mpsc::Sender<Result<NamenodeMessage, Status>>);

/// Answers which namenode leads, and passes every session to the test.
struct Script {
    answer: GetLeaderReply,
    sessions: mpsc::Sender<Session>,
}

#[tonic::async_trait]
impl Namenode for Script {
    type ClientStreamStream = Replies<ReplyBatch>;
    type DatanodeStreamStream = Replies<NamenodeMessage>;
    type SnapshotMetadataStream = ReceiverStream<Result<MetadataPart, Status>>;

    async fn client_stream(
        &self,
        _: Request<Streaming<CallBatch>>,
    ) -> Result<Response<Self::ClientStreamStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn datanode_stream(
        &self,
        request: Request<Streaming<DatanodeMessage>>,
    ) -> Result<Response<Self::DatanodeStreamStream>, Status> {
        let (orders, stream) = mpsc::channel(16);
        let sent = self.sessions.send((request.into_inner(), orders)).await;
        sent.map_err(|_| Status::unavailable("the test is over"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(stream))))
    }

    async fn balance(&self, _: Request<BalanceRequest>) -> Result<Response<BalanceReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn snapshot_metadata(
        &self,
        _: Request<SnapshotMetadataRequest>,
    ) -> Result<Response<Self::SnapshotMetadataStream>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn query_dashboard(&self, _: Request<DashboardQuery>) -> Result<Response<DashboardReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn get_leader(&self, _: Request<GetLeaderRequest>) -> Result<Response<GetLeaderReply>, Status> {
        Ok(Response::new(self.answer.clone()))
    }

    async fn report_bad_replica(
        &self,
        _: Request<ClientReplicaReport>,
    ) -> Result<Response<ClientReplicaReportReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn forget_datanode(
        &self,
        _: Request<cairn_proto::control::ForgetDatanodeRequest>,
    ) -> Result<Response<cairn_proto::control::ForgetDatanodeReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn succeed_session(
        &self,
        _: Request<cairn_proto::control::SucceedSessionRequest>,
    ) -> Result<Response<cairn_proto::control::SucceedSessionReply>, Status> {
        Err(Status::unimplemented("succeed_session"))
    }

    async fn end_session(
        &self,
        _: Request<cairn_proto::control::EndSessionRequest>,
    ) -> Result<Response<cairn_proto::control::EndSessionReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn scrub(&self, _: Request<ScrubRequest>) -> Result<Response<ScrubReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn set_datanode(
        &self,
        _: Request<cairn_proto::control::SetDatanodeRequest>,
    ) -> Result<Response<cairn_proto::control::SetDatanodeReply>, Status> {
        Err(Status::unimplemented("test"))
    }

    async fn change_membership(
        &self,
        _: Request<MembershipRequest>,
    ) -> Result<Response<MembershipReply>, Status> {
        Err(Status::unimplemented(""))
    }
}

/// Starts a namenode; returns its address, and the sessions that datanodes open with it.
async fn namenode() -> (String, mpsc::Receiver<Session>) {
    answering(|leader_address| GetLeaderReply { leader_address, term: 1, ..GetLeaderReply::default() }).await
}

/// As [`namenode`], with the `answer` to the question for the leader, given its own address.
async fn answering(answer: impl FnOnce(String) -> GetLeaderReply) -> (String, mpsc::Receiver<Session>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, sessions) = mpsc::channel(4);
    let script = NamenodeServer::new(Script { answer: answer(address.clone()), sessions: sender });
    let serving = tonic::transport::Server::builder().add_service(script);
    tokio::spawn(serving.serve_with_incoming(TcpListenerStream::new(listener)));
    (address, sessions)
}

/// A datanode under test, and the namenode's end of its session.
pub(super) struct TestDatanode {
    sessions: mpsc::Receiver<Session>,
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<cairn_proto::Result<()>>,
}

impl TestDatanode {
    async fn start(dir: &TempDir) -> TestDatanode {
        let (address, sessions) = namenode().await;
        TestDatanode::start_with(dir, address, sessions)
    }

    fn start_with(dir: &TempDir, address: String, sessions: mpsc::Receiver<Session>) -> TestDatanode {
        let config = Config {
            dirs: vec![dir.path().join("data")],
            // One of the namenodes is not running.
            namenodes: vec!["127.0.0.1:1".into(), address],
            rack: "r1".into(),
            host: "h1".into(),
            reserve_bytes: 0,
            ..Config::default()
        };
        let (stop, stopped) = watch::channel(false);
        let (end, ended) = oneshot::channel();
        tokio::spawn(async move { end.send(run(config, stopped).await) });
        TestDatanode { sessions, stop, ended }
    }

    /// Starts the session of `node`, with copies made by `copier`.
    pub(super) async fn start_session(node: &Node, copier: Arc<dyn Copier>) -> TestDatanode {
        let (address, sessions) = namenode().await;
        let shared = node.server.shared();
        let session = NamenodeSession {
            store: shared.store.clone(),
            node: shared.node_handle().clone(),
            counters: shared.counters.clone(),
            executor: Executor::new(shared.store.clone(), copier, 1),
            trust: shared.settings.trust.clone(),
            network: cairn_host::Env::secured(None).network,
            namenodes: vec![address],
            advertise: node.address(),
            rack: "r1".into(),
            host: "h1".into(),
            measuring: Arc::new(Semaphore::new(1)),
        };
        let (stop, stopped) = watch::channel(false);
        let (end, ended) = oneshot::channel();
        tokio::spawn(async move { end.send(session.run(stopped).await) });
        TestDatanode { sessions, stop, ended }
    }

    pub(super) async fn next(&mut self) -> NamenodeStream {
        let (inbox, orders) = self.sessions.recv().await.unwrap();
        NamenodeStream { inbox, orders, seen: Arc::default() }
    }

    pub(super) async fn stop(self) {
        self.stop.send(true).unwrap();
        self.ended.await.unwrap().unwrap();
    }
}

pub(super) struct NamenodeStream {
    inbox: Streaming<DatanodeMessage>,
    orders: mpsc::Sender<Result<NamenodeMessage, Status>>,
    seen: Arc<Mutex<Vec<datanode_message::Kind>>>,
}

impl NamenodeStream {
    /// Returns the next message that `wanted` accepts; others are kept.
    pub(super) async fn until<T>(&mut self, wanted: impl Fn(&datanode_message::Kind) -> Option<T>) -> T {
        let deadline = Instant::now() + LONG;
        loop {
            let message = tokio::time::timeout(LONG, self.inbox.message())
                .await
                .expect("a message within the time limit");
            let kind = message.unwrap().unwrap().kind.unwrap();
            assert!(Instant::now() < deadline, "the message does not arrive");
            let found = wanted(&kind);
            self.seen.lock().push(kind);
            if let Some(found) = found {
                return found;
            }
        }
    }

    pub(super) async fn send(&self, kind: namenode_message::Kind) {
        let message = NamenodeMessage { kind: Some(kind), leader_address: String::new() };
        self.orders.send(Ok(message)).await.unwrap();
    }

    /// Receives the registration and accepts it; returns the datanode's address.
    pub(super) async fn register(&mut self, cluster_id: &str) -> String {
        let address = self
            .until(|kind| match kind {
                datanode_message::Kind::Register(register) => Some(register.address.clone()),
                _ => None,
            })
            .await;
        let registered =
            Registered { node: 5, cluster_id: cluster_id.into(), heartbeat_ms: 50, ..Registered::default() };
        self.send(namenode_message::Kind::Registered(registered)).await;
        address
    }

    pub(super) async fn order(&mut self, id: u64, kind: order::Kind) -> OrderResult {
        self.send(namenode_message::Kind::Order(Order { id, kind: Some(kind) })).await;
        self.until(|kind| match kind {
            datanode_message::Kind::OrderResult(done) if done.order == id => Some(done.clone()),
            _ => None,
        })
        .await
    }
}

fn code(done: &OrderResult) -> Option<ErrorCode> {
    done.error.clone().map(|error| Error::from(error).code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_namenode_names_the_others_and_one_of_another_cluster_does_not_count() {
    let of = |cluster: &str, term| GetLeaderReply {
        cluster_id: cluster.into(),
        term,
        ..GetLeaderReply::default()
    };
    let (leader, sessions) =
        answering(|leader_address| GetLeaderReply { leader_address, ..of(CLUSTER, 2) }).await;
    let (stranger, _) = answering(|leader_address| GetLeaderReply { leader_address, ..of("other", 9) }).await;
    let (cut_off, _) =
        answering(|own| GetLeaderReply { namenodes: vec![own, stranger, leader], ..of(CLUSTER, 1) }).await;
    let dir = TempDir::new().unwrap();
    let mut datanode = TestDatanode::start_with(&dir, cut_off, sessions);
    tokio::time::timeout(LONG, datanode.next()).await.expect("a session with the leader");
    datanode.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registers_reports_and_does_as_ordered() {
    let dir = TempDir::new().unwrap();
    let mut datanode = TestDatanode::start(&dir).await;
    let mut stream = datanode.next().await;
    let address = stream.register(CLUSTER).await;
    let page = stream
        .until(|kind| match kind {
            datanode_message::Kind::Inventory(page) => Some(page.clone()),
            _ => None,
        })
        .await;
    assert_eq!((page.first, page.next, page.replicas.len()), (0, 0, 0));
    stream.until(|kind| matches!(kind, datanode_message::Kind::Heartbeat(_)).then_some(())).await;

    let write = tokio::task::spawn_blocking(move || {
        let mut client = Client::raw(&address);
        client.hello(1, CLUSTER);
        client.receive();
        client.open(7, &[]);
        client.append_all(b"content");
    });
    write.await.unwrap();
    let done = stream.order(1, order::Kind::Seal(SealReplica { chunk: 7, length: 8, verify: true })).await;
    assert_eq!(code(&done), Some(ErrorCode::OutOfRange));
    let done = stream.order(2, order::Kind::Seal(SealReplica { chunk: 7, length: 7, verify: true })).await;
    assert_eq!((code(&done), done.length), (None, 7));
    assert_eq!(&done.blake3[..], blake3::hash(b"content").as_bytes());
    let done = stream.order(3, order::Kind::Seal(SealReplica { chunk: 8, length: 0, verify: true })).await;
    assert_eq!(code(&done), Some(ErrorCode::ChunkNotFound));

    stream.seen.lock().clear();
    let done = stream.order(4, order::Kind::Inventory(Default::default())).await;
    assert_eq!(code(&done), None);
    let held = stream.seen.lock().iter().any(|kind| match kind {
        datanode_message::Kind::Inventory(page) => page.replicas.iter().any(|replica| replica.sealed),
        _ => false,
    });
    assert!(held, "the pages come before the answer");
    for id in [5, 6] {
        let done = stream.order(id, order::Kind::Delete(DeleteReplica { chunk: 7 })).await;
        assert_eq!(code(&done), None);
    }

    // A broken stream is opened again, under the cluster that was adopted.
    drop(stream);
    let mut stream = datanode.next().await;
    let known = stream
        .until(|kind| match kind {
            datanode_message::Kind::Register(register) => Some(register.cluster_id.clone()),
            _ => None,
        })
        .await;
    assert_eq!(known, CLUSTER);
    datanode.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_from_a_peer_on_order() {
    let source = tokio::task::spawn_blocking(|| Node::start(1)).await.unwrap();
    let data = bytes(300_000);
    let seal = source.put(9, &data);
    let dir = TempDir::new().unwrap();
    let mut datanode = TestDatanode::start(&dir).await;
    let mut stream = datanode.next().await;
    stream.register(CLUSTER).await;
    let sources = vec!["127.0.0.1:1".to_owned(), source.address()];
    let order = CopyReplica { chunk: 9, length: 300_000, sources, ..CopyReplica::default() };
    let done = stream.order(1, order::Kind::Copy(order)).await;
    assert_eq!((code(&done), done.length, &done.blake3[..]), (None, 300_000, &seal.blake3[..]));
    datanode.stop().await;
    let stored = std::fs::read(dir.path().join("data/chunks/09/0000000000000009.data")).unwrap();
    assert_eq!(stored, data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_cluster_ends_the_run() {
    let dir = TempDir::new().unwrap();
    let mut datanode = TestDatanode::start(&dir).await;
    datanode.next().await.register(CLUSTER).await;
    let mut stream = datanode.next().await;
    stream.register("another").await;
    let ended = datanode.ended.await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::WrongCluster);
    let mut datanode = TestDatanode::start(&dir).await;
    let stream = datanode.next().await;
    stream.send(namenode_message::Kind::Refused(ErrorCode::WrongCluster.because("x").into())).await;
    assert_eq!(datanode.ended.await.unwrap().unwrap_err().code, ErrorCode::WrongCluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_and_stops_without_namenodes_and_refuses_a_bad_start() {
    let dir = TempDir::new().unwrap();
    let config = |name: &str| Config {
        dirs: vec![dir.path().join(name)],
        namenodes: vec!["127.0.0.1:1".into()],
        ..Config::default()
    };
    let (stop, stopped) = watch::channel(false);
    let running = tokio::spawn(run(config("a"), stopped.clone()));
    tokio::time::sleep(Duration::from_millis(300)).await;
    let busy = run(config("a"), stopped.clone()).await.unwrap_err();
    assert!(busy.to_string().contains("in use by another process"), "{busy}");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap();
    let error = run(Config { listen, ..config("b") }, stopped.clone()).await.unwrap_err();
    assert!(error.to_string().contains("another process listens there"), "{error}");
    std::fs::write(dir.path().join("c"), "").unwrap();
    let error = run(config("c"), stopped).await.unwrap_err();
    assert!(error.to_string().contains("cannot be used"), "{error}");
    stop.send(true).unwrap();
    running.await.unwrap().unwrap();
    assert!(dir.path().join("a/CLEAN").exists());
}

#[test]
fn a_copy_goes_on_at_the_next_source_and_verifies_the_whole() {
    let nodes = [Node::start(1), Node::start(2), Node::start(3)];
    let data = bytes(20_000_000);
    let seal = nodes[0].put(9, &data);
    nodes[1].put(9, &data);
    // Each source is damaged, in different places.
    for (node, at) in [(&nodes[0], 19_000_000), (&nodes[1], 5)] {
        let path = node.store().get(9).unwrap().dir().data_path(9);
        let mut content = std::fs::read(&path).unwrap();
        content[at] ^= 1;
        std::fs::write(&path, content).unwrap();
    }
    let sources = vec![nodes[0].address(), nodes[1].address()];
    let order = CopyReplica {
        chunk: 9,
        length: data.len() as u64,
        blake3: Bytes::copy_from_slice(&seal.blake3),
        sources,
        ..CopyReplica::default()
    };
    let (store, settings) = (nodes[2].store(), Arc::new(settings()));
    assert_eq!(copy(store, &order, &settings, &|| false).unwrap(), seal);
    assert_eq!(Client::connect(&nodes[2]).read(9, 0, order.length).unwrap(), data);
    // Repeating the copy does nothing; another digest means another chunk, and fails without harm.
    assert_eq!(copy(store, &order, &settings, &|| panic!("copied again")).unwrap(), seal);
    let wrong =
        CopyReplica { blake3: Bytes::from(vec![1; 32]), sources: vec![nodes[2].address()], ..order.clone() };
    assert_eq!(copy(store, &wrong, &settings, &|| false).unwrap_err().code, ErrorCode::Corrupt);
    assert_eq!(store.get(9).unwrap().seal_record(), Some(seal));
    let stopped = CopyReplica { chunk: 10, ..order.clone() };
    assert_eq!(copy(store, &stopped, &settings, &|| true).unwrap_err().code, ErrorCode::ChunkNotFound);
    let none = CopyReplica { sources: vec![], chunk: 11, ..order };
    assert_eq!(copy(store, &none, &settings, &|| false).unwrap_err().code, ErrorCode::Invalid);
}

#[test]
fn a_copy_takes_each_block_from_whoever_has_it_good_and_may_replace_a_bad_replica() {
    let nodes = [Node::start(1), Node::start(2), Node::start(3)];
    let data = bytes(2_500_000);
    let seal = nodes.each_ref().map(|node| node.put(9, &data))[0];
    // Every block is bad on two of three, so that none may be left out, and the last one is cut off on one.
    for (index, node) in nodes.iter().enumerate() {
        let path = node.store().get(9).unwrap().dir().data_path(9);
        let mut content = std::fs::read(&path).unwrap();
        for block in (0..content.len().div_ceil(65_536)).filter(|block| block % 3 != index) {
            content[block * 65_536 + 77] ^= 1;
        }
        if index == 1 {
            content.truncate(2_495_000);
        }
        std::fs::write(&path, content).unwrap();
    }
    let order = CopyReplica {
        chunk: 9,
        length: data.len() as u64,
        blake3: Bytes::copy_from_slice(&seal.blake3),
        sources: vec![nodes[1].address(), "127.0.0.1:1".into(), nodes[0].address(), nodes[2].address()],
        replace: true,
        ..CopyReplica::default()
    };
    let settings = Arc::new(settings());
    assert_eq!(copy(nodes[2].store(), &order, &settings, &|| false).unwrap(), seal);
    assert_eq!(Client::connect(&nodes[2]).read(9, 0, order.length).unwrap(), data);
    // A block that is bad on all nodes fails the copy and leaves things as they are.
    let path = nodes[2].store().get(9).unwrap().dir().data_path(9);
    let mut content = std::fs::read(&path).unwrap();
    content[77] ^= 1;
    std::fs::write(&path, content).unwrap();
    let missing = CopyReplica { sources: vec![nodes[1].address(), nodes[2].address()], ..order };
    assert_eq!(copy(nodes[1].store(), &missing, &settings, &|| false).unwrap_err().code, ErrorCode::Corrupt);
    assert!(Client::connect(&nodes[2]).read(9, 65_536, 100_000).is_ok());
}

#[test]
fn a_copy_keeps_to_its_rate() {
    let nodes = [Node::start(1), Node::start(2)];
    let data = bytes(300_000);
    nodes[0].put(9, &data);
    let order = CopyReplica {
        chunk: 9,
        length: 300_000,
        sources: vec![nodes[0].address()],
        bytes_per_second: 100_000_000,
        ..CopyReplica::default()
    };
    copy(nodes[1].store(), &order, &Arc::new(settings()), &|| false).unwrap();
    assert_eq!(Client::connect(&nodes[1]).read(9, 0, 300_000).unwrap(), data);
}
