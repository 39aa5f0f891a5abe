//! The network between the machines.
//!
//! A connection is two pipes. Data written to a pipe arrives in order, after a delay derived from the seed;
//! pipes do not wait for each other. While a link is cut, data sent on it is held and arrives after the link
//! heals, as TCP retransmits; a link may be cut in one direction only. A connection may be reset at any
//! time, which loses data in flight. The end of a process resets all its connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use cairn_host::net::{Listener, Lookup, Network, Resolver, Stream};
use cairn_host::tls::peer::PeerIdentity;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use crate::machine::{Id, STEP_NS, instant_of, now};
use crate::random::Random;

/// Maximum number of bytes in flight in a pipe. Beyond that, writers wait.
const WINDOW: usize = 256 << 10;
/// Number of bytes that arrive together on a throttled link.
const PACKET_BYTES: usize = 1_460;
/// Delay between two attempts to connect over a cut link.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(400);

/// Latency of messages, in nanoseconds beyond one step, and bandwidth.
#[derive(Debug, Clone, Copy)]
pub struct LinkSpeed {
    /// Minimum latency.
    pub min_latency_ns: u64,
    /// Maximum latency.
    pub max_latency_ns: u64,
    /// Transmission time of a byte, in nanoseconds.
    pub byte_time_ns: u64,
}

impl Default for LinkSpeed {
    fn default() -> LinkSpeed {
        LinkSpeed { min_latency_ns: 0, max_latency_ns: 5_000_000, byte_time_ns: 0 }
    }
}

/// A link on which each connection delivers packet by packet.
#[derive(Debug)]
struct Throttle {
    byte_time_ns: u64,
    /// Number of bytes that receivers have read.
    delivered: u64,
}

#[derive(Debug)]
struct Pipe {
    from: Id,
    to: Id,
    /// Data in flight with its time of arrival. `u64::MAX`: the link was cut.
    parts: VecDeque<(u64, Bytes)>,
    bytes: usize,
    last_arrival: u64,
    /// Time at which the end of the stream arrives, once the writer has closed the pipe.
    end: Option<u64>,
    broken: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    fn reset(&mut self) {
        self.broken = true;
        self.parts.clear();
        self.bytes = 0;
        self.wake();
    }
}

type PipeId = u64;

#[derive(Debug)]
struct AcceptQueue {
    machine: Id,
    waiting: VecDeque<SimulatedStream>,
    acceptor: Option<Waker>,
}

#[derive(Debug)]
struct NetworkState {
    random: Random,
    pipes: BTreeMap<PipeId, Pipe>,
    next: PipeId,
    listeners: BTreeMap<String, AcceptQueue>,
    /// Links that are cut, by direction.
    cut: BTreeSet<(Id, Id)>,
    link_speeds: BTreeMap<(Id, Id), LinkSpeed>,
    /// Additional latency of every message on a link, in nanoseconds.
    extra_latencies: BTreeMap<(Id, Id), u64>,
    throttles: BTreeMap<(Id, Id), Throttle>,
    /// The resolvers of the processes whose lookups are slow.
    resolvers: BTreeMap<Id, Arc<Resolver>>,
    default_speed: LinkSpeed,
}

impl NetworkState {
    fn arrival(&mut self, from: Id, to: Id, bytes: usize) -> u64 {
        if self.cut.contains(&(from, to)) {
            return u64::MAX;
        }
        let speed = self.link_speeds.get(&(from, to)).copied().unwrap_or(self.default_speed);
        let extra_latency = self.extra_latencies.get(&(from, to)).copied().unwrap_or_default();
        now()
            + STEP_NS
            + extra_latency
            + self.random.between(speed.min_latency_ns, speed.max_latency_ns)
            + speed.byte_time_ns * bytes as u64
    }

    fn pipe(&mut self, from: Id, to: Id) -> PipeId {
        let id = self.next;
        self.next += 1;
        let pipe = Pipe {
            from,
            to,
            parts: VecDeque::new(),
            bytes: 0,
            last_arrival: 0,
            end: None,
            broken: false,
            reader: None,
            writer: None,
        };
        self.pipes.insert(id, pipe);
        id
    }

