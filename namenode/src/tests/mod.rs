//! Whole namenodes on loopback: each in a runtime of its own, so that stopping one takes all its tasks at once.

mod apply_backlog;
mod catch_up;
mod cold;
mod full_disk;
mod group;
mod outdated_clients;
mod owner_quotas;
mod single;

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_host::Env;
use cairn_proto::control::{Call, CallBatch, GetLeaderRequest, MutationCall, Reply, ReplyBatch, call, reply};
use cairn_proto::fs::{
    Answer, ClusterStatus, Cred, GetStatus, Mkdir, Mutation, NodeRef, OpenSession, Outcome, Query, Stat,
    answer, mutation, outcome, query,
};
use cairn_proto::{Error, ErrorCode, ROOT_INODE};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::membership::peer_client;
use crate::{Config, run};

/// Longer than any operation here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub config: Config,
    stop: watch::Sender<bool>,
    running: Option<(Runtime, JoinHandle<Result<(), Error>>)>,
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

impl Node {
    pub fn start(config: Config) -> Node {
        let (stop, stop_requested) = watch::channel(false);
        let runtime = runtime();
        // Most tests see only that a namenode is silent.
        let running = run(config.clone(), stop_requested);
        let handle =
            runtime.spawn(async { running.await.inspect_err(|error| eprintln!("namenode ended: {error}")) });
        Node { config, stop, running: Some((runtime, handle)) }
    }

    /// Stops all tasks at once, without a clean shutdown.
    pub fn kill(&mut self) {
        if let Some((runtime, _)) = self.running.take() {
            runtime.shutdown_timeout(TIMEOUT);
        }
    }

    /// Waits until the namenode ends by itself or on request.
    pub fn result(&mut self) -> Result<(), Error> {
        let (runtime, handle) = self.running.take().unwrap();
        let result = runtime.block_on(handle).unwrap();
        runtime.shutdown_timeout(TIMEOUT);
        result
    }

    pub fn stop(&mut self) -> Result<(), Error> {
        self.stop.send_replace(true);
        self.result()
    }

