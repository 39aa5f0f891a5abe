//! The tables as a snapshot has them: kept records take the place of those that have changed since.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use crate::key;
use crate::snapshot::copy_on_write;
use crate::store::{Found, StoreError, Table, View, Visit, scan_changed};

/// Number of keys whose kept values are read at a time, as a directory may have a million names.
const KEYS_PER_READ: usize = 256;

/// The state of a snapshot. Valid for its directory and everything below, and for nothing else.
pub(crate) struct SnapshotView<'a> {
    base: &'a dyn View,
    seq: u64,
}

/// Kept records by key, and the key from which on they have not been read yet.
#[derive(Default)]
struct Window {
    kept: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    next: Option<Vec<u8>>,
}

impl SnapshotView<'_> {
    /// Returns `base` as it was when snapshot `seq` was created.
    pub fn new(base: &dyn View, seq: u64) -> SnapshotView<'_> {
        SnapshotView { base, seq }
    }

    /// Reads the records kept in `[start, end)`, as far as a window reaches.
    fn window(&self, table: Table, start: &[u8], end: &[u8]) -> Result<Window, StoreError> {
        let from = [&[table as u8][..], start].concat();
        let to = if end.is_empty() { vec![table as u8 + 1] } else { [&[table as u8][..], end].concat() };
        let (mut window, mut keys, mut last) = (Window::default(), 0, Vec::new());
        self.base.scan(Table::SnapshotHistory, &from, &to, &mut |at, value| {
            let Some((_, key, seq)) = key::parts_of_old(at) else { return ControlFlow::Continue(()) };
            // A key that is a prefix of `start` is not in the range, although its kept values are.
            let is_inside = key >= start && (end.is_empty() || key < end);
            if !is_inside {
                return ControlFlow::Continue(());
            }
            // Keys that only older snapshots have kept count, too: there may be millions in a row.
            if key != last {
                if keys >= KEYS_PER_READ {
                    window.next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                keys += 1;
                key.clone_into(&mut last);
            }
            if seq >= self.seq && !window.kept.contains_key(key) {
                window.kept.insert(key.to_vec(), copy_on_write::record(value).map(<[u8]>::to_vec));
            }
            ControlFlow::Continue(())
        })?;
        Ok(window)
    }
}

impl View for SnapshotView<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        if copy_on_write::is_kept(table)
            && let Some(kept) = copy_on_write::first(self.base, table, key, self.seq)?
        {
            copy_on_write::record(&kept).into_iter().for_each(found);
            return Ok(());
        }
        self.base.get_with(table, key, found)
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        if !copy_on_write::is_kept(table) {
            return self.base.scan(table, start, end, visit);
        }
        let mut start = start.to_vec();
        loop {
            let window = self.window(table, &start, end)?;
            let until = window.next.as_deref().unwrap_or(end);
            let kept = window.kept.range::<[u8], _>((Bound::Included(start.as_slice()), Bound::Unbounded));
            let kept = kept.map(|(key, record)| (key.as_slice(), record.as_deref()));
            if scan_changed(self.base, (table, &start, until), kept, &mut *visit)?.is_break() {
                return Ok(());
            }
            match window.next {
                Some(next) => start = next,
                None => return Ok(()),
            }
        }
    }

    fn snapshot(&self) -> Option<u64> {
        Some(self.seq)
    }
}
