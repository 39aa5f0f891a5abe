//! Copies one file, so that its name never refers to an incomplete one.
//!
//! A new inode takes the name: programs that have the old file open or run it keep its content, and so do its other names.
//! The name of a partial file of `sync` depends on size and time of the source, so that only a copy of the same version
//! continues it. In a cluster, an attribute says up to where it is complete: behind that, a killed copy may have left gaps.

use std::fs::Permissions;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_engine::filesystem::rights::{Extended, OWNER_ONLY, OWNER_WRITES, Rights};
use cairn_engine::filesystem::{Access, Draft, hidden_name};
use cairn_engine::fs::{self, FileKind};
use cairn_engine::{Error, ErrorCode, Metadata, Protection};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::task::{block_in_place, spawn_blocking};

use super::compare::is_version_of;
use super::content::{self, Content};
use super::local::{self, Replacement};
use super::{Copier, Item, Job, MAX_INLINE_FILE, Mode, PIECE_BYTES, Side};

/// MiB that the files on their way into a cluster may hold in memory: small files share round trips, large ones this.
pub const ROOM_MIB: usize = 128;
/// Size from which on `sync` can continue a copy. Smaller files are copied again.
const MIN_CONTINUED: u64 = 128 << 20;
/// Bytes between two notes of the position.
const STEP: u64 = 64 << 20;
/// The attribute with the position.
const COMPLETE: &str = "user.cairn.complete";

/// Returns the name of a partial copy of `item` as `name`, if it is large enough to have one.
pub fn partial_name(name: &[u8], item: &Item) -> Option<Vec<u8>> {
    (item.attr.size >= MIN_CONTINUED).then(|| {
        let version = blake3::hash(format!("{} {}", item.attr.size, item.attr.mtime_ns).as_bytes()).to_hex();
        hidden_name(name, &format!(".cairn-part-{}", &version[..12]))
    })
}

/// Whether a name is that of a partial copy.
pub fn is_partial_name(name: &[u8]) -> bool {
    let (head, version) = name.split_at(name.len().saturating_sub(12));
    head.starts_with(b".") && head.ends_with(b".cairn-part-") && version.iter().all(u8::is_ascii_hexdigit)
}

/// A file to be created.
struct NewFile<'a> {
    job: &'a Job,
    /// What it replaces.
    old: Option<&'a Item>,
    /// The rights that it gets in the end: those of its original, or of the old file. Without any, it has `mode`.
    rights: Option<Rights>,
    mode: u32,
    mtime_ns: Option<i64>,
    policy: Option<Protection>,
    /// The name that stays if the copy is interrupted, and the file that is continued there.
    partial: Option<(Side, Option<Item>)>,
    /// Bytes that the partial file has.
    offset: u64,
}

impl Copier {
    /// Stores content as a new file of this user's, with the permission bits `mode` less the umask.
    pub async fn store(&self, to: Side, mode: u32, content: Content) -> Result<(), PathError> {
        let attr = fs::Attr { kind: FileKind::File.into(), mode, ..Default::default() };
        let item = Item { attr, rights: Rights::plain(&attr), ..Item::default() };
        let mut job = Job::new(Side::Local("-".into()), item, to);
        job.look_up().await?;
        self.file(&job, self.make_room(&job).await?, Some(content)).await.map(|()| self.progress.file_done())
    }

    /// Stores standard input, and reports a failure.
    pub async fn store_stdin(&self, to: Side) {
        self.attended(async { _ = self.reported(self.store(to, 0o666, content::of_stdin()).await).await })
            .await;
    }

