//! What FROM and TO stand for: turns them into the jobs of the copier.
//!
//! The paths of the jobs lead through no symbolic links, which the command might remove while it needs them.

use std::fmt;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

use anyhow::{Result, bail};
use cairn_cli::exit::FailureLog;
use cairn_cli::path_error::PathError;
use cairn_engine::ErrorCode;
use cairn_proto::fs::FileKind;
use cairn_transfer::{Item, Job, Layer, Options, Origin, Side};

use super::guards::{self, EmptySource};

/// The paths of a command line, and what it asks for.
pub struct Operands<'a> {
    pub to: Side,
    pub options: &'a Options,
    pub empty_source: EmptySource,
    pub one_file_system: bool,
}

/// A source that exists.
struct Source {
    side: Side,
    item: Item,
    /// Its name in TO; empty if TO itself becomes like it.
    name: Vec<u8>,
}

/// TO cannot take what the line copies into it. rsync has an exit code for this.
#[derive(Debug)]
pub struct NoDirectory;

impl fmt::Display for NoDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "nothing was changed: TO is not a directory; name a directory, or a path that does not exist",
        )
    }
}

impl std::error::Error for NoDirectory {}

impl Operands<'_> {
    /// Returns the jobs of a line without rsync's flags: TO becomes like FROM, but a file goes into a directory.
    pub async fn own_jobs(&self, from: Side) -> Result<Vec<Job>> {
        let Some(item) = from.item(true, true).await? else {
            bail!("FROM does not exist; nothing was changed")
        };
        if self.options.only.is_some() && !item.is_directory() {
            bail!("--files-from needs a directory as FROM; nothing was changed");
        }

        let to = match self.to.item(true, false).await? {
            Some(old) if old.is_directory() && !item.is_directory() => {
                self.to.real().await?.below(from.name())
            }
            Some(_) => self.to.real().await?,
            None if self.to.must_be_directory() && !item.is_directory() => {
                bail!("TO ends with a slash, and there is no such directory; nothing was changed")
            }
            None => self.to.clone(),
        };

        let source = Source { side: from.real().await?, item, name: Vec::new() };
        if !source.item.is_directory() {
            return self.onto_name(source, to).await;
        }
        if to.item(false, false).await?.is_some_and(|old| !old.is_directory()) {
            bail!("FROM is a directory, and TO is not; nothing was changed");
        }
        self.fill_directory(vec![source], to).await
    }

    /// Returns the jobs of a line with rsync's flags. A source that cannot be examined is reported, and left out.
    pub async fn rsync_jobs(&self, from: Vec<Side>, report: &FailureLog) -> Result<Vec<Job>> {
        let mut sources = Vec::new();
        for side in from {
            sources.extend(report.ok(self.examine(side).await));
        }
        sources
            .retain(|it| it.name.is_empty() || !self.options.excluded.has(&it.name, it.item.is_directory()));

        let old = match self.to.item(true, false).await {
            Err(error) if error.is(ErrorCode::NotDirectory) || error.is_local(ErrorKind::NotADirectory) => {
                bail!(NoDirectory)
            }
            old => old?,
        };
        if old.is_some_and(|old| old.is_directory()) {
            return self.fill_directory(sources, self.to.real().await?).await;
        }

        // Only a single file can take the name TO itself.
        if !self.to.must_be_directory()
            && sources.len() <= 1
            && !sources.iter().any(|it| it.item.is_directory())
        {
            let Some(file) = sources.pop() else { return Ok(Vec::new()) };
            return self.onto_name(file, self.to.clone()).await;
        }
        if self.to.item(false, false).await?.is_some() {
            bail!(NoDirectory);
        }
        self.fill_directory(sources, self.to.clone()).await
    }

    /// Looks a source up as rsync does: only a path that stands for a directory's entries follows a link at its end.
    async fn examine(&self, side: Side) -> Result<Source, PathError> {
        let means_entries = side.must_be_directory()
            || side.means_content()
            || side.name().is_empty()
            || self.options.only.is_some();
        let item = side.item(means_entries, true).await?.ok_or_else(|| side.fails(ErrorCode::NotFound))?;
        if means_entries && !item.is_directory() {
            return Err(side.fails(ErrorCode::NotDirectory));
        }

        let name = if means_entries { Vec::new() } else { side.name().to_vec() };
        let side = match item.attr.kind() {
            FileKind::Symlink => side.parent().real().await?.below(&name),
            _ => side.real().await?,
        };
        Ok(Source { side, item, name })
    }

    /// Returns the job that gives the copy of a file or link the path `to`.
    async fn onto_name(&self, Source { side, item, .. }: Source, to: Side) -> Result<Vec<Job>> {
        guards::check_file(&side, &to).await?;

        if !self.options.dry_run {
            self.to.make_parents().await?;
        }
        Ok(vec![Job::new(side, item, to)])
    }

    /// Returns the jobs that copy sources into the directory `to`, which is created unless a job does that.
    async fn fill_directory(&self, sources: Vec<Source>, to: Side) -> Result<Vec<Job>> {
        let layer = |(rank, Source { side, item, name }): (usize, Source)| {
            let device = device_of(&side).filter(|_| self.one_file_system);
            let origin = Origin { from: side, to: to.below(&name), path: name, rank, device };
            Layer { origin: Arc::new(origin), item }
        };
        let layers = Vec::from_iter(sources.into_iter().enumerate().map(layer));
        guards::check_directory(&layers, &to, self.options, self.empty_source).await?;

        if !self.options.dry_run {
            self.to.make_parents().await?;
            if layers.iter().all(|it| !it.origin.path.is_empty()) && to.item(true, false).await?.is_none() {
                to.make_directory(0o777).await?;
            }
        }
        Ok(Job::merging(layers))
    }
}

/// Returns the file system of a local path that exists.
pub fn device_of(side: &Side) -> Option<u64> {
    let Side::Local(path) = side else { return None };
    path.metadata().ok().map(|it| it.dev())
}
