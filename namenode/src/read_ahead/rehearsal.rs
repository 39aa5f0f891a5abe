//! Runs one command on a view of the store, for the sake of its reads.

use std::cell::Cell;

use cairn_metadata::store::{Found, Store, StoreError, Table, Txn, View, Visit};
use cairn_metadata::{key, records};
use prost::Message;

use super::Upcoming;
use super::window::Window;
use crate::store::{RedbStore, take_loaded_bytes};

/// How a rehearsal has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// The command has run to its end, or has failed.
    Done,
    /// The window is full, or `apply` has passed the command.
    Interrupted,
}

/// Reads what `command` would read and write in the present state. Holds a view for that long only.
pub fn rehearse(store: &RedbStore, window: &Window, command: &Upcoming) -> Ending {
    let Ok(view) = store.snapshot() else { return Ending::Done };
    let mut txn = Rehearsal { view: &*view, window, command, ending: Cell::new(Ending::Done) };

    // The thread may have done other work before.
    take_loaded_bytes();
    // `apply` meets the same error, unless it is due to the earlier state.
    let _ = store.demand().observe(|| txn.run());
    window.add(command.index, take_loaded_bytes());
    txn.ending.get()
}

/// A transaction that has only a view, and so cannot change anything.
struct Rehearsal<'a> {
    view: &'a dyn View,
    window: &'a Window,
    command: &'a Upcoming,
    ending: Cell<Ending>,
}

impl Rehearsal<'_> {
    fn run(&mut self) -> Result<(), StoreError> {
        // In a store of an early version, each rehearsal would begin with the migration, which reads all names.
        if records::meta(self.view)?.is_some_and(|meta| meta.usage_indexed) {
            let command = self.command;
            cairn_metadata::apply(self, &command.batch)?;
        }
        Ok(())
    }

    fn go_on(&self) -> Result<(), StoreError> {
        if self.ending.get() == Ending::Done && self.window.add(self.command.index, take_loaded_bytes()) {
            return Ok(());
        }
        self.ending.set(Ending::Interrupted);
        Err(StoreError::Engine("the rehearsal is interrupted".into()))
    }

    fn is_own_session(&self, table: Table, key: &[u8]) -> bool {
        table == Table::Session
            && self
                .command
                .batch
                .commands
                .iter()
                .any(|command| command.session != 0 && key::number(key, 0) == Some(command.session))
    }
}

impl View for Rehearsal<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.go_on()?;
        if self.is_own_session(table, key) {
            // An entry that is not applied yet may open the session. Without a record, the command would read nothing.
            found(&self.view.get(table, key)?.unwrap_or_default());
            return Ok(());
        }
        if table == Table::Meta
            && key.is_empty()
            && let Some(mut meta) = records::meta(self.view)?
        {
            // Each command may end a session that is only assumed.
            meta.sessions += self.command.batch.commands.len() as u64;
            found(&meta.encode_to_vec());
            return Ok(());
        }
        self.view.get_with(table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.go_on()?;
        self.view.scan(table, start, end, visit)
    }
}

/// The state machine keeps a command's changes to itself until its end, so it never reads these back.
impl Txn for Rehearsal<'_> {
    fn put(&mut self, table: Table, key: &[u8], _value: &[u8]) -> Result<(), StoreError> {
        self.delete(table, key)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), StoreError> {
        self.get_with(table, key, &mut |_| {})
    }
}
