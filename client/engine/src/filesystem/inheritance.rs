//! What commands and gateways request for a new file or directory. The namenodes apply the set-group-id bit, the default
//! access control list and the policy of its directory to that request.

use cairn_proto::limits::DIRECTORY_GID;
use cairn_proto::{Result, fs};

use super::{FileSystem, Location};

/// The bit with which a directory passes its group on.
pub const SETGID: u32 = 0o2000;
/// The bit with which a directory lets users remove only their own entries.
pub const STICKY: u32 = 0o1000;
/// Permissions that the owner of a directory needs to create something in it.
pub const OWNER_WRITE_EXECUTE: u32 = 0o300;

/// The rules for new inodes.
#[derive(Clone, Copy, Default)]
pub(super) enum Inheritance {
    #[default]
    Posix,
    Hdfs,
}

/// Returns the mode of a directory that is created because a path needs it, from that of the nearest existing one.
pub fn implicit_mode(nearest: u32) -> u32 {
    nearest & 0o777 | OWNER_WRITE_EXECUTE
}

#[doc(hidden)]
impl FileSystem {
    /// Switches to the rules of HDFS: new inodes get the group of their directory, and its policy overrides a requested
    /// replication. New directories are set-group-id, so that what mounts create in them has their group, too.
    pub fn following_hdfs(self) -> FileSystem {
        FileSystem { inheritance: Inheritance::Hdfs, ..self }
    }

    /// Whether the rules of HDFS apply.
    pub fn follows_hdfs(&self) -> bool {
        matches!(self.inheritance, Inheritance::Hdfs)
    }

    /// Returns the request for a file of this user.
    pub fn new_file(&self, at: &Location, mode: u32) -> Result<fs::CreateFile> {
        let prefer_directory = self.follows_hdfs();
        let gid = if self.follows_hdfs() { DIRECTORY_GID } else { self.cred.gid };
        let (at, uid, umask) = (Some(at.node()?), self.cred.uid, self.umask);
        Ok(fs::CreateFile { at, mode, umask, uid, gid, prefer_directory, ..Default::default() })
    }

    /// Returns the request for a directory of this user.
    pub fn new_directory(&self, at: &Location, mode: u32) -> Result<fs::Mkdir> {
        let mode = if self.follows_hdfs() { mode | SETGID } else { mode };
        let fs::CreateFile { at, umask, uid, gid, .. } = self.new_file(at, mode)?;
        Ok(fs::Mkdir { at, mode, umask, uid, gid, ..Default::default() })
    }
}
