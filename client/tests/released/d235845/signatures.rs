//! Every public method of d235845, with the types of its arguments and of its result.

use bytes::Bytes;
use cairn_client::data::ListReplicasReply;
use cairn_client::fs::mutation::Op;
use cairn_client::{
    Cluster, Config, Error, File, Locked, Metrics, Names, NamespaceSync, Probe, Result, control, data, fs,
};
use futures::Stream;
use std::time::Duration;

fn old_name(it: Names) -> NamespaceSync {
    it
}
async fn probe(config: &Config) -> Result<Probe> {
    Probe::of("", &config.machine, Duration::ZERO).await
}
async fn cluster_once<T>(it: &Cluster, call: u64, operation: impl Future<Output = T>) -> T {
    Cluster::once(it, call, operation).await
}
async fn cluster_is_done(it: &Cluster, call: u64) -> Result<bool> {
    Cluster::is_done(it, call).await
}
async fn cluster_stat(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef, follow: bool) -> Result<fs::Attr> {
    Cluster::stat(it, cred, at, follow).await
}
async fn cluster_access(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    follow: bool,
    mask: u32,
) -> Result<fs::Attr> {
    Cluster::access(it, cred, at, follow, mask).await
}
async fn cluster_list(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    after: Bytes,
    limit: u32,
) -> Result<fs::Listing> {
    Cluster::list(it, cred, at, after, limit).await
}
async fn cluster_read_link(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<Bytes> {
    Cluster::read_link(it, cred, at).await
}
async fn cluster_create(it: &Cluster, cred: &fs::Cred, ask: fs::CreateFile) -> Result<fs::Created> {
    Cluster::create(it, cred, ask).await
}
async fn cluster_mkdir(it: &Cluster, cred: &fs::Cred, ask: fs::Mkdir) -> Result<fs::Attr> {
    Cluster::mkdir(it, cred, ask).await
}
async fn cluster_symlink(it: &Cluster, cred: &fs::Cred, ask: fs::Symlink) -> Result<fs::Attr> {
    Cluster::symlink(it, cred, ask).await
}
async fn cluster_mknod(it: &Cluster, cred: &fs::Cred, ask: fs::Mknod) -> Result<fs::Attr> {
    Cluster::mknod(it, cred, ask).await
}
async fn cluster_link(it: &Cluster, cred: &fs::Cred, ask: fs::Link) -> Result<fs::Attr> {
    Cluster::link(it, cred, ask).await
}
async fn cluster_rename(it: &Cluster, cred: &fs::Cred, ask: fs::Rename) -> Result<()> {
    Cluster::rename(it, cred, ask).await
}
async fn cluster_unlink(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
    Cluster::unlink(it, cred, at).await
}
async fn cluster_rmdir(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<()> {
    Cluster::rmdir(it, cred, at).await
}
async fn cluster_set_attr(it: &Cluster, cred: &fs::Cred, ask: fs::SetAttr) -> Result<fs::Attr> {
    Cluster::set_attr(it, cred, ask).await
}
async fn cluster_get_xattr(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef, name: Bytes) -> Result<Bytes> {
    Cluster::get_xattr(it, cred, at, name).await
}
async fn cluster_list_xattr(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<Vec<Bytes>> {
    Cluster::list_xattr(it, cred, at).await
}
async fn cluster_set_xattr(it: &Cluster, cred: &fs::Cred, ask: fs::SetXattr) -> Result<()> {
    Cluster::set_xattr(it, cred, ask).await
}
async fn cluster_remove_xattr(it: &Cluster, cred: &fs::Cred, ask: fs::RemoveXattr) -> Result<()> {
    Cluster::remove_xattr(it, cred, ask).await
}
async fn cluster_set_replication(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    replication: u32,
) -> Result<fs::Attr> {
    Cluster::set_replication(it, cred, at, replication).await
}
async fn cluster_set_policy(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    replication: u32,
    coding: u32,
) -> Result<fs::Attr> {
    Cluster::set_policy(it, cred, at, replication, coding).await
}
async fn cluster_layout(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    follow: bool,
    offset: u64,
    length: u64,
) -> Result<fs::Layout> {
    Cluster::layout(it, cred, at, follow, offset, length).await
}
async fn cluster_fs_stats(it: &Cluster) -> Result<fs::FsStats> {
    Cluster::fs_stats(it).await
}
async fn cluster_fs_stats_at(it: &Cluster, inode: u64) -> Result<fs::FsStats> {
    Cluster::fs_stats_at(it, inode).await
}
async fn cluster_events(it: &Cluster, after: u64) -> Result<Vec<fs::Event>> {
    Cluster::events(it, after).await
}
async fn cluster_settings(it: &Cluster) -> Result<Vec<fs::SettingInfo>> {
    Cluster::settings(it).await
}
async fn cluster_change_setting(it: &Cluster, cred: &fs::Cred, ask: fs::ChangeSetting) -> Result<()> {
    Cluster::change_setting(it, cred, ask).await
}
async fn cluster_sessions(it: &Cluster) -> Result<Vec<fs::SessionInfo>> {
    Cluster::sessions(it).await
}
async fn cluster_open_session(it: &Cluster) -> Result<()> {
    Cluster::open_session(it).await
}
async fn cluster_usage(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::Usage> {
    Cluster::usage(it, cred, at).await
}
async fn cluster_set_quota(it: &Cluster, cred: &fs::Cred, ask: fs::SetQuota) -> Result<fs::TreeUsage> {
    Cluster::set_quota(it, cred, ask).await
}
async fn cluster_discard(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::TrashItem> {
    Cluster::discard(it, cred, at).await
}
async fn cluster_discard_file(it: &Cluster, cred: &fs::Cred, at: fs::NodeRef) -> Result<fs::TrashItem> {
    Cluster::discard_file(it, cred, at).await
}
async fn cluster_restore(it: &Cluster, cred: &fs::Cred, ask: fs::RestoreFromTrash) -> Result<fs::TrashItem> {
    Cluster::restore(it, cred, ask).await
}
async fn cluster_purge_trash(it: &Cluster, cred: &fs::Cred, item: u64) -> Result<()> {
    Cluster::purge_trash(it, cred, item).await
}
async fn cluster_set_trash(it: &Cluster, cred: &fs::Cred, keep_ns: i64) -> Result<()> {
    Cluster::set_trash(it, cred, keep_ns).await
}
async fn cluster_trash(it: &Cluster, cred: &fs::Cred, all: bool) -> Result<fs::TrashList> {
    Cluster::trash(it, cred, all).await
}
async fn cluster_create_snapshot(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    name: Bytes,
) -> Result<fs::SnapshotInfo> {
    Cluster::create_snapshot(it, cred, at, name).await
}
async fn cluster_remove_snapshot(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    name: Bytes,
) -> Result<fs::SnapshotInfo> {
    Cluster::remove_snapshot(it, cred, at, name).await
}
async fn cluster_rename_snapshot(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    name: Bytes,
    new_name: Bytes,
) -> Result<fs::SnapshotInfo> {
    Cluster::rename_snapshot(it, cred, at, name, new_name).await
}
async fn cluster_snapshots(
    it: &Cluster,
    cred: &fs::Cred,
    at: Option<fs::NodeRef>,
) -> Result<Vec<fs::SnapshotInfo>> {
    Cluster::snapshots(it, cred, at).await
}
async fn cluster_quotas(it: &Cluster, cred: &fs::Cred) -> Result<Vec<fs::TreeUsage>> {
    Cluster::quotas(it, cred).await
}
async fn cluster_status(it: &Cluster) -> Result<fs::ClusterStatus> {
    Cluster::status(it).await
}
async fn cluster_chunk(it: &Cluster, chunk: u64) -> Result<fs::ChunkInfo> {
    Cluster::chunk(it, chunk).await
}
async fn cluster_open_inode(it: &Cluster, cred: &fs::Cred, inode: u64) -> Result<()> {
    Cluster::open_inode(it, cred, inode).await
}
async fn cluster_open_file(it: &Cluster, inode: u64) -> Result<Option<fs::Layout>> {
    Cluster::open_file(it, inode).await
}
async fn cluster_close_files(it: &Cluster, inodes: &[u64]) -> Result<()> {
    Cluster::close_files(it, inodes).await
}
async fn cluster_close_inodes(it: &Cluster, inodes: Vec<u64>) -> Result<()> {
    Cluster::close_inodes(it, inodes).await
}
async fn namespace_sync_sync(it: &NamespaceSync) -> Result<()> {
    NamespaceSync::sync(it).await
}
async fn cluster_connect(config: Config) -> Result<Cluster> {
    Cluster::connect(config).await
}
async fn cluster_close(it: &Cluster) -> Result<()> {
    Cluster::close(it).await
}
async fn cluster_flush(it: &Cluster) -> Result<()> {
    Cluster::flush(it).await
}
async fn cluster_write_back(it: &Cluster) -> Result<()> {
    Cluster::write_back(it).await
}
fn cluster_is_flushed(it: &Cluster) -> bool {
    Cluster::is_flushed(it)
}
async fn cluster_settle(it: &Cluster) -> Result<()> {
    Cluster::settle(it).await
}
fn cluster_is_settled(it: &Cluster) -> bool {
    Cluster::is_settled(it)
}
async fn cluster_sync_names(it: &Cluster) -> Result<()> {
    Cluster::sync_names(it).await
}
fn cluster_names(it: &Cluster) -> NamespaceSync {
    Cluster::names(it)
}
fn cluster_is_own(it: &Cluster, inode: u64) -> bool {
    Cluster::is_own(it, inode)
}
fn cluster_is_full(it: &Cluster) -> bool {
    Cluster::is_full(it)
}
fn cluster_may_have_room(it: &Cluster) {
    Cluster::may_have_room(it)
}
async fn cluster_check_space(it: &Cluster, bytes: u64) -> Result<()> {
    Cluster::check_space(it, bytes).await
}
fn cluster_changes(it: &Cluster) -> u64 {
    Cluster::changes(it)
}
fn cluster_operation_timeout(it: &Cluster) -> Duration {
    Cluster::operation_timeout(it)
}
fn cluster_cluster_id(it: &Cluster) -> String {
    Cluster::cluster_id(it)
}
async fn cluster_query(it: &Cluster, cred: &fs::Cred, op: fs::query::Op) -> Result<fs::answer::Result> {
    Cluster::query(it, cred, op).await
}
async fn cluster_mutate(it: &Cluster, cred: &fs::Cred, op: fs::mutation::Op) -> Result<fs::outcome::Result> {
    Cluster::mutate(it, cred, op).await
}
async fn cluster_replica_stat(
    it: &Cluster,
    replica: &fs::ReplicaInfo,
    chunk: u64,
) -> Result<data::StatReplicaReply> {
    Cluster::replica_stat(it, replica, chunk).await
}
async fn cluster_who_leads(it: &Cluster) -> Result<control::GetLeaderReply> {
    Cluster::who_leads(it).await
}
async fn cluster_change_membership(
    it: &Cluster,
    ask: control::MembershipRequest,
) -> Result<control::MembershipReply> {
    Cluster::change_membership(it, ask).await
}
async fn cluster_scrub(it: &Cluster, ask: control::ScrubRequest) -> Result<control::ScrubReply> {
    Cluster::scrub(it, ask).await
}
async fn cluster_balance(it: &Cluster, ask: control::BalanceRequest) -> Result<control::BalanceReply> {
    Cluster::balance(it, ask).await
}
async fn cluster_snapshot_metadata(it: &Cluster, out: &mut impl std::io::Write) -> Result<u64> {
    Cluster::snapshot_metadata(it, out).await
}
async fn cluster_back_up_metadata(
    it: &Cluster,
    uid: Option<u32>,
    out: &mut impl std::io::Write,
) -> Result<u64> {
    Cluster::back_up_metadata(it, uid, out).await
}
async fn cluster_set_datanode(it: &Cluster, ask: control::SetDatanodeRequest) -> Result<()> {
    Cluster::set_datanode(it, ask).await
}
async fn cluster_set_datanodes(it: &Cluster, ask: control::SetDatanodeRequest) -> Result<Vec<u32>> {
    Cluster::set_datanodes(it, ask).await
}
fn cluster_open(it: &Cluster, cred: &fs::Cred, attr: fs::Attr) -> File {
    Cluster::open(it, cred, attr)
}
async fn cluster_put_small(
    it: &Cluster,
    cred: &fs::Cred,
    ask: fs::CreateFile,
    content: Bytes,
    mtime_ns: Option<i64>,
    sync: bool,
) -> Result<fs::Attr> {
    Cluster::put_small(it, cred, ask, content, mtime_ns, sync).await
}
async fn cluster_clone_file(
    it: &Cluster,
    cred: &fs::Cred,
    source: u64,
    ask: fs::CreateFile,
    mtime_ns: Option<i64>,
) -> Result<fs::Attr> {
    Cluster::clone_file(it, cred, source, ask, mtime_ns).await
}
fn cluster_read_stream(
    it: &Cluster,
    attr: &fs::Attr,
    offset: u64,
    length: u64,
) -> impl Stream<Item = Result<Bytes>> + Send + 'static + use<> {
    Cluster::read_stream(it, attr, offset, length)
}
fn cluster_metrics(it: &Cluster) -> Metrics {
    Cluster::metrics(it)
}
async fn cluster_check_file(
    it: &Cluster,
    cred: &fs::Cred,
    at: fs::NodeRef,
    offset: u64,
) -> Result<fs::FsckFileReply> {
    Cluster::check_file(it, cred, at, offset).await
}
async fn cluster_check_chunks(it: &Cluster, cred: &fs::Cred, from: u64) -> Result<fs::FsckChunksReply> {
    Cluster::check_chunks(it, cred, from).await
}
async fn cluster_check_node(
    it: &Cluster,
    cred: &fs::Cred,
    node: u32,
    from: u64,
    limit: u32,
) -> Result<fs::FsckNodeReply> {
    Cluster::check_node(it, cred, node, from, limit).await
}
async fn cluster_list_replicas(
    it: &Cluster,
    address: &str,
    first: u64,
    limit: u32,
) -> Result<ListReplicasReply> {
    Cluster::list_replicas(it, address, first, limit).await
}
async fn cluster_supports_transactions(it: &Cluster) -> bool {
    Cluster::supports_transactions(it).await
}
async fn cluster_transact(
    it: &Cluster,
    cred: &fs::Cred,
    expected: Vec<fs::ExpectedInode>,
    ops: Vec<Op>,
) -> Result<Vec<fs::outcome::Result>> {
    Cluster::transact(it, cred, expected, ops).await
}
async fn cluster_store_small(
    it: &Cluster,
    ask: fs::CreateFile,
    content: Bytes,
    mtime_ns: Option<i64>,
) -> Result<Op> {
    Cluster::store_small(it, ask, content, mtime_ns).await
}
async fn cluster_access_with_xattr(
    it: &Cluster,
    cred: &fs::Cred,
    access: fs::Access,
    name: Bytes,
) -> Result<(fs::Attr, Option<Bytes>)> {
    Cluster::access_with_xattr(it, cred, access, name).await
}
async fn cluster_list_with_xattr(
    it: &Cluster,
    cred: &fs::Cred,
    list: fs::ListDirectory,
    name: Bytes,
) -> Result<fs::ListingWithXattr> {
    Cluster::list_with_xattr(it, cred, list, name).await
}
async fn cluster_set_lock(it: &Cluster, ask: fs::SetLock, only_in: Option<u64>) -> Result<Locked> {
    Cluster::set_lock(it, ask, only_in).await
}
async fn cluster_lock_conflict(it: &Cluster, ask: fs::SetLock) -> Result<Option<fs::LockConflict>> {
    Cluster::lock_conflict(it, ask).await
}
fn cluster_session_id(it: &Cluster) -> Option<u64> {
    Cluster::session_id(it)
}
fn cluster_sessions_lost(it: &Cluster) -> u64 {
    Cluster::sessions_lost(it)
}
fn cluster_on_session_lost(it: &Cluster, callback: impl Fn(u64) + Send + Sync + 'static) {
    Cluster::on_session_lost(it, callback)
}
async fn cluster_confirm_session(it: &Cluster, session: u64) -> Result<()> {
    Cluster::confirm_session(it, session).await
}
fn cluster_silent_for(it: &Cluster) -> std::time::Duration {
    Cluster::silent_for(it)
}
fn file_reopened(it: &File) -> File {
    File::reopened(it)
}
fn file_guard(it: &File, lock_owner: u64) {
    File::guard(it, lock_owner)
}
fn file_set_sequential(it: &File) {
    File::set_sequential(it)
}
fn file_committed_size(it: &File) -> u64 {
    File::committed_size(it)
}
fn file_inode(it: &File) -> u64 {
    File::inode(it)
}
fn file_attr(it: &File) -> fs::Attr {
    File::attr(it)
}
fn file_learn(it: &File, attr: &fs::Attr) {
    File::learn(it, attr)
}
fn file_learn_layout(it: &File, layout: fs::Layout) {
    File::learn_layout(it, layout)
}
async fn file_read_at(it: &File, offset: u64, length: usize) -> Result<Bytes> {
    File::read_at(it, offset, length).await
}
async fn file_write_at(it: &File, offset: u64, data: Bytes) -> Result<()> {
    File::write_at(it, offset, data).await
}
async fn file_append(it: &File, data: Bytes) -> Result<u64> {
    File::append(it, data).await
}
async fn file_truncate(it: &File, size: u64) -> Result<fs::Attr> {
    File::truncate(it, size).await
}
async fn file_clear_range(it: &File, offset: u64, length: u64, grow: bool) -> Result<fs::Attr> {
    File::clear_range(it, offset, length, grow).await
}
async fn file_clone_range(it: &File, offset: u64, to: &File, to_offset: u64, length: u64) -> Result<u64> {
    File::clone_range(it, offset, to, to_offset, length).await
}
async fn file_allocate(it: &File, size: Option<u64>) -> Result<fs::Attr> {
    File::allocate(it, size).await
}
async fn file_flush(it: &File) -> Result<fs::Attr> {
    File::flush(it).await
}
async fn file_commit(it: &File) -> Result<()> {
    File::commit(it).await
}
async fn file_close(it: &File) -> Result<()> {
    File::close(it).await
}
async fn file_leave(it: &File) -> Result<()> {
    File::leave(it).await
}
async fn file_sync(it: &File) -> Result<fs::Attr> {
    File::sync(it).await
}
fn file_abandon(it: &File, error: Error) {
    File::abandon(it, error)
}
fn file_dirty_bytes(it: &File) -> u64 {
    File::dirty_bytes(it)
}
