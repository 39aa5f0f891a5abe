//! State of a connection, which decides whether it is closed when there are too many.
//!
//! What a new connection is for shows only with its first request. So no places are set aside for chains and copies:
//! every place of a client that reads is theirs for the asking, and they keep it. That client connects again.

use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::connection_limit::Limited;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::socket::Socket;

/// Time for which an idle connection stays if its peer counts on it: a datanode, or a client before its first request.
const MIN_IDLE: Duration = Duration::from_secs(5);

/// A connection.
pub struct Connection {
    stream: Arc<Socket>,
    /// See [`ConnectionLimits::grace`](crate::limits::ConnectionLimits::grace).
    grace: Duration,
    state: Mutex<State>,
    closed: Notify,
}

#[derive(Clone, Copy)]
struct State {
    stage: Stage,
    since: Instant,
    is_datanode: bool,
}

/// What a connection does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// `Hello` has not arrived.
    New,
    /// The first request has not arrived.
    Greeted,
    /// It waits for another request.
    Idle,
    /// A request waits for its turn, or is being answered.
    Busy,
    /// It is a write chain.
    Chain,
}

/// Returns the order in which connections are closed, the least first; `None`: this one stays.
fn rank(stage: Stage, age: Duration, is_datanode: bool, grace: Duration) -> Option<(u8, Duration)> {
    let oldest_first = Duration::MAX - age;
    match stage {
        Stage::New if age >= grace => Some((0, oldest_first)),
        Stage::Greeted | Stage::Idle if age >= MIN_IDLE => Some((1, oldest_first)),
        _ if is_datanode => None,
        Stage::Idle => Some((1, oldest_first)),
        // The youngest, so that the others come to an end.
        Stage::Busy if age >= grace / 5 => Some((2, age)),
        // It may be about to open a chain.
        Stage::Greeted if age >= grace * 2 => Some((3, oldest_first)),
        _ => None,
    }
}

impl Connection {
    /// Creates the state of a connection that was accepted now.
    pub fn new(stream: Arc<Socket>, grace: Duration) -> Connection {
        let state = Mutex::new(State { stage: Stage::New, since: Instant::now(), is_datanode: false });
        Connection { stream, grace, state, closed: Notify::new() }
    }

    /// The socket.
    pub fn stream(&self) -> &Arc<Socket> {
        &self.stream
    }

    /// What it does now.
    pub fn stage(&self) -> Stage {
        self.state.lock().stage
    }

    /// Whether its peer is another datanode.
    pub fn is_datanode(&self) -> bool {
        self.state.lock().is_datanode
    }

    /// Records that `Hello` has arrived.
    pub fn greet(&self, is_datanode: bool) {
        *self.state.lock() = State { stage: Stage::Greeted, since: Instant::now(), is_datanode };
    }

    /// Records what it does from now on.
    pub fn enter(&self, stage: Stage) {
        let mut state = self.state.lock();
        if state.stage != stage {
            (state.stage, state.since) = (stage, Instant::now());
        }
    }

    /// Whether it can be closed for a new one in a moment, unless it becomes a chain.
    pub fn yields_soon(&self) -> bool {
        self.stage() != Stage::Chain && !self.is_datanode()
    }

    /// Waits until it is closed for a new one.
    pub async fn closed(&self) {
        self.closed.notified().await;
    }
}

impl Limited for Connection {
    type Rank = (u8, Duration);

    fn rank(&self) -> Option<(u8, Duration)> {
        let State { stage, since, is_datanode } = *self.state.lock();
        rank(stage, since.elapsed(), is_datanode, self.grace)
    }

    fn close(&self) {
        tracing::debug!("connection closed to make room for a new one");
        let _ = self.stream.shutdown(Shutdown::Both);
        self.closed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::*;
    use super::*;

    #[test]
    fn strangers_yield_first_then_readers_and_never_a_chain_or_a_copy() {
        let rank = |(stage, ms, is_datanode)| {
            rank(stage, Duration::from_millis(ms), is_datanode, Duration::from_millis(500))
        };
        let clients = [(Idle, 900), (Idle, 0), (Busy, 100), (Busy, 900), (Greeted, 1000)];
        let first = [(New, 900, false), (New, 500, false), (Idle, 6000, true), (Greeted, 5000, false)];
        let in_order = first.into_iter().chain(clients.map(|(stage, ms)| (stage, ms, false)));
        assert!(in_order.map(|connection| rank(connection).unwrap()).is_sorted());
        let young = [(New, 499, false), (Greeted, 999, false), (Busy, 99, false), (Idle, 4999, true)];
        for stays in young.into_iter().chain([(Chain, 99_999, false), (Busy, 99_999, true)]) {
            assert_eq!(rank(stays), None, "{stays:?}");
        }
    }
}
