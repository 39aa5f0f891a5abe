//! Volumes in the kernel's table of mounts. Nothing here sends a request to a mount, which might not answer.

use std::io;
use std::path::{Path, PathBuf};

use cairn_host::mountinfo::{self, MountRecord};
use tonic::Status;

use crate::Result;
use crate::arguments::{check_path, invalid};

/// What is mounted on a directory.
pub enum Mounted {
    Nothing,
    /// The volume that was asked for.
    Volume(MountRecord),
    Other,
}

/// Returns what is mounted on `dir`, a path without symbolic links. The source of a volume's mount is its id.
pub fn at(dir: &Path, volume: &str) -> Result<Mounted> {
    let Some(mount) = mountinfo::mounted_at(dir) else { return Ok(Mounted::Nothing) };
    let table = std::fs::read("/proc/self/mountinfo").map_err(failed("reading the table of mounts"))?;
    let (table, start) = (String::from_utf8_lossy(&table), format!("{} ", mount.id));
    let line = table.lines().find(|line| line.starts_with(&start));
    let source = line.and_then(|line| line.split_once(" - ")?.1.split(' ').nth(1));
    Ok(if mount.is_ours() && source == Some(volume) { Mounted::Volume(mount) } else { Mounted::Other })
}

/// Returns a directory on which the mount `staged` is published. A container may see the staging directory at several paths,
/// which all end with its name.
pub fn published(staged: &MountRecord) -> Option<PathBuf> {
    let same = mountinfo::mounts().into_iter().filter(|mount| mount.device == staged.device);
    same.map(|mount| mount.mount_point).find(|dir| dir.file_name() != staged.mount_point.file_name())
}

/// Returns a caller's path as the table has it. Its last name is not looked up.
pub fn real_path(what: &str, path: &str) -> Result<PathBuf> {
    check_path(what, path)?;
    let path = Path::new(path);
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return invalid(format!("the {what} is the root of the node"));
    };
    Ok(parent.canonicalize().unwrap_or_else(|_| parent.into()).join(name))
}

/// Returns the function that makes the answer for an error of the node.
pub fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> Status {
    move |error| Status::internal(format!("{}: {error}", what.into()))
}
