//! Copies one file, so that its name never refers to an incomplete one.
//!
//! A new inode takes the name: programs that have the old file open or run it keep its content, and so do its other names.

use std::fs::Permissions;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_cli::client::Client;
use cairn_cli::path_error::{At, Change, PathError};
use cairn_engine::filesystem::Access;
use cairn_engine::filesystem::rights::{Extended, OWNER_ONLY, OWNER_WRITES, Rights};
use cairn_engine::fs::{self, FileKind};
use cairn_engine::version::Mixed;
use cairn_engine::{Error, ErrorCode, Metadata, Policy, Protection};
use futures::TryStreamExt;
use futures::future::BoxFuture;
use tokio::task::{block_in_place, spawn_blocking};

use super::compare::{Action, S3_RECORD, is_version_of};
use super::content::{self, Begun, Content};
use super::dialect::with_lists;
use super::draft::{self, ClusterDraft, Lasting, LocalDraft, PRIVATE};
use super::source::Source;
use super::{Copier, Item, Job, MAX_INLINE_FILE, Mode, Side, local};

/// Duration of a copy from which on `sync` spends a request on another look at its target.
const SLOW_COPY: Duration = Duration::from_millis(500);

/// Where the content of a new file comes from.
pub enum Input {
    File(Arc<Source>),
    /// What can be read only once.
    Pipe(Content),
}

/// A file to be created.
struct NewFile<'a> {
    job: &'a Job,
    /// What it replaces.
    old: Option<&'a Item>,
    /// The rights that it gets in the end: those of its original, or of the old file.
    rights: Option<Rights>,
    /// The mode with which it is created. The umask or a default access control list applies.
    mode: u32,
    mtime_ns: Option<i64>,
    policy: Option<Policy>,
    /// Replicas that replace the protection of `policy`, or of its directory.
    replication: Option<u32>,
    lasting: Option<Lasting>,
    is_of_pipe: bool,
}

