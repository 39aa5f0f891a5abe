//! The writers of a gateway, and those among them that have lost their lease.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_engine::Cluster;
use parking_lot::{Mutex, MutexGuard};

use super::{Writer, closed};

/// Time without a sign of life of its client after which a lease is given up. Clients renew theirs every 30 s.
pub const LEASE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between checks for such leases.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The writers by inode.
#[derive(Default)]
pub struct Table(Mutex<HashMap<u64, Arc<Writer>>>);

impl Table {
    pub fn lock(&self) -> MutexGuard<'_, HashMap<u64, Arc<Writer>>> {
        self.0.lock()
    }

    pub fn remove(&self, writer: &Arc<Writer>) {
        if let Entry::Occupied(entry) = self.lock().entry(writer.inode)
            && Arc::ptr_eq(entry.get(), writer)
        {
            entry.remove();
        }
    }

    /// Takes a file from its writer. All that was acknowledged is published already; later bytes are kept if that
    /// works.
    pub async fn close(&self, writer: &Arc<Writer>) {
        if let Err(error) = writer.commit(false).await {
            tracing::info!(path = writer.path, %error, "bytes without an acknowledgement were lost");
        }
        writer.end(closed(writer));
        writer.settle().await;
        self.remove(writer);
        writer.lease.release().await;
    }
}

/// Ends writers whose lease is lost with this gateway's session, and those whose clients are gone.
pub fn watch(cluster: &Cluster, table: &Arc<Table>) {
    let weak = Arc::downgrade(table);
    cluster.on_session_lost(move |session| {
        let Some(table) = weak.upgrade() else { return };
        let lost: Vec<_> =
            table.lock().values().filter(|writer| writer.lease.is_of(session)).cloned().collect();
        for writer in lost {
            writer.end(closed(&writer));
        }
    });
    cairn_host::spawn(close_idle(Arc::downgrade(table)));
}

async fn close_idle(table: Weak<Table>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(table) = table.upgrade() else { return };
        let idle: Vec<_> =
            table.lock().values().filter(|writer| writer.idle_for() >= LEASE_TIMEOUT).cloned().collect();
        for writer in idle {
            if writer.was_given_up() {
                continue;
            }
            tracing::info!(path = writer.path, client = writer.client, "lease not renewed; it is given up");
            let table = Arc::clone(&table);
            // A file whose bytes cannot be committed now must not hold up the others.
            cairn_host::spawn(async move { table.close(&writer).await });
        }
    }
}
