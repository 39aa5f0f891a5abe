//! The state that all parts of a gateway share.

use cairn_engine::{Cluster, FileSystem};
use cairn_gateway::budget::Budget;
use cairn_gateway::content::ContentReader;
use cairn_gateway::process::Process;
use cairn_host::clock::{Clock as _, RealClock};
use cairn_ops::http::StatusSource;
use cairn_ops::metrics::{MetricsSource, MetricsWriter};
use cairn_proto::Result;

use crate::config::Config;
use crate::encryption::KnownCoverage;
use crate::expiry_clock::ExpiryClock;
use crate::key_cache::KeyCache;
use crate::key_path::BucketDirectory;
use crate::ledger::Ledger;
use crate::metrics::Metrics;

/// State that the requests share. None of it matters to other gateways.
pub struct Gateway {
    /// The connection to the cluster. It acts as root; every operation names the user that it is for.
    pub cluster: Cluster,
    /// The cluster as root sees it.
    pub root: FileSystem,
    /// The settings.
    pub config: Config,
    /// The directory of the buckets.
    pub buckets: BucketDirectory,
    /// Access keys that were used lately.
    pub keys: KeyCache,
    /// Reads files for responses.
    pub content: ContentReader,
    /// Memory for the bodies of requests.
    pub memory: Budget,
    /// Memory for those of responses, apart, so that slow uploads stop no reader.
    pub response_memory: Budget,
    /// Content that counts for quotas before it has a key.
    pub ledger: tokio::sync::Mutex<Ledger>,
    /// The time by which objects and uploads expire.
    pub expiry_clock: ExpiryClock,
    /// Whether the disks are encrypted.
    pub encryption: KnownCoverage,
    /// Counters.
    pub metrics: Metrics,
    /// Whether it is ready, or stops.
    pub process: Process,
}

impl StatusSource for Gateway {
    fn ready(&self) -> Result<(), String> {
        self.process.ready()
    }
}

/// Returns the time of day in nanoseconds since 1970.
pub fn now_ns() -> i64 {
    RealClock.now_ns()
}

impl MetricsSource for Gateway {
    fn metrics(&self, page: &mut MetricsWriter<'_>) {
        let ready = if self.process.ready().is_ok() { 1.0 } else { 0.0 };
        page.gauge("cairn_s3_ready", "Whether the gateway can reach the cluster", ready);
        self.metrics.write(page);
    }
}