impl Copier {
    /// Stores content as a new file of this user's, with the permission bits `mode` less the umask.
    pub fn store(&self, to: Side, mode: u32, content: Content) -> BoxFuture<'_, Result<(), PathError>> {
        Box::pin(async move {
            let attr = fs::Attr { kind: FileKind::File.into(), mode, ..Default::default() };
            let item = Item { attr, rights: Rights::plain(&attr), ..Item::default() };
            let mut job = Job::new(Side::Local("-".into()), item, to);
            job.look_up().await?;
            self.file(&job, self.make_room(&job).await?, Input::Pipe(content))
                .await
                .map(|()| self.progress.file_done())
        })
    }

    /// As [`Copier::store`], as a whole command, which reports a failure.
    pub async fn store_pipe(&self, to: Side, mode: u32, content: Content) {
        self.attended(async {
            draft::sweep_beside(&to, None).await;
            if self.reported(self.store(to.clone(), mode, content).await).await.is_some() {
                self.print_path(Action::Copy, to.path().as_os_str().as_encoded_bytes(), false);
            }
        })
        .await;
    }

    /// Stores the file of a job in the place of `old`.
    pub(super) async fn file(&self, job: &Job, old: Option<&Item>, input: Input) -> Result<(), PathError> {
        let (Job { from, to, item, .. }, options) = (job, &self.options);
        let (old_file, kept) = (old.filter(|old| old.is_file()), options.keeps.then_some(item));
        let rights = match (kept, old_file) {
            (Some(item), Some(old)) if !options.dialect.is_rsync() => {
                Some(options.rights_over(item, &local::inherited(&old.rights)))
            }
            // For rsync, a file that replaces another one is a new file.
            (Some(item), _) => Some(item.rights.clone()),
            (None, old) => old.map(|old| local::inherited(&old.rights)),
        };
        let policy = options.policy.or(kept.and_then(|it| it.policy)).or(old_file.and_then(|it| it.policy));
        let replication = options.replication;
        let mode = if rights.is_some() { PRIVATE } else { job.mode_of_copy().await? };
        let (mtime_ns, is_of_pipe) = (kept.map(|it| it.attr.mtime_ns), matches!(input, Input::Pipe(_)));
        let mut new =
            NewFile { job, old, rights, mode, mtime_ns, policy, replication, lasting: None, is_of_pipe };
        // With --checksum or a writer, times do not prove that a draft is of this version.
        let has_writer = matches!(&input, Input::File(source) if source.has_writer);
        if !from.shares_cluster(to) && !has_writer && !options.checksum && !job.may_grow {
            let request = new.request(&self.client, to.node());
            let uid = if to.client().is_some() { request.uid } else { self.client.cred().uid };
            new.lasting = Lasting::of(to, item, uid, mode, request.umask);
        }
        // The drafts of other versions may hold the space that this one needs.
        if new.lasting.is_some() || job.is_named() && item.attr.size > MAX_INLINE_FILE as u64 {
            Box::pin(draft::sweep_beside(to, new.lasting.as_ref())).await;
        }
        let made = match (to, input) {
            (_, Input::File(source)) if from.shares_cluster(to) => {
                Box::pin(self.share(&new, &source)).await?
            }
            (Side::Local(_), input) => self.download(&new, input).await.map(|()| fs::Attr::default())?,
            (Side::Cluster(..), input) => Box::pin(self.upload(&new, input)).await?,
        };
        let with_replicas =
            |count| policy.unwrap_or(Policy::of(&made)).with_protection(Protection::Replicas(count));
        let policy = replication.map(with_replicas).or(policy);
        // By the rules of HDFS, the directory's policy has overridden the requested one.
        let policy = policy.filter(|_| new.rights.is_some() || !self.client.files.follows_hdfs());
        self.protect(to, &made, policy, options.policy.is_some() || replication.is_some()).await
    }

    /// Begins to read the input: from the offset of a lasting draft on, if there is one.
    async fn read(&self, new: &NewFile<'_>, input: Input, offset: Option<u64>) -> Result<Begun, PathError> {
        let mut content = self.throttle.apply(match input {
            Input::File(source) => source.content(offset.unwrap_or(0), new.job.may_grow),
            Input::Pipe(content) => content,
        });
        if self.options.mode == Mode::Sync {
            // Meanwhile, a user may edit the target, or a later run may give it a newer version.
            let state = |it: &Item| (it.id(), it.attr.mtime_ns);
            let (to, old, update, began) =
                (new.job.to.clone(), new.old.map(state), self.options.update, Instant::now());
            content = content::ending_with(content, async move {
                let now =
                    if update || began.elapsed() >= SLOW_COPY { to.item(false, false).await? } else { None };
                if now.is_none_or(|now| Some(state(&now)) == old) {
                    Ok(())
                } else {
                    Err(to.changed(Change::Modified))
                }
            });
        }
        let Some(offset) = offset else { return content::begin(content).await };
        self.progress.skipped(offset);
        Ok(Begun::Pieces(content))
    }

    async fn download(&self, new: &NewFile<'_>, input: Input) -> Result<(), PathError> {
        let (to, path) = (&new.job.to, new.job.to.path());
        let resumed = new.lasting.as_ref().and_then(|lasting| block_in_place(|| LocalDraft::resume(lasting)));
        let mut content = match self.read(new, input, resumed.as_ref().map(|draft| draft.offset)).await? {
            Begun::Pieces(content) => content,
            Begun::Whole(bytes) => {
                let store = || {
                    let draft = LocalDraft::create(to, new.mode, false)?;
                    draft.file.write_all_at(&bytes, 0)?;
                    self.progress.moved(bytes.len() as u64);
                    self.end_local(new, draft)
                };
                return block_in_place(store).at(path);
            }
        };
        let draft =
            resumed.map_or_else(|| block_in_place(|| LocalDraft::create(to, new.mode, true)), Ok).at(path)?;
        let written = async {
            while let Some((offset, bytes)) = content.try_next().await? {
                let (file, length) = (draft.file.clone(), bytes.len() as u64);
                let write = move || {
                    if length == 0 { file.set_len(offset) } else { file.write_all_at(&bytes, offset) }
                };
                spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())).at(path)?;
                self.progress.moved(length);
            }
            Ok(())
        }
        .await;
        match written {
            Ok(()) => block_in_place(|| self.end_local(new, draft)).at(path),
            failed => failed.inspect_err(|error| draft.give_up(error)),
        }
    }

    /// Gives a local draft that is written its rights and its name.
    fn end_local(&self, new: &NewFile<'_>, draft: LocalDraft) -> std::io::Result<()> {
        let (to, file) = (&new.job.to, &draft.file);
        let now = if self.inherits() { local::item(to.path(), false, true)? } else { None };
        let draft_is = file.metadata()?;
        if let Some(mut rights) = new.rights_over(now, (draft_is.uid(), draft_is.gid())) {
            if !self.options.dialect.copies_acls() {
                rights = with_lists(rights, local::access_list(file)?);
            }
            self.attributes_left_out(to, local::give(file, &rights, &Extended::new(), new.mtime_ns)?);
        } else if let Some(extra) = new.extra_permissions(&self.client) {
            file.set_permissions(Permissions::from_mode(draft_is.mode() & !extra))?;
        }
        draft.publish(to.path(), self.options.overwrite)
    }

    async fn upload(&self, new: &NewFile<'_>, input: Input) -> Result<fs::Attr, PathError> {
        let (client, to) = (&self.client, &new.job.to);
        let resumed = match &new.lasting {
            Some(lasting) => {
                ClusterDraft::resume(client, to, new.request(client, to.node()), lasting).await?
            }
            None => None,
        };
        let mut content = match self.read(new, input, resumed.as_ref().map(|draft| draft.offset)).await? {
            Begun::Pieces(content) => content,
            Begun::Whole(bytes) => {
                let sync = self.options.sync;
                let put = |request| {
                    client.cluster().put_small(client.cred(), request, bytes.clone(), new.mtime_ns, sync)
                };
                return self.at_once(new, put).await.map_err(|error| to.fails(error));
            }
        };
        let mut draft = match resumed {
            Some(draft) => draft,
            None => self.begin(new).await?,
        };
        let written = async {
            while let Some((offset, bytes)) = content.try_next().await? {
                self.progress.moved(bytes.len() as u64);
                draft.write(offset, bytes).await?;
            }
            Ok(())
        }
        .await;
        Box::pin(self.end(new, draft, written)).await
    }

    /// Copies within a cluster: the copy shares the chunks of the original.
    async fn share(&self, new: &NewFile<'_>, source: &Source) -> Result<fs::Attr, PathError> {
        let (client, original) = (&self.client, source.item.attr);
        let failed = |error: Error| match error.code {
            ErrorCode::Stale => new.job.from.changed(Change::Modified),
            ErrorCode::Busy => new.job.from.changed(Change::Mixed(Mixed::InOverwrite)),
            _ => new.job.to.fails(error),
        };
        // The record describes the version that was opened, and no later one.
        let is_exact = new.rights.as_ref().is_some_and(|it| it.extended.contains_key(S3_RECORD));
        let clone = |request| content::share_at_once(client, &original, is_exact, request, new.mtime_ns);
        match self.at_once(new, clone).await {
            // The file has more extents than one mutation can copy.
            Err(error) if error.code == ErrorCode::TooLarge => {}
            made => return made.map_err(failed),
        }
        let draft = self.begin(new).await?;
        let written = async {
            self.progress.moved(content::share(client, original, &draft.file).await.map_err(failed)?);
            source.confirm().await
        }
        .await;
        Box::pin(self.end(new, draft, written)).await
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
                made if new.rights.is_none() => return made.inspect(counted),
                made => return self.give(new, made.inspect(counted)?, &Extended::new()).await,
            }
        }
        let alone = new.old.filter(|old| old.is_file() && old.attr.nlink == 1);
        if let Some(old) = alone
            && self.keeps_inode(new.job, old).await
        {
            return self.overwrite(new, old, make).await.inspect(counted);
        }
        let draft = ClusterDraft::name(client, to, new.is_of_pipe)?;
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
        // The overwrite has marked the record as outdated, so its value is not the known one.
        let mut present = old.rights.extended.clone();
        present.entry(S3_RECORD.into()).and_modify(|value| *value = None);
        self.give(new, made?, &present).await
    }

    async fn begin(&self, new: &NewFile<'_>) -> Result<ClusterDraft, PathError> {
        let (client, to) = (&self.client, &new.job.to);
        ClusterDraft::create(client, to, new.request(client, to.node()), new.is_of_pipe)
            .await
            .map_err(|error| to.fails(error))
    }

    /// Gives a draft its rights and its name, if it was `written`.
    async fn end(
        &self,
        new: &NewFile<'_>,
        mut draft: ClusterDraft,
        written: Result<(), PathError>,
    ) -> Result<fs::Attr, PathError> {
        let failed = |error: Error| new.job.to.fails(error);
        let completed = async {
            written?;
            let mut made = draft.complete(self.options.sync).await?;
            if let Some(extra) = new.extra_permissions(&self.client) {
                made.mode &= !extra;
                self.client.files.set_permissions(&Metadata::from(&made), made.mode).await.map_err(failed)?;
            }
            self.give(new, made, &Extended::new()).await.map_err(failed)
        }
        .await;
        match &completed {
            Ok(_) => draft.publish(self.options.overwrite).await.map_err(failed)?,
            Err(error) => draft.give_up(error).await,
        }
        completed
    }

    /// Whether a copy gets the rights of a file that it replaces.
    fn inherits(&self) -> bool {
        !self.options.keeps && self.options.overwrite
    }

    async fn give(&self, new: &NewFile<'_>, made: fs::Attr, present: &Extended) -> Result<fs::Attr, Error> {
        let now = if self.inherits() { Box::pin(new.job.to.item(false, true)).await } else { Ok(None) };
        let now = now.map_err(|error| match error {
            PathError::Remote(_, error) => error,
            other => ErrorCode::Io.because(other.to_string()),
        })?;
        let Some(mut rights) = new.rights_over(now, (made.uid, made.gid)) else { return Ok(made) };
        if !self.options.dialect.copies_acls() {
            // An inode that was overwritten has the old file's list, and not one from its directory.
            let lists = match new.old.is_some_and(|old| old.attr.inode == made.inode) {
                true => Default::default(),
                false => Box::pin(self.client.files.rights_of(&made, false)).await?.lists,
            };
            rights = with_lists(rights, lists);
        }

        let (made, left_out) = self.client.files.give(&rights, (made, present), new.mtime_ns).await?;
        self.attributes_left_out(&new.job.to, left_out);
        Ok(made)
    }
}