    /// Copies the file of a job, or stores `content` for it, in the place of `old`.
    pub(super) async fn file(
        &self,
        job: &Job,
        old: Option<&Item>,
        content: Option<Content>,
    ) -> Result<(), PathError> {
        let (Job { from, to, item, .. }, options) = (job, &self.options);
        let (old_file, kept) = (old.filter(|old| old.is_file()), options.keeps.then_some(item));
        let rights = match (kept, old_file) {
            (Some(item), Some(old)) => Some(options.rights_over(item, &local::inherited(&old.rights))),
            (Some(item), None) => Some(item.rights.clone()),
            (None, old) => old.map(|old| local::inherited(&old.rights)),
        };
        let policy =
            options.file_policy.or(kept.and_then(|it| it.policy)).or(old_file.and_then(|it| it.policy));
        let (mode, mtime_ns) =
            (item.rights.mode_without_list() & !self.client.files.umask(), kept.map(|it| it.attr.mtime_ns));
        let mut new = NewFile { job, old, rights, mode, mtime_ns, policy, partial: None, offset: 0 };
        let made = match to {
            _ if from.shares_cluster(to) => self.share(&new).await.map_err(|error| to.fails(error))?,
            _ => {
                self.continue_partial(&mut new).await?;
                let mebibytes = (item.attr.size.min(MAX_INLINE_FILE as u64) >> 20).max(1) as u32;
                // The semaphore is never closed.
                let _room =
                    self.room.acquire_many(if matches!(to, Side::Local(_)) { 0 } else { mebibytes }).await;
                let content = match content {
                    Some(content) => content,
                    None => content::of(from, item.attr, new.offset).await?,
                };
                match to {
                    Side::Local(path) => self.download(path, &new, content).await?,
                    Side::Cluster(..) => self.upload(&new, content).await?,
                }
            }
        };
        self.protect(to, &made, policy, options.file_policy.is_some()).await
    }

    /// Finds what an earlier run has copied. A local file grows only after its data is written, so all of it counts.
    async fn continue_partial(&self, new: &mut NewFile<'_>) -> Result<(), PathError> {
        let Job { to, item, .. } = new.job;
        let Some(name) = partial_name(to.name(), item).filter(|_| self.options.mode == Mode::Sync) else {
            return Ok(());
        };
        let place = to.beside(&name);
        let mut part = place.item(false, true).await?;
        // With --checksum, size and time do not prove that it is of this version. Nothing is written through a link.
        let is_usable = |part: &Item| {
            let is_own =
                [self.client.cred().uid, item.attr.uid].contains(&part.attr.uid) && part.attr.mode == 0o600;
            is_own
                && part.is_file()
                && part.attr.nlink == 1
                && part.attr.size <= item.attr.size
                && !self.options.checksum
        };
        if let Some(other) = part.take_if(|part| !is_usable(part)) {
            place.remove(other.is_directory(), !other.is_file()).await?;
        }
        new.offset = part.as_ref().map_or(0, |part| {
            let noted = part.rights.extended.get(COMPLETE.as_bytes()).cloned().flatten().unwrap_or_default();
            let noted = String::from_utf8_lossy(&noted).parse().unwrap_or(0);
            if matches!(to, Side::Local(_)) { part.attr.size } else { part.attr.size.min(noted) }
        });
        self.progress.skipped(new.offset);
        new.partial = Some((place, part));
        Ok(())
    }

    /// Has `write` write all pieces, each while the next one is read. Returns the size, if the file ends with a hole.
    async fn pour<F>(
        &self,
        mut content: Content,
        write: impl Fn(u64, Bytes) -> F,
    ) -> Result<Option<u64>, PathError>
    where
        F: Future<Output = Result<(), PathError>>,
    {
        let mut next = content.try_next().await?;
        while let Some((offset, bytes)) = next {
            let length = bytes.len() as u64;
            if length == 0 {
                return Ok(Some(offset));
            }
            next = futures::future::try_join(write(offset, bytes), content.try_next()).await?.1;
            self.progress.moved(length);
        }
        Ok(None)
    }

