//! Says what a command waits for, and why a cluster cannot be reached.
//!
//! The client library retries until its timeout. Its user wants to know the reason before that.

use std::future::Future;
use std::time::Duration;

use cairn_engine::fs::{ClusterStatus, Liveness};
use cairn_engine::{Cause, Cluster, Probe, WaitCause};
use cairn_host::Env;
use futures::future::BoxFuture;
use futures::future::join_all;

use crate::exit;

/// Time after which a waiting command explains itself.
const FIRST_NOTICE: Duration = Duration::from_secs(2);
/// Time between later looks at the cause, which is printed again if it has changed.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two looks at the client's own record of its calls, which cost no request.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time limit for the answer of a namenode.
const PROBE_TIMEOUT: Duration = cairn_host::net::FIRST_REPLY_TIMEOUT;

/// Why an address is no way into the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    address: String,
    why: String,
    /// Waiting does not help: the address is wrong.
    pub is_permanent: bool,
    /// The cause is one of those that this module knows. Else the client library's error says more.
    pub is_known: bool,
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.address, self.why)
    }
}

/// Returns what is wrong with each address; nothing if one of them leads to the leader.
pub fn obstacles<'a>(namenodes: &'a [String], machine: &'a Env) -> BoxFuture<'a, Vec<Obstacle>> {
    Box::pin(async move {
        let found = join_all(namenodes.iter().map(|address| obstacle(address, machine))).await;
        match found.iter().any(Option::is_none) {
            true => Vec::new(),
            false => found.into_iter().flatten().collect(),
        }
    })
}

async fn obstacle(address: &str, machine: &Env) -> Option<Obstacle> {
    let because = |why: &str, is_permanent| {
        Some(Obstacle { address: address.to_owned(), why: why.to_owned(), is_permanent, is_known: true })
    };
    if cairn_host::net::resolve(address).await.is_err() {
        // A service may start before the network does, and has to wait; a person has mistyped the name.
        return because("the name does not resolve", exit::is_on_terminal());
    }
    match Probe::of(address, machine, PROBE_TIMEOUT).await {
        Ok(probe) if !probe.reply.leader_address.is_empty() => None,
        Ok(probe) if probe.reply.blank => {
            because("a new namenode; it waits for the others of its cluster", false)
        }
        Ok(_) => because("a namenode without a leader; a majority of the namenodes must run", false),
        Err(error) => {
            let known = error.cause.and_then(in_words);
            let is_known = known.is_some();
            let (why, is_permanent) = known.unwrap_or((last_part(&error.detail), false));
            Some(Obstacle { address: address.to_owned(), why: why.to_owned(), is_permanent, is_known })
        }
    }
}

/// Says in a few words why a namenode does not answer, and whether the address is wrong.
fn in_words(cause: Cause) -> Option<(&'static str, bool)> {
    match cause {
        Cause::ConnectionRefused => Some(("connection refused; no namenode listens there", false)),
        Cause::NoAnswer => Some(("no answer", false)),
        Cause::WrongProtocol => {
            Some(("not a namenode; is it the port of a datanode or of the dashboard?", true))
        }
        _ => None,
    }
}

fn last_part(detail: &str) -> &str {
    let cause = detail.rsplit_once(": ").map_or(detail, |(_, cause)| cause);
    cause.split(" (os error").next().unwrap_or(cause)
}

