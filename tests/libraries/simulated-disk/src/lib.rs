//! A disk in memory that fails as badly as real disks do, and always in the same way for the same seed.
//!
//! Data written by a process is in its machine's cache until it is synced, and only then on the platter. The
//! same holds for names until their directory is synced. [`SimulatedDisk::crash`] keeps the platter and a
//! seeded part of the rest: each sector of 512 bytes at any point of its history, independently of the
//! others, files at any length they had, and each change of a name or not. [`SimulatedDisk::fail`] and
//! [`SimulatedDisk::limit`] inject faults at run time, and [`SimulatedDisk::flip`] corrupts data at rest.
//!
//! The owner of the disk holds a [`SimulatedDisk`]. A machine gets a [`DiskSession`], which a crash
//! invalidates with everything opened through it: tasks still running there get errors and change nothing.

mod path_key;
mod session;
mod sim_file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

pub use session::DiskSession;

use path_key::PathKey;
use sim_file::FileContent;

/// Size of a sector in bytes. A sector is written completely or not at all.
pub const SECTOR: usize = 512;

/// Capacity in bytes where no limit was set.
const DEFAULT_CAPACITY: u64 = 1 << 40;

/// A disk as its owner holds it; clones refer to the same one.
#[derive(Debug, Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

/// Type of operation that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Reading files and listing directories.
    Read,
    /// All operations that change files or names. With `EROFS`, the file system is read-only.
    Write,
    /// Syncs of files and directories. The data written to a file since its last sync is dropped, except for
    /// a seeded part: a later sync succeeds without it. Changes of names are kept for the later sync.
    Sync,
}

#[derive(Debug)]
struct Fault {
    prefix: PathKey,
    operation: Operation,
    errno: i32,
    /// Number of failures that are left; `None` for no limit.
    left: Option<u32>,
}

#[derive(Debug)]
struct Volume {
    prefix: PathKey,
    capacity: u64,
}

type File = Arc<Mutex<FileContent>>;

#[derive(Debug, Clone)]
enum Entry {
    Directory,
    File(File),
}

