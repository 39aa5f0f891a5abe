//! Verbs that change the content of a file. Like Hadoop's clients, they need its lease.

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::{Access, Location};
use cairn_engine::{Error, ErrorCode, Metadata, fs};
use cairn_gateway::rules::concat::{Concat, Stopped};
use cairn_gateway::rules::lease::{self, Lease};

use super::expand;
use super::syntax::Request;

/// Takes the lease of a file that the user may write, and returns the file as its last writer has left it. Unless it is
/// released, the lease ends with the session.
pub async fn take_lease(
    client: &Client,
    path: &ClusterPath,
    file: &Metadata,
) -> Result<(Lease, fs::Attr), PathError> {
    if file.is_dir() {
        return Err(path.fails(ErrorCode::IsDirectory));
    }
    client.files.access(file, Access::WRITE).await.at(path)?;
    Lease::for_command(client.cluster(), file.number).await.map_err(explained).at(path)
}

fn explained(error: Error) -> Error {
    match error.code {
        // Only this code is printed with its detail.
        ErrorCode::Busy => {
            ErrorCode::Invalid.because("another client is writing or has locked it; retry when it is closed")
        }
        _ => error,
    }
}

/// Cuts files. Unlike `cairn truncate`, it does not make them longer.
pub async fn truncate(client: &Client, request: &Request) -> Result<()> {
    let text = request.arguments[0].to_string_lossy();
    let length: u64 =
        text.parse().map_err(|_| Usage("Illegal length, a non-negative integer expected".into()))?;
    for path in expand(client, &request.arguments[1..]).await? {
        let Some(file) = client.report.ok(client.stat(&path, true).await) else { continue };
        let Some((lease, attr)) = client.report.ok(take_lease(client, &path, &file).await) else { continue };
        if length > attr.size {
            let (old, what) = (attr.size, "Cannot truncate to a larger file size");
            return Err(Usage(format!("{what}. Current size: {old}, truncate size: {length}.")).into());
        }
        let cut =
            client.files.set_attr(&file, fs::SetAttr { size: Some(length), ..Default::default() }).await;
        lease.release().await;
        if client.report.ok(cut.at(&path)).is_some() {
            output::print_line(format!("Truncated {} to length: {length}", output::path(&path)))?;
        }
    }
    Ok(())
}

/// Moves the content of files to the end of another one.
pub async fn concat(client: &Client, request: &Request) -> Result<()> {
    let paths = expand(client, &request.arguments).await?;
    // Without the first path, a source would be taken for the target.
    let Some((target, sources)) = paths.split_first().filter(|_| client.report.failures() == 0) else {
        return Ok(());
    };
    if sources.len() < 2 {
        bail!("The number of source paths is less than 2. <target path> <src path> <src path> ...");
    }
    let file = client.stat(target, true).await?;
    let mut concat = Concat::new(client.files.clone(), file.number);
    for path in sources {
        let source = client.readable(path).await?;
        concat.add(Location::from(path).node().at(path)?, (&source).into()).await.at(path)?;
        lease::require_closed(client.cluster(), source.number).await.map_err(explained).at(path)?;
    }
    take_lease(client, target, &file).await?;
    let Err(Stopped { moved, error }) = concat.run(0).await else { return Ok(()) };
    if moved > 0 {
        bail!(
            "{target}: stopped: {error}; the sources before {} are moved, repeat it with the others",
            sources[moved]
        );
    }
    Err(target.fails(error).into())
}
