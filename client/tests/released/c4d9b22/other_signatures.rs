//! The functions of c4d9b22 that no `signatures.rs` calls, including undocumented ones.

use bytes::Bytes;
use cairn_client::filesystem::rights::{Extended, Rights};
use cairn_client::filesystem::{Draft, File as FsFile, Location, hidden_name, if_exists, temporary_name};
use cairn_client::mirror::*;
use cairn_client::*;
use std::time::Instant;

fn namespacesync_has_lost_changes(it: &NamespaceSync) -> bool {
    NamespaceSync::has_lost_changes(it)
}
fn cluster_uses_leases(it: &Cluster) -> bool {
    Cluster::uses_leases(it)
}
fn cluster_lend(it: &Cluster, attr: &fs::Attr, parent: Option<u64>) -> bool {
    Cluster::lend(it, attr, parent)
}
async fn cluster_end_session(
    it: &Cluster,
    ask: control::EndSessionRequest,
) -> Result<Option<fs::SessionWait>> {
    Cluster::end_session(it, ask).await
}
async fn cluster_forget_datanode(
    it: &Cluster,
    ask: control::ForgetDatanodeRequest,
    progress: impl FnMut(u64),
) -> Result<()> {
    Cluster::forget_datanode(it, ask, progress).await
}
async fn filesystem_changes(
    it: &FileSystem,
    at: impl Into<Location>,
    states: [TreeState; 2],
    is_shown: impl Fn(&TreeEntry) -> bool,
) -> Result<Vec<Change>> {
    FileSystem::changes(it, at, states, is_shown).await
}
fn treeentry_path_in(it: &TreeEntry, directory: &[u8]) -> Vec<u8> {
    TreeEntry::path_in(it, directory)
}
fn cluster_compare(
    it: &Cluster,
    user: &User,
    directory: u64,
    before: TreeState,
    after: TreeState,
) -> Comparison {
    Cluster::compare(it, user, directory, before, after)
}
async fn comparison_next_page(it: &mut Comparison) -> Result<Option<Vec<Difference>>> {
    Comparison::next_page(it).await
}
fn file_expect_size(it: &File, size: u64) {
    File::expect_size(it, size)
}
fn file_foreign_version(it: &File) -> u64 {
    File::foreign_version(it)
}
fn file_learn_since(it: &File, attr: &fs::Attr, asked: Instant) {
    File::learn_since(it, attr, asked)
}
fn file_confirm(it: &File, asked: Instant) {
    File::confirm(it, asked)
}
fn file_confirmed(it: &File) -> Option<Instant> {
    File::confirmed(it)
}
fn file_has_foreign_change_since(it: &File, version: u64) -> bool {
    File::has_foreign_change_since(it, version)
}
fn file_record_loss(it: &File, error: Error) {
    File::record_loss(it, error)
}
fn file_check_losses(it: &File) -> Result<()> {
    File::check_losses(it)
}
fn file_has_lost_changes(it: &File) -> bool {
    File::has_lost_changes(it)
}
fn file_is_flushed(it: &File) -> bool {
    File::is_flushed(it)
}
async fn file_publish(it: &File, to_disk: bool) -> Result<u64> {
    File::publish(it, to_disk).await
}
async fn filesystem_set_attr(it: &FileSystem, at: impl Into<Location>, change: fs::SetAttr) -> Result<()> {
    FileSystem::set_attr(it, at, change).await
}
async fn fsfile_metadata(it: &mut FsFile) -> Result<Metadata> {
    FsFile::metadata(it).await
}
async fn fsfile_read_at(it: &FsFile, offset: u64, length: usize) -> Result<Bytes> {
    FsFile::read_at(it, offset, length).await
}
async fn fsfile_write_at(it: &mut FsFile, offset: u64, bytes: Bytes) -> Result<()> {
    FsFile::write_at(it, offset, bytes).await
}
async fn fsfile_set_len(it: &mut FsFile, size: u64) -> Result<()> {
    FsFile::set_len(it, size).await
}
async fn fsfile_sync_all(it: &mut FsFile) -> Result<()> {
    FsFile::sync_all(it).await
}
fn location_node(it: &Location) -> Result<fs::NodeRef> {
    Location::node(it)
}
fn filesystem_cred(it: &FileSystem) -> &fs::Cred {
    FileSystem::cred(it)
}
fn filesystem_new_file(it: &FileSystem, at: &Location, mode: u32) -> Result<fs::CreateFile> {
    FileSystem::new_file(it, at, mode)
}
fn call_if_exists<T>(result: Result<T>) -> Result<Option<T>> {
    if_exists(result)
}
async fn filesystem_wait_for_dropped(it: &FileSystem) {
    FileSystem::wait_for_dropped(it).await
}
fn draft_beside(files: &FileSystem, target: fs::NodeRef) -> Result<Draft> {
    Draft::beside(files, target)
}
fn draft_lasting(files: &FileSystem, at: fs::NodeRef, target: fs::NodeRef) -> Draft {
    Draft::lasting(files, at, target)
}
fn draft_at(it: &Draft) -> fs::NodeRef {
    Draft::at(it)
}
async fn draft_publish(it: Draft, overwrite: bool) -> Result<()> {
    Draft::publish(it, overwrite).await
}
fn call_temporary_name(name: &[u8], verb: &str) -> Vec<u8> {
    temporary_name(name, verb)
}
fn call_hidden_name(name: &[u8], tail: &str) -> Vec<u8> {
    hidden_name(name, tail)
}
fn rights_plain(attr: &fs::Attr) -> Rights {
    Rights::plain(attr)
}
fn rights_insert(it: &mut Rights, name: Bytes, value: Option<Bytes>) -> Result<()> {
    Rights::insert(it, name, value)
}
fn rights_changes_of<'a>(it: &'a Rights, present: &'a Extended) -> Vec<(&'a Bytes, Option<&'a Bytes>)> {
    Rights::changes_of(it, present)
}
fn rights_unread(it: &Rights, present: &Extended) -> Vec<Bytes> {
    Rights::unread(it, present)
}
fn rights_mode_without_list(it: &Rights) -> u32 {
    Rights::mode_without_list(it)
}
fn rights_first_mode(it: &Rights) -> u32 {
    Rights::first_mode(it)
}
fn rights_for_owner(it: &Rights, owner: (u32, u32), is_directory: bool) -> Rights {
    Rights::for_owner(it, owner, is_directory)
}
fn rights_owner_for(it: &Rights, cred: &fs::Cred, now: (u32, u32)) -> (u32, u32) {
    Rights::owner_for(it, cred, now)
}
fn rights_encoded_lists(it: &Rights, is_directory: bool) -> Vec<(&'static [u8], Bytes)> {
    Rights::encoded_lists(it, is_directory)
}
async fn filesystem_rights_of(it: &FileSystem, attr: &fs::Attr, with_extended: bool) -> Result<Rights> {
    FileSystem::rights_of(it, attr, with_extended).await
}
async fn filesystem_give(
    it: &FileSystem,
    rights: &Rights,
    file: (fs::Attr, &Extended),
    mtime_ns: Option<i64>,
) -> Result<(fs::Attr, Vec<Bytes>)> {
    FileSystem::give(it, rights, file, mtime_ns).await
}
async fn cluster_open_handle(it: &Cluster, inode: u64) -> Result<Handle> {
    Cluster::open_handle(it, inode).await
}
async fn cluster_create_handle(it: &Cluster, cred: &fs::Cred, ask: fs::CreateFile) -> Result<(Handle, bool)> {
    Cluster::create_handle(it, cred, ask).await
}
fn cluster_opened(it: &Cluster, inode: u64) -> Option<File> {
    Cluster::opened(it, inode)
}
fn cluster_keeps_files(it: &Cluster) -> bool {
    Cluster::keeps_files(it)
}
async fn cluster_release_files(it: &Cluster) -> bool {
    Cluster::release_files(it).await
}
fn user_cred(it: &User) -> fs::Cred {
    User::cred(it)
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
async fn cluster_has_feature_level(it: &Cluster, level: u32) -> bool {
    Cluster::has_feature_level(it, level).await
}
async fn cluster_traffic(it: &Cluster, limit: u32) -> Result<fs::TrafficList> {
    Cluster::traffic(it, limit).await
}
async fn cluster_user_limits(it: &Cluster) -> Result<Vec<fs::UserLimit>> {
    Cluster::user_limits(it).await
}
async fn cluster_set_user_limit(it: &Cluster, cred: &fs::Cred, ask: fs::SetUserLimit) -> Result<()> {
    Cluster::set_user_limit(it, cred, ask).await
}
async fn cluster_list_ahead(it: &Cluster, directory: u64, after: Bytes, limit: u32) -> Result<fs::Listing> {
    Cluster::list_ahead(it, directory, after, limit).await
}
fn cluster_succession(it: &Cluster, open: Vec<u64>) -> Succession {
    Cluster::succession(it, open)
}
async fn cluster_check_succession(it: &Cluster) -> Result<()> {
    Cluster::check_succession(it).await
}
fn cluster_delegated_changes(it: &Cluster) -> (u64, u64) {
    Cluster::delegated_changes(it)
}
fn cluster_has_unsettled_changes(it: &Cluster) -> bool {
    Cluster::has_unsettled_changes(it)
}
fn cluster_losses_of_changes(it: &Cluster) -> u64 {
    Cluster::losses_of_changes(it)
}
fn cluster_loss_of_closed_file(it: &Cluster) -> Option<Error> {
    Cluster::loss_of_closed_file(it)
}
fn cluster_inherit_loss_of_closed_file(it: &Cluster, error: Error) {
    Cluster::inherit_loss_of_closed_file(it, error)
}
fn cluster_inherit_loss(it: &Cluster, error: Error) {
    Cluster::inherit_loss(it, error)
}
async fn succession_session(it: &Succession) -> Result<u64> {
    Succession::session(it).await
}
async fn succession_take_over(it: &Succession, successor: u64, predecessors: &[u64]) -> Result<Vec<u64>> {
    Succession::take_over(it, successor, predecessors).await
}
fn call_for_user<F: Future>(uid: u32, work: F) -> impl Future<Output = F::Output> {
    for_user(uid, work)
}
async fn cluster_policy_of_new_file(it: &Cluster, at: fs::NodeRef) -> Result<Protection> {
    Cluster::policy_of_new_file(it, at).await
}
fn protection_of(attr: &fs::Attr) -> Protection {
    Protection::of(attr)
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
