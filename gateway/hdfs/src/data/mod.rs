//! The data port: clients read and write blocks here, as at an HDFS datanode.

mod block_checksum;
mod checksum;
mod connection;
mod login;
mod packet;
mod read;
mod received;
mod wire;
mod write;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway::content::ContentReader;
use cairn_gateway::permit::Permit;
use cairn_proto::fs::Attr;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::gateway::Gateway;
use crate::metrics::Port;
use connection::Connection;

/// Maximum number of bytes that arrived and are not committed, over all connections.
const MAX_RECEIVED_BYTES: usize = 256 << 20;
/// Maximum number of connections for which bytes are read ahead.
const MAX_READ_AHEAD: usize = 64;
/// Size of the reads of all other connections, in bytes.
const SINGLE_READ_BYTES: u64 = 256 << 10;
/// Number of bytes that are read before anything is read ahead: most seeks read less.
const FIRST_BYTES: u64 = 128 << 10;

/// State that the connections share.
struct DataServer {
    gateway: Arc<Gateway>,
    /// Permits for received bytes in memory.
    received: Arc<Semaphore>,
    reader: ContentReader,
}

impl DataServer {
    /// Streams a range of a file. Each piece but the last one ends at a multiple of 128 KiB in the file.
    fn content(
        &self,
        file: Attr,
        Range { start, end }: Range<u64>,
    ) -> BoxStream<'_, cairn_proto::Result<Bytes>> {
        let middle = (start + 1).next_multiple_of(FIRST_BYTES).min(end);
        let parts = [(start, middle - start), (middle, end - middle)];
        let read =
            move |(offset, length)| self.reader.stream(&self.gateway.cluster, &file, offset, length, drop);
        futures::stream::iter(parts).flat_map(read).boxed()
    }
}

/// Serves connections for as long as the future is polled.
pub async fn serve(listener: TcpListener, gateway: Arc<Gateway>) {
    let max_connections = gateway.config.max_connections;
    let server = Arc::new(DataServer {
        gateway,
        received: Arc::new(Semaphore::new(MAX_RECEIVED_BYTES)),
        reader: ContentReader::new(MAX_READ_AHEAD, SINGLE_READ_BYTES),
    });
    let mut connections = JoinSet::new();
    loop {
        let (stream, client) = cairn_ops::accept(&listener, &mut connections).await;
        if connections.len() >= max_connections {
            // Clients try another datanode, and later this one again.
            tracing::warn!(%client, max_connections, "too many connections to the data port; closing one");
            continue;
        }
        let server = Arc::clone(&server);
        connections.spawn(async move {
            let _counted = server.gateway.metrics.connections(Port::Data).begin();
            let permit = Permit::default();
            let Ok(enforcing) = permit.enforce(&stream) else { return };
            if let Some(connection) = Connection::open(&server.gateway, stream, client.ip(), permit).await {
                tokio::select! {
                    () = connection.serve(&server) => {}
                    never = enforcing => match never {},
                }
            }
        });
    }
}
