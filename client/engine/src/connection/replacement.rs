//! The replacement of a file of this machine in one step.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use crate::types::temporary_name::temporary_name;

/// A file under its temporary name, removed unless it gets its final one.
pub struct Replacement {
    path: PathBuf,
    stays: bool,
}

impl Replacement {
    /// Creates a file beside `target` that only its owner can read, whatever its content will be.
    pub fn begin(target: &Path, verb: &str) -> io::Result<(Replacement, File)> {
        let name = temporary_name(target.file_name().unwrap_or_default().as_bytes(), verb);
        Replacement::create(&target.with_file_name(OsStr::from_bytes(&name)), 0o600)
    }

    /// Creates a file under the free name `path`. The umask or a default access control list applies to `mode`.
    pub fn create(path: &Path, mode: u32) -> io::Result<(Replacement, File)> {
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        Ok((Replacement { path: path.into(), stays: false }, file))
    }

    /// Takes an existing file that stays after a failure, so that a later run can continue it.
    pub fn lasting(path: &Path) -> Replacement {
        Replacement { path: path.into(), stays: true }
    }

    /// Sets whether the file stays when this is dropped.
    pub fn set_lasting(&mut self, stays: bool) {
        self.stays = stays;
    }

    /// The temporary name.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Renames the file to its final name.
    pub fn publish(mut self, to: &Path, overwrite: bool) -> io::Result<()> {
        let flags = if overwrite { RenameFlags::empty() } else { RenameFlags::NOREPLACE };
        match rustix::fs::renameat_with(CWD, &self.path, CWD, to, flags) {
            // Not every file system supports the flag; the name was free a moment ago.
            Err(Errno::INVAL | Errno::NOSYS) => std::fs::rename(&self.path, to)?,
            renamed => renamed?,
        }
        self.stays = true;
        Ok(())
    }

    /// Renames the file, which is synced, over `to`, and syncs its directory.
    pub fn publish_durably(self, to: &Path) -> io::Result<()> {
        self.publish(to, true)?;
        let directory = to.parent().filter(|parent| !parent.as_os_str().is_empty());
        File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if !self.stays {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}