/// Joins obstacles for a message.
pub fn joined(obstacles: &[Obstacle]) -> String {
    obstacles.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

/// Runs `connecting`. After a while, stderr gets the reason why it takes long; if all addresses are wrong, this
/// returns what is wrong with them.
pub async fn connected<T>(
    connecting: impl Future<Output = T>,
    namenodes: &[String],
    machine: &Env,
) -> Result<T, Vec<Obstacle>> {
    let explain = async {
        tokio::time::sleep(FIRST_NOTICE).await;
        let mut last = Vec::new();
        loop {
            let found = obstacles(namenodes, machine).await;
            if !found.is_empty() && found.iter().all(|obstacle| obstacle.is_permanent) {
                return found;
            }
            if found != last && !found.is_empty() {
                exit::print_stderr(format_args!("cairn: waiting for the cluster: {}", joined(&found)));
            }
            last = found;
            tokio::time::sleep(NOTICE_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        done = connecting => Ok(done),
        wrong = explain => Err(wrong),
    }
}

/// Says, by `note`, what a command on a cluster waits for. Runs until it is dropped.
pub async fn watch(cluster: Cluster, note: impl Fn(String)) {
    tokio::join!(watch_leader(&cluster, &note), watch_datanodes(&cluster, &note));
}

/// Says once for each outage that calls wait for a leader.
async fn watch_leader(cluster: &Cluster, note: impl Fn(String)) {
    let mut is_told = false;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if cluster.silent_for() < FIRST_NOTICE {
            is_told = false;
            continue;
        }

        let cause = cluster.wait_cause();
        let is_worth_telling = match cause {
            WaitCause::NoLeader | WaitCause::Unreachable(_) => true,
            // It may only be busy, which is no reason for mail from cron.
            WaitCause::SilentLeader => exit::is_on_terminal(),
            _ => false,
        };
        if is_worth_telling && !is_told {
            note(format!("waiting for the cluster: {cause}"));
            is_told = true;
        }
    }
}

/// Tells a terminal that the cluster has no live datanodes. Scripts spare the leader these queries.
async fn watch_datanodes(cluster: &Cluster, note: impl Fn(String)) {
    if !exit::is_on_terminal() {
        return std::future::pending().await;
    }
    tokio::time::sleep(FIRST_NOTICE).await;
    let mut last = None;
    loop {
        let reason = match tokio::time::timeout(PROBE_TIMEOUT, cluster.status()).await {
            Ok(Ok(status)) => lack(&status),
            _ => None,
        };
        if let Some(reason) = reason.as_ref().filter(|_| reason != last) {
            note(reason.clone());
        }
        last = reason;
        tokio::time::sleep(NOTICE_INTERVAL).await;
    }
}

/// Returns what the cluster lacks to store data, if that keeps every command waiting.
fn lack(status: &ClusterStatus) -> Option<String> {
    let live = status.datanodes.iter().any(|node| node.liveness() == Liveness::Live);
    match status.datanodes.len() {
        _ if live => None,
        0 => Some("the cluster has no datanodes; start some with `cairn datanode`".into()),
        count => Some(format!("waiting for datanodes: none of {count} is live")),
    }
}

#[cfg(test)]
mod tests {
    use cairn_engine::fs::DatanodeInfo;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn the_cause_is_said_in_words() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, machine) = (listener.local_addr().unwrap().to_string(), Env::default());
        let said =
            async || obstacle(&address, &machine).await.map(|found| (found.why, found.is_permanent)).unwrap();
        let web_server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            // After the client's preface and its request.
            stream.read_exact(&mut [0; 100]).await.unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
            stream
        };
        let ((why, is_permanent), _stream) = tokio::join!(said(), web_server);
        assert!(why.starts_with("not a namenode") && is_permanent, "{why}");
        assert_eq!(said().await, ("no answer".into(), false));
        drop(listener);
        assert_eq!(said().await, ("connection refused; no namenode listens there".into(), false));
        assert_eq!(last_part("namenode a:1: No route to host (os error 113)"), "No route to host");
    }

    #[test]
    fn a_cluster_without_datanodes_is_waited_for() {
        let node = |liveness: Liveness| DatanodeInfo { liveness: liveness as i32, ..Default::default() };
        let of = |datanodes: Vec<DatanodeInfo>| lack(&ClusterStatus { datanodes, ..Default::default() });
        assert!(of(vec![]).unwrap().contains("no datanodes"));
        assert!(of(vec![node(Liveness::Dead), node(Liveness::Suspect)]).unwrap().contains("none of 2"));
        assert_eq!(of(vec![node(Liveness::Dead), node(Liveness::Live)]), None);
    }
}
