//! Verbs that change or print files, where the output is Hadoop's.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use cairn_cli::client::Client;
use cairn_cli::exit::Usage;
use cairn_cli::output;
use cairn_cli::path_error::{At, PathError};
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::rights::{Extended, OWNER_ONLY};
use cairn_engine::{ErrorCode, Metadata};
use cairn_gateway::rules::replication;
use cairn_transfer::local::{self, Replacement, replaceable};
use cairn_transfer::tree::{self, Entry, Walk};
use flate2::write::MultiGzDecoder;
use futures::{StreamExt, TryStreamExt};
use tokio::io::{AsyncWriteExt, Stdout};

use super::paths::{cluster_path, local_path};
use super::syntax::Request;
use super::{expand, named, print_path};
use crate::commands::rm::{self, Fate, remove_one};
use crate::commands::{cat, setrep};

/// The first bytes of a gzip file.
const GZIP: &[u8] = &[0x1f, 0x8b];

/// Removes files and directories. Names that went into the trash are not printed, as in Hadoop.
pub async fn rm(client: &Client, request: &Request) -> Result<()> {
    let recursive = request.has("r") || request.has("R") || request.verb.name == "rmr";
    let options = rm::Options {
        recursive,
        force: request.has("f"),
        interactive: false,
        skip_trash: request.has("skipTrash"),
    };
    let is_missing = |error: &PathError| error.is(ErrorCode::NotFound) || error.is(ErrorCode::NotDirectory);
    let mut uses_trash = false;
    for word in &request.arguments {
        let paths = cairn_transfer::pattern::names(client, &cluster_path(word)?, true).await;
        if options.force && paths.as_ref().is_err_and(is_missing) {
            continue;
        }
        for path in client.report.ok(paths).unwrap_or_default() {
            match remove_one(client, &options, &path).await? {
                Fate::Deleted => print_path("Deleted ", request, &path)?,
                Fate::InTrash => uses_trash = true,
                Fate::Kept => {}
            }
        }
    }
    if uses_trash {
        rm::warn_if_too_full(client).await;
    }
    Ok(())
}

/// Removes empty directories.
pub async fn rmdir(client: &Client, request: &Request) -> Result<()> {
    for path in expand(client, &request.arguments).await? {
        match client.files.remove_dir(&path).await {
            Err(error) if error.code == ErrorCode::NotEmpty && request.has("-ignore-fail-on-non-empty") => {}
            result => drop(client.report.ok(result.at(&path))),
        }
    }
    Ok(())
}

/// Joins files, and those of directories, into a local file.
pub async fn getmerge(client: &Client, request: &Request) -> Result<()> {
    let (to, sources) = request.arguments.split_last().ok_or_else(|| anyhow!("no destination"))?;
    let target = PathBuf::from(local_path(to));
    let (target, old) = replaceable(&target).at(&target)?;
    // What one of the sources keeps from a user, the whole does, too.
    let mut mode = 0o666 & !client.files.umask();
    let (replacement, file) = Replacement::begin(&target, "getmerge").at(&target)?;
    let mut out = tokio::fs::File::from_std(file);
    for source in named(client, sources).await? {
        let parts = if source.attr.is_dir() {
            tree::listed(client, &source.path, &source.attr).await
        } else {
            vec![source]
        };
        for Entry { path, attr, depth, .. } in parts {
            if depth > 0 && !attr.is_file() || attr.size == 0 && request.has("skip-empty-file") {
                continue;
            }
            client.require_read(&path, &attr).await?;
            let rights = client.files.rights_of(&(&attr).into(), false).await.at(&path)?;
            mode &= rights.mode_without_list() | OWNER_ONLY;
            cat::copy(client, client.read(&path, &attr, 0..u64::MAX), &mut out).await?;
            if request.has("nl") {
                out.write_all(b"\n").await?;
            }
        }
    }
    out.flush().await?;
    if client.report.failures() == 0 {
        let file = out.into_std().await;
        match old {
            Some(old) => local::give(&file, &old, &Extended::new(), None).map(drop),
            None => file.set_permissions(std::fs::Permissions::from_mode(mode)),
        }
        .at(&target)?;
        replacement.publish(&target, true).at(&target)?;
    }
    Ok(())
}

