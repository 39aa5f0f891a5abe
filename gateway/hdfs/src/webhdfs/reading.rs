//! The content of files: reading it, and its checksum.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use cairn_engine::Handle;
use cairn_proto::fs::Attr;
use futures::{Stream, TryStreamExt};
use http::Response;

use super::WebServer;
use super::checksum::FileChecksum;
use super::request::WebRequest;
use super::response::{self, Body};
use crate::exception::{At, Exception, Result};
use crate::method::Caller;
use crate::protocol::files::open_at;

/// Sends a range of a file.
pub async fn open(server: &WebServer, caller: &Caller, request: &WebRequest) -> Result<Response<Body>> {
    let (path, query) = (&request.path, &request.query);
    let (offset, length) = (query.size("offset")?.unwrap_or(0), query.size("length")?);
    let (file, open) = open_at(&server.gateway, caller, path).await?;
    if offset >= file.size && file.size > 0 {
        let size = file.size;
        return Err(Exception::io(format!(
            "Offset={offset} out of the range [0, {size}); OPEN, path={path}"
        )));
    }
    let length = length.unwrap_or(u64::MAX).min(file.size.saturating_sub(offset));
    Ok(response::content(length, content(server, &file, open, offset, length)))
}

/// Returns the checksum that clients compare after a copy.
pub async fn checksum(server: &WebServer, caller: &Caller, path: &str) -> Result<Response<Body>> {
    let (file, open) = open_at(&server.gateway, caller, path).await?;
    if server.gateway.writers.is_under_construction(file.inode).await.at(path)? {
        return Err(Exception::io(format!("{path} has no checksum while it is being written")));
    }
    let mut checksum = FileChecksum::new(server.gateway.blocks.size(&file));
    let mut pieces = pin!(content(server, &file, open, 0, file.size));
    while let Some(piece) = pieces.try_next().await.at(path)? {
        checksum.update(&piece);
    }
    Ok(response::result(&checksum.finish()))
}

/// Streams a range of one version of a file, which stays open meanwhile.
fn content(
    server: &WebServer,
    file: &Attr,
    open: Handle,
    offset: u64,
    length: u64,
) -> impl Stream<Item = cairn_proto::Result<Bytes>> + Send + 'static + use<> {
    let gateway = Arc::clone(&server.gateway);
    let on_read = move |bytes| gateway.metrics.read(bytes);
    server
        .content
        .stream(&server.gateway.cluster, file, offset, length, on_read)
        .inspect_ok(move |_| _ = &open)
}
