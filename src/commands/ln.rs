//! `cairn ln`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use anyhow::{Result, bail};
use cairn_cli::client::Client;
use cairn_cli::path_error::At;
use cairn_cli::paths::ClusterPath;
use cairn_engine::filesystem::temporary_name;
use cairn_engine::{ErrorCode, Metadata};
use cairn_transfer::tree::leads_to;
use clap::Args;

/// Arguments of `cairn ln`.
#[derive(Args)]
pub struct Ln {
    /// What the link points to
    target: OsString,
    /// The link, or the directory it goes into
    link: ClusterPath,
    /// Make a symbolic link; TARGET is kept as it is written
    #[arg(short, long)]
    symbolic: bool,
    /// Replace an existing file
    #[arg(short, long)]
    force: bool,
}

/// Creates a link.
pub async fn run(client: Client, args: Ln) -> Result<()> {
    // A symbolic link may have any text, also a URL.
    let source = match args.symbolic && !args.target.is_empty() {
        true => ClusterPath::new(args.target.as_bytes()),
        false => ClusterPath::named(&args.target)?,
    };
    let mut link = args.link;
    if client.is_directory(&link).await? {
        link = link.join(source.name().unwrap_or(args.target.as_bytes()));
    }
    if link.must_be_directory() {
        client.stat_file_if_exists(&link).await?;
    }
    if !args.symbolic {
        client.stat(&source, false).await?;
    }
    let kind = if args.symbolic { Kind::Symbolic(args.target) } else { Kind::Hard(source) };
    if args.force
        && let Some(old) = client.stat_if_exists(&link, false).await?
    {
        return replace(&client, &kind, &link, &old).await;
    }
    make(&client, &kind, &link).await.at(&link)?;
    Ok(())
}

/// Kind of link to create.
enum Kind {
    /// Another name of this file.
    Hard(ClusterPath),
    /// A symbolic link with this text.
    Symbolic(OsString),
}

impl Kind {
    /// The file that the link leads to. A relative symbolic link starts at the directory that contains the
    /// link.
    fn source(&self, link: &ClusterPath) -> ClusterPath {
        match self {
            Kind::Hard(source) => source.clone(),
            Kind::Symbolic(text) if text.as_bytes().starts_with(b"/") => ClusterPath::new(text.as_bytes()),
            Kind::Symbolic(text) => link.parent().below(text.as_bytes()),
        }
    }
}

async fn make(client: &Client, kind: &Kind, at: &ClusterPath) -> cairn_engine::Result<()> {
    match kind {
        Kind::Hard(source) => client.files.hard_link(source, at).await,
        Kind::Symbolic(text) => client.files.symlink(text, at).await,
    }
}

/// Creates the link under a temporary name and renames it over `old`, which stays if anything fails.
async fn replace(client: &Client, kind: &Kind, link: &ClusterPath, old: &Metadata) -> Result<()> {
    if old.is_dir() {
        return Err(link.fails(ErrorCode::IsDirectory).into());
    }
    let source = kind.source(link);
    if leads_to(client, &source, link).await {
        bail!("{source} and {link} are the same file");
    }
    if let Ok(Some(found)) = client.stat_if_exists(&source, false).await
        && found.number == old.number
    {
        // The link would replace the only name of the file that it leads to.
        if old.nlink < 2 || source.as_bytes() == link.as_bytes() {
            bail!("{source} and {link} are the same file");
        }
        if matches!(kind, Kind::Hard(_)) {
            return Ok(());
        }
    }
    let temporary = link.parent().join(&temporary_name(link.name().unwrap_or_default(), "ln"));
    make(client, kind, &temporary).await.at(link)?;
    if let Err(error) = client.files.rename(&temporary, link).await {
        // If it cannot be removed now, it does no harm: its name shows that it is temporary.
        let _ = client.files.remove_file(&temporary).await;
        return Err(link.fails(error).into());
    }
    Ok(())
}
