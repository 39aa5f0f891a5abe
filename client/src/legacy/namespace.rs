//! Single queries and mutations.

use bytes::Bytes;

use super::fs;
use crate::convert::Convert;
use crate::{Cluster, Result};

impl Cluster {
    /// Returns the attributes of a file; `follow` resolves a final symlink.
    pub async fn stat(&self, cred: &fs::Cred, at: fs::NodeRef, follow: bool) -> Result<fs::Attr> {
        self.engine.stat(&cred.convert(), at.convert(), follow).await.convert()
    }

    /// Returns a file's attributes if `cred` may do all of `mask` (4 read, 2 write, 1 execute or search).
    pub async fn access(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        follow: bool,
        mask: u32,
    ) -> Result<fs::Attr> {
        self.engine.access(&cred.convert(), at.convert(), follow, mask).await.convert()
    }

    /// Returns one page of a directory: entries with names greater than `after`.
    pub async fn list(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        after: Bytes,
        limit: u32,
    ) -> Result<fs::Listing> {
        self.engine.list(&cred.convert(), at.convert(), after, limit).await.convert()
    }

    /// Returns the target of a symlink.
    pub async fn read_link(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<Bytes> {
        self.engine.read_link(&cred.convert(), at.convert()).await.convert()
    }

    /// Creates a file, or opens an existing one, as `ask` says.
    pub async fn create(&self, cred: &fs::Cred, ask: fs::CreateFile) -> Result<fs::Created> {
        self.engine.create(&cred.convert(), ask.convert()).await.convert()
    }

    /// Creates a directory.
    pub async fn mkdir(&self, cred: &fs::Cred, ask: fs::Mkdir) -> Result<fs::Attr> {
        self.engine.mkdir(&cred.convert(), ask.convert()).await.convert()
    }

    /// Creates a symlink.
    pub async fn symlink(&self, cred: &fs::Cred, ask: fs::Symlink) -> Result<fs::Attr> {
        self.engine.symlink(&cred.convert(), ask.convert()).await.convert()
    }

    /// Creates a fifo, a socket or a device.
    pub async fn mknod(&self, cred: &fs::Cred, ask: fs::Mknod) -> Result<fs::Attr> {
        self.engine.mknod(&cred.convert(), ask.convert()).await.convert()
    }

    /// Creates another name for a file.
    pub async fn link(&self, cred: &fs::Cred, ask: fs::Link) -> Result<fs::Attr> {
        self.engine.link(&cred.convert(), ask.convert()).await.convert()
    }

    /// Renames or moves a file or directory.
    pub async fn rename(&self, cred: &fs::Cred, ask: fs::Rename) -> Result<()> {
        self.engine.rename(&cred.convert(), ask.convert()).await.convert()
    }

    /// Removes a name that is not a directory.
    pub async fn unlink(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
        self.engine.unlink(&cred.convert(), at.convert()).await.convert()
    }

    /// Removes an empty directory.
    pub async fn rmdir(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
        self.engine.rmdir(&cred.convert(), at.convert()).await.convert()
    }

    /// Changes attributes, of a file that is open here after all earlier writes are committed. To change the
    /// size, [`crate::File::truncate`] is better.
    pub async fn set_attr(&self, cred: &fs::Cred, ask: fs::SetAttr) -> Result<fs::Attr> {
        self.engine.set_attr(&cred.convert(), ask.convert()).await.convert()
    }

    /// Returns the value of an extended attribute.
    pub async fn get_xattr(&self, cred: &fs::Cred, at: fs::NodeRef, name: Bytes) -> Result<Bytes> {
        self.engine.get_xattr(&cred.convert(), at.convert(), name).await.convert()
    }

    /// Returns the names of all extended attributes.
    pub async fn list_xattr(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<Vec<Bytes>> {
        self.engine.list_xattr(&cred.convert(), at.convert()).await.convert()
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(&self, cred: &fs::Cred, ask: fs::SetXattr) -> Result<()> {
        self.engine.set_xattr(&cred.convert(), ask.convert()).await.convert()
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, cred: &fs::Cred, ask: fs::RemoveXattr) -> Result<()> {
        self.engine.remove_xattr(&cred.convert(), ask.convert()).await.convert()
    }

    /// Sets the replication factor of a file's chunks.
    pub async fn set_replication(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        replication: u32,
    ) -> Result<fs::Attr> {
        self.engine.set_replication(&cred.convert(), at.convert(), replication).await.convert()
    }

    /// Sets the replication and the erasure coding (`cairn_proto::coding`; 0: none) of a file, or of what is created in a
    /// directory. Older namenodes refuse directories.
    pub async fn set_policy(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        replication: u32,
        coding: u32,
    ) -> Result<fs::Attr> {
        self.engine.set_policy(&cred.convert(), at.convert(), replication, coding).await.convert()
    }

    /// Returns the layout of the bytes `[offset, offset + length)` of a file, all pages joined. All are of one version:
    /// fails with `Unavailable` if the file keeps changing between them.
    pub async fn layout(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        follow: bool,
        offset: u64,
        length: u64,
    ) -> Result<fs::Layout> {
        self.engine.layout(&cred.convert(), at.convert(), follow, offset, length).await.convert()
    }

    /// Returns whether the cluster has reached a feature level of `cairn_proto::limits`.
    pub async fn has_feature_level(&self, level: u32) -> bool {
        self.engine.has_feature_level(level).await
    }

    /// Returns the cluster's capacity and totals.
    pub async fn fs_stats(&self) -> Result<fs::FsStats> {
        self.engine.fs_stats().await.convert()
    }

    /// Returns the cluster's capacity and totals, and the quotas that apply to an inode.
    pub async fn fs_stats_at(&self, inode: u64) -> Result<fs::FsStats> {
        self.engine.fs_stats_at(inode).await.convert()
    }

    /// Returns what has happened to the cluster since the event `after`, the oldest first; 0: all that is known.
    pub async fn events(&self, after: u64) -> Result<Vec<fs::Event>> {
        self.engine.events(after).await.convert()
    }

    /// Returns the settings of the running cluster.
    pub async fn settings(&self) -> Result<Vec<fs::SettingInfo>> {
        self.engine.settings().await.convert()
    }

    /// Changes a setting of the running cluster. `NotSupported`: not all namenodes know settings yet.
    pub async fn change_setting(&self, cred: &fs::Cred, ask: fs::ChangeSetting) -> Result<()> {
        self.engine.change_setting(&cred.convert(), ask.convert()).await.convert()
    }

    /// Returns the clients that have a session.
    pub async fn sessions(&self) -> Result<Vec<fs::SessionInfo>> {
        self.engine.sessions().await.convert()
    }

    /// Returns the busiest users and clients, at most `limit` of each; 0: as many as the leader lists. `NotSupported`: the leader
    /// is of version 0.1.0.
    pub async fn traffic(&self, limit: u32) -> Result<fs::TrafficList> {
        self.engine.traffic(limit).await.convert()
    }

    /// Returns the limits of all users who have one.
    pub async fn user_limits(&self) -> Result<Vec<fs::UserLimit>> {
        self.engine.user_limits().await.convert()
    }

    /// Sets, changes or ends the limit of a user. `NotSupported`: not all namenodes know limits yet.
    pub async fn set_user_limit(&self, cred: &fs::Cred, ask: fs::SetUserLimit) -> Result<()> {
        self.engine.set_user_limit(&cred.convert(), ask.convert()).await.convert()
    }

    /// Opens the session now, so that the cluster knows this client before its first change.
    pub async fn open_session(&self) -> Result<()> {
        self.engine.open_session().await.convert()
    }

    /// Returns the space and inodes used below a directory, and the quotas that apply to it. The path `..` from the
    /// number of a file leads to its accounting directory; older namenodes answer `NotDirectory`.
    pub async fn usage(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::Usage> {
        self.engine.usage(&cred.convert(), at.convert()).await.convert()
    }

    /// Sets the quota of a directory. Returns its current usage.
    pub async fn set_quota(&self, cred: &fs::Cred, ask: fs::SetQuota) -> Result<fs::TreeUsage> {
        self.engine.set_quota(&cred.convert(), ask.convert()).await.convert()
    }

    /// Moves a file, or a directory with all its content, into the trash. `NotSupported`: the trash is off.
    pub async fn discard(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::TrashItem> {
        self.engine.discard(&cred.convert(), at.convert()).await.convert()
    }

    /// As [`Cluster::discard`], but a directory stays, with the error `IsDirectory`.
    pub async fn discard_file(&self, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::TrashItem> {
        self.engine.discard_file(&cred.convert(), at.convert()).await.convert()
    }

    /// Moves an item of the trash back. Returns the item with its new path.
    pub async fn restore(&self, cred: &fs::Cred, ask: fs::RestoreFromTrash) -> Result<fs::TrashItem> {
        self.engine.restore(&cred.convert(), ask.convert()).await.convert()
    }

    /// Deletes an item of the trash for good, in as many steps as necessary.
    pub async fn purge_trash(&self, cred: &fs::Cred, item: u64) -> Result<()> {
        self.engine.purge_trash(&cred.convert(), item).await.convert()
    }

    /// Sets the time for which the trash keeps items, in nanoseconds; 0: the trash is off.
    pub async fn set_trash(&self, cred: &fs::Cred, keep_ns: i64) -> Result<()> {
        self.engine.set_trash(&cred.convert(), keep_ns).await.convert()
    }

    /// Returns the items in the trash, oldest first, and how long they are kept. `all`: those of all users.
    pub async fn trash(&self, cred: &fs::Cred, all: bool) -> Result<fs::TrashList> {
        self.engine.trash(&cred.convert(), all).await.convert()
    }

    /// Creates a snapshot of a directory. Without a name, the snapshot is named after the time.
    pub async fn create_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        self.engine.create_snapshot(&cred.convert(), at.convert(), name).await.convert()
    }

    /// Removes a snapshot. The space that only this snapshot used is freed afterwards.
    pub async fn remove_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        self.engine.remove_snapshot(&cred.convert(), at.convert(), name).await.convert()
    }

    /// Gives a snapshot another name.
    pub async fn rename_snapshot(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        name: Bytes,
        new_name: Bytes,
    ) -> Result<fs::SnapshotInfo> {
        self.engine.rename_snapshot(&cred.convert(), at.convert(), name, new_name).await.convert()
    }

    /// Returns the snapshots of a directory, or all snapshots, oldest first.
    pub async fn snapshots(&self, cred: &fs::Cred, at: Option<fs::NodeRef>) -> Result<Vec<fs::SnapshotInfo>> {
        self.engine.snapshots(&cred.convert(), at.convert()).await.convert()
    }

    /// Returns all directories that have a quota.
    pub async fn quotas(&self, cred: &fs::Cred) -> Result<Vec<fs::TreeUsage>> {
        self.engine.quotas(&cred.convert()).await.convert()
    }

    /// Returns the leader's report on the cluster's health.
    pub async fn status(&self) -> Result<fs::ClusterStatus> {
        self.engine.status().await.convert()
    }

    /// Returns one chunk and its replicas.
    pub async fn chunk(&self, chunk: u64) -> Result<fs::ChunkInfo> {
        self.engine.chunk(chunk).await.convert()
    }

    /// Keeps a file open for this session, so that it outlives the removal of its last name.
    pub async fn open_inode(&self, cred: &fs::Cred, inode: u64) -> Result<()> {
        self.engine.open_inode(&cred.convert(), inode).await.convert()
    }

    /// As [`Cluster::open_inode`], for a file that other clients can see, without a log entry. Returns the layout
    /// of its beginning; `None`: the file has to be opened by [`Cluster::open_inode`].
    pub async fn open_file(&self, inode: u64) -> Result<Option<fs::Layout>> {
        self.engine.open_file(inode).await.convert()
    }

    /// Closes files that [`Cluster::open_file`] has opened, each as often as `inodes` names it.
    pub async fn close_files(&self, inodes: &[u64]) -> Result<()> {
        self.engine.close_files(inodes).await.convert()
    }

    /// Closes inodes that [`Cluster::open_inode`] opened.
    pub async fn close_inodes(&self, inodes: Vec<u64>) -> Result<()> {
        self.engine.close_inodes(inodes).await.convert()
    }
}
