//! Open files, and the state that they share.
//!
//! The modules here and in [`mod@file`] import each other in one order, which `layers.rs` lists and checks.

mod chunk_allocator;
pub(crate) mod client;
pub(crate) mod file;
mod policies;
pub(crate) mod read_ahead;
pub(crate) mod registrations;
pub(crate) mod table;
