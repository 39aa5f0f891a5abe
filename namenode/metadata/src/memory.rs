//! The store in memory: for tests, simulation and models.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use parking_lot::RwLock;

use crate::store::{Durability, Found, ReadBody, Store, StoreError, Table, Txn, View, Visit, WriteBody};

type Key = (Table, Vec<u8>);

/// All tables in one ordered map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tables(BTreeMap<Key, Vec<u8>>);

impl View for Tables {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.0.get(&(table, key.to_vec())).into_iter().for_each(|value| found(value));
        Ok(())
    }

    fn scan(
        &self,
        table: Table,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        let from = Bound::Included((table, start.to_vec()));
        for ((at, key), value) in self.0.range((from, Bound::Unbounded)) {
            if *at != table || (!end.is_empty() && key.as_slice() >= end) {
                break;
            }
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

impl Txn for Tables {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        self.0.insert((table, key.to_vec()), value.to_vec());
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.0.remove(&(table, key.to_vec()));
        Ok(())
    }
}

/// A write with an undo log, so that its cost does not depend on the size of the store.
struct Transaction<'a> {
    tables: &'a mut Tables,
    /// Each changed key with its previous value, oldest first.
    undo: Vec<(Key, Option<Vec<u8>>)>,
}

impl Transaction<'_> {
    fn roll_back(self) {
        for (key, previous) in self.undo.into_iter().rev() {
            match previous {
                Some(value) => self.tables.0.insert(key, value),
                None => self.tables.0.remove(&key),
            };
        }
    }
}

impl View for Transaction<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.tables.get_with(table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.tables.scan(table, start, end, visit)
    }
}

impl Txn for Transaction<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let key = (table, key.to_vec());
        let previous = self.tables.0.insert(key.clone(), value.to_vec());
        self.undo.push((key, previous));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        let key = (table, key.to_vec());
        let previous = self.tables.0.remove(&key);
        self.undo.push((key, previous));
        Ok(())
    }
}

/// A [`Store`] over [`Tables`]; a failed write is rolled back.
#[derive(Debug, Default)]
pub struct MemoryStore(RwLock<Tables>);

impl Store for MemoryStore {
    fn read(&self, body: ReadBody<'_>) -> Result<(), StoreError> {
        body(&*self.0.read())
    }

    fn write(&self, _: Durability, body: WriteBody<'_>) -> Result<(), StoreError> {
        let mut tables = self.0.write();
        let mut transaction = Transaction { tables: &mut tables, undo: Vec::new() };
        let result = body(&mut transaction);
        if result.is_err() {
            transaction.roll_back();
        }
        result
    }

    fn snapshot(&self) -> Result<Box<dyn View + Send>, StoreError> {
        Ok(Box::new(self.0.read().clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_is_rolled_back() {
        let store = MemoryStore::default();
        let table = Table::DatanodeUuid;
        store.0.write().put(table, b"changed", b"1").unwrap();
        store.0.write().put(table, b"deleted", b"2").unwrap();
        let before = store.0.read().clone();
        let result = store.write(Durability::Applied, &mut |txn| {
            txn.put(table, b"changed", b"3")?;
            txn.put(table, b"changed", b"4")?;
            txn.delete(table, b"deleted")?;
            txn.put(table, b"new", b"5")?;
            assert_eq!(txn.get(table, b"changed")?.unwrap(), b"4");
            Err(StoreError::Engine("on purpose".into()))
        });
        assert!(result.is_err());
        assert_eq!(*store.0.read(), before);
    }
}
