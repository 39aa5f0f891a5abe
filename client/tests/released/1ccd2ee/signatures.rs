//! The signatures of the functions of 0.6.0.

use bytes::Bytes;
use cairn_client::admin::{Session, Setting, Status};
use cairn_client::filesystem::{
    Access, AclEntries as Entries, AtomicFile, DirEntry, File, Location, ReadDir, RemoveError, Snapshot,
    Walk, WalkError, if_exists,
};
use cairn_client::mirror::{End, Options, Promoted, Round, is_refusal, promote, round};
use cairn_client::{
    Admin, Change, Cluster, Config, Error, FileSystem, FileType, Metadata, Metrics, OpenOptions, Protection,
    Result, TreeEntry, TreeState, User, for_user,
};
use std::ffi::{OsStr, OsString};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

fn user_new(uid: u32, gid: u32) -> User {
    User::new(uid, gid)
}
fn user_root() -> User {
    User::root()
}
fn user_current() -> User {
    User::current()
}
fn metadata_is_dir(it: &Metadata) -> bool {
    Metadata::is_dir(it)
}
fn metadata_is_file(it: &Metadata) -> bool {
    Metadata::is_file(it)
}
fn metadata_is_symlink(it: &Metadata) -> bool {
    Metadata::is_symlink(it)
}
fn metadata_len(it: &Metadata) -> u64 {
    Metadata::len(it)
}
fn metadata_modified(it: &Metadata) -> SystemTime {
    Metadata::modified(it)
}
fn metadata_accessed(it: &Metadata) -> SystemTime {
    Metadata::accessed(it)
}
fn metadata_policy(it: &Metadata) -> Protection {
    Metadata::policy(it)
}
async fn admin_connect(config: Config, user: &User) -> Result<Admin> {
    Admin::connect(config, user).await
}
fn admin_new(cluster: &Cluster, user: &User) -> Admin {
    Admin::new(cluster, user)
}
async fn admin_close(it: &Admin) -> Result<()> {
    Admin::close(it).await
}
async fn admin_status(it: &Admin) -> Result<Status> {
    Admin::status(it).await
}
async fn admin_begin_maintenance(it: &Admin, datanode: u32, duration: Duration) -> Result<()> {
    Admin::begin_maintenance(it, datanode, duration).await
}
async fn admin_decommission(it: &Admin, datanode: u32) -> Result<()> {
    Admin::decommission(it, datanode).await
}
async fn admin_recommission(it: &Admin, datanode: u32) -> Result<()> {
    Admin::recommission(it, datanode).await
}
async fn admin_forget_datanode(it: &Admin, datanode: u32) -> Result<()> {
    Admin::forget_datanode(it, datanode).await
}
async fn admin_sessions(it: &Admin) -> Result<Vec<Session>> {
    Admin::sessions(it).await
}
async fn admin_end_session(it: &Admin, session: u64) -> Result<()> {
    Admin::end_session(it, session).await
}
async fn admin_settings(it: &Admin) -> Result<Vec<Setting>> {
    Admin::settings(it).await
}
async fn admin_change_setting(it: &Admin, name: &str, value: Option<u64>) -> Result<()> {
    Admin::change_setting(it, name, value).await
}
async fn admin_set_quota(
    it: &Admin,
    at: impl Into<Location>,
    names: Option<u64>,
    bytes: Option<u64>,
) -> Result<()> {
    Admin::set_quota(it, at, names, bytes).await
}
async fn admin_back_up_metadata(it: &Admin, out: &mut impl Write) -> Result<u64> {
    Admin::back_up_metadata(it, out).await
}
async fn file_system_remove_dir_all(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::remove_dir_all(it, at).await
}
async fn file_system_remove_all(
    it: &FileSystem,
    at: impl Into<Location>,
    kept: impl FnMut(RemoveError),
) -> Result<()> {
    FileSystem::remove_all(it, at, kept).await
}
async fn file_system_move_to_trash(it: &FileSystem, at: impl Into<Location>) -> Result<bool> {
    FileSystem::move_to_trash(it, at).await
}
async fn file_system_delete_tree(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::delete_tree(it, at).await
}
async fn file_system_delete_entry(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::delete_entry(it, at).await
}
async fn file_system_check_removal(it: &FileSystem, at: impl Into<Location>) -> Result<(), RemoveError> {
    FileSystem::check_removal(it, at).await
}
async fn file_system_create_snapshot(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
) -> Result<Snapshot> {
    FileSystem::create_snapshot(it, at, name).await
}
async fn file_system_remove_snapshot(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
) -> Result<()> {
    FileSystem::remove_snapshot(it, at, name).await
}
async fn file_system_rename_snapshot(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
    new_name: impl AsRef<OsStr>,
) -> Result<()> {
    FileSystem::rename_snapshot(it, at, name, new_name).await
}
async fn file_system_snapshots(it: &FileSystem, at: impl Into<Location>) -> Result<Vec<Snapshot>> {
    FileSystem::snapshots(it, at).await
}
async fn file_system_write_atomic(
    it: &FileSystem,
    at: impl Into<Location>,
    content: impl AsRef<[u8]>,
) -> Result<()> {
    FileSystem::write_atomic(it, at, content).await
}
async fn file_system_create_atomic(it: &FileSystem, at: impl Into<Location>) -> Result<AtomicFile> {
    FileSystem::create_atomic(it, at).await
}
async fn atomic_file_commit(it: AtomicFile) -> Result<()> {
    AtomicFile::commit(it).await
}
async fn file_system_access(it: &FileSystem, at: impl Into<Location>, wanted: Access) -> Result<Metadata> {
    FileSystem::access(it, at, wanted).await
}
async fn file_system_set_permissions(it: &FileSystem, at: impl Into<Location>, mode: u32) -> Result<()> {
    FileSystem::set_permissions(it, at, mode).await
}
async fn file_system_set_owner(
    it: &FileSystem,
    at: impl Into<Location>,
    uid: Option<u32>,
    gid: Option<u32>,
) -> Result<()> {
    FileSystem::set_owner(it, at, uid, gid).await
}
async fn file_system_set_times(
    it: &FileSystem,
    at: impl Into<Location>,
    accessed: Option<SystemTime>,
    modified: Option<SystemTime>,
) -> Result<()> {
    FileSystem::set_times(it, at, accessed, modified).await
}
async fn file_system_get_xattr(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
) -> Result<Option<Vec<u8>>> {
    FileSystem::get_xattr(it, at, name).await
}
async fn file_system_list_xattrs(it: &FileSystem, at: impl Into<Location>) -> Result<Vec<OsString>> {
    FileSystem::list_xattrs(it, at).await
}
async fn file_system_set_xattr(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
    value: impl AsRef<[u8]>,
) -> Result<()> {
    FileSystem::set_xattr(it, at, name, value).await
}
async fn file_system_remove_xattr(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
) -> Result<()> {
    FileSystem::remove_xattr(it, at, name).await
}
async fn file_system_set_policy(it: &FileSystem, at: impl Into<Location>, policy: Protection) -> Result<()> {
    FileSystem::set_policy(it, at, policy).await
}
async fn file_system_acl(it: &FileSystem, at: impl Into<Location>) -> Result<Entries> {
    FileSystem::acl(it, at).await
}
async fn file_system_acl_of(it: &FileSystem, file: &Metadata) -> Result<Entries> {
    FileSystem::acl_of(it, file).await
}
async fn file_system_set_acl(it: &FileSystem, at: impl Into<Location>, entries: &Entries) -> Result<()> {
    FileSystem::set_acl(it, at, entries).await
}
fn location_path(it: &Location) -> &Path {
    Location::path(it)
}
fn location_with_path(it: Location, path: impl Into<PathBuf>) -> Location {
    Location::with_path(it, path)
}
fn location_join(it: &Location, path: impl AsRef<Path>) -> Location {
    Location::join(it, path)
}
fn dir_entry_path(it: &DirEntry) -> &Path {
    DirEntry::path(it)
}
fn dir_entry_file_name(it: &DirEntry) -> &OsStr {
    DirEntry::file_name(it)
}
fn dir_entry_metadata(it: &DirEntry) -> &Metadata {
    DirEntry::metadata(it)
}
fn dir_entry_file_type(it: &DirEntry) -> FileType {
    DirEntry::file_type(it)
}
fn dir_entry_depth(it: &DirEntry) -> usize {
    DirEntry::depth(it)
}
async fn file_system_read_dir(it: &FileSystem, at: impl Into<Location>) -> Result<ReadDir> {
    FileSystem::read_dir(it, at).await
}
async fn file_system_read_dir_after(
    it: &FileSystem,
    at: impl Into<Location>,
    name: impl AsRef<OsStr>,
) -> Result<ReadDir> {
    FileSystem::read_dir_after(it, at, name).await
}
async fn read_dir_next_entry(it: &mut ReadDir) -> Result<Option<DirEntry>> {
    ReadDir::next_entry(it).await
}
async fn file_system_connect(config: Config, user: &User) -> Result<FileSystem> {
    FileSystem::connect(config, user).await
}
fn file_system_new(cluster: &Cluster, user: &User) -> FileSystem {
    FileSystem::new(cluster, user)
}
fn file_system_with_umask(it: FileSystem, umask: u32) -> FileSystem {
    FileSystem::with_umask(it, umask)
}
fn file_system_umask(it: &FileSystem) -> u32 {
    FileSystem::umask(it)
}
fn file_system_user(it: &FileSystem) -> User {
    FileSystem::user(it)
}
fn file_system_cluster(it: &FileSystem) -> &Cluster {
    FileSystem::cluster(it)
}
async fn file_system_close(it: &FileSystem) -> Result<()> {
    FileSystem::close(it).await
}
async fn file_system_metadata(it: &FileSystem, at: impl Into<Location>) -> Result<Metadata> {
    FileSystem::metadata(it, at).await
}
async fn file_system_symlink_metadata(it: &FileSystem, at: impl Into<Location>) -> Result<Metadata> {
    FileSystem::symlink_metadata(it, at).await
}
async fn file_system_try_exists(it: &FileSystem, at: impl Into<Location>) -> Result<bool> {
    FileSystem::try_exists(it, at).await
}
async fn file_system_read_link(it: &FileSystem, at: impl Into<Location>) -> Result<PathBuf> {
    FileSystem::read_link(it, at).await
}
async fn file_system_canonicalize(it: &FileSystem, path: impl AsRef<Path>) -> Result<PathBuf> {
    FileSystem::canonicalize(it, path).await
}
async fn file_system_canonicalize_missing(it: &FileSystem, path: impl AsRef<Path>) -> Result<PathBuf> {
    FileSystem::canonicalize_missing(it, path).await
}
async fn file_system_open(it: &FileSystem, at: impl Into<Location>) -> Result<File> {
    FileSystem::open(it, at).await
}
async fn file_system_create(it: &FileSystem, at: impl Into<Location>) -> Result<File> {
    FileSystem::create(it, at).await
}
async fn file_system_read(it: &FileSystem, at: impl Into<Location>) -> Result<Vec<u8>> {
    FileSystem::read(it, at).await
}
async fn file_system_read_to_string(it: &FileSystem, at: impl Into<Location>) -> Result<String> {
    FileSystem::read_to_string(it, at).await
}
async fn file_system_write(
    it: &FileSystem,
    at: impl Into<Location>,
    content: impl AsRef<[u8]>,
) -> Result<()> {
    FileSystem::write(it, at, content).await
}
async fn file_system_create_dir(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::create_dir(it, at).await
}
async fn file_system_create_dir_all(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::create_dir_all(it, at).await
}
async fn file_system_mkdir(
    it: &FileSystem,
    at: impl Into<Location>,
    mode: u32,
    parents: bool,
) -> Result<Metadata> {
    FileSystem::mkdir(it, at, mode, parents).await
}
async fn file_system_symlink(
    it: &FileSystem,
    original: impl AsRef<Path>,
    link: impl Into<Location>,
) -> Result<()> {
    FileSystem::symlink(it, original, link).await
}
async fn file_system_hard_link(
    it: &FileSystem,
    original: impl Into<Location>,
    link: impl Into<Location>,
) -> Result<()> {
    FileSystem::hard_link(it, original, link).await
}
async fn file_system_rename(
    it: &FileSystem,
    from: impl Into<Location>,
    to: impl Into<Location>,
) -> Result<()> {
    FileSystem::rename(it, from, to).await
}
async fn file_system_rename_no_replace(
    it: &FileSystem,
    from: impl Into<Location>,
    to: impl Into<Location>,
) -> Result<()> {
    FileSystem::rename_no_replace(it, from, to).await
}
async fn file_system_remove_file(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::remove_file(it, at).await
}
async fn file_system_remove_dir(it: &FileSystem, at: impl Into<Location>) -> Result<()> {
    FileSystem::remove_dir(it, at).await
}
fn open_options_new() -> OpenOptions {
    OpenOptions::new()
}
async fn open_options_open(it: &OpenOptions, files: &FileSystem, at: impl Into<Location>) -> Result<File> {
    OpenOptions::open(it, files, at).await
}
fn walk_error_is_removed(it: &WalkError) -> bool {
    WalkError::is_removed(it)
}
async fn file_system_walk(it: &FileSystem, at: impl Into<Location>) -> Result<Walk> {
    FileSystem::walk(it, at).await
}
fn file_system_walk_from(it: &FileSystem, at: impl Into<Location>, metadata: Metadata) -> Walk {
    FileSystem::walk_from(it, at, metadata)
}
fn walk_max_depth(it: Walk, max_depth: usize) -> Walk {
    Walk::max_depth(it, max_depth)
}
fn walk_read_ahead(it: Walk, read_ahead: usize) -> Walk {
    Walk::read_ahead(it, read_ahead)
}
fn walk_prune(it: &mut Walk) {
    Walk::prune(it)
}
async fn walk_next_entry(it: &mut Walk) -> Result<Option<DirEntry>, WalkError> {
    Walk::next_entry(it).await
}
async fn file_system_changes(
    it: &FileSystem,
    at: impl Into<Location>,
    states: [TreeState; 2],
    is_shown: impl Fn(&TreeEntry) -> bool,
) -> Result<Vec<Change>> {
    FileSystem::changes(it, at, states, is_shown).await
}
fn tree_entry_path_in(it: &TreeEntry, directory: &[u8]) -> Vec<u8> {
    TreeEntry::path_in(it, directory)
}
async fn file_metadata(it: &mut File) -> Result<Metadata> {
    File::metadata(it).await
}
async fn file_read_at(it: &File, offset: u64, length: usize) -> Result<Bytes> {
    File::read_at(it, offset, length).await
}
async fn file_write_at(it: &mut File, offset: u64, bytes: Bytes) -> Result<()> {
    File::write_at(it, offset, bytes).await
}
async fn file_set_len(it: &mut File, size: u64) -> Result<()> {
    File::set_len(it, size).await
}
async fn file_sync_all(it: &mut File) -> Result<()> {
    File::sync_all(it).await
}
fn call_if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    if_exists(result)
}
async fn call_round(source: &End, target: &End, options: &Options) -> Result<Round> {
    round(source, target, options).await
}
async fn call_promote(target: &End) -> Result<Promoted> {
    promote(target).await
}
fn call_is_refusal(error: &Error) -> bool {
    is_refusal(error)
}
fn call_for_user<F: Future>(uid: u32, work: F) -> impl Future<Output = F::Output> {
    for_user(uid, work)
}
fn protection_for_files(it: Protection, default_replication: u32) -> Protection {
    Protection::for_files(it, default_replication)
}
fn protection_numbers(it: Protection) -> (u32, u32) {
    Protection::numbers(it)
}
fn protection_on_disk(it: Protection, bytes: u64) -> u64 {
    Protection::on_disk(it, bytes)
}
fn protection_content_of(it: Protection, on_disk: u64) -> u64 {
    Protection::content_of(it, on_disk)
}
fn protection_datanodes(it: Protection) -> usize {
    Protection::datanodes(it)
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
fn cluster_is_flushed(it: &Cluster) -> bool {
    Cluster::is_flushed(it)
}
fn cluster_operation_timeout(it: &Cluster) -> Duration {
    Cluster::operation_timeout(it)
}
fn cluster_cluster_id(it: &Cluster) -> String {
    Cluster::cluster_id(it)
}
fn cluster_metrics(it: &Cluster) -> Metrics {
    Cluster::metrics(it)
}
