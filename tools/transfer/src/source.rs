//! An open source file. Its content is that of one version, or ends with an error.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cairn_cli::path_error::{At, Change, PathError};
use cairn_cli::version::Version;
use cairn_engine::version::Mixed;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};

use super::compare::SECOND;
use super::content::{self, Content, Sink, read_file};
use super::local::Writers;
use super::{Item, MAX_INLINE_FILE, Side, local};

/// Time after which a further write gives a local file another change time: several ticks of the kernel's clock.
const TICK: Duration = Duration::from_millis(30);
/// The same for a file system that stores whole seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);
/// Time after a change within which its system call may still be copying bytes.
const LONGEST_WRITE: Duration = Duration::from_secs(60);
/// The attribute by which a CairnFS mount shows the overwrites of other clients.
const CONTENT_VERSION: &str = "system.cairn.content_version";

/// Its value, padded with zeros. Other file systems have an error.
type MountVersion = rustix::io::Result<[u8; 20]>;

/// A regular file that is open for reading.
pub struct Source {
    side: Side,
    opened: Opened,
    /// The file at the time it was opened.
    pub item: Item,
    /// A process has the local file open for writing. Its writes through a mapping need not show in the times.
    pub has_writer: bool,
    /// It is [`Mixed::InSnapshot`]. No later attempt gets other content, and a database can recover from this one.
    pub is_mixed: bool,
    has_grown: AtomicBool,
    /// The version of a file on a CairnFS mount before it was opened, which refreshed its cached pages.
    on_mount: Option<MountVersion>,
}

enum Opened {
    Local(Arc<File>),
    Cluster(Arc<Version>),
}

impl Source {
    /// Opens the present version of the inode `listed`.
    pub async fn open(side: &Side, listed: &Item, with_extended: bool) -> Result<Arc<Source>, PathError> {
        let on_mount = match side {
            Side::Local(path) => {
                Some(mount_version(|value| rustix::fs::getxattr(path, CONTENT_VERSION, value)))
            }
            Side::Cluster(..) => None,
        };
        if on_mount == Some(Err(rustix::io::Errno::BUSY)) {
            return Err(side.changed(Change::Mixed(Mixed::InOverwrite)));
        }
        let mut is_mixed = matches!(on_mount, Some(Ok(value)) if value.starts_with(b"mixed"));
        let open = async {
            match side {
                Side::Local(path) => {
                    // A pipe may have taken the name.
                    let flags = libc::O_NONBLOCK | libc::O_NOCTTY;
                    let file = OpenOptions::new().read(true).custom_flags(flags).open(path).at(path)?;
                    let metadata = file.metadata().at(path)?;
                    let is_listed = local::is_unchanged(listed, &local::plain(&metadata));
                    let item = match is_listed {
                        true => Item { attr: local::plain(&metadata).attr, ..listed.clone() },
                        false => local::described(path, &metadata, with_extended).at(path)?,
                    };
                    Ok((Opened::Local(Arc::new(file)), item))
                }
                Side::Cluster(client, path) => {
                    client.require_read(path, &(&listed.attr).into()).await?;
                    let version = Version::open(client, path, &listed.attr, listed.attr.size).await?;
                    match version.mixed().await? {
                        Some(mixed @ Mixed::InOverwrite) => return Err(side.changed(Change::Mixed(mixed))),
                        mixed => is_mixed = mixed.is_some(),
                    }
                    let mut item = listed.clone();
                    if version.attr.version != listed.attr.version {
                        // It may have got this version under another name.
                        if client.stat(path, true).await?.number != listed.attr.inode {
                            return Err(side.changed(Change::Modified));
                        }
                        client.require_read(path, &(&version.attr).into()).await?;
                        item.rights = client.files.rights_of(&version.attr, with_extended).await.at(path)?;
                    }
                    item.attr = version.attr;
                    Ok((Opened::Cluster(version), item))
                }
            }
        };
        let (opened, item) = open.await.map_err(|error| as_change(side, error))?;
        if item.id() != listed.id() || !item.is_file() {
            return Err(side.changed(Change::Modified));
        }
        let has_writer = matches!(&opened, Opened::Local(file) if local::writers(file) == Writers::Some);
        Ok(Arc::new(Source {
            side: side.clone(),
            opened,
            item,
            has_writer,
            is_mixed,
            has_grown: AtomicBool::new(false),
            on_mount: on_mount.filter(Result::is_ok),
        }))
    }

