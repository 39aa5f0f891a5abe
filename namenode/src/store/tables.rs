//! The store's tables in transactions of redb.

use std::cell::OnceCell;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use cairn_metadata::store::{Found, StoreError, Table, Txn, View, Visit};
use redb::{
    Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    TableDefinition, WriteTransaction,
};

use super::engine;

/// Number of tables of a store, which are opened on first use.
const TABLES: usize = Table::ALL.len();

/// Returns the definition of a table.
pub fn definition(table: Table) -> TableDefinition<'static, &'static [u8], &'static [u8]> {
    TableDefinition::new(table.name())
}

type OpenRead = ReadOnlyTable<&'static [u8], &'static [u8]>;
type OpenWrite<'t> = redb::Table<'t, &'static [u8], &'static [u8]>;

/// A read transaction. It keeps its database open: a replaced database is closed with its last view.
#[derive(Debug)]
pub struct ReadView {
    tables: [OnceLock<OpenRead>; TABLES],
    transaction: ReadTransaction,
    database: Arc<Database>,
}

impl ReadView {
    /// Begins to read the last commit of a database.
    pub fn begin(database: Arc<Database>) -> Result<ReadView, StoreError> {
        let transaction = database.begin_read().map_err(engine)?;
        Ok(ReadView { tables: [const { OnceLock::new() }; TABLES], transaction, database })
    }

    /// Returns the database.
    pub fn database(&self) -> &Arc<Database> {
        &self.database
    }

    /// Returns the size of a table's pages in bytes. Reads them all.
    pub fn page_bytes(&self, table: Table) -> Result<u64, StoreError> {
        let stats = self.table(table)?.stats().map_err(engine)?;
        Ok(stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes())
    }

    fn table(&self, table: Table) -> Result<&OpenRead, StoreError> {
        let cell = &self.tables[table as usize];
        if let Some(open) = cell.get() {
            return Ok(open);
        }
        let open = self.transaction.open_table(definition(table)).map_err(engine)?;
        Ok(cell.get_or_init(|| open))
    }
}

impl View for ReadView {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        get_from(self.table(table)?, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        scan_from(self.table(table)?, start, end, visit)
    }
}

/// The tables of a write transaction.
pub struct WriteTxn<'t> {
    transaction: &'t WriteTransaction,
    tables: [OnceCell<OpenWrite<'t>>; TABLES],
    /// Bytes of keys and values that it has removed, less those that it has added.
    pub freed_bytes: i64,
}

impl<'t> WriteTxn<'t> {
    /// Opens no table yet.
    pub fn new(transaction: &'t WriteTransaction) -> WriteTxn<'t> {
        WriteTxn { transaction, freed_bytes: 0, tables: [const { OnceCell::new() }; TABLES] }
    }

    fn table(&self, table: Table) -> Result<&OpenWrite<'t>, StoreError> {
        let cell = &self.tables[table as usize];
        if let Some(open) = cell.get() {
            return Ok(open);
        }
        let open = self.transaction.open_table(definition(table)).map_err(engine)?;
        Ok(cell.get_or_init(|| open))
    }

    fn table_mut(&mut self, table: Table) -> Result<&mut OpenWrite<'t>, StoreError> {
        self.table(table)?;
        let unopened = || StoreError::Engine(format!("table {} did not open", table.name()));
        self.tables[table as usize].get_mut().ok_or_else(unopened)
    }
}

impl View for WriteTxn<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        get_from(self.table(table)?, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        scan_from(self.table(table)?, start, end, visit)
    }
}

impl Txn for WriteTxn<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let old = self.table_mut(table)?.insert(key, value).map_err(engine)?.map(|old| old.value().len());
        self.freed_bytes += old.map_or(0, |old| key.len() + old) as i64 - (key.len() + value.len()) as i64;
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        let old = self.table_mut(table)?.remove(key).map_err(engine)?.map(|old| old.value().len());
        self.freed_bytes += old.map_or(0, |old| key.len() + old) as i64;
        Ok(())
    }
}

fn get_from(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    key: &[u8],
    found: Found<'_>,
) -> Result<(), StoreError> {
    if let Some(guard) = table.get(key).map_err(engine)? {
        found(guard.value());
    }
    Ok(())
}

fn scan_from(
    table: &impl ReadableTable<&'static [u8], &'static [u8]>,
    start: &[u8],
    end: &[u8],
    visit: Visit<'_>,
) -> Result<(), StoreError> {
    if !end.is_empty() && start >= end {
        return Ok(());
    }
    let to = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
    for pair in table.range((Bound::Included(start), to)).map_err(engine)? {
        let (key, value) = pair.map_err(engine)?;
        if visit(key.value(), value.value()).is_break() {
            break;
        }
    }
    Ok(())
}
