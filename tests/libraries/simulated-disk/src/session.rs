//! The disk as a machine uses it.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_host::disk::{Access, CachedRead, Disk, DiskFile, DiskLock, FileType, Handle, Space};
use parking_lot::Mutex;

use super::path_key::PathKey;
use super::{Change, Entry, File, Operation, SimulatedDisk, sim_file};

/// The disk during one life of its machine; invalid after the next crash.
#[derive(Debug, Clone)]
pub struct DiskSession {
    disk: SimulatedDisk,
    life: u64,
}

#[derive(Debug)]
struct OpenFile {
    session: DiskSession,
    file: File,
    writable: bool,
}

#[derive(Debug)]
struct Lock {
    session: DiskSession,
    name: PathKey,
}

impl DiskLock for Lock {}

impl Drop for Lock {
    fn drop(&mut self) {
        let mut state = self.session.disk.lock();
        if state.life == self.session.life {
            state.locks.remove(&self.name);
        }
    }
}

impl DiskSession {
    pub(super) fn new(disk: SimulatedDisk, life: u64) -> DiskSession {
        DiskSession { disk, life }
    }

    /// Whether the machine of this session has crashed.
    pub fn is_dead(&self) -> bool {
        self.disk.lock().life != self.life
    }
}

impl Disk for DiskSession {
    fn blocks(&self) -> bool {
        false
    }

