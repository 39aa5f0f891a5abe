//! A gateway as a process: whether it is ready, what is under way in it, and how it stops.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_engine::Cluster;
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Time between two checks whether the cluster answers, and the timeout of each.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state of a gateway's process. Clones share it.
#[derive(Debug, Clone)]
pub struct Process {
    stopping: watch::Receiver<bool>,
    /// Why the cluster did not answer at the last check.
    trouble: Arc<Mutex<Option<String>>>,
}

impl Process {
    /// Begins a process that stops when `stopping` turns true, and lets it have many connections.
    pub fn start(stopping: watch::Receiver<bool>) -> Process {
        cairn_host::rlimit::raise_limit();
        Process { stopping, trouble: Arc::default() }
    }

    /// Whether it has begun to stop.
    pub fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Waits for the order to stop, or until nobody can give it any more.
    pub async fn wait_for_stop(&self) {
        _ = self.stopping.clone().wait_for(|stop| *stop).await;
    }

    /// Checks regularly whether the cluster answers, for as long as the future is polled. Keeps a session, by which commands
    /// find the gateway.
    pub async fn watch(&self, cluster: &Cluster) {
        loop {
            *self.trouble.lock() = match tokio::time::timeout(CHECK_INTERVAL, cluster.who_leads()).await {
                Ok(answer) => answer.err().map(|error| error.to_string()),
                Err(_) => Some(format!("the namenodes did not answer in {} s", CHECK_INTERVAL.as_secs())),
            };
            // The next round tries again.
            let _ = tokio::join!(
                tokio::time::timeout(CHECK_INTERVAL, cluster.open_session()),
                tokio::time::sleep(CHECK_INTERVAL)
            );
        }
    }

    /// Returns why clients should go to another gateway, if so.
    pub fn ready(&self) -> Result<(), String> {
        let stopping = self.is_stopping().then(|| "stopping".into());
        stopping.or_else(|| self.trouble.lock().clone()).map_or(Ok(()), Err)
    }
}

/// Ends the connection to the cluster. Writes that are dropped were never confirmed to their clients.
pub async fn disconnect(cluster: &Cluster) -> Result<()> {
    cluster.close().await.or_else(|error| if error.code == ErrorCode::Io { Ok(()) } else { Err(error) })
}

/// The number of connections or requests that are under way.
#[derive(Debug, Default)]
pub struct UnderWay(Arc<()>);

impl UnderWay {
    /// Counts one more, until the result is dropped.
    pub fn begin(&self) -> Arc<()> {
        Arc::clone(&self.0)
    }

    /// Returns the number.
    pub fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// Waits until there is none, but not longer than `limit`.
    pub async fn wait_for_none(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while self.count() > 0 && Instant::now() < deadline {
            tokio::time::sleep(limit / 200).await;
        }
    }
}
