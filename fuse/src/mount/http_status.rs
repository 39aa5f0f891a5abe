//! Status and metrics of a mount, for the HTTP server.

use std::sync::Weak;

use cairn_ops::http::StatusSource;
use cairn_ops::metrics::{MetricsSource, MetricsWriter};

use crate::mount::state::MountState;

/// The source of a mount's status. It does not keep the mount alive.
pub(crate) struct HttpStatus {
    pub(crate) mount: Weak<MountState>,
}

impl StatusSource for HttpStatus {
    fn ready(&self) -> Result<(), String> {
        match self.mount.upgrade() {
            Some(_) => Ok(()),
            None => Err("it is unmounted".into()),
        }
    }
}

impl MetricsSource for HttpStatus {
    fn metrics(&self, page: &mut MetricsWriter<'_>) {
        let Some(mount) = self.mount.upgrade() else { return };
        mount.parts.requests.metrics.write(page);
        let done = mount.parts.cluster.metrics();
        page.counter(
            "cairn_client_read_bytes",
            "Bytes received from datanodes and verified",
            done.bytes_read,
        );
        page.counter(
            "cairn_client_local_read_bytes",
            "Bytes read from replicas' files on this host and verified",
            done.bytes_read_here,
        );
        page.counter("cairn_client_written_bytes", "Bytes that all replicas have", done.bytes_written);
        page.gauge(
            "cairn_client_dirty_bytes",
            "Written bytes that wait for their replicas",
            done.bytes_waiting as f64,
        );
        let limit = done.bytes_waiting_limit as f64;
        page.gauge("cairn_client_dirty_limit_bytes", "Bytes that may wait before writers do", limit);
        page.gauge(
            "cairn_client_layout_cache_bytes",
            "Memory for where files lie, about",
            done.layout_bytes as f64,
        );
        page.gauge(
            "cairn_client_delegated_inodes",
            "Inodes delegated to this mount",
            done.delegated_inodes as f64,
        );
        page.gauge(
            "cairn_client_delegated_ops_pending",
            "Changes in delegated directories that the namenodes do not know yet",
            done.deeds_waiting as f64,
        );
        page.counter("cairn_client_delegated_ops", "Changes made in delegated directories", done.deeds);
        page.counter(
            "cairn_client_chain_failures",
            "Write chains that failed with a datanode",
            done.chain_failures,
        );
        page.counter("cairn_client_leader_changes", "Moves to another namenode", done.leader_changes);
        page.counter("cairn_client_retries", "Calls, appends and reads sent again", done.retries);
        page.counter("cairn_client_hedged_reads", "Reads retried on a second replica", done.hedged_reads);
    }
}
