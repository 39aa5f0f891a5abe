//! [`Store`] over a redb database that can be replaced as a whole while the process runs.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use cairn_host::disk::{Access, FileType, Handle, SharedDisk, Space};
use cairn_metadata::store::{Durability, ReadBody, Store, StoreError, Table, View, WriteBody};
use parking_lot::{Mutex, MutexGuard, RwLock};
use redb::{Database, DatabaseError, StorageError, WriteTransaction};
use tokio::sync::oneshot;

use super::blocking::off_worker;
use super::buffered::{BufferedTxn, BufferedView};
use super::checksummed_file::ChecksummedFile;
use super::misses::Demand;
use super::store_file::FileControl;
use super::tables::{ReadView, definition};
use super::write_buffer::MAX_RECORDS;
use super::{cache_note, damaged, engine};
use crate::disk_watchdog::Calls;
use crate::fatal::panic_message;
use crate::raft_thread;

/// Bytes of the cache for each record in the write buffer of a cold store. The pages that a flush changes are then still
/// cached; otherwise it would read them again, one at a time.
const CACHE_BYTES_PER_RECORD: usize = 16 << 10;

/// The store of one namenode.
#[derive(Debug)]
pub struct RedbStore {
    current: RwLock<BufferedView>,
    /// Of the current file. The calls of one that is being built have no time limit: its last sync may be huge.
    control: Mutex<FileControl>,
    /// Held during a transaction.
    writer: Mutex<()>,
    freed_bytes: AtomicI64,
    demand: Arc<Demand>,
    path: PathBuf,
    cache_bytes: usize,
    disk: SharedDisk,
}

/// A database, and what the store keeps of its file.
struct Opened {
    database: Database,
    control: FileControl,
}

impl RedbStore {
    /// Opens the store at `path`, or creates it if there is none. Returns [`StoreError::Damaged`] if the file
    /// is damaged or not a store.
    pub fn open(path: &Path, cache_bytes: usize, disk: SharedDisk) -> Result<RedbStore, StoreError> {
        let found = disk.look(path).map_err(|error| failed(path, error))?;
        let database = match found {
            Some(_) => {
                // An earlier process may have left an unfinished store, as when the disk was full.
                remove_fresh(path, &disk);
                open_database(path, cache_bytes, &disk)?
            }
            None => {
                // The store gets its name only when it is complete, so that no unfinished store is opened.
                let database = make_database(&fresh_path(path), cache_bytes, &disk)?;
                put_in_place(path, &disk)?;
                database
            }
        };
        RedbStore::over(database, path.to_owned(), cache_bytes, disk)
    }

    fn over(
        Opened { database, control }: Opened,
        path: PathBuf,
        cache_bytes: usize,
        disk: SharedDisk,
    ) -> Result<RedbStore, StoreError> {
        let current = RwLock::new(BufferedView::of(Arc::new(database))?);
        Ok(RedbStore {
            current,
            control: Mutex::new(control),
            writer: Mutex::default(),
            freed_bytes: AtomicI64::default(),
            demand: Arc::default(),
            path,
            cache_bytes,
            disk,
        })
    }

    /// Builds a new store with `fill` beside this one and replaces this one atomically: earlier views keep
    /// their content, later ones see the new content. If `fill` fails, the new file is removed, and this
    /// store stays as it is.
    pub fn replace(&self, fill: impl FnOnce(&RedbStore) -> Result<(), StoreError>) -> Result<(), StoreError> {
        let fresh = self.make_fresh(fill).inspect_err(|_| remove_fresh(&self.path, &self.disk))?;
        let _writer = self.lock_writer();
        *self.control.lock() = fresh.control.lock().clone();
        self.publish(fresh.view());
        Ok(())
    }

    fn make_fresh(
        &self,
        fill: impl FnOnce(&RedbStore) -> Result<(), StoreError>,
    ) -> Result<RedbStore, StoreError> {
        let path = fresh_path(&self.path);
        let database = make_database(&path, self.cache_bytes, &self.disk)?;
        let fresh = RedbStore::over(database, path, self.cache_bytes, self.disk.clone())?;
        fill(&fresh)?;
        // The new file must be complete on disk before it takes the name of the old one.
        fresh.write(Durability::Durable, &mut |_| Ok(()))?;
        put_in_place(&self.path, &self.disk)?;
        Ok(fresh)
    }

