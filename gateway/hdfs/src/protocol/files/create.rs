//! Beginning to write a file.

use bytes::Bytes;
use cairn_engine::filesystem::inheritance::implicit_mode;
use cairn_gateway::rules::lease::lock_owner;
use cairn_proto::ErrorCode;
use cairn_proto::fs::{Attr, CreateFile, Created, Cred, FileKind, NodeRef, Rename};
use cairn_proto::policy::Policy;
use cairn_proto::protection::Protection;

use super::pipeline::{block_for_writing, pipeline_length};
use super::{author, file_at};
use crate::exception::{At, Exception, Result};
use crate::gateway::Gateway;
use crate::method::Caller;
use crate::paths;
use crate::proto::{AppendRequest, AppendResponse, CreateRequest, CreateResponse};
use crate::protocol::names::{mode_and_umask, no_parent};
use crate::protocol::permission::{Required, WRITE};
use crate::protocol::status::file_status;
use crate::protocol::{Hdfs, erasure_coding, storage_policy};

/// Flag of `create`: a missing file is created.
const CREATE: u32 = 1;
/// Flag of `create`: an existing file is replaced.
const OVERWRITE: u32 = 2;
/// Flag of `create`: the file has replicas, whatever the policy of its directory.
const SHOULD_REPLICATE: u32 = 0x80;
/// Flag of `append`: the first bytes begin a new block.
const NEW_BLOCK: u32 = 32;
/// Smallest block size, in bytes, as in HDFS.
const MIN_BLOCK_SIZE: u64 = 1 << 20;
/// Unit of block sizes, in bytes: blocks end with a checksum.
const BLOCK_SIZE_UNIT: u64 = 512;

/// Creates a file and begins to write it.
pub async fn create(gateway: &Gateway, caller: &Caller, request: &CreateRequest) -> Result<CreateResponse> {
    let (src, hdfs) = (&request.src, Hdfs::new(gateway, caller));
    if request.block_size < MIN_BLOCK_SIZE || !request.block_size.is_multiple_of(BLOCK_SIZE_UNIT) {
        let message = format!(
            "{src}: block size {} is too small or odd: at least {MIN_BLOCK_SIZE} and a multiple of {BLOCK_SIZE_UNIT} is needed",
            request.block_size
        );
        return Err(Exception::io(message));
    }
    let usual = hdfs.files().following_hdfs().new_file(&paths::new_node(src)?.into(), 0).at(src)?;
    let ask = with_coding(request, file_to_create(request, usual))?;
    let ask = with_storage_policy(hdfs, request, ask).await?;
    if request.create_flag & (CREATE | OVERWRITE) == OVERWRITE && hdfs.find(src).await?.is_none() {
        return Err(Exception::file_not_found(format!("Can't overwrite non-existent {src}")));
    }
    let mut created = hdfs.once(hdfs.cluster.create(hdfs.cred, ask.clone())).await;
    if request.create_parent && created.as_ref().is_err_and(|error| error.code == ErrorCode::NotFound) {
        create_parent(hdfs, src).await?;
        created = hdfs.once(hdfs.cluster.create(hdfs.cred, ask.clone())).await;
    }
    let created = match created {
        Err(error) if error.code == ErrorCode::Exists => {
            if let Some(src) = link_target(hdfs, request).await? {
                let request = CreateRequest { src, create_parent: false, ..request.clone() };
                return Box::pin(create(gateway, caller, &request)).await;
            }
            let (existing, entry) = check_existing(hdfs, request).await?;
            Created { replaced: existing.inode, ..replace(gateway, ask.clone(), entry, src).await? }
        }
        Err(error) if error.code == ErrorCode::NotFound => return Err(no_parent(src)),
        created => hdfs.explain(src, Required::CREATE, created).await?,
    };
    gateway.writers.end_replaced(created.replaced);
    let file =
        created.attr.ok_or_else(|| ErrorCode::Malformed.because("a file without attributes")).at(src)?;
    let author = author(caller, src, &request.client_name);
    gateway.writers.begin(author, file, ask.lock_owner, created.lock_session)?;
    Ok(CreateResponse { fs: Some(file_status(gateway, &file, Bytes::new())) })
}