    fn open(&self, path: &Path, access: Access) -> io::Result<Handle> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        let known = state.names.contains_key(name);
        let changes = access == Access::Create;
        let operation = if changes { Operation::Write } else { Operation::Read };
        state.check(self.life, name, operation)?;
        if changes && !known {
            let content = sim_file::FileContent::new(name);
            state.make(name, Entry::File(Arc::new(Mutex::new(content))))?;
        }
        let file = state.file(name)?.clone();
        if changes && known {
            file.lock().set_length(0);
        }
        Ok(Arc::new(OpenFile { session: self.clone(), file, writable: access != Access::Read }))
    }

    fn look(&self, path: &Path) -> io::Result<Option<FileType>> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        state.check(self.life, name, Operation::Read)?;
        Ok(state.names.get(name).map(|entry| match entry {
            Entry::Directory => FileType::Directory,
            Entry::File(file) => FileType::File { length: file.lock().cache.len() as u64 },
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (from, to) = (&PathKey::of(from), &PathKey::of(to));
        let mut state = self.disk.lock();
        state.check(self.life, to, Operation::Write)?;
        let file = state.file(from)?.clone();
        state.require_parent(to)?;
        if matches!(state.names.get(to), Some(Entry::Directory)) {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        state.names.remove(from);
        file.lock().name = to.clone();
        let entry = Entry::File(file);
        state.names.insert(to.clone(), entry.clone());
        state.changes.push(Change::Rename { from: from.clone(), to: to.clone(), entry });
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        state.check(self.life, name, Operation::Write)?;
        let entry = Entry::File(state.file(name)?.clone());
        state.names.remove(name);
        state.changes.push(Change::Remove { name: name.clone(), entry });
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        match state.names.get(name) {
            Some(Entry::Directory) => return state.check(self.life, name, Operation::Read),
            Some(Entry::File(_)) => return Err(io::ErrorKind::AlreadyExists.into()),
            None => {}
        }
        state.check(self.life, name, Operation::Write)?;
        state.make(name, Entry::Directory)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        state.check(self.life, name, Operation::Write)?;
        state.entry(name)?;
        let below: Vec<PathKey> = state.below(name).map(|(name, _)| name.clone()).collect();
        for name in below.into_iter().rev() {
            if let Some(entry) = state.names.remove(&name) {
                state.changes.push(Change::Remove { name, entry });
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let dir = &PathKey::of(dir);
        let mut state = self.disk.lock();
        state.check(self.life, dir, Operation::Read)?;
        if let Entry::File(_) = state.entry(dir)? {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        let inside = state.below(dir).map(|(name, _)| name).filter(|name| name.is_in(dir));
        Ok(inside.map(|name| name.last().to_owned()).collect())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = &PathKey::of(dir);
        let mut state = self.disk.lock();
        let result = state.check(self.life, dir, Operation::Sync);
        if state.life != self.life {
            return result;
        }
        state.entry(dir)?;
        match result {
            Ok(()) => state.sync_names(dir, |_| true),
            // A file system does not lose changes of names after an error: it retries them, or stops working.
            Err(_) => state.sync_names(dir, |random| random.flip()),
        }
        result
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        if self.look(path)?.is_none() {
            self.open(path, Access::Create)?;
        }
        let name = PathKey::of(path);
        let mut state = self.disk.lock();
        state.check(self.life, &name, Operation::Write)?;
        if !state.locks.insert(name.clone()) {
            return Err(io::Error::new(io::ErrorKind::WouldBlock, "another process uses this directory"));
        }
        Ok(Box::new(Lock { session: self.clone(), name }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let name = &PathKey::of(path);
        let mut state = self.disk.lock();
        state.check(self.life, name, Operation::Read)?;
        let (device, total) = state.volume(name);
        Ok(Space { total, available: state.room(name), device, ..Space::default() })
    }
}

impl OpenFile {
    /// Runs `work` on the file, unless its machine has crashed or a fault affects the operation.
    fn with<T>(
        &self,
        operation: Operation,
        work: impl FnOnce(&mut sim_file::FileContent) -> T,
    ) -> io::Result<T> {
        let mut state = self.session.disk.lock();
        let name = self.file.lock().name.clone();
        state.check(self.session.life, &name, operation)?;
        if operation == Operation::Write && !self.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let mut content = self.file.lock();
        Ok(work(&mut content))
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.session.disk.lock();
        let name = self.file.lock().name.clone();
        let result = state.check(self.session.life, &name, Operation::Sync);
        if state.life != self.session.life {
            return result;
        }
        let mut content = self.file.lock();
        match result {
            Ok(()) => content.sync(),
            Err(_) => content.fail_sync(&mut state.random),
        }
        result
    }

    /// Returns the highest offset up to `end` for which there is room, and whether that is `end`.
    fn room_up_to(&self, end: u64) -> (u64, bool) {
        let state = self.session.disk.lock();
        let (name, length) = {
            let content = self.file.lock();
            (content.name.clone(), content.occupied())
        };
        let wanted = end.saturating_sub(length);
        let granted = state.grant(&name, wanted);
        (end.min(length + granted), granted == wanted)
    }
}

impl DiskFile for OpenFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.with(Operation::Read, |content| {
            let held = content.cache.get(offset as usize..).unwrap_or_default();
            let read = held.len().min(buffer.len());
            buffer[..read].copy_from_slice(&held[..read]);
            read
        })
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<CachedRead> {
        self.read_exact_at(buffer, offset).map(|()| CachedRead::Hit)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (end, all) = self.room_up_to(offset + bytes.len() as u64);
        let fits = end.saturating_sub(offset) as usize;
        self.with(Operation::Write, |content| {
            if fits > 0 {
                content.write(offset as usize, &bytes[..fits]);
            }
        })?;
        if all { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ENOSPC)) }
    }

    fn length(&self) -> io::Result<u64> {
        self.with(Operation::Read, |content| content.cache.len() as u64)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        if !self.room_up_to(length).1 {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        self.with(Operation::Write, |content| content.set_length(length as usize))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.sync()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.sync()
    }

    fn reread(&self) -> io::Result<()> {
        self.sync()?;
        self.with(Operation::Read, sim_file::FileContent::forget_cache)
    }

    fn preallocate(&self, offset: u64, length: u64) -> io::Result<()> {
        if !self.room_up_to(offset + length).1 {
            return Err(io::Error::from_raw_os_error(libc::ENOSPC));
        }
        if !self.session.is_dead() {
            let mut content = self.file.lock();
            content.allocated = content.allocated.max(offset + length);
        }
        Ok(())
    }

    fn start_writeback(&self, _offset: u64, _length: u64) {}

    fn as_file(&self) -> Option<&fs::File> {
        None
    }
}
