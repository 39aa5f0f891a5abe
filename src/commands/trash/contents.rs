//! Reads the tree that an item has in `/.trash`, with the permissions of the user.

use cairn_cli::client::Client;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::Location;
use cairn_engine::{Error, ErrorCode, Metadata};
use cairn_metadata::trash::selection::{Contents, Entry};
use futures::StreamExt;

/// Returns where an item has what was at a path, if that is at or below its own.
pub fn place_of(item: &Entry, former: &ClusterPath) -> Option<ClusterPath> {
    let top = ClusterPath::new(&item.path);
    let directory = ClusterPath::new(format!("/.trash/{}/{}", item.uid, item.number).as_bytes());
    Some(directory.join(top.name()?).below(top.way_to(former)?))
}

/// Shows the former path and the attributes of all that an item has at and below `former`. Returns the errors.
async fn visit(
    client: &Client,
    item: &Entry,
    former: &ClusterPath,
    mut show: impl FnMut(ClusterPath, &Metadata),
) -> Vec<Error> {
    let Some(place) = place_of(item, former) else { return Vec::new() };
    let mut walk = match client.files.walk(Location::from(place.node()).with_path(former.as_os_str())).await {
        Ok(walk) => walk,
        Err(error) => return vec![error],
    };

    let mut errors = Vec::new();
    while let Some(found) = walk.next().await {
        match found {
            Ok(entry) => show(ClusterPath::from(entry.path()), entry.metadata()),
            Err(failure) => errors.push(failure.error),
        }
    }
    errors
}

/// Returns what a selection needs to know of an item's tree.
pub async fn read(client: &Client, item: &Entry) -> Contents {
    let mut contents = Contents::default();
    let add = |former: ClusterPath, found: &Metadata| match found.is_dir() {
        true => contents.add_directory(former.as_bytes(), found.mtime_ns),
        false => contents.add_file(former.as_bytes(), found.mtime_ns, found.ctime_ns),
    };

    if !visit(client, item, &ClusterPath::new(&item.path), add).await.is_empty() {
        contents.add_unreadable(item);
    }
    contents
}

/// Returns an entry for each file and directory that an item has at and below a path, apart from its top.
pub async fn entries_of(client: &Client, item: &Entry, former: &ClusterPath) -> Vec<Entry> {
    let mut entries = Vec::new();
    let add = |path: ClusterPath, found: &Metadata| {
        let mut entry = item.clone();
        entry.path = path.as_bytes().to_vec().into();
        entry.is_directory = found.is_dir();
        entry.names = 1;
        entry.bytes = if found.is_dir() { 0 } else { found.allocated };
        entries.extend((entry.path != item.path).then_some(entry));
    };

    let is_hidden = |error: &Error| is_out_of_reach(error) || error.code == ErrorCode::NotDirectory;
    if let Some(error) = visit(client, item, former, add).await.into_iter().find(|error| !is_hidden(error)) {
        client.report.failed(former.fails(error));
    }
    entries
}

/// Whether an error only says that a file is not for this user to see, or is gone.
pub fn is_out_of_reach(error: &Error) -> bool {
    matches!(
        error.code,
        ErrorCode::PermissionDenied | ErrorCode::NotPermitted | ErrorCode::NotFound | ErrorCode::Stale
    )
}