impl NewFile<'_> {
    /// Returns its rights, given the target as it is `now`: that may have been created or restricted during the copy.
    /// `owner` is that of the draft.
    fn rights_over(&self, now: Option<Item>, owner: (u32, u32)) -> Option<Rights> {
        let Some(now) = now.filter(Item::is_file) else { return self.rights.clone() };
        let own = self.rights.clone().unwrap_or(Rights { mode: self.mode, owner, ..Rights::default() });
        // Only a cluster never reuses the number of an inode.
        let is_old = self.job.to.client().is_some() && self.old.is_some_and(|old| old.id() == now.id());
        if is_old || now.attr.uid == own.owner.0 {
            return Some(local::inherited(&now.rights));
        }
        // Another user who takes the name must not get the content by that, and may have meant it to be private.
        Some(Rights { mode: own.mode & OWNER_ONLY, lists: Default::default(), ..own })
    }

    /// Returns the request that creates it under the free name `at`. Only its owner can read it until it has its rights.
    fn request(&self, client: &Client, at: fs::NodeRef) -> fs::CreateFile {
        // Only an empty path is refused.
        let usual = client.files.new_file(&at.into(), self.mode).unwrap_or_default();
        let (replication, coding, tiering) = self.policy.unwrap_or_default().to_fields();
        let (replication, coding) = self.replication.map_or((replication, coding), |replicas| (replicas, 0));
        let request = fs::CreateFile { exclusive: true, replication, coding, tiering, ..usual };
        let Some(rights) = &self.rights else { return request };
        let (uid, gid) = if client.cred().uid == 0 { rights.owner } else { (request.uid, request.gid) };
        fs::CreateFile { uid, gid, umask: 0, prefer_directory: false, ..request }
    }

    /// Returns the permissions that the owner has only on the draft of a file without `rights`.
    fn extra_permissions(&self, client: &Client) -> Option<u32> {
        Some(PRIVATE & (!self.mode | client.files.umask()))
            .filter(|extra| *extra != 0 && self.rights.is_none())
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
}