    /// Makes everything applied so far durable. While the disk works, transactions go on until the write buffer is full.
    pub fn checkpoint(&self) -> Result<(), StoreError> {
        self.transact(Durability::Applied, |txn| txn.flush())?;
        let database = Arc::clone(self.view().database());
        commit(database.begin_write().map_err(engine)?, Durability::Durable)
    }

    /// Returns the disk that holds the store.
    pub fn disk(&self) -> &SharedDisk {
        &self.disk
    }

    /// Returns what the store's changes need from the disk.
    pub(crate) fn demand(&self) -> &Arc<Demand> {
        &self.demand
    }

    /// Returns the calls of the store's file.
    pub(crate) fn calls(&self) -> Arc<Calls> {
        Arc::clone(&self.control.lock().calls)
    }

    /// Lets the next process keep the kernel's cache of the file, which is closed with the store's last handle and view.
    /// The receiver waits for that. `None`: the disk has no such cache.
    pub(crate) fn keep_cache_at_close(&self) -> Option<oneshot::Receiver<()>> {
        let keep = || self.control.lock().keep_cache_at_close(self.disk.clone(), self.path.clone());
        self.disk.blocks().then(keep)
    }

    /// Returns the size of the engine's cache in bytes.
    pub(crate) fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    /// Returns the size of the store's file in bytes, and the space of its file system.
    pub fn usage(&self) -> io::Result<(u64, Space)> {
        let Some(FileType::File { length }) = self.disk.look(&self.path)? else {
            return Err(io::ErrorKind::NotFound.into());
        };
        Ok((length, self.disk.space(&self.path)?))
    }

    /// Returns by how many bytes the records have shrunk since the last call; negative if they have grown.
    pub fn take_freed_bytes(&self) -> i64 {
        self.freed_bytes.swap(0, Ordering::Relaxed)
    }

    /// Returns the bytes that the file takes on a real disk and that no table uses. Reads the whole store, but unlike the
    /// engine's own count, it holds up no transaction.
    pub fn count_free_bytes(&self) -> Result<u64, StoreError> {
        let handle = self.disk.open(&self.path, Access::Read).map_err(|error| failed(&self.path, error))?;
        let Some(file) = handle.as_file() else { return Ok(0) };

        // Pages that were never written are holes, which take space at their first use.
        let mut free = file.metadata().map_err(|error| failed(&self.path, error))?.blocks() * 512;
        for table in Table::ALL {
            // A view for each table, because a view keeps pages from being reused.
            let view = ReadView::begin(Arc::clone(self.view().database()))?;
            free = free.saturating_sub(view.page_bytes(table)?);
        }
        Ok(free)
    }

    fn view(&self) -> BufferedView {
        self.current.read().clone()
    }

    fn lock_writer(&self) -> MutexGuard<'_, ()> {
        self.writer.try_lock().unwrap_or_else(|| off_worker(|| self.writer.lock()))
    }

    fn publish(&self, view: BufferedView) {
        // Dropped after the lock is released: the last view of a replaced database closes it.
        let _old = std::mem::replace(&mut *self.current.write(), view);
    }

    fn max_buffered_records(&self) -> usize {
        match self.demand.is_cold() {
            true => MAX_RECORDS.min(self.cache_bytes / CACHE_BYTES_PER_RECORD),
            false => MAX_RECORDS,
        }
    }

    /// Runs a transaction. `durability` is that of the engine's commit, if the transaction flushes the write buffer.
    fn transact(
        &self,
        durability: Durability,
        body: impl FnOnce(&mut BufferedTxn<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let writer = self.lock_writer();
        let mut flushed = None;
        let changes = {
            let mut txn = BufferedTxn::begin(self.view(), self.max_buffered_records(), &mut flushed);
            self.demand.observe(|| body(&mut txn))?;
            self.freed_bytes.fetch_add(txn.freed_bytes(), Ordering::Relaxed);
            txn.finish()
        };
        match flushed {
            Some(transaction) => {
                let committed = off_worker(|| {
                    commit(transaction, durability)?;
                    BufferedView::of(Arc::clone(self.view().database()))
                })?;
                self.publish(committed);
            }
            None => self.current.write().merge(changes),
        }

        // A backlog of entries takes the lock again at once, and would keep a checkpoint out.
        MutexGuard::unlock_fair(writer);
        Ok(())
    }
}

