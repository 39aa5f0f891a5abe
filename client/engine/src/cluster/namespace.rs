//! The typed operations on the namespace: each one query or one mutation.

use bytes::Bytes;
use cairn_proto::limits::{MAX_LAYOUT_PAGE, MAX_NAME};
use cairn_proto::sort::SharedSort;
use cairn_proto::{ErrorCode, Result, fs};
use fs::answer::Result as Answered;
use fs::mutation::Op as Mutate;
use fs::outcome::Result as Outcome;
use fs::query::Op as Ask;
use futures::future::BoxFuture;

use crate::Cluster;
use crate::cluster::layout_pages::join_pages;
use crate::delegation::BufferedFile;
use crate::metadata_cache::inode_table::Source;
use crate::types::messages::{extract, malformed};

impl Cluster {
    /// Returns the attributes of a file; `follow` resolves a final symlink.
    pub async fn stat(&self, cred: &fs::Cred, at: fs::NodeRef, follow: bool) -> Result<fs::Attr> {
        extract!(
            self.query(cred, Ask::Stat(fs::Stat { at: Some(at), follow, skips_buffered: false })).await?,
            Answered::Attr,
            "stat"
        )
    }

    /// Has an open file learn all that other clients have closed or synced. Unlike [`Cluster::stat`], this recalls no
    /// file that is delegated by itself, and so does not wait for a writer that has died.
    pub async fn learn_committed(&self, file: &crate::File) -> Result<()> {
        let at = Some(crate::types::messages::by_number(file.inode()));
        let ask = Ask::Stat(fs::Stat { at, follow: false, skips_buffered: true });
        file.learn(&extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Attr, "stat")?);
        Ok(())
    }

    /// Returns a file's attributes if `cred` may do all of `mask` (4 read, 2 write, 1 execute or search).
    pub async fn access(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        follow: bool,
        mask: u32,
    ) -> Result<fs::Attr> {
        let ask = fs::Access { at: Some(at), follow, mask };
        extract!(self.query(cred, Ask::Access(ask)).await?, Answered::Attr, "access")
    }

    /// Returns one page of a directory: entries with names greater than `after`.
    pub async fn list(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        after: Bytes,
        limit: u32,
    ) -> Result<fs::Listing> {
        let ask = fs::ListDirectory { at: Some(at), after, limit, details: false };
        extract!(self.query(cred, Ask::List(ask)).await?, Answered::Listing, "list")
    }

    /// Returns the target of a symlink.
    pub async fn read_link(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<Bytes> {
        let ask = fs::ReadLink { at: Some(at) };
        extract!(self.query(cred, Ask::ReadLink(ask)).await?, Answered::Bytes, "readlink")
    }

    /// Creates a file, or opens an existing one, as `ask` says.
    pub async fn create(&self, cred: &fs::Cred, ask: fs::CreateFile) -> Result<fs::Created> {
        let truncates = ask.truncate;
        if let Some(at) = ask.at.as_ref().filter(|_| truncates) {
            self.note_truncation(cred, at, 0).await;
        }
        let created = extract!(self.mutate(cred, Mutate::Create(ask)).await?, Outcome::Created, "create")?;
        if let Some(attr) = &created.attr
            && let Some(inode) = self.client().open_files.find(attr.inode)
        {
            if truncates {
                inode.discard();
            }
            inode.learn(attr, Source::Answer);
        }
        Ok(created)
    }

    /// Creates a directory.
    pub async fn mkdir(&self, cred: &fs::Cred, ask: fs::Mkdir) -> Result<fs::Attr> {
        attr_of(self.mutate(cred, Mutate::Mkdir(ask)).await?, "mkdir")
    }

    /// Creates a symlink.
    pub async fn symlink(&self, cred: &fs::Cred, ask: fs::Symlink) -> Result<fs::Attr> {
        attr_of(self.mutate(cred, Mutate::Symlink(ask)).await?, "symlink")
    }

    /// Creates a fifo, a socket or a device.
    pub async fn mknod(&self, cred: &fs::Cred, ask: fs::Mknod) -> Result<fs::Attr> {
        attr_of(self.mutate(cred, Mutate::Mknod(ask)).await?, "mknod")
    }

    /// Creates another name for a file.
    pub async fn link(&self, cred: &fs::Cred, ask: fs::Link) -> Result<fs::Attr> {
        attr_of(self.mutate(cred, Mutate::Link(ask)).await?, "link")
    }

    /// Renames or moves a file or directory.
    pub async fn rename(&self, cred: &fs::Cred, ask: fs::Rename) -> Result<()> {
        self.mutate(cred, Mutate::Rename(ask)).await.map(drop)
    }

    /// Removes a name that is not a directory. The trash may keep it.
    pub async fn unlink(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
        self.unlink_for(cred, at, 0).await
    }

    /// As [`Cluster::unlink`], for a known process. The trash restores together what has the same `remover`.
    pub async fn unlink_for(&self, cred: &fs::Cred, at: fs::NodeRef, remover: u64) -> Result<()> {
        self.mutate(
            cred,
            Mutate::Unlink(fs::Unlink { at: Some(at), skip_trash: false, remover, is_journal: false }),
        )
        .await
        .map(drop)
    }

    /// As [`Cluster::unlink`], without the trash.
    pub async fn unlink_for_good(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
        self.mutate(
            cred,
            Mutate::Unlink(fs::Unlink { at: Some(at), skip_trash: true, remover: 0, is_journal: false }),
        )
        .await
        .map(drop)
    }

    /// As [`Cluster::unlink_for`], for the journal that the writer of a SQLite database removes. No tree is restored with it.
    pub async fn unlink_journal(&self, cred: &fs::Cred, at: fs::NodeRef, remover: u64) -> Result<()> {
        self.mutate(
            cred,
            Mutate::Unlink(fs::Unlink { at: Some(at), skip_trash: true, remover, is_journal: true }),
        )
        .await
        .map(drop)
    }

    /// Removes an empty directory.
    pub async fn rmdir(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
        self.rmdir_for(cred, at, 0).await
    }

    /// As [`Cluster::rmdir`], with the `remover` of [`Cluster::unlink_for`].
    pub async fn rmdir_for(&self, cred: &fs::Cred, at: fs::NodeRef, remover: u64) -> Result<()> {
        self.mutate(cred, Mutate::Rmdir(fs::Rmdir { at: Some(at), remover })).await.map(drop)
    }

    /// Changes attributes, of a file that is open here after all earlier writes are committed. To change the
    /// size, [`crate::File::truncate`] is better.
    pub fn set_attr<'a>(&'a self, cred: &'a fs::Cred, ask: fs::SetAttr) -> BoxFuture<'a, Result<fs::Attr>> {
        Box::pin(async move {
            if let Some((at, size)) = ask.at.as_ref().zip(ask.size) {
                self.note_truncation(cred, at, size).await;
            }
            let named = ask.at.as_ref().filter(|at| at.path.is_empty()).map(|at| at.inode);
            if let Some(inode) = named.and_then(|inode| self.client().open_files.find(inode)) {
                let is_here = ask.size.is_none()
                    && match ask.mtime_ns.is_some() || ask.mtime_now {
                        // The old content must not be left with the time of the new one.
                        true => inode.reserve_place(None),
                        false => self.client().namespace.delegations.defers(inode.number()),
                    };
                if !is_here {
                    return inode.set_attr(cred, ask).await;
                }
            }
            attr_of(self.mutate(cred, Mutate::SetAttr(ask)).await?, "setattr")
        })
    }

    /// Returns the value of an extended attribute.
    pub async fn get_xattr(&self, cred: &fs::Cred, at: fs::NodeRef, name: Bytes) -> Result<Bytes> {
        if is_xattr_name(&name)
            && let Some(all) = self.client().listed_xattrs(cred, &at)
        {
            let found = all.into_iter().find(|(known, _)| *known == &name[..]).map(|(_, value)| value);
            return found.ok_or_else(|| ErrorCode::NoAttribute.because(cairn_proto::path::shown(&name)));
        }
        let ask = fs::GetXattr { at: Some(at), name };
        extract!(self.query(cred, Ask::GetXattr(ask)).await?, Answered::Bytes, "getxattr")
    }

    /// Returns the names of all extended attributes.
    pub async fn list_xattr(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<Vec<Bytes>> {
        if let Some(all) = self.client().listed_xattrs(cred, &at) {
            return Ok(all.into_iter().map(|(name, _)| Bytes::from_static(name)).collect());
        }
        let ask = fs::ListXattr { at: Some(at) };
        let names = extract!(self.query(cred, Ask::ListXattr(ask)).await?, Answered::Names, "listxattr")?;
        Ok(names.names)
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(&self, cred: &fs::Cred, ask: fs::SetXattr) -> Result<()> {
        self.mutate(cred, Mutate::SetXattr(ask)).await.map(drop)
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, cred: &fs::Cred, ask: fs::RemoveXattr) -> Result<()> {
        self.mutate(cred, Mutate::RemoveXattr(ask)).await.map(drop)
    }

    /// Returns the layout of the bytes `[offset, offset + length)` of a file, all pages joined. All are of one version:
    /// fails with `Unavailable` if the file keeps changing between them.
    pub fn layout<'a>(
        &'a self,
        cred: &'a fs::Cred,
        at: fs::NodeRef,
        follow: bool,
        offset: u64,
        length: u64,
    ) -> BoxFuture<'a, Result<fs::Layout>> {
        Box::pin(async move {
            let end = offset.saturating_add(length);
            let page = |from: u64| {
                let ask = fs::GetLayout {
                    at: Some(at.clone()),
                    follow,
                    offset: from,
                    length: end - from,
                    limit: MAX_LAYOUT_PAGE,
                };
                async move { extract!(self.query(cred, Ask::Layout(ask)).await?, Answered::Layout, "layout") }
            };
            join_pages(offset, end, page).await
        })
    }

    /// Returns whether the cluster has reached a feature level of `cairn_proto::limits`.
    pub fn has_feature_level(&self, level: u32) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.client().channel.has_feature_level(level).await })
    }

    /// Returns the cluster's capacity and totals.
    pub async fn fs_stats(&self) -> Result<fs::FsStats> {
        self.fs_stats_at(0).await
    }

    /// Returns the cluster's capacity and totals, and the quotas that apply to an inode.
    pub fn fs_stats_at(&self, inode: u64) -> BoxFuture<'_, Result<fs::FsStats>> {
        Box::pin(async move {
            let ask = Ask::StatFs(fs::StatFs { inode, check: None });
            extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Fs, "statfs")
        })
    }

    /// Returns what has happened to the cluster since the event `after`, the oldest first; 0: all that is known.
    pub async fn events(&self, after: u64) -> Result<Vec<fs::Event>> {
        let ask = Ask::ListEvents(fs::ListEvents { after });
        extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Events, "events")
            .map(|list| list.events)
    }

    /// Returns the settings of the running cluster.
    pub async fn settings(&self) -> Result<Vec<fs::SettingInfo>> {
        let ask = Ask::ListSettings(fs::ListSettings {});
        extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Settings, "settings")
            .map(|list| list.settings)
    }

    /// Changes a setting of the running cluster.
    pub async fn change_setting(&self, cred: &fs::Cred, ask: fs::ChangeSetting) -> Result<()> {
        self.mutate(cred, Mutate::ChangeSetting(ask)).await.map(drop)
    }

    /// Returns the clients that have a session with a running lease.
    pub async fn sessions(&self) -> Result<Vec<fs::SessionInfo>> {
        self.list_sessions(false).await
    }

    /// As [`Cluster::sessions`], with the revocable ones: their clients are dead or cut off.
    pub async fn all_sessions(&self) -> Result<Vec<fs::SessionInfo>> {
        self.list_sessions(true).await
    }

    async fn list_sessions(&self, with_revocable: bool) -> Result<Vec<fs::SessionInfo>> {
        let (mut sessions, mut after) = (Vec::new(), 0);
        loop {
            let ask = Ask::ListSessions(fs::ListSessions { after, with_revocable });
            let page = extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Sessions, "sessions")?;
            sessions.extend(page.sessions);
            after = page.next;
            if after == 0 {
                return Ok(sessions);
            }
        }
    }

    /// Returns the busiest users and clients, at most `limit` of each; 0: as many as the leader lists.
    pub async fn traffic(&self, limit: u32) -> Result<fs::TrafficList> {
        let ask = Ask::ListTraffic(fs::ListTraffic { limit });
        extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Traffic, "traffic")
    }

    /// Returns the limits of all users who have one.
    pub async fn user_limits(&self) -> Result<Vec<fs::UserLimit>> {
        let ask = Ask::ListUserLimits(fs::ListUserLimits {});
        extract!(self.query(&fs::Cred::root(), ask).await?, Answered::UserLimits, "limits")
            .map(|list| list.limits)
    }

    /// Sets, changes or ends the limit of a user.
    pub async fn set_user_limit(&self, cred: &fs::Cred, ask: fs::SetUserLimit) -> Result<()> {
        self.mutate(cred, Mutate::SetUserLimit(ask)).await.map(drop)
    }

    /// Opens the session now, so that the cluster knows this client before its first change.
    pub async fn open_session(&self) -> Result<()> {
        self.client().channel.session_in_time().await.map(drop)
    }

    /// Returns the space and inodes used below a directory, and the quotas that apply to it. The path `..` from the
    /// number of a file leads to its accounting directory.
    pub async fn usage(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::Usage> {
        let ask = Ask::Usage(fs::GetUsage { at: Some(at) });
        extract!(self.query(cred, ask).await?, Answered::Usage, "usage")
    }

    /// Sets the quota of a directory. Returns its current usage.
    pub async fn set_quota(&self, cred: &fs::Cred, ask: fs::SetQuota) -> Result<fs::TreeUsage> {
        extract!(self.mutate(cred, Mutate::SetQuota(ask)).await?, Outcome::Usage, "set quota")
    }

    /// Moves a file, or a directory with all its content, into the trash. `NotSupported`: the trash is off.
    pub async fn discard(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::TrashItem> {
        let ask = fs::MoveToTrash { at: Some(at), no_directory: false };
        extract!(self.mutate(cred, Mutate::MoveToTrash(ask)).await?, Outcome::Trash, "discard")
    }

    /// Moves an item of the trash back. Returns the item with its new path.
    pub async fn restore(&self, cred: &fs::Cred, ask: fs::RestoreFromTrash) -> Result<fs::TrashItem> {
        extract!(self.mutate(cred, Mutate::RestoreFromTrash(ask)).await?, Outcome::Trash, "restore")
    }

    /// Deletes an item of the trash for good, in as many steps as necessary.
    pub async fn purge_trash(&self, cred: &fs::Cred, item: u64) -> Result<()> {
        loop {
            let ask = fs::PurgeTrash { item };
            let done = self.mutate(cred, Mutate::PurgeTrash(ask)).await?;
            if extract!(done, Outcome::TrashPurged, "purge trash")?.end {
                return Ok(());
            }
        }
    }

    /// Sets the time for which the trash keeps items, in nanoseconds; 0: the trash is off.
    pub async fn set_trash(&self, cred: &fs::Cred, keep_ns: i64) -> Result<()> {
        self.mutate(cred, Mutate::SetTrash(fs::SetTrash { keep_ns })).await.map(drop)
    }

    /// Returns the items in the trash, oldest first, and how long they are kept. `all`: those of all users.
    pub async fn trash(&self, cred: &fs::Cred, all: bool) -> Result<fs::TrashList> {
        let mut list = fs::TrashList::default();
        loop {
            let ask = Ask::ListTrash(fs::ListTrash { all, after: list.next });
            let page = extract!(self.query(cred, ask).await?, Answered::Trash, "list trash")?;
            list.items.extend(page.items);
            (list.next, list.keep_ns) = (page.next, page.keep_ns);
            if list.next == 0 {
                return Ok(list);
            }
        }
    }

    /// Creates a snapshot of a directory. Without a name, the snapshot is named after the time.
    pub async fn create_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        let ask = fs::CreateSnapshot { at: Some(at), name };
        extract!(self.mutate(cred, Mutate::CreateSnapshot(ask)).await?, Outcome::Snapshot, "create snapshot")
    }

    /// Removes a snapshot. The space that only this snapshot used is freed afterwards.
    pub async fn remove_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        let ask = fs::RemoveSnapshot { at: Some(at), name };
        extract!(self.mutate(cred, Mutate::RemoveSnapshot(ask)).await?, Outcome::Snapshot, "remove snapshot")
    }

    /// Gives a snapshot another name.
    pub async fn rename_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
        new_name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        let ask = fs::RenameSnapshot { at: Some(at), name, new_name };
        extract!(self.mutate(cred, Mutate::RenameSnapshot(ask)).await?, Outcome::Snapshot, "rename snapshot")
    }

    /// Locks a snapshot, or breaks its lock.
    pub async fn lock_snapshot(&self, cred: &fs::Cred, ask: fs::LockSnapshot) -> Result<fs::SnapshotInfo> {
        extract!(self.mutate(cred, Mutate::LockSnapshot(ask)).await?, Outcome::Snapshot, "lock snapshot")
    }

    /// Returns the snapshots of a directory, or all snapshots, oldest first.
    pub async fn snapshots(&self, cred: &fs::Cred, at: Option<fs::NodeRef>) -> Result<Vec<fs::SnapshotInfo>> {
        let mut found: Vec<fs::SnapshotInfo> = Vec::new();
        let mut before = 0;
        loop {
            let after_name = found.last().map_or(Bytes::new(), |last| last.name.clone());
            let ask = Ask::ListSnapshots(fs::ListSnapshots { at: at.clone(), after_name, before });
            let page = extract!(self.query(cred, ask).await?, Answered::Snapshots, "list snapshots")?;
            before = page.next;
            found.extend(page.snapshots);
            if page.end {
                found.shared_sort_by_key(|snapshot| snapshot.seq);
                return Ok(found);
            }
        }
    }

    /// Returns all directories that have a quota.
    pub async fn quotas(&self, cred: &fs::Cred) -> Result<Vec<fs::TreeUsage>> {
        let mut all = Vec::new();
        let mut after = 0;
        loop {
            let ask = Ask::ListQuotas(fs::ListQuotas { after, limit: 0 });
            let page = extract!(self.query(cred, ask).await?, Answered::Quotas, "list quotas")?;
            let last = page.trees.last().map(|tree| tree.inode);
            all.extend(page.trees);
            match last {
                Some(last) if !page.end => after = last,
                _ => return Ok(all),
            }
        }
    }

    /// Returns the leader's report on the cluster's health.
    pub async fn status(&self) -> Result<fs::ClusterStatus> {
        let ask = Ask::Status(fs::GetStatus {});
        extract!(self.query(&fs::Cred::root(), ask).await?, Answered::Status, "status")
    }

    /// Returns one chunk and its replicas.
    pub async fn chunk(&self, chunk: u64) -> Result<fs::ChunkInfo> {
        self.client().channel.chunk(chunk).await
    }

    /// Keeps a file open for this session, so that it outlives the removal of its last name.
    pub fn open_inode<'a>(&'a self, cred: &'a fs::Cred, inode: u64) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.mutate(cred, Mutate::Open(fs::OpenInode { inode })).await.map(drop) })
    }

    /// As [`Cluster::open_inode`], for a file that other clients can see, without a log entry. Returns the layout
    /// of its beginning; `None`: the file has to be opened by [`Cluster::open_inode`].
    pub fn open_file(&self, inode: u64) -> BoxFuture<'_, Result<Option<fs::Layout>>> {
        Box::pin(async move { self.client.open_by_query(inode).await })
    }

    /// Closes files that [`Cluster::open_file`] has opened, each as often as `inodes` names it.
    pub async fn close_files(&self, inodes: &[u64]) -> Result<()> {
        self.client.close_by_query(inodes).await
    }

    /// Closes inodes that [`Cluster::open_inode`] opened.
    pub async fn close_inodes(&self, inodes: Vec<u64>) -> Result<()> {
        self.client.close_in_log(inodes).await
    }

    /// As [`Cluster::list`] with the rights of root, for a caller that may go on to use the entries. Afterwards,
    /// [`Cluster::open_handle`] knows the layouts of small files, reads of them fetch their neighbours, too, and under leases the
    /// absence of extended attributes takes no query. The result has no details.
    pub async fn list_ahead(&self, directory: u64, after: Bytes, limit: u32) -> Result<fs::Listing> {
        self.client.list_ahead(directory, after, limit).await
    }
}

/// Returns whether an extended attribute can have this name. For others, the namenode has the error.
fn is_xattr_name(name: &[u8]) -> bool {
    let is_in = |space: &str| name.strip_prefix(space.as_bytes()).is_some_and(|rest| !rest.is_empty());
    name.len() <= MAX_NAME
        && !name.contains(&0)
        && ["user.", "trusted.", "security.", "system."].into_iter().any(is_in)
}

pub(super) fn attr_of(outcome: Outcome, what: &str) -> Result<fs::Attr> {
    match outcome {
        Outcome::Attr(attr) => Ok(attr),
        Outcome::Created(fs::Created { attr: Some(attr), .. }) => Ok(attr),
        _ => malformed(what),
    }
}
