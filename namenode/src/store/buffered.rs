//! Views and transactions of the store: the [`WriteBuffer`] on top of the storage engine.

use std::sync::Arc;

use cairn_metadata::store::{Found, StoreError, Table, Txn, View, Visit};
use redb::{Database, WriteTransaction};

use super::blocking::off_worker;
use super::engine;
use super::tables::{ReadView, WriteTxn};
use super::write_buffer::WriteBuffer;
use crate::raft_thread;

/// The content of a store at one moment. Later changes do not reach a clone.
#[derive(Debug, Clone)]
pub struct BufferedView {
    stored: Arc<ReadView>,
    buffer: Arc<WriteBuffer>,
}

impl BufferedView {
    /// Returns the content of a database, with an empty buffer.
    pub fn of(database: Arc<Database>) -> Result<BufferedView, StoreError> {
        Ok(BufferedView { stored: Arc::new(ReadView::begin(database)?), buffer: Arc::default() })
    }

    /// Returns the database below the buffer.
    pub fn database(&self) -> &Arc<Database> {
        self.stored.database()
    }

    /// Adds the changes of a transaction. Copies the buffer's changed tables if a clone still reads them.
    pub fn merge(&mut self, changes: WriteBuffer) {
        Arc::make_mut(&mut self.buffer).merge(changes);
    }
}

impl View for BufferedView {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        raft_thread::count_record();
        self.buffer.get_with(&*self.stored, table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        raft_thread::count_record();
        self.buffer.scan(&*self.stored, (table, start, end), &mut |key, value| {
            raft_thread::count_record();
            visit(key, value)
        })
    }
}

/// A transaction that stays in memory while the write buffer has room for it, and goes on in the engine afterwards.
pub struct BufferedTxn<'t> {
    before: BufferedView,
    changes: WriteBuffer,
    /// Number of records beyond which the buffer is flushed.
    max_records: usize,
    /// The caller's place for the engine's transaction, which the open tables borrow.
    slot: Option<&'t mut Option<WriteTransaction>>,
    flushed: Option<Box<WriteTxn<'t>>>,
}

impl<'t> BufferedTxn<'t> {
    /// Begins a transaction. If it flushes the buffer, `slot` gets the engine's transaction, for the caller to commit.
    pub fn begin(
        before: BufferedView,
        max_records: usize,
        slot: &'t mut Option<WriteTransaction>,
    ) -> BufferedTxn<'t> {
        BufferedTxn { before, changes: WriteBuffer::default(), max_records, slot: Some(slot), flushed: None }
    }

    /// Moves the write buffer and the changes so far into a transaction of the engine. Waits for a running checkpoint.
    pub fn flush(&mut self) -> Result<(), StoreError> {
        off_worker(|| self.move_to_engine())
    }

    fn move_to_engine(&mut self) -> Result<(), StoreError> {
        let Some(slot) = self.slot.take() else { return Ok(()) };
        let transaction = slot.insert(self.before.database().begin_write().map_err(engine)?);
        let txn = &mut **self.flushed.insert(Box::new(WriteTxn::new(transaction)));
        self.before.buffer.write_to(txn)?;
        std::mem::take(&mut self.changes).write_to(txn)
    }

    /// Returns by how many bytes the records in the engine have shrunk.
    pub fn freed_bytes(&self) -> i64 {
        self.flushed.as_ref().map_or(0, |txn| txn.freed_bytes)
    }

    /// Ends the transaction, and returns the changes that the engine does not have.
    pub fn finish(self) -> WriteBuffer {
        self.changes
    }

    fn buffer(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        self.changes.set(table, key, value);
        if self.before.buffer.has_room_for(&self.changes, self.max_records) { Ok(()) } else { self.flush() }
    }
}

impl View for BufferedTxn<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        match &self.flushed {
            Some(txn) => txn.get_with(table, key, found),
            None => self.changes.get_with(&self.before, table, key, found),
        }
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        match &self.flushed {
            Some(txn) => txn.scan(table, start, end, visit),
            None => self.changes.scan(&self.before, (table, start, end), visit),
        }
    }
}

