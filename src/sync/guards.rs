//! What `cairn sync` checks before it changes anything.

use anyhow::{Result, bail};
use cairn_cli::path_error::PathError;
use cairn_transfer::overlap::{Overlap, overlaps};
use cairn_transfer::pattern::Excluded;
use cairn_transfer::{Item, Layer, Listing, Options, Side, joined};

/// The directory that a new file system has.
const LOST_AND_FOUND: &[u8] = b"lost+found";
const SAME: &str = "FROM and TO are the same; nothing was changed";
const SOURCE_IN_TARGET: &str = "FROM lies in TO, and would be removed or changed; nothing was changed";

/// What `--delete` does if a source is an empty directory, which may be a disk that is new or not mounted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EmptySource {
    Refused,
    Copied,
}

/// Rejects the copy of a file onto itself, or onto a directory that has it.
pub async fn check_file(from: &Side, to: &Side) -> Result<()> {
    match overlaps(from, to).await?.first() {
        None => Ok(()),
        Some(overlap) if overlap.in_target.is_empty() => bail!(SAME),
        Some(_) => bail!(SOURCE_IN_TARGET),
    }
}

/// Rejects sources that cannot safely be copied into the directory `to`.
pub async fn check_directory(
    sources: &[Layer],
    to: &Side,
    options: &Options,
    empty: EmptySource,
) -> Result<()> {
    for source in sources {
        let name = &source.origin.path;
        if to.reserves(name).await? {
            bail!("nothing was changed: the cluster keeps /{} for itself; exclude it", name.escape_ascii());
        }

        for overlap in overlaps_of(source, to).await? {
            refuse_overlap(&overlap, name, sources, options).await?;
        }
        if options.delete && empty == EmptySource::Refused && source.item.is_directory() {
            refuse_emptying(source, &options.excluded).await?;
        }
    }
    Ok(())
}

/// Returns what a source shares with `to`. A symbolic link is where its name is, and not where it leads.
async fn overlaps_of(Layer { origin, item }: &Layer, to: &Side) -> Result<Vec<Overlap>, PathError> {
    if item.is_directory() {
        return overlaps(&origin.from, to).await;
    }

    let of_parent =
        overlaps(&origin.from.parent(), to).await?.into_iter().filter(|it| it.in_source.is_empty());
    Ok(of_parent.map(|it| Overlap { in_target: joined(&it.in_target, &origin.path), ..it }).collect())
}

/// Rejects an overlap by which the source `name` would change, or be copied without end.
async fn refuse_overlap(overlap: &Overlap, name: &[u8], sources: &[Layer], options: &Options) -> Result<()> {
    let Overlap { in_source, in_target } = overlap;
    let is_excluded = options.excluded.covers(in_target);
    if !in_source.is_empty() {
        let inner = joined(name, in_source);
        if is_excluded || options.excluded.covers(&inner) {
            return Ok(());
        }
        let inner = String::from_utf8_lossy(&inner);
        bail!(
            "TO lies in FROM, and would be copied into itself; nothing was changed; --exclude '/{inner}' leaves it out"
        );
    }
    if in_target.is_empty() {
        bail!(SAME);
    }

    // For rsync, a pattern does not keep a file from replacing a directory.
    if is_excluded && !options.dialect.is_rsync() {
        return Ok(());
    }
    let first = in_target.split(|&byte| byte == b'/').next().unwrap_or_default();
    for Layer { origin, .. } in sources {
        let is_touched = match origin.path.is_empty() {
            true if options.delete && !is_excluded => true,
            true => {
                let namesake = origin.from.below(first).item(false, false).await?;
                namesake.is_some_and(|it| !options.excluded.has(first, it.is_directory()))
            }
            false => origin.path == first,
        };
        if is_touched {
            bail!(SOURCE_IN_TARGET);
        }
    }
    Ok(())
}

/// Rejects an empty directory whose copy is not empty.
async fn refuse_emptying(Layer { origin, item }: &Layer, excluded: &Excluded) -> Result<()> {
    let Some(old) = origin.to.item(false, false).await?.filter(Item::is_directory) else { return Ok(()) };

    // The copier reports a source that cannot be read, and removes nothing from its copy.
    let is_empty = matches!(has_content(&origin.from, item, &origin.path, excluded).await, Ok(false));
    if is_empty && has_content(&origin.to, &old, &origin.path, excluded).await? {
        let name =
            if origin.path.is_empty() { String::new() } else { format!("/{}", origin.path.escape_ascii()) };
        bail!(
            "FROM is empty, or has only lost+found and what is left out, and --delete would remove everything in TO{name}; --force does it"
        );
    }
    Ok(())
}

/// Whether the directory `top` has anything to copy. Patterns know it as `path`.
async fn has_content(side: &Side, top: &Item, path: &[u8], excluded: &Excluded) -> Result<bool, PathError> {
    let mut entries = Listing::new(side, top, false);
    while let Some(item) = entries.next().await? {
        if item.name != LOST_AND_FOUND
            && !item.is_special()
            && !item.is_draft()
            && !excluded.has(&joined(path, &item.name), item.is_directory())
            && !side.reserves(&item.name).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}