/// Returns the new file as the cluster creates it.
fn file_to_create(request: &CreateRequest, usual: CreateFile) -> CreateFile {
    let (mode, umask) = mode_and_umask(request.masked.perm, request.unmasked.map(|mode| mode.perm));
    CreateFile {
        mode,
        umask,
        exclusive: true,
        replace: request.create_flag & OVERWRITE != 0,
        replication: request.replication,
        // Clients always send a number, also if their user has chosen none.
        prefer_directory: usual.prefer_directory && request.create_flag & SHOULD_REPLICATE == 0,
        block_size: request.block_size,
        lock_owner: lock_owner(&request.client_name),
        ..usual
    }
}

/// Adds the erasure coding that the request names.
fn with_coding(request: &CreateRequest, ask: CreateFile) -> Result<CreateFile> {
    if request.ec_policy_name().is_empty() {
        return Ok(ask);
    }
    let Some(coding) = erasure_coding::named(request.ec_policy_name())? else {
        return Ok(CreateFile { prefer_directory: false, ..ask });
    };
    Ok(CreateFile {
        replication: coding.replicas_before(),
        coding: coding.number(),
        prefer_directory: false,
        ..ask
    })
}

/// Adds the storage policy that the request names.
async fn with_storage_policy(hdfs: Hdfs<'_>, request: &CreateRequest, ask: CreateFile) -> Result<CreateFile> {
    if request.storage_policy().is_empty() {
        return Ok(ask);
    }

    // Classes come only as part of a whole policy, so start with the one that the file would get.
    let directory = nearest_directory(hdfs, &request.src).await?;
    let mut usual = Policy::of(&directory).for_files(hdfs.gateway.blocks.default_replication);
    let inherits = ask.replication == 0 || (ask.prefer_directory && directory.replication != 0);
    if !inherits {
        usual = usual.with_protection(Protection::from_numbers(ask.replication, ask.coding));
    }

    let policy = storage_policy::for_new_file(hdfs.cluster, usual, request.storage_policy()).await;
    let (replication, coding, tiering) = policy.at(&request.src)?.to_fields();
    Ok(CreateFile { replication, coding, tiering, prefer_directory: false, ..ask })
}

/// Returns the nearest directory above a path that exists.
async fn nearest_directory(hdfs: Hdfs<'_>, path: &str) -> Result<Attr> {
    let mut above = paths::parent(path);
    loop {
        match hdfs.find(above).await? {
            Some(nearest) => return Ok(nearest),
            None if above == "/" => return Err(no_parent(path)),
            None => above = paths::parent(above),
        }
    }
}

/// Returns the path to which a symbolic link at the file's place leads: it is overwritten where it is read.
async fn link_target(hdfs: Hdfs<'_>, request: &CreateRequest) -> Result<Option<String>> {
    let (files, src) = (hdfs.files(), &request.src);
    if !files.symlink_metadata(src).await.is_ok_and(|found| found.is_symlink()) {
        return Ok(None);
    }
    let exists = || Exception::already_exists(format!("{src} already exists as a symbolic link"));
    if request.create_flag & OVERWRITE == 0 {
        return Err(exists());
    }
    let target = files.canonicalize_missing(src).await.at(src)?;
    target.into_os_string().into_string().map(Some).map_err(|_| exists())
}

/// Creates the missing directories above a file, as HDFS does: with the mode of the nearest one that exists.
async fn create_parent(hdfs: Hdfs<'_>, path: &str) -> Result<()> {
    let mode = nearest_directory(hdfs, path).await?.mode;
    hdfs.mkdirs(paths::parent(path), implicit_mode(mode), None, true).await
}