    fn send(&mut self, id: PipeId, bytes: Bytes) {
        let Some(pipe) = self.pipes.get(&id) else { return };
        let (from, to) = (pipe.from, pipe.to);
        let arrival = self.arrival(from, to, bytes.len());
        let Some(pipe) = self.pipes.get_mut(&id) else { return };
        pipe.last_arrival = arrival.max(pipe.last_arrival);
        pipe.bytes += bytes.len();
        match self.throttles.get(&(from, to)) {
            Some(throttle) => {
                for packet in bytes.chunks(PACKET_BYTES) {
                    pipe.last_arrival =
                        pipe.last_arrival.saturating_add(throttle.byte_time_ns * packet.len() as u64);
                    pipe.parts.push_back((pipe.last_arrival, bytes.slice_ref(packet)));
                }
            }
            None => pipe.parts.push_back((pipe.last_arrival, bytes)),
        }
        if let Some(reader) = pipe.reader.take() {
            reader.wake();
        }
    }
}

/// The whole network. Clones share one state.
#[derive(Debug, Clone)]
pub struct Net(Arc<Mutex<NetworkState>>);

impl Net {
    /// Creates a network without machines.
    pub fn new(seed: u64) -> Net {
        Net(Arc::new(Mutex::new(NetworkState {
            random: Random::new(seed, "network"),
            pipes: BTreeMap::new(),
            next: 1,
            listeners: BTreeMap::new(),
            cut: BTreeSet::new(),
            link_speeds: BTreeMap::new(),
            extra_latencies: BTreeMap::new(),
            throttles: BTreeMap::new(),
            resolvers: BTreeMap::new(),
            default_speed: LinkSpeed::default(),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    /// Returns the network as seen from a machine.
    pub fn of(&self, machine: Id) -> Arc<dyn Network> {
        Arc::new(Interface { net: self.clone(), machine })
    }

    /// Sets the speed of all links without a speed of their own.
    pub fn set_default_speed(&self, speed: LinkSpeed) {
        self.lock().default_speed = speed;
    }

    /// Sets the speed of the link from one machine to another. `None` restores the default.
    pub fn set_link_speed(&self, from: Id, to: Id, speed: Option<LinkSpeed>) {
        let mut state = self.lock();
        match speed {
            Some(speed) => state.link_speeds.insert((from, to), speed),
            None => state.link_speeds.remove(&(from, to)),
        };
    }

    /// Sets the additional latency from one machine to another, in nanoseconds. [`Net::heal_all`] keeps it.
    pub fn set_extra_latency(&self, from: Id, to: Id, latency_ns: u64) {
        self.lock().extra_latencies.insert((from, to), latency_ns);
    }

    /// Limits the rate of each connection from one machine to another. [`Net::heal_all`] keeps it.
    pub fn throttle(&self, from: Id, to: Id, bytes_per_second: u64) {
        let throttle = Throttle { byte_time_ns: 1_000_000_000 / bytes_per_second, delivered: 0 };
        self.lock().throttles.insert((from, to), throttle);
    }

    /// Returns the number of bytes that were received over throttled links.
    pub fn throttled_bytes(&self) -> u64 {
        self.lock().throttles.values().map(|throttle| throttle.delivered).sum()
    }

    /// Sets whether the process on a machine has to look up every address, which takes seconds.
    pub fn set_slow_names(&self, machine: Id, is_slow: bool) {
        let mut state = self.lock();
        match is_slow {
            true => state.resolvers.insert(machine, Arc::new(Resolver::new(slow_lookup))),
            false => state.resolvers.remove(&machine),
        };
    }

    /// Cuts the link from one machine to another.
    pub fn cut(&self, from: Id, to: Id) {
        self.lock().cut.insert((from, to));
    }

    /// Heals a link. Data sent while the link was cut is delivered.
    pub fn heal(&self, from: Id, to: Id) {
        let mut state = self.lock();
        if !state.cut.remove(&(from, to)) {
            return;
        }
        let delayed: Vec<PipeId> = state
            .pipes
            .iter()
            .filter(|(_, pipe)| (pipe.from, pipe.to) == (from, to))
            .map(|(id, _)| *id)
            .collect();
        for id in delayed {
            let arrival = state.arrival(from, to, 0);
            let Some(pipe) = state.pipes.get_mut(&id) else { continue };
            for (at, _) in pipe.parts.iter_mut().filter(|(at, _)| *at == u64::MAX) {
                *at = arrival;
            }
            if pipe.last_arrival == u64::MAX {
                pipe.last_arrival = arrival;
            }
            if pipe.end == Some(u64::MAX) {
                pipe.end = Some(arrival);
            }
            pipe.wake();
        }
    }

    /// Heals all links and resets their speed.
    pub fn heal_all(&self) {
        let cut: Vec<(Id, Id)> = self.lock().cut.iter().copied().collect();
        cut.into_iter().for_each(|(from, to)| self.heal(from, to));
        let mut state = self.lock();
        state.link_speeds.clear();
        state.default_speed = LinkSpeed::default();
    }

    /// Resets each connection between two machines with a probability of `percent`. Data in flight is lost.
    pub fn reset(&self, one: Id, other: Id, percent: u64) {
        let mut state = self.lock();
        let ids: Vec<PipeId> = state
            .pipes
            .iter()
            .filter(|(_, pipe)| (pipe.from, pipe.to) == (one, other) || (pipe.to, pipe.from) == (one, other))
            .map(|(id, _)| *id)
            .collect();
        // Pipes come in pairs: an odd number and the even one after it.
        for id in ids {
            if id % 2 == 1 && state.random.chance(percent) {
                for id in [id, id + 1] {
                    state.pipes.get_mut(&id).into_iter().for_each(Pipe::reset);
                }
            }
        }
    }

    /// Closes the listeners and connections of a process that ended. Data that it had sent may still arrive.
    pub fn disconnect(&self, machine: Id) {
        // The timers of its lookups end with its runtime.
        self.set_slow_names(machine, false);
        let mut state = self.lock();
        let (here, elsewhere) =
            std::mem::take(&mut state.listeners).into_iter().partition(|(_, queue)| queue.machine == machine);
        state.listeners = elsewhere;
        drop(state);
        // Connections that were never accepted are dropped with their listener, and each of them takes the
        // lock.
        let here: BTreeMap<String, AcceptQueue> = here;
        drop(here);
        let mut state = self.lock();
        let is_lost = state.random.chance(50);
        for pipe in state.pipes.values_mut() {
            if pipe.to == machine || (pipe.from == machine && is_lost) {
                pipe.reset();
            } else if pipe.from == machine {
                pipe.end.get_or_insert(pipe.last_arrival.max(now() + STEP_NS));
                pipe.wake();
            }
        }
    }

    /// Returns the machine with the most connections.
    pub fn busiest(&self, machines: &[Id]) -> Option<Id> {
        let state = self.lock();
        let connections =
            |id: &Id| state.pipes.values().filter(|pipe| pipe.to == *id && !pipe.broken).count();
        machines.iter().copied().max_by_key(connections)
    }

    /// Returns the number of connections, including those that only one side has closed.
    pub fn connections(&self) -> usize {
        self.lock().pipes.len() / 2
    }
}

#[derive(Debug, Clone)]
struct Interface {
    net: Net,
    machine: Id,
}

/// Returns the number of the machine with this address, `10.0.0.N:port`.
pub fn machine_at(address: &str) -> Option<Id> {
    address.strip_prefix("10.0.0.")?.split(':').next()?.parse().ok()
}

/// Takes as long as the C library does if the first name server is silent.
fn slow_lookup(address: String) -> Lookup {
    let found: SocketAddr = address.parse().expect("an address of the simulation");
    tokio::time::sleep(Duration::from_secs(5)).map(move |()| Ok(vec![found])).boxed()
}

impl Network for Interface {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Stream>> {
        let (interface, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            let to = machine_at(&address).ok_or(io::ErrorKind::AddrNotAvailable)?;
            let from = interface.machine;
            let resolver = interface.net.lock().resolvers.get(&from).cloned();
            if let Some(resolver) = resolver {
                resolver.resolve(&address).await?;
            }
            loop {
                let request_at = interface.net.lock().arrival(from, to, 0);
                if request_at != u64::MAX {
                    tokio::time::sleep_until(instant_of(request_at)).await;
                    let reply_at = interface.net.lock().arrival(to, from, 0);
                    if reply_at != u64::MAX {
                        let stream = interface.establish(to, &address);
                        tokio::time::sleep_until(instant_of(reply_at)).await;
                        return stream.map(|stream| Box::new(stream) as Stream);
                    }
                }
                tokio::time::sleep(CONNECT_RETRY_DELAY).await;
            }
        })
    }

    fn bind(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let address = address.to_string();
        let mut state = self.net.lock();
        let in_use = state.listeners.contains_key(&address);
        if !in_use {
            let queue = AcceptQueue { machine: self.machine, waiting: VecDeque::new(), acceptor: None };
            state.listeners.insert(address.clone(), queue);
        }
        drop(state);
        let listener = SimulatedListener { net: self.net.clone(), address };
        Box::pin(async move {
            if in_use {
                Err(io::ErrorKind::AddrInUse.into())
            } else {
                Ok(Box::new(listener) as Box<dyn Listener>)
            }
        })
    }
}

impl Interface {
    fn establish(&self, to: Id, address: &str) -> io::Result<SimulatedStream> {
        let mut state = self.net.lock();
        if !state.listeners.contains_key(address) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (outgoing, incoming) = (state.pipe(self.machine, to), state.pipe(to, self.machine));
        let stream = |read, write| SimulatedStream { net: self.net.clone(), read, write, sleep: None };
        if let Some(queue) = state.listeners.get_mut(address) {
            queue.waiting.push_back(stream(outgoing, incoming));
            queue.acceptor.take().into_iter().for_each(Waker::wake);
        }
        Ok(stream(incoming, outgoing))
    }
}

#[derive(Debug)]
struct SimulatedListener {
    net: Net,
    address: String,
}

impl Listener for SimulatedListener {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, PeerIdentity)>> {
        let mut state = self.net.lock();
        let Some(queue) = state.listeners.get_mut(&self.address) else { return Poll::Pending };
        match queue.waiting.pop_front() {
            Some(stream) => Poll::Ready(Ok((Box::new(stream), PeerIdentity::Unchecked))),
            None => {
                queue.acceptor = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for SimulatedListener {
    fn drop(&mut self) {
        let queue = self.net.lock().listeners.remove(&self.address);
        // Connections that were never accepted are dropped here, after the lock is released, because closing
        // them takes it.
        drop(queue);
    }
}

/// An end of a connection.
#[derive(Debug)]
struct SimulatedStream {
    net: Net,
    read: PipeId,
    write: PipeId,
    sleep: Option<Pin<Box<Sleep>>>,
}

fn reset<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
}

impl AsyncRead for SimulatedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let arrival = {
                let mut state = self.net.lock();
                let Some(pipe) = state.pipes.get_mut(&self.read) else { return reset() };
                if pipe.broken {
                    return reset();
                }
                match pipe.parts.front_mut() {
                    Some((at, part)) if *at <= now() => {
                        let length = part.len().min(buffer.remaining());
                        buffer.put_slice(&part[..length]);
                        part.advance(length);
                        pipe.bytes -= length;
                        if part.is_empty() {
                            pipe.parts.pop_front();
                        }
                        pipe.writer.take().into_iter().for_each(Waker::wake);
                        let link = (pipe.from, pipe.to);
                        if let Some(throttle) = state.throttles.get_mut(&link) {
                            throttle.delivered += length as u64;
                        }
                        return Poll::Ready(Ok(()));
                    }
                    None if pipe.end.is_some_and(|end| end <= now()) => return Poll::Ready(Ok(())),
                    front => {
                        pipe.reader = Some(cx.waker().clone());
                        front.map(|(at, _)| *at).or(pipe.end).filter(|at| *at != u64::MAX)
                    }
                }
            };
            let Some(arrival) = arrival else { return Poll::Pending };
            let mut sleep = Box::pin(tokio::time::sleep_until(instant_of(arrival)));
            if sleep.as_mut().poll(cx).is_pending() {
                self.sleep = Some(sleep);
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for SimulatedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut state = self.net.lock();
        let Some(pipe) = state.pipes.get_mut(&self.write) else { return reset() };
        if pipe.broken {
            return reset();
        }
        if pipe.end.is_some() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if pipe.bytes >= WINDOW {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let length = bytes.len().min(WINDOW - pipe.bytes);
        state.send(self.write, Bytes::copy_from_slice(&bytes[..length]));
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish();
        Poll::Ready(Ok(()))
    }
}

impl SimulatedStream {
    fn finish(&self) {
        let mut state = self.net.lock();
        let Some(pipe) = state.pipes.get(&self.write) else { return };
        if pipe.end.is_some() {
            return;
        }
        let (from, to, last) = (pipe.from, pipe.to, pipe.last_arrival);
        let end = state.arrival(from, to, 0).max(last);
        if let Some(pipe) = state.pipes.get_mut(&self.write) {
            pipe.end = Some(end);
            pipe.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for SimulatedStream {
    fn drop(&mut self) {
        self.finish();
        // Data that still arrives on this pipe is never read. The peer's next write fails.
        if let Some(mut pipe) = self.net.lock().pipes.remove(&self.read) {
            pipe.wake();
        }
    }
}
