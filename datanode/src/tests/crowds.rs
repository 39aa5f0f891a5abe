//! Many connections: what they take, and who gets through.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use cairn_host::rlimit;
use cairn_proto::data::{Read, request, response};
use futures::future::BoxFuture;
use parking_lot::RwLock;

use super::{CLUSTER, Client, LONG, Node, bytes, settings};
use crate::connection::turns::{MAX_LINGERING, TURNS};
use crate::connection_limit::Stage;
use crate::limits::ConnectionLimits;
use crate::peer::Peer;
use crate::platform::{Platform, RealPlatform};
use crate::socket::Socket;

/// Counts threads, and lets reads hang.
#[derive(Debug, Default)]
struct Machine {
    threads: Arc<AtomicUsize>,
    /// Number of the next accesses to a replica that wait for `disk`.
    to_hang: AtomicUsize,
    disk: RwLock<()>,
}

impl Machine {
    fn counted(&self, work: Box<dyn FnOnce() + Send>) -> Box<dyn FnOnce() + Send> {
        let threads = self.threads.clone();
        threads.fetch_add(1, SeqCst);
        Box::new(move || {
            work();
            threads.fetch_sub(1, SeqCst);
        })
    }
}

impl Platform for Machine {
    fn connect(&self, address: &str, settings: &ConnectionLimits) -> cairn_proto::Result<Socket> {
        RealPlatform.connect(address, settings)
    }

    fn start_thread(&self, name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        RealPlatform.start_thread(name, self.counted(work))
    }

    fn start_task(&self, task: BoxFuture<'static, ()>) -> io::Result<()> {
        RealPlatform.start_task(task)
    }

    fn start_worker(&self, work: Box<dyn FnOnce() + Send>) {
        RealPlatform.start_worker(self.counted(work));
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>, limit: Option<Duration>) {
        RealPlatform.block_on(future, limit);
    }

    fn delay_disk(&self) {
        if self.to_hang.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok() {
            drop(self.disk.read());
        }
    }
}

fn start(max_connections: usize) -> (Node, Arc<Machine>) {
    let machine = Arc::new(Machine::default());
    let limits = ConnectionLimits { max_connections, platform: machine.clone(), ..settings() };
    (Node::start_with(1, limits, None), machine)
}

fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < LONG);
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn busy(node: &Node) -> usize {
    let mut busy = 0;
    node.server
        .shared()
        .limiter
        .for_each(|connection| busy += usize::from(connection.stage() == Stage::Busy));
    busy
}

fn ask(client: &Client, length: usize) {
    client.send(request::Kind::Read(Read { chunk: 7, length: length as u64, ..Read::default() }), &[]);
}

#[test]
fn thousands_of_readers_take_few_threads_and_yield_to_a_chain_and_a_copy() {
    rlimit::raise_limit();
    let count = 2000.min(rlimit::limit() / 4);
    let (node, machine) = start(count);
    node.put(7, b"content");
    let only_heartbeats = || machine.threads.load(SeqCst) == 1;
    until(only_heartbeats);
    let mut readers: Vec<Client> = (0..count).map(|_| Client::connect(&node)).collect();
    assert!(only_heartbeats());

    let hung = machine.disk.write();
    machine.to_hang.store(TURNS, SeqCst);
    readers.iter().for_each(|reader| ask(reader, 7));
    until(|| busy(&node) == count && machine.to_hang.load(SeqCst) == 0);
    assert_eq!(machine.threads.load(SeqCst), 1 + TURNS);

    let mut writer = Client::connect(&node);
    writer.open(8, &[]);
    writer.append_all(b"gets through");
    let mut peer = Peer::connect(&node.address(), CLUSTER, &Arc::new(settings())).unwrap();
    peer.read(7, 0, 7, &mut |_| Ok(())).unwrap();

    drop((hung, writer));
    let answered = readers.iter_mut().filter_map(Client::receive);
    assert_eq!(answered.filter(|answer| matches!(answer, response::Kind::Data(_))).count(), count - 2);
    until(only_heartbeats);
}

#[test]
fn readers_that_take_no_bytes_hold_no_thread_and_get_all_later() {
    let (node, machine) = start(1000);
    // More than the buffers of a socket hold.
    let data = bytes(8 << 20);
    node.put(7, &data);
    let mut frozen: Vec<Client> = (0..TURNS + MAX_LINGERING + 1).map(|_| Client::connect(&node)).collect();
    frozen.iter().for_each(|reader| (0..8).for_each(|_| ask(reader, data.len())));
    until(|| busy(&node) == frozen.len() && machine.threads.load(SeqCst) == 1);
    assert!(Client::connect(&node).read(7, 0, 100).unwrap() == data[..100]);
    // Receives the answer to its first request.
    assert!(frozen[0].read(7, 0, data.len() as u64).unwrap() == data);
}

#[test]
fn an_idle_reader_yields_its_place_at_once_and_a_datanode_does_not() {
    let (node, _) = start(3);
    node.put(7, b"content");
    let mut peer = Peer::connect(&node.address(), CLUSTER, &Arc::new(settings())).unwrap();
    for _ in 0..3 {
        peer.read(7, 0, 7, &mut |_| Ok(())).unwrap();
        let mut readers = Vec::new();
        for _ in 0..10 {
            readers.push(Client::connect(&node));
            assert_eq!(readers.last_mut().unwrap().read(7, 0, 7).unwrap(), b"content");
        }
        assert_eq!(readers[0].receive(), None);
    }
}
