//! The files of a namenode's scheduled backups.

use std::fs::Permissions;
use std::io::{self, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use cairn_host::disk::{self, Access, Disk, Handle, Reader};
use cairn_metadata::schedule::timing;
use cairn_metadata::store::View;
use cairn_proto::sort::SharedSort;

use crate::store::snapshot_format;

/// Name of the directory for scheduled backups in a namenode's directory, unless it has a `backup_dir`.
pub const DEFAULT_DIR: &str = "backups";
/// Bytes that are written between two syncs: while a disk writes a gigabyte at once, every sync of a log has to wait.
const SYNC_BYTES: u64 = 8 << 20;
const SUFFIX: &str = ".backup";

/// Returns the bytes that backups may still take on the disk with a path.
pub type Room<'a> = &'a dyn Fn(&Path) -> io::Result<u64>;

/// The scheduled backups of one namenode. Their names have its cluster and its id, which no other namenode ever has.
#[derive(Debug, Clone)]
pub struct BackupFiles {
    dir: PathBuf,
    prefix: String,
}

impl BackupFiles {
    /// Returns the backups in `dir` of the namenode `id`.
    pub fn new(dir: PathBuf, cluster_id: &str, id: u64) -> BackupFiles {
        BackupFiles { dir, prefix: format!("auto-{cluster_id}-nn{id}-") }
    }

    /// Writes a backup of the time `time_ns`, and verifies it. Only then it removes the oldest of the `keep` before it.
    pub fn add(
        &self,
        disk: &dyn Disk,
        room: Room<'_>,
        view: &dyn View,
        time_ns: i64,
        keep: usize,
    ) -> io::Result<PathBuf> {
        let name = format!("{}{}{SUFFIX}", self.prefix, timing::stamp(time_ns));
        let (path, partial) = (self.dir.join(&name), self.dir.join(format!("{}partial", self.prefix)));
        let trim = |keep: usize| {
            let names = disk.list(&self.dir)?.into_iter().filter_map(|name| name.into_string().ok());
            self.surplus(names, &name, keep).iter().try_for_each(|old| disk.remove(&self.dir.join(old)))
        };
        let added = disk::create_dirs(disk, &self.dir).and_then(|()| {
            // A lower `keep` has to free space although no new backup fits.
            trim(keep + 1)?;
            write(disk, room, view, &partial).inspect_err(|_| drop(disk.remove(&partial)))?;
            disk.rename(&partial, &path)?;
            disk.sync_dir(&self.dir)?;
            trim(keep)
        });
        added.map(|()| path).map_err(|error| io::Error::other(format!("{}: {error}", self.dir.display())))
    }

    /// Returns the backups to remove after `newest` was added. That one stays, whatever the clock has done.
    fn surplus(&self, names: impl Iterator<Item = String>, newest: &str, keep: usize) -> Vec<String> {
        let is_stamp = |text: &str| {
            text.len() == 15
                && text
                    .bytes()
                    .enumerate()
                    .all(|(at, byte)| if at == 8 { byte == b'-' } else { byte.is_ascii_digit() })
        };
        let is_own = |name: &String| {
            name.strip_prefix(&self.prefix).and_then(|rest| rest.strip_suffix(SUFFIX)).is_some_and(is_stamp)
        };
        let mut older: Vec<String> = names.filter(is_own).filter(|name| name != newest).collect();
        older.shared_sort();
        older.truncate(older.len().saturating_sub(keep.saturating_sub(1)));
        older
    }
}

/// Writes a backup of `view` to a new file at `path`, durably, and reads it back.
fn write(disk: &dyn Disk, room: Room<'_>, view: &dyn View, path: &Path) -> io::Result<()> {
    let file = disk.open(path, Access::Create)?;
    // It has a secret of the cluster.
    file.as_file().map_or(Ok(()), |file| file.set_permissions(Permissions::from_mode(0o600)))?;
    snapshot_format::write(view, SyncingWriter { file: file.clone(), path, room, at: 0, synced: 0 })
        .map_err(io::Error::other)?;
    file.sync_all()?;
    file.reread()?;
    snapshot_format::verify(BufReader::new(Reader::new(file))).map_err(io::Error::other)
}

struct SyncingWriter<'a> {
    path: &'a Path,
    room: Room<'a>,
    file: Handle,
    at: u64,
    synced: u64,
}

impl Write for SyncingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.room)(self.path)? < bytes.len() as u64 {
            let why = "the disk has no room for backups; lower `--keep`, or set `backup_dir` to another disk";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        self.file.write_at(bytes, self.at)?;
        self.at += bytes.len() as u64;
        if self.at - self.synced >= SYNC_BYTES {
            self.file.sync_data()?;
            self.synced = self.at;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cairn_metadata::memory::MemoryStore;
    use cairn_metadata::store::Store;
    use cairn_simulated_disk::SimulatedDisk;

    use super::*;

    #[test]
    fn only_the_namenodes_own_oldest_backups_are_removed_and_only_after_a_success() {
        let (machine, view) = (SimulatedDisk::new(1), MemoryStore::default().snapshot().unwrap());
        let (disk, dir) = (machine.mount(), Path::new("/backups"));
        let files = BackupFiles::new(dir.into(), "c", 1);
        let add = |second: i64| files.add(&disk, &|_| Ok(u64::MAX), &*view, second * 1_000_000_000, 2);
        let oldest = add(1).unwrap();
        let foreign = ["auto-c-nn11-19700101-000000.backup", "auto-c-nn1-before-upgrade.backup", "notes"];
        foreign.iter().for_each(|name| disk::replace(&disk, &dir.join(name), b"mine").unwrap());
        let [second, third] = [2, 3].map(|second| add(second).unwrap());
        assert_eq!(
            [&oldest, &second, &third].map(|path| machine.content(path).is_some()),
            [false, true, true]
        );
        let all = machine.files(dir);
        assert_eq!(all.len(), 2 + foreign.len());
        machine.limit(dir, 1);
        assert!(add(4).is_err());
        assert_eq!(machine.files(dir), all);
        machine.limit(dir, 1 << 30);
        let refused = files.add(&disk, &|_| Ok(0), &*view, 5_000_000_000, 1).unwrap_err();
        assert!(refused.to_string().contains("no room for backups"), "{refused}");
        assert!(machine.content(&third).is_some() && machine.files(dir).len() == 1 + foreign.len());
    }
}
