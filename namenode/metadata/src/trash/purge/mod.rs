//! Deletes for good what the trash has: on request, by age, at a limit, and for space.

mod early;
pub(crate) mod items;
pub(crate) mod names;
mod traces;