/// Returns the existing file and its entry in its directory, if the client may replace it.
async fn check_existing(hdfs: Hdfs<'_>, request: &CreateRequest) -> Result<(Attr, NodeRef)> {
    let src = &request.src;
    let existing = hdfs.find(src).await?;
    let deleted = || Exception::retriable(format!("{src} was just deleted; retry"));
    let existing = existing.ok_or_else(deleted)?;
    if existing.kind() == FileKind::Directory {
        return Err(Exception::already_exists(format!("{src} already exists as a directory")));
    }
    if request.create_flag & OVERWRITE != 0 {
        // HDFS asks for the permission to write both the file and its directory.
        let checked = hdfs.check(src, Required { target: WRITE, ..Required::CREATE }).await?;
        let file = file_at(hdfs.gateway, hdfs.caller, src, WRITE).await?;
        let entry = checked.target().and(checked.entry()).ok_or_else(deleted)?;
        return Ok((file, entry));
    }
    Err(match hdfs.gateway.writers.is_written(existing.inode).await.at(src)? {
        true => Exception::being_created(format!("{src} is being written by another client")),
        false => Exception::already_exists(format!("{src} already exists")),
    })
}

/// Puts a new, empty file in the place of an existing one, in one step for all readers. Since it is another inode, a
/// present writer of the old file cannot write into the new one. For the cases that `CreateFile::replace` leaves out,
/// such as another user's file in a sticky directory. It acts as root, so only on the `entry` that was checked: `path`
/// may lead elsewhere by now.
async fn replace(gateway: &Gateway, ask: CreateFile, entry: NodeRef, path: &str) -> Result<Created> {
    let root = Cred::root();
    let name = format!(".{:016x}.new", rand::random::<u64>());
    let new = NodeRef { inode: entry.inode, path: name.into() };
    let create = CreateFile { at: Some(new.clone()), ..ask };
    let created = gateway.cluster.create(&root, create).await.at(path)?;
    let rename = Rename { from: Some(new.clone()), to: Some(entry), ..Rename::default() };
    if let Err(error) = gateway.cluster.rename(&root, rename).await {
        // After a timeout, the file may have been renamed all the same.
        _ = gateway.cluster.unlink_for_good(&root, new).await;
        return Err(Exception::at(path, error));
    }
    Ok(created)
}

/// Begins to write at the end of a file.
pub async fn append(gateway: &Gateway, caller: &Caller, request: &AppendRequest) -> Result<AppendResponse> {
    let src = &request.src;
    let file = match file_at(gateway, caller, src, WRITE).await {
        Err(_) if Hdfs::new(gateway, caller).is_directory(src).await? => {
            let message = format!("Cannot append to directory {src}; already exists as a directory.");
            return Err(Exception::already_exists(message));
        }
        file => file?,
    };
    let author = author(caller, src, &request.client_name);
    let writer = gateway.writers.reopen(author, file.inode).await?;
    let file = writer.attr();
    let begins_block = request.flag.unwrap_or(0) & NEW_BLOCK != 0;
    let start = file.size / writer.block_size * writer.block_size;
    let block = (file.size > start && !begins_block).then(|| {
        let datanodes = gateway.blocks.datanodes.pipeline(&[], &[], pipeline_length(&file));
        block_for_writing(gateway, &writer, start, file.size - start, &datanodes)
    });
    Ok(AppendResponse { block, stat: Some(file_status(gateway, &file, Bytes::new())) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::FsPermission;

    #[test]
    fn the_umask_counts_unless_the_directory_has_an_access_control_list() {
        let ask = |masked, unmasked: Option<u32>| {
            let unmasked = unmasked.map(|perm| FsPermission { perm });
            let request =
                CreateRequest { masked: FsPermission { perm: masked }, unmasked, ..CreateRequest::default() };
            file_to_create(&request, CreateFile { uid: 7, gid: 8, ..CreateFile::default() })
        };
        let both = ask(0o644, Some(0o666));
        assert_eq!((both.mode, both.umask, both.uid, both.gid), (0o666, 0o022, 7, 8));
        let old = ask(0o640, None);
        assert_eq!((old.mode, old.umask), (0o640, 0));
    }

    #[test]
    fn the_policy_of_the_directory_counts_unless_the_client_insists_on_replicas() {
        let prefers_directory = |create_flag| {
            let request = CreateRequest { create_flag, replication: 3, ..CreateRequest::default() };
            file_to_create(&request, CreateFile { prefer_directory: true, ..CreateFile::default() })
                .prefer_directory
        };
        assert!(prefers_directory(OVERWRITE) && !prefers_directory(OVERWRITE | SHOULD_REPLICATE));
    }
}
