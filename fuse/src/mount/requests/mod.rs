//! The kernel's requests, from their arrival to the reply.
//!
//! `dispatch` begins each request at once, continues it on the runtime if it has to wait, and sends the reply. `execute`
//! passes it to its operation.

pub(crate) mod dispatch;
mod errno;
mod execute;