    async fn download(
        &self,
        path: &Path,
        new: &NewFile<'_>,
        content: Content,
    ) -> Result<fs::Attr, PathError> {
        let failed = |error| PathError::Local(path.into(), error);
        let (replacement, file) = block_in_place(|| match &new.partial {
            Some((place, part)) => Replacement::lasting(place.path(), part.is_none()),
            None => Replacement::begin(path, "get"),
        })
        .map_err(failed)?;
        let file = Arc::new(file);
        let write = |offset, bytes: Bytes| {
            let file = file.clone();
            let written = spawn_blocking(move || file.write_all_at(&bytes, offset));
            async move { written.await.unwrap_or_else(|error| Err(error.into())).map_err(failed) }
        };
        let size = self.pour(content, write).await?;
        block_in_place(|| {
            size.map_or(Ok(()), |size| file.set_len(size))?;
            match &new.rights {
                Some(rights) => self.attributes_left_out(
                    &new.job.to,
                    local::give(&file, rights, &Extended::new(), new.mtime_ns)?,
                ),
                None => file.set_permissions(Permissions::from_mode(new.mode))?,
            }
            drop(file);
            replacement.publish(path, self.options.overwrite).map(|()| fs::Attr::default())
        })
        .map_err(failed)
    }

    async fn upload(&self, new: &NewFile<'_>, mut content: Content) -> Result<fs::Attr, PathError> {
        let (client, failed) = (&self.client, |error: Error| new.job.to.fails(error));
        let (mut head, mut held) = (Vec::<(u64, Bytes)>::new(), 0);
        while held <= MAX_INLINE_FILE as u64 && new.partial.is_none() {
            let Some((offset, bytes)) = content.try_next().await? else {
                let mut pieces: Vec<Bytes> = head.into_iter().map(|(_, bytes)| bytes).collect();
                let whole = if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() };
                let sync = self.options.sync;
                let put = |request| {
                    client.cluster().put_small(client.cred(), request, whole.clone(), new.mtime_ns, sync)
                };
                return self.at_once(new, put).await.map_err(failed);
            };
            // One mutation stores no hole.
            held = if offset == held { held + bytes.len() as u64 } else { u64::MAX };
            head.push((offset, bytes));
        }
        let (draft, file) = self.begin(new).await.map_err(failed)?;
        let (file, inode) = (&file, Metadata::from(&file.attr()));
        let write = |offset: u64, bytes: Bytes| async move {
            let end = offset + bytes.len() as u64;
            for start in (0..bytes.len()).step_by(PIECE_BYTES) {
                let part = bytes.slice(start..bytes.len().min(start + PIECE_BYTES));
                file.write_at(offset + start as u64, part).await.map_err(failed)?;
            }
            if new.partial.is_some() && end / STEP > offset / STEP {
                file.flush().await.map_err(failed)?;
                client.files.set_xattr(&inode, COMPLETE, end.to_string()).await.map_err(failed)?;
            }
            Ok(())
        };
        if let Some(size) = self.pour(stream::iter(head).map(Ok).chain(content).boxed(), write).await? {
            file.truncate(size).await.map_err(failed)?;
        }
        self.end(new, draft, file).await.map_err(failed)
    }

    /// Copies within a cluster: the copy shares the chunks of the original.
    async fn share(&self, new: &NewFile<'_>) -> Result<fs::Attr, Error> {
        let (client, original) = (&self.client, new.job.item.attr);
        let clone =
            |request| client.cluster().clone_file(client.cred(), original.inode, request, new.mtime_ns);
        match self.at_once(new, clone).await {
            // The file has more extents than one mutation can copy.
            Err(error) if error.code == ErrorCode::TooLarge => {}
            made => return made,
        }
        let (draft, file) = self.begin(new).await?;
        self.progress.moved(content::share(client, original, &file, 0).await?);
        self.end(new, draft, &file).await
    }

    /// Creates a file by `make`, which takes one mutation.
    async fn at_once<F>(
        &self,
        new: &NewFile<'_>,
        make: impl Fn(fs::CreateFile) -> F,
    ) -> Result<fs::Attr, Error>
    where
        F: Future<Output = Result<fs::Attr, Error>>,
    {
        let (client, to) = (&self.client, &new.job.to);
        let counted = |made: &fs::Attr| self.progress.moved(made.size);
        if new.old.is_none() {
            let mode = new.rights.as_ref().map_or(new.mode, Rights::first_mode);
            match make(fs::CreateFile { mode, ..new.request(client, to.node()) }).await {
                Err(error) if error.code == ErrorCode::Exists && self.options.overwrite => {}
                made => return self.give(new, made.inspect(counted)?, &Extended::new()).await,
            }
        }
        let alone = new.old.filter(|old| old.is_file() && old.attr.nlink == 1);
        if let Some(old) = alone
            && self.keeps_inode(new.job, old).await
        {
            return self.overwrite(new, old, make).await.inspect(counted);
        }
        let draft = Draft::beside(&client.files, to.node())?;
        let beside = async {
            let made = make(new.request(client, draft.at())).await?;
            let made = self.give(new, made, &Extended::new()).await?;
            draft.publish(true).await.map(|()| made)
        };
        use ErrorCode::{NotPermitted, PermissionDenied, QuotaExceeded};
        match (beside.await, alone) {
            // The directory or its quota of names rejects a new file; the old one may still be writable.
            (Err(error), Some(old))
                if matches!(error.code, PermissionDenied | NotPermitted | QuotaExceeded) =>
            {
                self.overwrite(new, old, make).await
            }
            (made, _) => made,
        }
        .inspect(counted)
    }

    /// Whether the file `old` gets the new content itself, because another inode could not be what it is.
    async fn keeps_inode(&self, job: &Job, old: &Item) -> bool {
        match self.options.mode {
            Mode::Copy => {
                !self.options.keeps
                    && is_foreign(self.client.cred(), &old.attr)
                    && self.client.files.access(job.to.path(), Access::WRITE).await.is_ok()
            }
            Mode::Sync => false,
            Mode::Restore => is_version_of(&job.item, old) && old.attr.mode & OWNER_WRITES != 0,
        }
    }

    /// Has `make` give new content to the inode `old`, which has no other name.
    async fn overwrite<F>(
        &self,
        new: &NewFile<'_>,
        old: &Item,
        make: impl Fn(fs::CreateFile) -> F,
    ) -> Result<fs::Attr, Error>
    where
        F: Future<Output = Result<fs::Attr, Error>>,
    {
        let (client, to) = (&self.client, &new.job.to);
        let request = fs::CreateFile { exclusive: false, truncate: true, ..new.request(client, to.node()) };
        let Some(kept) = new.rights.as_ref().filter(|_| self.options.keeps) else {
            return make(request).await;
        };
        // Nobody may read the new content who may not read its original.
        let is_plain = old.attr.gid == kept.owner.1 && !old.attr.acl;
        let is_open =
            old.attr.mode & 0o044 & !if is_plain { kept.mode_without_list() } else { kept.first_mode() } != 0;
        let inode = Metadata::from(&old.attr);
        if is_open {
            client.files.set_permissions(&inode, inode.mode & OWNER_ONLY).await?;
        }
        let made = make(request).await;
        // After a timeout the content may be the new one, and the file stays closed.
        if is_open
            && made.as_ref().is_err_and(|error| error.code != ErrorCode::NoLeader)
            && client.files.metadata(&inode).await.is_ok_and(|is| is.mtime_ns == inode.mtime_ns)
        {
            // The error that counts is the first.
            let _ = client.files.set_permissions(&inode, inode.mode).await;
        }
        self.give(new, made?, &old.rights.extended).await
    }

    /// Opens a file under a temporary name, cut to the bytes that are known to be there.
    async fn begin(&self, new: &NewFile<'_>) -> Result<(Draft, cairn_engine::File), Error> {
        let (client, to) = (&self.client, &new.job.to);
        let draft = match &new.partial {
            Some((place, _)) => Draft::lasting(&client.files, place.node(), to.node()),
            None => Draft::beside(&client.files, to.node())?,
        };
        let request = new.request(client, draft.at());
        let attr = match &new.partial {
            Some((_, Some(part))) => part.attr,
            _ => client.cluster().create(client.cred(), request).await?.attr.unwrap_or_default(),
        };
        let file = client.cluster().open(client.cred(), attr);
        if attr.size > new.offset {
            file.truncate(new.offset).await?;
        }
        Ok((draft, file))
    }

    /// Gives a file that is written its rights and its name.
    async fn end(
        &self,
        new: &NewFile<'_>,
        draft: Draft,
        file: &cairn_engine::File,
    ) -> Result<fs::Attr, Error> {
        let made = if self.options.sync { file.sync().await? } else { file.flush().await? };
        let present = Extended::from_iter(new.partial.as_ref().map(|_| (COMPLETE.into(), None)));
        let made = self.give(new, made, &present).await?;
        draft.publish(self.options.overwrite).await.map(|()| made)
    }

    async fn give(&self, new: &NewFile<'_>, made: fs::Attr, present: &Extended) -> Result<fs::Attr, Error> {
        let Some(rights) = &new.rights else { return Ok(made) };
        let (made, left_out) = self.client.files.give(rights, (made, present), new.mtime_ns).await?;
        self.attributes_left_out(&new.job.to, left_out);
        Ok(made)
    }
}