    pub fn restart(&mut self) {
        self.kill();
        *self = Node::start(self.config.clone());
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Options of `count` namenodes below `dir`.
pub fn configs(dir: &Path, count: usize) -> Vec<Config> {
    let listeners: Vec<TcpListener> = (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let addresses: Vec<_> = listeners.iter().map(|listener| listener.local_addr().unwrap()).collect();
    let peers: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let config = |(at, &listen): (usize, &std::net::SocketAddr)| Config {
        dir: dir.join(at.to_string()),
        listen,
        advertise: listen.to_string(),
        peers: peers.clone(),
        election_timeout_ms: (400, 800),
        heartbeat_ms: 100,
        cache_bytes: 8 << 20,
        log_segment_bytes: 16 << 20,
        checkpoint_ms: 200,
        ..Config::default()
    };
    addresses.iter().enumerate().map(config).collect()
}

/// A client that tries one namenode after the other until one answers.
pub struct Client {
    runtime: Runtime,
    pub addresses: Vec<String>,
    pub session: u64,
    seq: u64,
    /// The name that it gives in each batch.
    pub name: String,
}

impl Client {
    pub fn new(configs: &[Config]) -> Client {
        let addresses = configs.iter().map(|config| config.advertise.clone()).collect();
        Client { runtime: runtime(), addresses, session: 0, seq: 0, name: "test".into() }
    }

    async fn exchange(address: &str, batch: CallBatch) -> Option<ReplyBatch> {
        let mut client = peer_client::namenode(&Env::default().network, address).ok()?;
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        sender.send(batch.clone()).await.ok()?;
        let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
        let mut replies = client.client_stream(stream).await.ok()?.into_inner();
        let mut all = ReplyBatch::default();
        while all.replies.len() < batch.calls.len().max(1) {
            let more = replies.message().await.ok()??;
            all.session_expired |= more.session_expired;
            all.lease_ms = more.lease_ms;
            all.over_quota = more.over_quota.or(all.over_quota);
            all.replies.extend(more.replies);
            if batch.calls.is_empty() {
                break;
            }
        }
        Some(all)
    }

    /// Sends one call to one namenode; `None` if it does not answer.
    pub fn call_one(&self, address: &str, kind: call::Kind) -> Option<Reply> {
        let calls = vec![Call { id: 1, cred: Some(Cred::root()), kind: Some(kind), ..Call::default() }];
        let batch = CallBatch {
            session: self.session,
            calls,
            client: self.name.clone(),
            reports_uncommitted: true,
            ..CallBatch::default()
        };
        let reply =
            async { tokio::time::timeout(Duration::from_secs(5), Self::exchange(address, batch)).await };
        self.runtime.block_on(reply).ok().flatten()?.replies.pop()
    }

    pub fn call(&self, kind: call::Kind) -> reply::Result {
        let start = Instant::now();
        loop {
            for address in &self.addresses {
                match self.call_one(address, kind.clone()).and_then(|reply| reply.result) {
                    None => {}
                    Some(reply::Result::Error(error)) => {
                        let error = Error::from(error);
                        let transient = [ErrorCode::NotLeader, ErrorCode::NoLeader, ErrorCode::Unavailable]
                            .contains(&error.code);
                        assert!(transient, "{error}");
                    }
                    Some(result) => return result,
                }
            }
            assert!(start.elapsed() < TIMEOUT, "nobody answers");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    pub fn open_session(&mut self) {
        let op = mutation::Op::OpenSession(OpenSession { client: "test".into(), ..OpenSession::default() });
        match self.change_as(0, op).result {
            Some(outcome::Result::Session(opened)) => self.session = opened.session,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a mutation with a sequence number of the caller's choice.
    pub fn change_as(&self, seq: u64, op: mutation::Op) -> Outcome {
        let write =
            MutationCall { seq, acked: 0, mutation: Some(Mutation { op: Some(op) }), ..Default::default() };
        match self.call(call::Kind::Mutation(write)) {
            reply::Result::Outcome(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    pub fn mkdir(&mut self, name: &str) -> Outcome {
        self.change(mkdir(name))
    }

    pub fn change(&mut self, op: mutation::Op) -> Outcome {
        self.seq += 1;
        self.change_as(self.seq, op)
    }

    pub fn query(&self, op: query::Op) -> Answer {
        match self.call(call::Kind::Query(Query { op: Some(op) })) {
            reply::Result::Answer(answer) => answer,
            other => panic!("{other:?}"),
        }
    }

    pub fn exists(&self, name: &str) -> bool {
        let stat = Stat { at: Some(at(name)), follow: false, skips_buffered: false };
        matches!(self.query(query::Op::Stat(stat)).result, Some(answer::Result::Attr(_)))
    }

    pub fn status(&self) -> ClusterStatus {
        match self.query(query::Op::Status(GetStatus {})).result {
            Some(answer::Result::Status(status)) => status,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the index into `addresses` of the leader.
    pub fn leader(&self) -> usize {
        self.status();
        let start = Instant::now();
        loop {
            let status = self.status();
            let leader = status.namenodes.iter().find(|namenode| namenode.leader);
            if let Some(at) =
                leader.and_then(|leader| self.addresses.iter().position(|a| *a == leader.address))
            {
                return at;
            }
            assert!(start.elapsed() < TIMEOUT, "no leader in {status:?}");
        }
    }

    /// Waits until the status meets the condition `wanted`.
    pub fn wait_status(&self, what: &str, wanted: impl Fn(&ClusterStatus) -> bool) -> ClusterStatus {
        let start = Instant::now();
        loop {
            let status = self.status();
            if wanted(&status) {
                return status;
            }
            assert!(start.elapsed() < TIMEOUT, "{what}: {:?}", status.namenodes);
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    pub fn leader_info(&self, address: &str) -> Option<cairn_proto::control::GetLeaderReply> {
        let reply = async {
            peer_client::namenode(&Env::default().network, address)
                .ok()?
                .get_leader(GetLeaderRequest {})
                .await
                .ok()
        };
        self.runtime.block_on(reply).map(|reply| reply.into_inner())
    }
}

pub fn at(name: &str) -> NodeRef {
    NodeRef { inode: ROOT_INODE, path: name.to_owned().into() }
}

pub fn mkdir(name: &str) -> mutation::Op {
    mutation::Op::Mkdir(Mkdir { at: Some(at(name)), mode: 0o755, ..Mkdir::default() })
}

pub fn error_of(outcome: &Outcome) -> Option<ErrorCode> {
    match &outcome.result {
        Some(outcome::Result::Error(error)) => Some(Error::from(error.clone()).code),
        _ => None,
    }
}