impl Txn for BufferedTxn<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        match &mut self.flushed {
            Some(txn) => txn.put(table, key, value),
            None => self.buffer(table, key, Some(value)),
        }
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        match &mut self.flushed {
            Some(txn) => txn.delete(table, key),
            None => self.buffer(table, key, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::ops::ControlFlow;

    use cairn_host::disk::real;
    use cairn_metadata::store::{Durability, Store};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::super::RedbStore;
    use super::super::write_buffer::{MAX_BYTES, MAX_RECORDS};
    use super::*;

    type Model = BTreeMap<Vec<u8>, Vec<u8>>;

    fn key(dice: &mut StdRng) -> Vec<u8> {
        dice.random_range(0..2 * MAX_RECORDS).to_be_bytes().to_vec()
    }

    fn assert_same(view: &dyn View, model: &Model, dice: &mut StdRng) {
        for (start, end, most) in
            [(vec![], vec![], usize::MAX), (key(dice), key(dice), dice.random_range(1..2000))]
        {
            let mut seen = Vec::new();
            view.scan(Table::Inode, &start, &end, &mut |key, value| {
                seen.push((key.to_vec(), value.to_vec()));
                if seen.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
            .unwrap();
            let expected = model.range(start..).take_while(|(key, _)| end.is_empty() || **key < end);
            assert!(expected.take(most).eq(seen.iter().map(|(key, value)| (key, value))));
        }
        for key in (0..50).map(|_| key(dice)) {
            assert_eq!(view.get(Table::Inode, &key).unwrap().as_ref(), model.get(&key));
        }
    }

    #[test]
    fn transactions_and_old_views_agree_with_a_map_across_flushes_and_rollbacks() {
        let dir = tempfile::tempdir().unwrap();
        let open = || RedbStore::open(&dir.path().join("s"), 1 << 20, real()).unwrap();
        let (store, mut model, dice) = (open(), Model::new(), &mut StdRng::seed_from_u64(1));
        for round in 0..60u8 {
            let old = dice.random_bool(0.5).then(|| (store.snapshot().unwrap(), model.clone()));
            let mut changed = model.clone();
            let result = store.write(Durability::Applied, &mut |txn| {
                for _ in 0..[1, 100, MAX_RECORDS / 4, MAX_RECORDS][dice.random_range(0..4)] {
                    let key = key(dice);
                    if dice.random_bool(0.4) {
                        txn.delete(Table::Inode, &key)?;
                        changed.remove(&key);
                    } else {
                        txn.put(Table::Inode, &key, &[round])?;
                        changed.insert(key, vec![round]);
                    }
                }
                assert_same(txn, &changed, dice);
                if round % 4 == 0 { Err(StoreError::Engine("on purpose".into())) } else { Ok(()) }
            });
            assert_eq!(result.is_err(), round % 4 == 0);
            if result.is_ok() {
                model = changed;
            }
            if round % 10 == 9 {
                store.checkpoint().unwrap();
            }
            assert_same(&*store.snapshot().unwrap(), &model, dice);
            old.inspect(|(view, model)| assert_same(&**view, model, dice));
        }
        drop(store);
        assert_same(&*open().snapshot().unwrap(), &model, dice);
    }

    #[test]
    fn a_transaction_goes_on_in_the_engine_when_it_exceeds_a_limit() {
        let database = Database::builder().create_with_backend(redb::backends::InMemoryBackend::new());
        let view = BufferedView::of(Arc::new(database.unwrap())).unwrap();
        for (records, bytes, flushes) in
            [(MAX_RECORDS, 1, false), (MAX_RECORDS + 1, 1, true), (2, MAX_BYTES / 2, true)]
        {
            let mut slot = None;
            let mut txn = BufferedTxn::begin(view.clone(), MAX_RECORDS, &mut slot);
            (0..records).for_each(|key| txn.put(Table::Inode, &key.to_be_bytes(), &vec![0; bytes]).unwrap());
            txn.finish();
            assert_eq!(slot.is_some(), flushes, "{records} records of {bytes} bytes");
        }
    }

    /// The store always holds a read transaction, which must not keep the engine from reusing pages.
    #[test]
    fn the_file_does_not_grow_while_the_same_records_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s");
        let store = RedbStore::open(&path, 1 << 20, real()).unwrap();
        let length_after = |rounds: u8| {
            for round in 0..rounds {
                let mut change = |txn: &mut dyn Txn| {
                    (0..=255).try_for_each(|key| txn.put(Table::Inode, &[key], &[round; 1000]))
                };
                store.write(Durability::Applied, &mut change).unwrap();
                store.checkpoint().unwrap();
            }
            std::fs::metadata(&path).unwrap().len()
        };
        let (early, late) = (length_after(6), length_after(60));
        assert!(late <= 3 * early, "{early} bytes, then {late}");
    }
}
