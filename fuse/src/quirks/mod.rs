//! Rules for particular programs.

pub(crate) mod file_server;
pub(crate) mod ganesha;
pub(crate) mod samba;
