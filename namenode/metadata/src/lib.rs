//! The pure core of a namenode: the namespace and its chunks as a deterministic state machine.
//!
//! [`apply`] takes commands and a store and returns outcomes; [`answer`] takes a view and returns answers;
//! [`trash`], [`snapshot_purge`], [`backlog`], [`live_pieces`] and [`fragments`] take views and return what the
//! leader purges, compacts or defragments next. The crate uses no clock, socket, file or random
//! number that is not passed in, and never iterates over an unordered map.
//!
//! An operation comes in through `apply`, belongs to one area (`namespace`, `data`, `accounting`, `owners`,
//! `sessions`, `snapshot` or `trash`) and changes records through the batch in `txn`.

mod accounting;
mod apply;
pub mod authority;
pub mod backup_hold;
pub mod check;
mod confinement;
mod data;
mod error;
pub mod events;
mod feature_level;
pub mod key;
pub mod levels;
pub mod memory;
mod namespace;
pub mod owners;
mod query;
pub mod records;
pub mod restore;
pub mod schedule;
mod sessions;
pub mod settings;
mod snapshot;
pub mod store;
#[cfg(test)]
mod tests;
pub mod time;
pub mod trash;
mod txn;
pub mod user_limits;

pub use accounting::accounting_dir::parents;
pub use accounting::claims::room_of as claimed_room;
pub use accounting::migrate::migrate;
pub use accounting::portion::recalls_for as portion_recalls;
pub use accounting::removed_files;
pub use apply::{apply, apply_and_report, is_without_operation};
pub use confinement::Confinement;
pub use data::overwrite_mark::sessions as overwriting_sessions;
pub use data::{aging, backlog, chunk_index, classes, forgetting, fragments, live_pieces, stripe, tail};
pub use feature_level::require_level;
pub use namespace::open::unlinked;
pub use namespace::resolve::path_of;
pub use query::{answer, answer_confined, answer_to, stats};
pub use records::meta;
pub use sessions::commit_records;
pub use sessions::delegation::is_held_by_other;
pub use snapshot::{kept_refs, purge as snapshot_purge};