fn commit(mut transaction: WriteTransaction, durability: Durability) -> Result<(), StoreError> {
    match durability {
        Durability::Applied => transaction.set_durability(redb::Durability::None).map_err(engine)?,
        // Recovery after a crash must not walk the whole store.
        Durability::Durable => transaction.set_quick_repair(true),
    }
    transaction.commit().map_err(engine)
}

fn failed(path: &Path, error: io::Error) -> StoreError {
    match error.kind() {
        io::ErrorKind::InvalidData => damaged(error),
        _ => StoreError::Engine(format!("{}: {error}", path.display())),
    }
}

/// Returns the path of a store that is not complete yet.
fn fresh_path(path: &Path) -> PathBuf {
    path.with_extension("new")
}

/// Removes the unfinished store for `path`, if there is one.
fn remove_fresh(path: &Path, disk: &SharedDisk) {
    let fresh = fresh_path(path);
    match disk.remove(&fresh) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, path = %fresh.display(), "cannot remove an unfinished store");
        }
        _ => {}
    }
}

/// Renames the finished store beside `path` to `path`, durably.
fn put_in_place(path: &Path, disk: &SharedDisk) -> Result<(), StoreError> {
    let dir = path.parent().unwrap_or(path);
    disk.rename(&fresh_path(path), path)
        .and_then(|()| disk.sync_dir(dir))
        .map_err(|error| failed(path, error))
}

/// Creates an empty store at `path`, in place of any file that an earlier process left there.
fn make_database(path: &Path, cache_bytes: usize, disk: &SharedDisk) -> Result<Opened, StoreError> {
    let file = disk.open(path, Access::Create).map_err(|error| failed(path, error))?;
    use_pages(ChecksummedFile::fresh(file, path), path, cache_bytes)
}

fn open_database(path: &Path, cache_bytes: usize, disk: &SharedDisk) -> Result<Opened, StoreError> {
    let file = disk.open(path, Access::Write).map_err(|error| failed(path, error))?;
    let trusted = cache_note::take(&**disk, path, &file);
    // Data or a file name that an earlier process failed to sync must not be taken for durable.
    let reread = if trusted.contains(0) { file.sync_all() } else { ChecksummedFile::reread(&file) };
    reread
        .and_then(|()| disk.sync_dir(path.parent().unwrap_or(path)))
        .map_err(|error| failed(path, error))?;
    let mut head = [0; 16];
    let file = match file.read_at(&mut head, 0) {
        Ok(_) if ChecksummedFile::is_plain(&head) => add_checksums(&file, path, disk)?,
        Ok(_) => file,
        Err(error) => return Err(failed(path, error)),
    };
    let pages = ChecksummedFile::open_trusting(file, path, trusted).map_err(|error| failed(path, error))?;
    use_pages(pages, path, cache_bytes)
}

/// Replaces a store without checksums by a copy that has them.
fn add_checksums(plain: &Handle, path: &Path, disk: &SharedDisk) -> Result<Handle, StoreError> {
    tracing::info!(store = %path.display(), "migrating the store: adding page checksums");
    let fresh = fresh_path(path);
    let file = disk.open(&fresh, Access::Create).map_err(|error| failed(&fresh, error))?;
    ChecksummedFile::fresh(file.clone(), path).copy_plain(plain).map_err(|error| failed(&fresh, error))?;
    put_in_place(path, disk)?;
    Ok(file)
}

fn use_pages(pages: ChecksummedFile, path: &Path, cache_bytes: usize) -> Result<Opened, StoreError> {
    let damaged = |error: String| damaged(format!("{}: {error}", path.display()));
    let control = pages.control();
    let mut builder = Database::builder();
    builder.set_cache_size(cache_bytes);
    // On some damage of the file, the engine panics with a failed assertion.
    let opened = catch_unwind(AssertUnwindSafe(|| builder.create_with_backend(pages))).map_err(|panic| {
        damaged(format!("the storage engine gave up on it: {}", panic_message(panic.as_ref())))
    })?;
    let database = opened.map_err(|error| match error {
        DatabaseError::Storage(StorageError::Corrupted(what)) => damaged(what),
        DatabaseError::Storage(StorageError::Io(error)) => failed(path, error),
        DatabaseError::UpgradeRequired(version) => damaged(format!("file format {version} is too old")),
        other => StoreError::Engine(format!("{}: {other}", path.display())),
    })?;
    let mut transaction = database.begin_write().map_err(engine)?;
    // For every commit that reaches the disk: after a crash in one, no incomplete data has to be read.
    transaction.set_quick_repair(true);
    for table in Table::ALL {
        transaction.open_table(definition(table)).map_err(engine)?;
    }
    transaction.commit().map_err(engine)?;
    Ok(Opened { database, control })
}

