//! The index of a data directory: a copy of the seals of its replicas, so that a start need not read each of them.
//!
//! The names in `chunks/` say which replicas exist. A replica without an entry is read from its files, so entries are
//! written without a sync, and any of them may be lost. One rule keeps an entry from describing other files than its own:
//! it is erased durably before files of its chunk are created or replaced ([`Index::revoke`]).
//!
//! The file is a table of slots, which are reused: it is never compacted, and an erasure needs no room.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use cairn_host::disk::{Access, DiskFile, Handle};
use cairn_proto::checksum::{crc32c, crc32c_append};
use cairn_proto::{ErrorCode, Result};
use parking_lot::Mutex;

use super::directory::Directory;
use super::format::Seal;

/// Name of the file in `tmp/`. Versions that keep no index empty that directory at their start, so the index does not
/// outlive their changes.
pub(super) const FILE: &str = "INDEX";
/// Bytes of a slot; none crosses the border of a sector.
const SLOT: usize = 64;
/// Bytes of a slot before its checksum.
const CHECKED: usize = SLOT - 4;
const MAGIC: [u8; 8] = *b"CAIRNIX1";
/// Bytes read at a time.
const READ_BYTES: u64 = 8 << 20;
/// Number of erasures after which the file is synced.
const MAX_UNSYNCED: usize = 1024;

/// The index of one directory. Changes of one chunk's entry are serialised by the chunk's lock.
#[derive(Debug, Default)]
pub(super) struct Index {
    table: Mutex<Table>,
    /// Held during a sync: Linux reports a write-back error once, so a second sync would seem to succeed.
    syncing: Mutex<()>,
}

#[derive(Debug, Default)]
struct Table {
    /// `None`: the directory has no index until the next start.
    file: Option<Handle>,
    /// Start of each checksum, from the directory's id: the index of another directory has no valid entry.
    salt: u32,
    /// Slot of each chunk with an entry.
    slots: BTreeMap<u64, u32>,
    free: Vec<u32>,
    /// Number of slots in the file.
    end: u32,
    /// Chunks whose erased entries a power failure may bring back, the oldest first.
    erased: Vec<u64>,
}

impl Index {
    /// Opens the index of the directory with the id `directory`, or creates it. Returns its seals by chunk.
    pub fn load(&self, dir: &Directory, directory: &str) -> Result<BTreeMap<u64, Seal>> {
        let salt = crc32c(directory.as_bytes());
        let read = dir.disk().open(&path(dir), Access::Write).and_then(|file| Table::read(file, salt));
        let (table, seals) = match read {
            Ok(read) => read,
            Err(error)
                if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOMEM)) =>
            {
                return Err(ErrorCode::Unavailable.because(format!("{}: {error}", path(dir).display())));
            }
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    let directory = dir.path().display();
                    tracing::warn!(%directory, %error, "cannot read the index; building it from the replicas");
                    dir.remove(&path(dir))?;
                }
                // A full disk serves without an index.
                (Table { file: dir.create(&path(dir)).ok(), salt, ..Table::default() }, BTreeMap::new())
            }
        };
        // Also makes the removal of an earlier index durable, whichever process removed it.
        dir.sync_names(&dir.path().join("tmp"))?;
        *self.table.lock() = table;
        Ok(seals)
    }

    /// Adds the entry of a replica whose sealed files are durable. Without room for it, the next start reads the files.
    pub fn add(&self, dir: &Directory, chunk: u64, seal: &Seal) {
        let table = &mut *self.table.lock();
        let Some(file) = table.file.as_ref().filter(|_| !table.slots.contains_key(&chunk)) else { return };
        let slot = table.free.last().copied().unwrap_or(table.end);
        // An incomplete write leaves no valid checksum.
        if dir.write_at(&**file, &encode(table.salt, chunk, seal), offset(slot)).is_ok() {
            table.end += u32::from(table.free.pop().is_none());
            table.slots.insert(chunk, slot);
        }
    }

    /// Erases the entries of these chunks; not durably.
    pub fn erase(&self, dir: &Directory, chunks: impl IntoIterator<Item = u64>) {
        let mut table = self.table.lock();
        for chunk in chunks {
            let (Some(slot), Some(file)) = (table.slots.remove(&chunk), &table.file) else { continue };
            if let Err(error) = dir.write_at(&**file, &[0; SLOT], offset(slot)) {
                return table.discard(dir, &error.to_string());
            }
            table.free.push(slot);
            table.erased.push(chunk);
        }
        let is_due = table.erased.len() >= MAX_UNSYNCED;
        drop(table);
        if is_due {
            self.sync(dir);
        }
    }

    /// Makes sure that no later start finds an entry of the chunk. Costs a sync only if it had one lately.
    pub fn revoke(&self, dir: &Directory, chunk: u64) -> Result<()> {
        self.erase(dir, [chunk]);
        let is_unsynced = self.table.lock().erased.contains(&chunk);
        if is_unsynced {
            self.sync(dir);
        }
        dir.check_not_fenced()
    }

    /// Makes the index durable, or removes it, or else fences the disk.
    pub fn sync(&self, dir: &Directory) {
        let _guard = self.syncing.lock();
        let table = self.table.lock();
        let (Some(file), covered) = (table.file.clone(), table.erased.len()) else { return };
        // New chunks do not wait for the disk.
        drop(table);
        let synced = dir.sync_file(&*file);
        let mut table = self.table.lock();
        match synced {
            Ok(()) if table.file.is_some() => drop(table.erased.drain(..covered)),
            Ok(()) => {}
            Err(error) => table.discard(dir, &error.to_string()),
        }
    }
}