    /// Whether the file was seen to be longer than the version that was read.
    pub fn has_grown(&self) -> bool {
        self.has_grown.load(Ordering::Relaxed)
    }

    /// Streams the content from an offset on. Each piece is checked before it is returned, so a draft never has bytes of
    /// another version. `may_grow`: a local file is instead checked at the end, in a way that tolerates appends.
    pub fn content(self: &Arc<Self>, from: u64, may_grow: bool) -> Content {
        let source = self.clone();
        match &self.opened {
            Opened::Local(file) => {
                let file = file.clone();
                content::spawn_reader(move |send| {
                    source.settle(&file);
                    let is_whole = source.read(&file, from, may_grow, send);
                    if is_whole.at(source.side.path())? {
                        Ok(())
                    } else {
                        Err(source.side.changed(Change::Modified))
                    }
                })
            }
            Opened::Cluster(version) => {
                let side = self.side.clone();
                let pieces = pieces_of(version.clone(), from).try_flatten_stream();
                let pieces = pieces.map_err(move |error| as_change(&side, error)).boxed();
                // A comparison must notice that a file has grown.
                match self.item.attr.size > MAX_INLINE_FILE as u64 {
                    true => content::ending_with(pieces, async move { source.confirm().await }),
                    false => pieces,
                }
            }
        }
    }