impl Store for RedbStore {
    fn read(&self, body: ReadBody<'_>) -> Result<(), StoreError> {
        raft_thread::with_budget(|| body(&self.view()))
    }

    fn write(&self, durability: Durability, body: WriteBody<'_>) -> Result<(), StoreError> {
        raft_thread::with_budget(|| {
            self.transact(durability, |txn| {
                if durability == Durability::Durable {
                    txn.flush()?;
                }
                body(txn)
            })
        })
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send>, StoreError> {
        Ok(Box::new(self.view()))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use cairn_host::disk::real;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn put(store: &RedbStore, durability: Durability, key: &[u8], value: &[u8]) {
        store.write(durability, &mut |txn| txn.put(Table::Inode, key, value)).unwrap();
    }

    fn get(store: &RedbStore, key: &[u8]) -> Option<Vec<u8>> {
        let mut found = None;
        let mut body = |view: &dyn View| {
            found = view.get(Table::Inode, key)?;
            Ok(())
        };
        store.read(&mut body).unwrap();
        found
    }

    #[test]
    fn a_failed_write_rolls_back_and_a_scan_stops_at_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("s"), 1 << 20, real()).unwrap();
        for key in [b"a", b"b", b"c"] {
            put(&store, Durability::Applied, key, b"1");
        }
        let result = store.write(Durability::Applied, &mut |txn| {
            txn.put(Table::Inode, b"d", b"1")?;
            assert!(txn.get(Table::Inode, b"d")?.is_some());
            Err(StoreError::Damaged("no".into()))
        });
        assert!(result.is_err());
        assert_eq!(get(&store, b"d"), None);
        let mut seen = Vec::new();
        let mut body = |view: &dyn View| {
            view.scan(Table::Inode, b"a", b"c", &mut |key, _| {
                seen.push(key.to_vec());
                ControlFlow::Continue(())
            })
        };
        store.read(&mut body).unwrap();
        assert_eq!(seen, [b"a", b"b"]);
    }

