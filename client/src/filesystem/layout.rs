//! The datanodes that have the bytes of a file.

use super::Location;
use crate::convert::{Convert, convert_fields};
use crate::{FileSystem, Result};

impl FileSystem {
    /// Returns where the committed bytes in a range of a file are stored, in order of offset. Holes have no extent, and
    /// the range may exceed the file. The cluster may move replicas at any time.
    pub async fn layout(&self, at: impl Into<Location>, offset: u64, length: u64) -> Result<Vec<Extent>> {
        self.engine.layout(at.into().engine, offset, length).await.convert()
    }
}

/// A range of a file whose bytes are stored together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extent {
    /// Its position in the file.
    pub offset: u64,
    /// Its size in bytes.
    pub length: u64,
    /// The replicas that are not known to be damaged or on a dead datanode. Erasure-coded bytes can be read without any.
    pub replicas: Vec<Replica>,
}

convert_fields!(cairn_engine::filesystem::Extent => Extent { offset, length, replicas });

/// The place of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replica {
    /// The id of its datanode.
    pub datanode: u32,
    /// The datanode's address.
    pub address: String,
    /// The datanode's host, as in [`crate::Config::host`].
    pub host: String,
    /// The datanode's rack.
    pub rack: String,
}

convert_fields!(cairn_engine::filesystem::Replica => Replica { datanode, address, host, rack });
