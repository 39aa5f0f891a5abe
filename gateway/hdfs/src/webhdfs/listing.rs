//! Listings of directories of any size, sent page by page.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ErrorCode;
use futures::stream::{self, StreamExt};
use http::Response;

use super::json;
use super::response::{self, Body};
use crate::exception::{Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::proto::DirectoryListing;
use crate::protocol::Hdfs;

/// Returns the entries after `start_after`, as many as fit into a page.
pub async fn page(hdfs: Hdfs<'_>, path: &str, start_after: Bytes) -> Result<DirectoryListing> {
    let listing = hdfs.listing(path, start_after, false).await?;
    listing.ok_or_else(|| Exception::file_not_found(format!("File {path} does not exist.")))
}

/// Sends all entries. An error after the first page ends the connection, because the status is sent by then.
pub async fn list_status(gateway: &Arc<Gateway>, caller: &Caller, path: &str) -> Result<Response<Body>> {
    let first = page(Hdfs::new(gateway, caller), path, Bytes::new()).await?;
    let (text, next) =
        (format!("{{\"FileStatuses\":{{\"FileStatus\":[\n{}", entries(&first)), last_name(&first));
    let Some(next) = next else {
        return Ok(response::document(http::StatusCode::OK, "application/json", text + END));
    };
    let (gateway, caller, path) = (Arc::clone(gateway), caller.clone(), path.to_owned());
    let more = stream::try_unfold(Some(next), move |after| {
        let (gateway, caller, path) = (Arc::clone(&gateway), caller.clone(), path.clone());
        async move {
            let Some(after) = after else { return Ok(None) };
            let page = page(Hdfs::new(&gateway, &caller), &path, after).await;
            let page = page.map_err(|exception| ErrorCode::Io.because(exception.message))?;
            let separator = if page.partial_listing.is_empty() { "" } else { ",\n" };
            Ok(Some((Bytes::from(format!("{separator}{}", entries(&page))), last_name(&page))))
        }
    });
    let text = stream::iter([Ok(Bytes::from(text))]).chain(more);
    Ok(response::results(text.chain(stream::iter([Ok(Bytes::from_static(END.as_bytes()))]))))
}

/// The end of a listing.
const END: &str = "\n]}}\n";

fn entries(page: &DirectoryListing) -> String {
    let entries = page.partial_listing.iter().map(|status| json::file_status(status).to_string());
    entries.collect::<Vec<String>>().join(",\n")
}

/// Returns the name after which the next page begins; `None`: there is none.
pub fn last_name(page: &DirectoryListing) -> Option<Bytes> {
    page.partial_listing.last().filter(|_| page.remaining_entries > 0).map(|last| last.path.clone())
}