    #[test]
    fn a_snapshot_does_not_see_what_is_written_later() {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("s"), 1 << 20, real()).unwrap();
        put(&store, Durability::Applied, b"a", b"1");
        let view = store.snapshot().unwrap();
        put(&store, Durability::Applied, b"a", b"2");
        assert_eq!(view.get(Table::Inode, b"a").unwrap().unwrap(), b"1");
        assert_eq!(get(&store, b"a").unwrap(), b"2");
    }

    #[test]
    fn the_pages_that_a_held_view_has_cost_are_free_afterwards() {
        let dir = tempfile::tempdir().unwrap();
        let store = RedbStore::open(&dir.path().join("s"), 1 << 20, real()).unwrap();
        let mut value = vec![0u8; 1_000_000];
        StdRng::seed_from_u64(1).fill(&mut value[..]);
        (0..4u8).for_each(|key| put(&store, Durability::Durable, &[key], &value));
        let before = store.count_free_bytes().unwrap();
        assert!(before + 4_000_000 <= store.usage().unwrap().0, "records are not free");

        let view = store.snapshot().unwrap();
        (0..12).for_each(|_| put(&store, Durability::Durable, &[0], &value));
        drop(view);
        assert!(store.count_free_bytes().unwrap() > before + 4_000_000);
    }

    #[test]
    fn durable_content_is_there_after_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        {
            let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
            put(&store, Durability::Applied, b"a", b"1");
            store.checkpoint().unwrap();
        }
        let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
        assert_eq!(get(&store, b"a").unwrap(), b"1");
    }

    #[test]
    fn a_foreign_file_is_damaged_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        std::fs::write(&path, vec![7u8; 100_000]).unwrap();
        assert!(matches!(RedbStore::open(&path, 1 << 20, real()), Err(StoreError::Damaged(_))));
        assert_eq!(std::fs::read(&path).unwrap(), vec![7u8; 100_000]);
    }

    /// Returns the whole content of a store.
    fn content(store: &RedbStore) -> Result<Vec<u8>, StoreError> {
        let mut bytes = Vec::new();
        super::super::snapshot_format::write(&*store.snapshot().unwrap(), &mut bytes).map(|_| bytes)
    }

    #[test]
    fn a_flipped_bit_is_never_read_as_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let expected = {
            let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
            for number in 0..500u64 {
                put(&store, Durability::Applied, &number.to_be_bytes(), &[number as u8; 100]);
            }
            store.checkpoint().unwrap();
            content(&store).unwrap()
        };
        let good = std::fs::read(&path).unwrap();
        let mut dice = StdRng::seed_from_u64(1);
        let mut found = 0;
        for _ in 0..300 {
            let mut bad = good.clone();
            let at = dice.random_range(0..bad.len());
            bad[at] ^= 1 << dice.random_range(0..8);
            std::fs::write(&path, &bad).unwrap();
            match RedbStore::open(&path, 1 << 20, real()).and_then(|store| content(&store)) {
                Ok(read) => assert!(read == expected, "byte {at}"),
                Err(StoreError::Damaged(_)) => found += 1,
                Err(other) => panic!("byte {at}: {other}"),
            }
        }
        assert!(found > 0);
    }

    #[test]
    fn a_flipped_bit_of_the_first_page_never_brings_back_an_older_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let expected = {
            let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
            for round in 0..5u8 {
                for number in 0..100u64 {
                    put(&store, Durability::Applied, &number.to_be_bytes(), &[round; 100]);
                }
                store.checkpoint().unwrap();
            }
            content(&store).unwrap()
        };
        let good = std::fs::read(&path).unwrap();
        // The first page follows the first page of checksums, and has two slots; redb uses 320 bytes of each.
        let mut dice = StdRng::seed_from_u64(1);
        for at in (0..340).step_by(3).flat_map(|at| [4096 + at, 4096 + 2048 + at]) {
            let mut bad = good.clone();
            bad[at] ^= 1 << dice.random_range(0..8);
            std::fs::write(&path, &bad).unwrap();
            match RedbStore::open(&path, 1 << 20, real()).and_then(|store| content(&store)) {
                Ok(read) => assert!(read == expected, "byte {at}"),
                Err(StoreError::Damaged(what)) => {
                    assert!(what.contains("move this namenode's directory away"))
                }
                Err(other) => panic!("byte {at}: {other}"),
            }
        }
    }

    #[test]
    fn a_store_without_checksums_is_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        {
            let database = Database::create(&path).unwrap();
            let transaction = database.begin_write().unwrap();
            {
                let mut table = transaction.open_table(definition(Table::Inode)).unwrap();
                table.insert(b"a".as_slice(), b"1".as_slice()).unwrap();
            }
            transaction.commit().unwrap();
        }
        for _ in 0..2 {
            let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
            assert_eq!(get(&store, b"a").unwrap(), b"1");
            assert!(!ChecksummedFile::is_plain(&std::fs::read(&path).unwrap()));
        }
    }

    #[test]
    fn a_replaced_store_serves_old_views_and_new_readers() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
        put(&store, Durability::Durable, b"a", b"old");
        let before = store.snapshot().unwrap();
        assert!(store.replace(|_| Err(StoreError::Damaged("half".into()))).is_err());
        assert!(!fresh_path(&path).exists(), "what failed takes no room");
        assert_eq!(get(&store, b"a").unwrap(), b"old");
        store
            .replace(|fresh| {
                put(fresh, Durability::Applied, b"a", b"new");
                Ok(())
            })
            .unwrap();
        assert_eq!(before.get(Table::Inode, b"a").unwrap().unwrap(), b"old");
        assert_eq!(get(&store, b"a").unwrap(), b"new");
        drop((store, before));
        std::fs::write(fresh_path(&path), b"half of one").unwrap();
        assert_eq!(get(&RedbStore::open(&path, 1 << 20, real()).unwrap(), b"a").unwrap(), b"new");
        assert!(!fresh_path(&path).exists(), "what an earlier process left takes no room");
    }
}
