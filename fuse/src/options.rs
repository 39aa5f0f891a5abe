//! Options of a mount.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

/// Which reads update a file's access time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Atime {
    /// The first read after a change, and one a day: enough to tell whether a file was read since
    /// its last change.
    #[default]
    Relative,
    /// None.
    Never,
    /// Every read that the kernel does not serve from its page cache.
    Always,
}

/// The owner, group and permissions to show for every inode. The stored ones do not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttrOverride {
    /// The owner.
    pub uid: Option<u32>,
    /// The group.
    pub gid: Option<u32>,
    /// The permission bits that are not shown; all others are.
    pub umask: Option<u32>,
}

/// Options of a mount, as plain data; [`MountOptions::new`] has the defaults.
#[derive(Clone, Debug)]
pub struct MountOptions {
    /// The directory to mount on.
    pub mount_point: PathBuf,
    /// The directory of the cluster that is mounted.
    pub subdir: String,
    /// Reject every change.
    pub read_only: bool,
    /// Let other users than the mounting one access the mount.
    pub allow_other: bool,
    /// Let the kernel check permissions. Otherwise the namenode does, knowing only a user's own group.
    pub default_permissions: bool,
    /// Allow ID-mapped mounts of this one. The kernel then names the caller only in requests that create an inode.
    pub idmap: bool,
    /// Which reads update access times.
    pub atime: Atime,
    /// Honour device files.
    pub devices: bool,
    /// Honour set-user-id and set-group-id bits.
    pub set_id: bool,
    /// Allow programs to be executed.
    pub programs: bool,
    /// Make every write durable before it returns.
    pub sync: bool,
    /// Make every change of a directory durable before it returns.
    pub dirsync: bool,
    /// Have directories that are created here delegated to this mount, until another client accesses them.
    pub delegate: bool,
    /// With `delegate`, also existing directories in which this mount makes many changes.
    pub delegate_existing: bool,
    /// Read replicas on this host directly from their files (short-circuit reads).
    pub short_circuit: bool,
    /// Append the time of each snapshot to its name in `.snapshot`, for Samba. On a file server's mount, also list only
    /// names in UTF-8.
    pub snapshot_times: bool,
    /// Adapt modes and lookups to NFS-Ganesha, which exports this mount.
    pub ganesha: bool,
    /// Whether a file server uses this mount, if that was stated. See [`MountOptions::is_for_file_server`].
    pub file_server: Option<bool>,
    /// Owner, group and permissions to show for all files.
    pub attr_override: AttrOverride,
    /// Longest time for which the kernel may cache attributes. Up to a second, and with leases, it has them only while
    /// no other client changes them; beyond that, they may be this old.
    pub attr_ttl: Duration,
    /// The same for names.
    pub entry_ttl: Duration,
    /// The source that `df` and `/proc/mounts` show.
    pub fs_name: String,
    /// Threads that read the kernel's requests.
    pub threads: usize,
    /// Read-ahead of the kernel in KiB, which each page fault of a mapping also fetches.
    pub read_ahead_kib: usize,
}

impl MountOptions {
    /// The defaults, for a mount on `mount_point`.
    pub fn new(mount_point: impl Into<PathBuf>) -> MountOptions {
        let cores = thread::available_parallelism().map_or(2, usize::from);
        MountOptions {
            mount_point: mount_point.into(),
            subdir: "/".into(),
            read_only: false,
            allow_other: false,
            default_permissions: true,
            idmap: false,
            atime: Atime::Relative,
            devices: false,
            set_id: false,
            programs: true,
            sync: false,
            dirsync: false,
            delegate: true,
            delegate_existing: true,
            short_circuit: true,
            snapshot_times: false,
            ganesha: false,
            file_server: None,
            attr_override: AttrOverride::default(),
            attr_ttl: Duration::from_secs(1),
            entry_ttl: Duration::from_secs(1),
            fs_name: "cairn".into(),
            threads: cores.clamp(2, 4).max(cores / 2).min(16),
            read_ahead_kib: 256,
        }
    }

    /// Whether directories that are created here may be delegated to this mount. The kernel must check
    /// permissions in them, and changes must not have to be durable at once.
    pub fn delegates(&self) -> bool {
        let at_once = self.sync || self.dirsync;
        self.delegate && self.default_permissions && !self.read_only && !at_once
    }

    /// Whether the mount's programs are file servers, which act for many clients. Unless that is stated, the options for
    /// NFS-Ganesha and Samba imply it: the mounts of `cairn share` have only those.
    pub fn is_for_file_server(&self) -> bool {
        self.file_server.unwrap_or(self.ganesha || self.snapshot_times)
    }
}
