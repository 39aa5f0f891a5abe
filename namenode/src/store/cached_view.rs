//! A view that gives up at its first miss, so that its reader can go on with other work.
//!
//! The engine has no read that refuses to wait, and after an error of its file it fails for good. So the file ends such a
//! read by unwinding, which is caught here. That is no panic and prints nothing. It only ever leaves a read of a view,
//! in which the engine holds no exclusive lock and has changed nothing.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use cairn_metadata::store::{Found, StoreError, Table, View, Visit};

/// What a read does at a miss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OnMiss {
    Wait,
    GiveUp,
}

thread_local! {
    static ON_MISS: Cell<OnMiss> = const { Cell::new(OnMiss::Wait) };
}

/// The payload with which a read unwinds.
struct GivenUp;

/// Runs `body` over `view`, unless that has to wait for the disk. Then its reads fail, and the result is `None`.
pub fn if_cached<T>(view: &dyn View, body: impl FnOnce(&dyn View) -> T) -> Option<T> {
    let cached = CachedView { view, has_missed: Cell::new(false) };
    let result = body(&cached);
    // Also if `body` has ignored the error.
    (!cached.has_missed.get()).then_some(result)
}

/// Ends the running read if it belongs to [`if_cached`].
pub(super) fn give_up() {
    if cfg!(panic = "unwind") && ON_MISS.get() == OnMiss::GiveUp {
        resume_unwind(Box::new(GivenUp));
    }
}

/// Runs `work` to its end, even within [`if_cached`].
pub(super) fn without_giving_up<T>(work: impl FnOnce() -> T) -> T {
    let outer = ON_MISS.replace(OnMiss::Wait);
    let result = work();
    ON_MISS.set(outer);
    result
}

struct CachedView<'a> {
    view: &'a dyn View,
    has_missed: Cell<bool>,
}

impl CachedView<'_> {
    fn attempt(&self, read: impl FnOnce() -> Result<(), StoreError>) -> Result<(), StoreError> {
        let outer = ON_MISS.replace(OnMiss::GiveUp);
        let result = catch_unwind(AssertUnwindSafe(read));
        ON_MISS.set(outer);

        match result {
            Ok(result) => result,
            Err(payload) if payload.is::<GivenUp>() => {
                self.has_missed.set(true);
                Err(StoreError::Engine("the page is not cached".into()))
            }
            Err(panic) => resume_unwind(panic),
        }
    }
}

impl View for CachedView<'_> {
    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        self.attempt(|| self.view.get_with(table, key, found))
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        self.attempt(|| self.view.scan(table, start, end, visit))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;
    use std::sync::Arc;

    use cairn_host::disk::CachedRead;
    use cairn_metadata::store::{Durability, Store};

    use super::*;
    use crate::store::RedbStore;
    use crate::store::slow_disk::SlowDisk;

    const RECORDS: u32 = 3000;

    fn count(view: &dyn View) -> Result<u32, StoreError> {
        let mut count = 0;
        view.scan(Table::Inode, b"", b"", &mut |_, _| {
            count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(count)
    }

    /// It also guards against a release of the engine that holds a lock during a read.
    #[test]
    fn reads_that_give_up_wait_for_nothing_and_leave_the_store_working() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), SlowDisk::new(CachedRead::Miss));
        let open = || RedbStore::open(&dir.path().join("store"), 1 << 20, Arc::new(disk.clone())).unwrap();
        let mut store = open();
        for round in 0..4u8 {
            let written = store.write(Durability::Applied, &mut |txn| {
                (0..RECORDS).try_for_each(|key| txn.put(Table::Inode, &key.to_be_bytes(), &[round; 2000]))
            });
            written.unwrap();
            if round == 2 {
                store.checkpoint().unwrap();
                drop(store);
                store = open();
            }

            let view = store.snapshot().unwrap();
            assert!(if_cached(&*view, count).is_none());
            for key in (0..RECORDS).step_by(7).map(u32::to_be_bytes) {
                let get = |view: &dyn View| view.get(Table::Inode, &key).ok().flatten();
                let (before, cached) = (disk.reads(), if_cached(&*view, get));
                assert_eq!(disk.reads(), before);
                assert_eq!(get(&*view), Some(vec![round; 2000]));
                assert!(cached.is_none_or(|value| value == Some(vec![round; 2000])));
            }
            assert_eq!(count(&*view).unwrap(), RECORDS);
        }
        store.checkpoint().unwrap();
    }
}