/// Prints files; those that are compressed by gzip in plain text.
pub async fn text(client: &Client, request: &Request) -> Result<()> {
    let mut out = tokio::io::stdout();
    for path in expand(client, &request.arguments).await? {
        let Some(attr) = client.report.ok(client.readable(&path).await) else { continue };
        let head = client.read(&path, &attr, 0..GZIP.len() as u64).next().await;
        if matches!(head, Some(Ok(bytes)) if bytes == GZIP) {
            client.report.ok(unzip(client, &path, &attr, &mut out).await);
        } else {
            cat::copy(client, client.read(&path, &attr, 0..u64::MAX), &mut out).await?;
        }
    }
    Ok(out.flush().await?)
}

async fn unzip(client: &Client, path: &ClusterPath, attr: &Metadata, out: &mut Stdout) -> Result<()> {
    let mut decoder = MultiGzDecoder::new(Vec::new());
    let mut pieces = client.read(path, attr, 0..u64::MAX);
    let damaged = |error: std::io::Error| path.fails(ErrorCode::Invalid.because(error.to_string()));
    while let Some(piece) = pieces.try_next().await? {
        // A small part at a time, because a few bytes can unfold into many.
        for part in piece.chunks(4 << 10) {
            decoder.write_all(part).map_err(damaged)?;
            out.write_all(decoder.get_ref()).await?;
            decoder.get_mut().clear();
        }
    }
    out.write_all(&decoder.finish().map_err(damaged)?).await?;
    Ok(())
}

/// Creates empty files.
pub async fn touchz(client: &Client, request: &Request) -> Result<()> {
    for word in &request.arguments {
        let path = cluster_path(word)?;
        client.report.ok(match client.stat_if_exists(&path, true).await {
            Ok(Some(attr)) if attr.is_dir() => Err(path.fails(ErrorCode::IsDirectory)),
            Ok(Some(attr)) if attr.size > 0 => {
                Err(path.fails(ErrorCode::Invalid.because("Not a zero-length file")))
            }
            Ok(_) => client.create(&path, 0o666).await,
            Err(error) => Err(error),
        });
    }
    Ok(())
}

/// Sets the replication of files, and of all files below directories.
pub async fn setrep(client: &Client, request: &Request) -> Result<()> {
    let text = request.arguments[0].to_string_lossy();
    let wanted: u32 =
        text.parse().map_err(|_| Usage("Illegal replication, a positive integer expected".into()))?;
    let (mut walk, mut changed) =
        (Walk::new(client, expand(client, &request.arguments[1..]).await?), Vec::new());
    while let Some(entry) = walk.next_listed().await {
        if !entry.attr.is_file() {
            continue;
        }
        let set = replication::set(client.cluster(), client.cred(), &(&entry.attr).into(), wanted).await;
        let path = output::path(&entry.path).to_string();
        match entry.outcome(client, set.at(&entry.path)) {
            Some(true) => {
                output::print_line(format!("Replication {wanted} set: {path}"))?;
                changed.extend(request.has("w").then_some(entry));
            }
            Some(false) => output::print_line(format!("Replication not set: {path} is erasure-coded"))?,
            None => {}
        }
    }
    for entry in changed {
        output::print(format!("Waiting for {} ...", output::path(&entry.path)))?;
        while setrep::short_chunks(client, &entry, wanted).await? > 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            output::print(".")?;
        }
        output::print_line(" done")?;
    }
    Ok(())
}

/// Prints the digests of files, in the columns of Hadoop.
pub async fn checksum(client: &Client, request: &Request) -> Result<()> {
    for path in expand(client, &request.arguments).await? {
        let Some(attr) = client.report.ok(client.readable(&path).await) else { continue };
        if let Some(digest) = client.report.ok(client.digest(&path, &attr).await) {
            output::print_line(format!("{}\tBLAKE3\t{digest}", output::path(&path)))?;
        }
    }
    Ok(())
}
