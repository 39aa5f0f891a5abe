//! The low-level interface of version 0.2.0: the messages of the wire protocol, and the calls that take them.
//!
//! It keeps working, also at its original paths, but gains nothing. It behaves like a client of that version: newer
//! fields are absent from answers and have their defaults in requests. An answer with a newer variant is the error
//! [`crate::ErrorCode::Malformed`].

mod cluster;
mod file;
pub(crate) mod hidden;
mod messages;
mod methods;
mod mount;
mod namespace;
#[doc(hidden)]
pub mod rights;

pub use self::cluster::{Comparison, Locked, Probe};
pub use self::file::{File, Handle};
/// The messages and services of the control plane.
pub use self::messages::cairn::control::v1 as control;
/// The headers of the data plane.
pub use self::messages::cairn::data::v1 as data;
/// The mutations and queries of the namespace, and their answers.
pub use self::messages::cairn::fs::v1 as fs;
pub use self::mount::{LOAN, Names, NamespaceSync, Succession};