impl Table {
    fn read(file: Handle, salt: u32) -> io::Result<(Table, BTreeMap<u64, Seal>)> {
        // The last process may have left erasures in the cache that the disk does not have.
        file.reread()?;
        let end = u32::try_from(file.length()? / SLOT as u64).map_err(io::Error::other)?;
        let (mut entries, free) = read_slots(&*file, salt, end)?;
        entries.sort_unstable_by_key(|(chunk, ..)| *chunk);
        if entries.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(io::Error::other("a chunk has two entries"));
        }
        let slots = entries.iter().map(|(chunk, slot, _)| (*chunk, *slot)).collect();
        let seals = entries.into_iter().map(|(chunk, _, seal)| (chunk, seal)).collect();
        Ok((Table { file: Some(file), salt, slots, free, end, erased: Vec::new() }, seals))
    }

    /// Removes an index that may keep an entry that it should not have.
    fn discard(&mut self, dir: &Directory, cause: &str) {
        *self = Table::default();
        let directory = dir.path().display();
        tracing::warn!(%directory, cause, "index given up; the next start reads every replica of the directory");
        if let Err(error) = dir.remove(&path(dir)).and_then(|()| dir.sync_names(&dir.path().join("tmp"))) {
            dir.fence(&format!("its index can be neither written nor removed: {error}"));
        }
    }
}

/// Returns the seals in the index of a directory that cannot be written to.
pub(super) fn peek(dir: &Directory, directory: &str) -> io::Result<BTreeMap<u64, Seal>> {
    let file = dir.disk().open(&path(dir), Access::Read)?;
    let end = u32::try_from(file.length()? / SLOT as u64).map_err(io::Error::other)?;
    let (entries, _) = read_slots(&*file, crc32c(directory.as_bytes()), end)?;
    Ok(entries.into_iter().map(|(chunk, _, seal)| (chunk, seal)).collect())
}

/// A chunk, its slot and its seal.
type Entry = (u64, u32, Seal);

/// Returns the entries among the first `end` slots, and the other slots.
fn read_slots(file: &dyn DiskFile, salt: u32, end: u32) -> io::Result<(Vec<Entry>, Vec<u32>)> {
    let (mut entries, mut free, mut buffer) = (Vec::new(), Vec::new(), Vec::new());
    for at in (0..offset(end)).step_by(READ_BYTES as usize) {
        buffer.resize((offset(end) - at).min(READ_BYTES) as usize, 0);
        file.read_exact_at(&mut buffer, at)?;
        for (bytes, slot) in buffer.as_chunks::<SLOT>().0.iter().zip((at / SLOT as u64) as u32..) {
            match decode(salt, bytes) {
                Some((chunk, seal)) => entries.push((chunk, slot, seal)),
                None => free.push(slot),
            }
        }
    }
    Ok((entries, free))
}

fn path(dir: &Directory) -> PathBuf {
    dir.path().join("tmp").join(FILE)
}

fn offset(slot: u32) -> u64 {
    u64::from(slot) * SLOT as u64
}

fn encode(salt: u32, chunk: u64, seal: &Seal) -> [u8; SLOT] {
    let mut out = [0; SLOT];
    out[..8].copy_from_slice(&MAGIC);
    out[8..16].copy_from_slice(&chunk.to_le_bytes());
    out[16..24].copy_from_slice(&seal.length.to_le_bytes());
    out[24..56].copy_from_slice(&seal.blake3);
    let check = crc32c_append(salt, &out[..CHECKED]);
    out[CHECKED..].copy_from_slice(&check.to_le_bytes());
    out
}

fn decode(salt: u32, slot: &[u8]) -> Option<(u64, Seal)> {
    if slot[..8] != MAGIC || slot[CHECKED..] != crc32c_append(salt, &slot[..CHECKED]).to_le_bytes() {
        return None;
    }
    let number = |at: usize| slot[at..].first_chunk().copied().map(u64::from_le_bytes);
    Some((number(8)?, Seal { length: number(16)?, blake3: *slot[24..].first_chunk()? }))
}
