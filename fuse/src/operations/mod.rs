//! The operations that the kernel requests, by family. They do not know how a reply is sent.

pub(crate) mod append_order;
pub(crate) mod attributes;
pub(crate) mod directories;
pub(crate) mod entries;
pub(crate) mod files;
pub(crate) mod ganesha;
pub(crate) mod handles;
pub(crate) mod lookup;
pub(crate) mod opens;
pub(crate) mod ranges;
pub(crate) mod reads;
pub(crate) mod remover;
pub(crate) mod root_path;
pub(crate) mod space;
pub(crate) mod sparse;
pub(crate) mod xattrs;
