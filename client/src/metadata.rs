//! Users and attributes as plain types, for the functions that keep the wire's messages out of their signatures.

use cairn_proto::{fs, snapshot};

/// The user on whose behalf a call is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The user's id; 0 is root.
    pub uid: u32,
    /// The primary group.
    pub gid: u32,
    /// The supplementary groups.
    pub groups: Vec<u32>,
}

impl User {
    pub(crate) fn cred(&self) -> fs::Cred {
        fs::Cred { uid: self.uid, gid: self.gid, groups: self.groups.clone() }
    }
}

/// The type of an inode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileType {
    /// A regular file.
    #[default]
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Symlink,
    /// A named pipe.
    Fifo,
    /// A socket.
    Socket,
    /// A character device.
    CharDevice,
    /// A block device.
    BlockDevice,
}

/// The attributes of an inode. Times are nanoseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The inode's own number, which is the same in the present and in every snapshot.
    pub inode: u64,
    /// Its type.
    pub file_type: FileType,
    /// The permission bits, with set-user-id, set-group-id and sticky.
    pub mode: u32,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The number of its names, anywhere in the cluster.
    pub nlink: u32,
    /// The size in bytes.
    pub size: u64,
    /// The bytes that are not holes.
    pub allocated: u64,
    /// The time of the last read.
    pub atime_ns: i64,
    /// The time of the last change of its content.
    pub mtime_ns: i64,
    /// The time of the last change of any kind.
    pub ctime_ns: i64,
    /// The number of a device.
    pub rdev: u32,
    /// The replicas of a file, or of what is created in a directory; 0: the cluster's default.
    pub replication: u32,
    /// The erasure coding, as `cairn_proto::coding` numbers it; 0: none.
    pub coding: u32,
    /// The block size that HDFS's clients see, in bytes; 0: their gateway's default.
    pub block_size: u64,
    /// Whether it has an access control list.
    pub has_acl: bool,
    /// Grows with every change of its content, attributes or names, but not with a read.
    pub version: u64,
}

impl Metadata {
    /// Whether it is a directory.
    pub fn is_dir(&self) -> bool {
        self.file_type == FileType::Directory
    }

    pub(crate) fn of(attr: &fs::Attr) -> Metadata {
        let file_type = match attr.kind() {
            fs::FileKind::File | fs::FileKind::Unspecified => FileType::File,
            fs::FileKind::Directory => FileType::Directory,
            fs::FileKind::Symlink => FileType::Symlink,
            fs::FileKind::Fifo => FileType::Fifo,
            fs::FileKind::Socket => FileType::Socket,
            fs::FileKind::CharDevice => FileType::CharDevice,
            fs::FileKind::BlockDevice => FileType::BlockDevice,
        };
        Metadata {
            inode: snapshot::parts(attr.inode).map_or(attr.inode, |(_, inode)| inode),
            file_type,
            mode: attr.mode,
            uid: attr.uid,
            gid: attr.gid,
            nlink: attr.nlink,
            size: attr.size,
            allocated: attr.allocated,
            atime_ns: attr.atime_ns,
            mtime_ns: attr.mtime_ns,
            ctime_ns: attr.ctime_ns,
            rdev: attr.rdev,
            replication: attr.replication,
            coding: attr.coding,
            block_size: attr.block_size,
            has_acl: attr.acl,
            version: attr.version,
        }
    }
}
