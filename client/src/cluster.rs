//! The connection to a cluster.

use std::time::Duration;

use crate::convert::{Convert, convert_fields, wrap};
use crate::{Config, Result};

/// A connection to a cluster, for [`crate::FileSystem::new`] and [`crate::Admin::new`]. Clones share its session, caches
/// and buffers.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) engine: cairn_engine::Cluster,
}

wrap!(cairn_engine::Cluster => Cluster);

impl Cluster {
    /// Connects to the cluster, within an operation's timeout. A session is opened by the first mutation.
    pub async fn connect(config: Config) -> Result<Cluster> {
        cairn_engine::Cluster::connect(config.convert()).await.convert()
    }

    /// Ends the session. Applies delegated operations, with the content of files that were closed
    /// among them, but commits no other written bytes: call [`Cluster::flush`] first.
    ///
    /// Fails with `Io` if acknowledged changes are lost or may be: writes that are not committed, delegated operations
    /// that are not applied, or an earlier loss that no call has reported. After any other error, only the session is
    /// left, until it expires.
    pub async fn close(&self) -> Result<()> {
        self.engine.close().await.convert()
    }

    /// Commits all bytes written through any file, and all changes in delegated directories. Returns the latest loss that no
    /// file or directory has reported, such as that of a file that was closed before, or else the first error.
    pub async fn flush(&self) -> Result<()> {
        self.engine.flush().await.convert()
    }

    /// Returns whether all writes and changes are committed. A loss may still be unreported.
    pub fn is_flushed(&self) -> bool {
        self.engine.is_flushed()
    }

    /// Returns the time for which an operation waits for a cluster that does not answer.
    pub fn operation_timeout(&self) -> Duration {
        self.engine.operation_timeout()
    }

    /// Returns the cluster's id.
    pub fn cluster_id(&self) -> String {
        self.engine.cluster_id()
    }

    /// Returns the values of the client's counters.
    pub fn metrics(&self) -> Metrics {
        self.engine.metrics().convert()
    }
}

/// Runs `work` for a user of a server: its requests, and the bytes of the files that it opens, are counted for that user and
/// keep to the user's limit, whatever their credentials. It gives no rights.
pub fn for_user<F: Future>(uid: u32, work: F) -> impl Future<Output = F::Output> {
    cairn_engine::for_user(uid, work)
}

/// Values of the counters since the client was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Metrics {
    /// Bytes acknowledged by every replica of their chain.
    pub bytes_written: u64,
    /// Bytes received from datanodes, checksums verified.
    pub bytes_read: u64,
    /// Bytes read from files of replicas on this host, checksums verified.
    pub bytes_read_here: u64,
    /// Chains abandoned because a datanode failed or stalled.
    pub chain_failures: u64,
    /// Times that the stream to the leader was opened again, to another namenode or the same one.
    pub leader_changes: u64,
    /// Calls, appends and reads that were sent again.
    pub retries: u64,
    /// Bytes that were written and wait for the acknowledgement of their replicas.
    pub bytes_waiting: u64,
    /// Maximum number of bytes that may wait so; further writes are delayed.
    pub bytes_waiting_limit: u64,
    /// Approximate memory of known layouts, in bytes.
    pub layout_bytes: u64,
    /// Inodes in directories that are delegated to this client.
    pub delegated_inodes: u64,
    /// Delegated operations that the namenode has not applied yet.
    pub deeds_waiting: u64,
    /// Delegated operations so far.
    pub deeds: u64,
    /// Reads for which a second replica was read because the first was slow.
    pub hedged_reads: u64,
}

convert_fields!(cairn_engine::Metrics => Metrics {
    bytes_written, bytes_read, bytes_read_here, chain_failures, leader_changes, retries, bytes_waiting,
    bytes_waiting_limit, layout_bytes, delegated_inodes, deeds_waiting, deeds, hedged_reads
});