impl NewFile<'_> {
    /// Returns the request that creates it under the free name `at`. Only its owner can read it until it has its rights.
    fn request(&self, client: &Client, at: fs::NodeRef) -> fs::CreateFile {
        let given = self.rights.as_ref().filter(|_| client.cred().uid == 0);
        let (uid, gid) = given.map_or((client.cred().uid, client.cred().gid), |rights| rights.owner);
        let (replication, coding) = self.policy.unwrap_or_default().numbers();
        let (at, mode) = (Some(at), if self.rights.is_some() { 0o600 } else { self.mode });
        fs::CreateFile { at, mode, uid, gid, exclusive: true, replication, coding, ..Default::default() }
    }
}

/// Whether the user cannot give another inode the owner and group of `old`.
fn is_foreign(cred: &fs::Cred, old: &fs::Attr) -> bool {
    cred.uid != 0 && (old.uid != cred.uid || old.gid != cred.gid && !cred.groups.contains(&old.gid))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_renamed_over_only_where_nothing_is_lost() {
        let old = fs::Attr { uid: 10, gid: 20, mode: 0o644, ..Default::default() };
        let cred = |uid, gid, groups: &[u32]| fs::Cred { uid, gid, groups: groups.to_vec() };
        assert!(!is_foreign(&cred(0, 0, &[]), &old) && !is_foreign(&cred(10, 1, &[20]), &old));
        assert!(is_foreign(&cred(11, 20, &[]), &old), "it would be another's");
        assert!(is_foreign(&cred(10, 1, &[]), &old), "it would be another group's");
        assert!(!is_foreign(&cred(10, 20, &[]), &fs::Attr { mode: 0o444, ..old }), "its mode can be kept");
    }

    #[test]
    fn only_a_copy_of_the_same_version_is_continued() {
        let of = |name: &[u8], more, mtime_ns| {
            let attr = fs::Attr { size: MIN_CONTINUED + more, mtime_ns, ..Default::default() };
            partial_name(name, &Item { attr, ..Item::default() }).unwrap()
        };
        let name = of(b"disk.img", 5, 7);
        assert!(is_partial_name(&name) && name.starts_with(b".disk.img.cairn-part-"));
        assert_eq!(name, of(b"disk.img", 5, 7));
        assert!(name != of(b"disk.img", 5, 8) && name != of(b"disk.img", 6, 7));
        assert!(cairn_proto::path::check_name(&of(&[b'n'; 255], 1, 1)).is_ok());
        assert!(!is_partial_name(b"cairn-part-1") && !is_partial_name(b".hidden"));
        assert!(!is_partial_name(b".notes.cairn-part-two.txt"));
    }
}
