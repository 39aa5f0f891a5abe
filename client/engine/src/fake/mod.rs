//! A cluster in this process for the client's tests: the real state machine behind a namenode's RPC, and
//! datanodes that keep chunks in memory.

mod datanode;
mod memory;
mod namenode;
pub(crate) mod store;

pub(crate) use datanode::{Datanode, FaultMode};
pub(crate) use memory::Memory;
pub(crate) use namenode::Group;

use crate::{Cluster, Config, fs};

/// Names a path that begins at an inode.
pub(crate) fn at(inode: u64, path: &str) -> fs::NodeRef {
    fs::NodeRef { inode, path: path.to_owned().into() }
}

impl Group {
    /// Connects a client with short timeouts to this group.
    pub(crate) async fn client(&self) -> Cluster {
        let config = Config {
            namenodes: self.addresses.clone(),
            operation_timeout: std::time::Duration::from_secs(20),
            stall_timeout: std::time::Duration::from_millis(500),
            read_timeout: std::time::Duration::from_millis(800),
            probe_after: std::time::Duration::from_millis(300),
            ..Config::default()
        };
        Cluster::connect(config).await.unwrap()
    }
}

/// Stops the runtime's clock until it is dropped, so that no time limit ends however slow the machine is.
pub(crate) struct StoppedClock {
    _keep_blocking: std::sync::mpsc::Sender<()>,
}

impl StoppedClock {
    pub(crate) fn new() -> StoppedClock {
        // A paused clock jumps to the next timer unless a blocking task runs. That ends, so that a test which hangs fails.
        let (sender, receiver) = std::sync::mpsc::channel();
        tokio::task::spawn_blocking(move || receiver.recv_timeout(std::time::Duration::from_secs(60)));
        tokio::time::pause();
        StoppedClock { _keep_blocking: sender }
    }
}

impl Drop for StoppedClock {
    fn drop(&mut self) {
        tokio::time::resume();
    }
}
