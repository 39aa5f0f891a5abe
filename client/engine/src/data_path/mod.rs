//! The data path: bytes to and from the chunks on datanodes. It knows no open files.

pub(crate) mod data_connection;
pub(crate) mod dirty_limit;
pub(crate) mod durable_chunks;
pub(crate) mod read;
pub(crate) mod suspects;
pub(crate) mod write;