    /// Fails if a file of a cluster was overwritten since it was opened.
    pub async fn confirm(&self) -> Result<(), PathError> {
        if let Opened::Cluster(version) = &self.opened {
            let has_grown = version.has_grown().await.map_err(|error| as_change(&self.side, error))?;
            self.has_grown.store(has_grown, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Waits until each write to a local file is either complete or will show in its times.
    fn settle(&self, file: &File) {
        let changed_ns = self.item.attr.ctime_ns;
        std::thread::sleep(rest_of_tick(changed_ns));
        if age_of(changed_ns) < LONGEST_WRITE && self.item.attr.size > 0 {
            // A write sets the times first. Unlike a read, this call waits for the inode's lock, which the write holds.
            let _ = rustix::fs::seek(file, rustix::fs::SeekFrom::Data(0));
        }
    }

    fn is_unchanged(&self, file: &File) -> io::Result<bool> {
        Ok(local::is_unchanged(&self.item, &local::plain(&file.metadata()?)))
    }

    /// Sends a local file. Returns whether that was one version: by its times or, where they cannot tell, by a second reading.
    fn read(&self, file: &File, from: u64, may_grow: bool, send: Sink) -> io::Result<bool> {
        let attr = &self.item.attr;
        let pass = |send: Sink| {
            let mut hasher = (may_grow || self.has_writer).then(blake3::Hasher::new);
            read_file(
                file,
                attr,
                from..if may_grow { attr.size } else { u64::MAX },
                &mut |offset, bytes| {
                    if !may_grow && !self.is_unchanged(file)? {
                        return Err(io::ErrorKind::InvalidData.into());
                    }
                    if let Some(hasher) = &mut hasher {
                        hasher.update(&offset.to_le_bytes()).update(&bytes);
                    }
                    send(offset, bytes)
                },
            )?;
            io::Result::Ok(hasher.map(|hasher| hasher.finalize()))
        };
        let is_stable = pass(send).and_then(|sent| Ok(sent.is_none() || sent == pass(&mut |_, _| Ok(()))?));
        let has_grown = may_grow && file.metadata()?.len() > attr.size;
        self.has_grown.store(has_grown, Ordering::Relaxed);
        let now = || mount_version(|value| rustix::fs::fgetxattr(file, CONTENT_VERSION, value));
        if self.on_mount.is_some_and(|before| before != now()) {
            return Ok(false);
        }
        if has_grown || self.is_unchanged(file)? { is_stable } else { Ok(false) }
    }
}

fn mount_version(get: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> MountVersion {
    let mut value = [0; 20];
    get(&mut value).map(|_| value)
}

/// Returns the time until a further change gives a local file or directory another change time.
pub fn rest_of_tick(changed_ns: i64) -> Duration {
    if changed_ns % SECOND == 0 { COARSE_TICK } else { TICK }.saturating_sub(age_of(changed_ns))
}

/// Returns the distance between now and a time, which another machine's clock may have put into the future.
pub fn age_of(time_ns: i64) -> Duration {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Duration::from_nanos((now.as_nanos() as i64).abs_diff(time_ns))
}

/// An inode that is gone may have been replaced; only a new lookup tells.
fn as_change(side: &Side, error: PathError) -> PathError {
    if error.is_gone() { side.changed(Change::Modified) } else { error }
}

async fn pieces_of(version: Arc<Version>, from: u64) -> Result<Content, PathError> {
    let size = version.attr.size;
    let mut ranges = Vec::from_iter((from < size).then_some(from..size));
    if content::has_holes(size, version.attr.allocated) {
        let extents = version.extents().await?.into_iter();
        ranges = content::merged(extents.map(|it| it.file_offset..it.file_offset + it.length), size);
    }
    let end = ranges.last().is_none_or(|last| last.end < size).then(|| Ok((size, Bytes::new())));
    let pieces = stream::iter(ranges).flat_map(move |range| {
        let mut at = range.start.max(from);
        version.read(at..range.end).map_ok(move |piece| {
            at += piece.len() as u64;
            (at - piece.len() as u64, piece)
        })
    });
    Ok(pieces.chain(stream::iter(end)).boxed())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::path::Path;

    use super::*;

    const SIZE: u64 = 12 << 20;

    /// Returns the length of a file's content, if it can be read although `change` happens after its first piece.
    async fn read_during(change: impl Fn(&Path, &File), may_grow: bool) -> Option<u64> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, vec![1; SIZE as usize]).unwrap();
        let listed = local::item(file.path(), false, false).unwrap().unwrap();
        let source = Source::open(&Side::Local(file.path().into()), &listed, false).await.unwrap();
        let mut content = source.content(0, may_grow);
        content.try_next().await.unwrap();
        change(file.path(), file.as_file());
        match content.try_collect::<Vec<_>>().await {
            Err(PathError::Changed(_, Change::Modified)) => None,
            pieces => pieces.unwrap().last().map(|(at, bytes)| at + bytes.len() as u64),
        }
    }

    #[tokio::test]
    async fn a_local_file_is_read_in_one_version_or_not_at_all() {
        let append = |_: &Path, file: &File| file.write_all_at(b"x", SIZE).unwrap();
        let overwrite = |_: &Path, file: &File| {
            let time = file.metadata().unwrap().modified().unwrap();
            file.write_all_at(b"x", 0).and_then(|()| file.set_modified(time)).unwrap();
        };
        let both = |path: &Path, file: &File| {
            overwrite(path, file);
            append(path, file);
        };
        for may_grow in [false, true] {
            assert_eq!(
                read_during(|path, _| std::fs::remove_file(path).unwrap(), may_grow).await,
                Some(SIZE)
            );
            assert_eq!(read_during(append, may_grow).await, may_grow.then_some(SIZE));
            assert_eq!(read_during(overwrite, may_grow).await, None);
            assert_eq!(read_during(both, may_grow).await, None);
            assert_eq!(read_during(|_, file| file.set_len(5).unwrap(), may_grow).await, None);
        }
    }
}
