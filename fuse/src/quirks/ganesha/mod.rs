//! Rules for NFS-Ganesha.

pub(crate) mod exclusive;
pub(crate) mod modes;
