//! Mounts that use the same files: caches, locks and delegations.

pub mod coherence;
mod concurrent_mounts;
mod delegation;
mod delegation_ends;
mod explorer;
pub mod kernel_caches;
mod locking;
mod retained_pages;
