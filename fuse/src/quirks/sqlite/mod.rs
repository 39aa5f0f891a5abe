//! The rules for SQLite, which apply on every mount. The evidence is below `src/`.

pub(crate) mod journal;
pub(crate) mod wal_index;