impl Entry {
    fn is(&self, other: &Entry) -> bool {
        match (self, other) {
            (Entry::Directory, Entry::Directory) => true,
            (Entry::File(one), Entry::File(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

/// A change of names that is not on the platter.
#[derive(Debug)]
enum Change {
    Make { name: PathKey, entry: Entry },
    Rename { from: PathKey, to: PathKey, entry: Entry },
    Remove { name: PathKey, entry: Entry },
}

impl Change {
    /// Whether a sync of this directory makes it durable.
    fn is_in(&self, dir: &PathKey) -> bool {
        match self {
            Change::Make { name, .. } | Change::Remove { name, .. } | Change::Rename { to: name, .. } => {
                name.is_in(dir)
            }
        }
    }

    fn apply(self, names: &mut BTreeMap<PathKey, Entry>) {
        let remove = |names: &mut BTreeMap<PathKey, Entry>, name: &PathKey, entry: &Entry| {
            if names.get(name).is_some_and(|held| held.is(entry)) {
                names.remove(name);
            }
        };
        match self {
            Change::Make { name, entry } => {
                names.insert(name, entry);
            }
            Change::Rename { from, to, entry } => {
                remove(names, &from, &entry);
                names.insert(to, entry);
            }
            Change::Remove { name, entry } => remove(names, &name, &entry),
        }
    }
}

#[derive(Debug)]
struct State {
    random: Random,
    /// Number of the machine's life: everything opened in an earlier life is invalid.
    life: u64,
    /// Names as the running machine sees them.
    names: BTreeMap<PathKey, Entry>,
    /// Names on the platter.
    platter: BTreeMap<PathKey, Entry>,
    /// Changes that lead from the platter's names to the machine's.
    changes: Vec<Change>,
    locks: BTreeSet<PathKey>,
    faults: Vec<Fault>,
    volumes: Vec<Volume>,
    /// Number of operations that changed or synced something.
    operations: u64,
    /// Number of operations at which the power fails.
    cut_at: Option<u64>,
}

impl SimulatedDisk {
    /// Creates an empty disk. The same seed and the same operations result in the same bytes.
    pub fn new(seed: u64) -> SimulatedDisk {
        let names = BTreeMap::from([(PathKey::of(Path::new("/")), Entry::Directory)]);
        SimulatedDisk(Arc::new(Mutex::new(State {
            random: Random(seed),
            life: 0,
            platter: names.clone(),
            names,
            changes: Vec::new(),
            locks: BTreeSet::new(),
            faults: Vec::new(),
            volumes: Vec::new(),
            operations: 0,
            cut_at: None,
        })))
    }

    /// Returns the disk as the machine uses it until the next crash.
    pub fn mount(&self) -> DiskSession {
        DiskSession::new(self.clone(), self.lock().life)
    }

    /// Simulates a power failure: unsynced data is lost except for a seeded part, and everything opened
    /// before is invalid.
    pub fn crash(&self) {
        self.lock().crash();
    }

    /// Ends the life of the machine without any loss of written data, as when only a process is killed.
    pub fn kill(&self) {
        let mut state = self.lock();
        state.life += 1;
        state.locks.clear();
        state.cut_at = None;
    }

    /// Makes the power fail after `operations` more operations that change or sync something. From then on
    /// every call fails until [`SimulatedDisk::crash`] brings the disk back.
    pub fn cut_after(&self, operations: u64) {
        let mut state = self.lock();
        state.cut_at = Some(state.operations + operations);
    }

    /// Returns the number of operations that have changed or synced something.
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// Makes operations below `prefix` fail with `errno`, `times` times or until [`SimulatedDisk::mend`].
    pub fn fail(&self, prefix: impl AsRef<Path>, operation: Operation, errno: i32, times: Option<u32>) {
        let prefix = PathKey::of(prefix.as_ref());
        self.lock().faults.push(Fault { prefix, operation, errno, left: times });
    }

    /// Removes all faults below `prefix`.
    pub fn mend(&self, prefix: impl AsRef<Path>) {
        let prefix = PathKey::of(prefix.as_ref());
        self.lock().faults.retain(|fault| !fault.prefix.is_below(&prefix));
    }

    /// Makes `prefix` a file system of its own with `capacity` bytes, or changes its capacity.
    pub fn limit(&self, prefix: impl AsRef<Path>, capacity: u64) {
        let prefix = PathKey::of(prefix.as_ref());
        let mut state = self.lock();
        match state.volumes.iter_mut().find(|volume| volume.prefix == prefix) {
            Some(volume) => volume.capacity = capacity,
            None => state.volumes.push(Volume { prefix, capacity }),
        }
    }

    /// Flips one bit of a file, at rest and for all later reads. Returns false if there is no such bit.
    pub fn flip(&self, path: impl AsRef<Path>, bit: u64) -> bool {
        match self.lock().names.get(&PathKey::of(path.as_ref())) {
            Some(Entry::File(file)) => file.lock().flip(bit),
            _ => false,
        }
    }

    /// Flips a seeded bit of a seeded file below `prefix` and returns its place; `None` if all are empty.
    pub fn flip_somewhere(&self, prefix: impl AsRef<Path>) -> Option<(PathBuf, u64)> {
        let mut state = self.lock();
        let files: Vec<(PathKey, File, u64)> = state
            .files_below(&PathKey::of(prefix.as_ref()))
            .map(|(name, file)| (name.clone(), file.clone(), file.lock().cache.len() as u64))
            .filter(|(.., length)| *length > 0)
            .collect();
        let (name, file, length) = files.get(state.random.below(files.len() as u64) as usize)?;
        let bit = state.random.below(length * 8);
        file.lock().flip(bit);
        Some((name.path(), bit))
    }

    /// Returns a file's content as the machine sees it.
    pub fn content(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        match self.lock().names.get(&PathKey::of(path.as_ref()))? {
            Entry::File(file) => Some(file.lock().cache.clone()),
            Entry::Directory => None,
        }
    }

    /// Returns the files below `prefix`, in order.
    pub fn files(&self, prefix: impl AsRef<Path>) -> Vec<PathBuf> {
        self.lock().files_below(&PathKey::of(prefix.as_ref())).map(|(name, _)| name.path()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl State {
    fn files_below<'a>(&'a self, prefix: &PathKey) -> impl Iterator<Item = (&'a PathKey, &'a File)> {
        self.below(prefix).filter_map(|(name, entry)| match entry {
            Entry::File(file) => Some((name, file)),
            Entry::Directory => None,
        })
    }

    /// Returns the names at and below `prefix`, in order.
    fn below<'a>(&'a self, prefix: &PathKey) -> impl Iterator<Item = (&'a PathKey, &'a Entry)> {
        let prefix = prefix.clone();
        self.names.range(prefix.clone()..).take_while(move |(name, _)| name.is_below(&prefix))
    }

    fn crash(&mut self) {
        self.life += 1;
        self.cut_at = None;
        self.locks.clear();
        for change in std::mem::take(&mut self.changes) {
            if self.random.flip() {
                change.apply(&mut self.platter);
            }
        }
        // In order of the names, so that a directory comes before its entries.
        let mut whole = BTreeMap::new();
        for (name, entry) in std::mem::take(&mut self.platter) {
            if name.parent().is_none_or(|parent| matches!(whole.get(&parent), Some(Entry::Directory))) {
                whole.insert(name, entry);
            }
        }
        for (name, entry) in &whole {
            if let Entry::File(file) = entry {
                let mut content = file.lock();
                content.name.clone_from(name);
                content.crash(&mut self.random);
            }
        }
        self.platter = whole.clone();
        self.names = whole;
    }

    /// Fails if the caller's machine has crashed or if a fault affects the operation.
    fn check(&mut self, life: u64, name: &PathKey, operation: Operation) -> io::Result<()> {
        if self.life != life {
            return Err(io::Error::other("the machine that opened this has crashed"));
        }
        if operation != Operation::Read {
            if self.cut_at.is_some_and(|cut| self.operations >= cut) {
                self.life += 1;
                return Err(io::Error::other("the power has failed"));
            }
            self.operations += 1;
        }
        let fault = self.faults.iter_mut().find(|fault| {
            fault.operation == operation && fault.left != Some(0) && name.is_below(&fault.prefix)
        });
        match fault {
            Some(fault) => {
                fault.left = fault.left.map(|left| left - 1);
                Err(io::Error::from_raw_os_error(fault.errno))
            }
            None => Ok(()),
        }
    }

    /// Returns the number of the volume that holds `name` (0: no volume with a limit), and its capacity.
    fn volume(&self, name: &PathKey) -> (u64, u64) {
        let holds = self.volumes.iter().enumerate().filter(|(_, volume)| name.is_below(&volume.prefix));
        // All of them contain `name`, and so each other: the deepest is the last.
        let deepest = holds.max_by_key(|(_, volume)| &volume.prefix);
        deepest.map_or((0, DEFAULT_CAPACITY), |(number, volume)| (number as u64 + 1, volume.capacity))
    }

    /// Returns the number of free bytes on the volume that holds `name`.
    fn room(&self, name: &PathKey) -> u64 {
        // The sum over all files takes a while, so it is calculated only if there are limits.
        if self.volumes.is_empty() {
            return DEFAULT_CAPACITY;
        }
        let (number, capacity) = self.volume(name);
        let used: u64 = self
            .files_below(&PathKey::of(Path::new("/")))
            .filter(|(name, _)| self.volume(name).0 == number)
            .map(|(_, file)| file.lock().occupied())
            .sum();
        capacity.saturating_sub(used)
    }

    /// Returns how many of `wanted` additional bytes the file `name` may get.
    fn grant(&self, name: &PathKey, wanted: u64) -> u64 {
        if wanted == 0 { wanted } else { wanted.min(self.room(name)) }
    }

    fn entry(&self, name: &PathKey) -> io::Result<&Entry> {
        self.names.get(name).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn file(&self, name: &PathKey) -> io::Result<&File> {
        match self.entry(name)? {
            Entry::File(file) => Ok(file),
            Entry::Directory => Err(io::ErrorKind::IsADirectory.into()),
        }
    }

    fn require_parent(&self, name: &PathKey) -> io::Result<()> {
        match name.parent().map(|parent| self.entry(&parent)).transpose()? {
            Some(Entry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            _ => Ok(()),
        }
    }

    fn make(&mut self, name: &PathKey, entry: Entry) -> io::Result<()> {
        self.require_parent(name)?;
        self.names.insert(name.clone(), entry.clone());
        self.changes.push(Change::Make { name: name.clone(), entry });
        Ok(())
    }

    /// Makes those changes of names in `dir` durable that `keep` selects; the others wait for the next sync.
    fn sync_names(&mut self, dir: &PathKey, mut keep: impl FnMut(&mut Random) -> bool) {
        for change in std::mem::take(&mut self.changes) {
            if change.is_in(dir) && keep(&mut self.random) {
                change.apply(&mut self.platter);
            } else {
                self.changes.push(change);
            }
        }
    }
}

/// A pseudorandom number generator (SplitMix64).
#[derive(Debug, Clone)]
pub(crate) struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`, or 0 if `end` is 0.
    fn below(&mut self, end: u64) -> u64 {
        if end == 0 { 0 } else { self.next() % end }
    }

    fn flip(&mut self) -> bool {
        self.next() & 1 == 1
    }
}
