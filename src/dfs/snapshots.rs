//! `-createSnapshot`, `-renameSnapshot` and `-deleteSnapshot`.

use std::os::unix::ffi::OsStrExt;

use anyhow::Result;
use cairn_cli::client::Client;
use cairn_cli::output;
use cairn_cli::path_error::At;
use cairn_proto::snapshot::SNAPSHOT_DIR_NAME;

use super::paths::cluster_path;
use super::print_path;
use super::syntax::Request;

/// Creates a snapshot and prints its path.
pub async fn create(client: &Client, request: &Request) -> Result<()> {
    let (directory, name) = (cluster_path(&request.arguments[0])?, request.arguments.get(1));
    let made =
        client.files.create_snapshot(&directory, name.cloned().unwrap_or_default()).await.at(&directory)?;
    print_path("Created snapshot ", request, &directory.join(SNAPSHOT_DIR_NAME).join(made.name.as_bytes()))
}

/// Gives a snapshot another name.
pub async fn rename(client: &Client, request: &Request) -> Result<()> {
    let (directory, old, new) =
        (cluster_path(&request.arguments[0])?, &request.arguments[1], &request.arguments[2]);
    client.files.rename_snapshot(&directory, old, new).await.at(&directory)?;
    let directory = output::path(&directory);
    output::print_line(format!("Renamed snapshot {} to {} under {directory}", old.display(), new.display()))
}

/// Deletes a snapshot.
pub async fn delete(client: &Client, request: &Request) -> Result<()> {
    let (directory, name) = (cluster_path(&request.arguments[0])?, &request.arguments[1]);
    client.files.remove_snapshot(&directory, name).await.at(&directory)?;
    output::print_line(format!("Deleted snapshot {} under {}", name.display(), output::path(&directory)))
}
