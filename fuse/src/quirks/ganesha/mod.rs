//! The rules for NFS-Ganesha, which apply with the option `ganesha`. The evidence is from version 4.3, below `src/`.

pub(crate) mod errors;
pub(crate) mod exclusive;
pub(crate) mod modes;
