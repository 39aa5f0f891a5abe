//! The write buffer: changes that are applied, and not in the storage engine yet.
//!
//! A transaction of the engine copies a path of pages in each table that it changes, which costs more than the
//! command itself. The buffer collects the changes of many transactions for one of the engine, and keeps one version
//! of the records that nearly every command changes. A crash loses the buffer; the Raft log has its content.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use cairn_metadata::key::Key;
use cairn_metadata::store::{Found, StoreError, Table, Txn, View, Visit, scan_changed};

/// Maximum number of buffered records. It bounds the pause in which the engine takes them, and the number of removed
/// keys that a scan steps over.
pub const MAX_RECORDS: usize = 4096;
/// Maximum size of the keys and values that were written into a buffer, in bytes.
pub const MAX_BYTES: usize = 4 << 20;

/// Changed records of one table; `None`: removed.
type Records = BTreeMap<Key, Option<Arc<[u8]>>>;

/// Changed records of all tables. A clone shares each table until one of the two changes it.
#[derive(Debug, Clone)]
pub struct WriteBuffer {
    tables: [Option<Arc<Records>>; Table::ALL.len()],
    records: usize,
    written_bytes: usize,
}

impl Default for WriteBuffer {
    fn default() -> WriteBuffer {
        WriteBuffer { tables: [const { None }; Table::ALL.len()], records: 0, written_bytes: 0 }
    }
}

impl WriteBuffer {
    /// Sets a record, or removes it.
    pub fn set(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        self.insert(table, Key::from(key), value.map(Arc::from));
    }

    fn insert(&mut self, table: Table, key: Key, value: Option<Arc<[u8]>>) {
        self.written_bytes += key.len() + value.as_ref().map_or(0, |value| value.len());
        let records = Arc::make_mut(self.tables[table as usize].get_or_insert_default());
        self.records += usize::from(records.insert(key, value).is_none());
    }

    /// Returns true if [`WriteBuffer::merge`] would leave this buffer within `max_records` and [`MAX_BYTES`].
    pub fn has_room_for(&self, later: &WriteBuffer, max_records: usize) -> bool {
        self.records + later.records <= max_records && self.written_bytes + later.written_bytes <= MAX_BYTES
    }

    /// Adds later changes.
    pub fn merge(&mut self, later: WriteBuffer) {
        for (table, records) in Table::ALL.into_iter().zip(later.tables) {
            for (key, value) in records.into_iter().flat_map(Arc::unwrap_or_clone) {
                self.insert(table, key, value);
            }
        }
    }

    /// Writes all changes into a transaction.
    pub fn write_to(&self, txn: &mut dyn Txn) -> Result<(), StoreError> {
        for (table, records) in Table::ALL.into_iter().zip(&self.tables) {
            for (key, value) in records.as_deref().into_iter().flatten() {
                match value {
                    Some(value) => txn.put(table, key, value)?,
                    None => txn.delete(table, key)?,
                }
            }
        }
        Ok(())
    }

    /// As [`View::get_with`], with these changes on top of `base`.
    pub fn get_with(
        &self,
        base: &dyn View,
        table: Table,
        key: &[u8],
        found: Found<'_>,
    ) -> Result<(), StoreError> {
        let Some(changed) = self.tables[table as usize].as_ref().and_then(|records| records.get(key)) else {
            return base.get_with(table, key, found);
        };
        changed.as_deref().into_iter().for_each(found);
        Ok(())
    }

    /// As [`View::scan`], with these changes on top of `base`.
    pub fn scan(
        &self,
        base: &dyn View,
        (table, start, end): (Table, &[u8], &[u8]),
        visit: Visit<'_>,
    ) -> Result<(), StoreError> {
        let Some(records) = &self.tables[table as usize] else { return base.scan(table, start, end, visit) };
        let changed = records
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .map(|(key, value)| (&**key, value.as_deref()))
            .take_while(|(key, _)| end.is_empty() || *key < end);
        scan_changed(base, (table, start, end), changed, visit).map(drop)
    }
}
