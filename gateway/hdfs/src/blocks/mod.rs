//! Blocks: slices of equal size of a file, with their locations and tokens.
//!
//! The cluster stores files in chunks of its own. To HDFS's clients, a file of any origin consists of blocks of
//! [`Blocks::size`] bytes, and every gateway is a datanode that has all of them.

mod datanodes;
mod id;
mod key;
mod peers;
mod token;

use cairn_engine::Cluster;
use cairn_proto::Result;
use cairn_proto::fs::Attr;

use crate::config::Config;
use crate::proto::{DatanodeInfo, ExtendedBlock, LocatedBlock, StorageType, Token};

pub use datanodes::{Datanode, Datanodes, spread};
pub use id::BlockId;
pub use token::{Claims, TokenError, TokenKey};

/// The generation stamp of a block whose file has had no second writer.
const FIRST_GENERATION: u64 = 1001;

/// The data that the gateways of a cluster share about blocks.
pub struct Blocks {
    /// Name of the one block pool.
    pub pool_id: String,
    /// Replicas of a new file, unless its client asks for another number.
    pub default_replication: u32,
    /// The gateways, as datanodes.
    pub datanodes: Datanodes,
    /// Signs and verifies tokens.
    pub tokens: TokenKey,
    default_size: u64,
}

impl Blocks {
    /// Loads the key with which tokens are signed; creates it in a cluster that has none.
    pub async fn load(cluster: &Cluster, config: &Config) -> Result<Blocks> {
        let signer = if config.keytab.is_some() { TokenKey::for_kerberos } else { TokenKey::new };
        Ok(Blocks {
            pool_id: format!("BP-{}", cluster.cluster_id()),
            default_replication: cluster.fs_stats().await?.default_replication.max(1),
            datanodes: Datanodes::load(config).await,
            tokens: signer(key::load(cluster).await?),
            default_size: config.block_size_bytes,
        })
    }

    /// Returns the size of a file's blocks.
    pub fn size(&self, file: &Attr) -> u64 {
        if file.block_size == 0 { self.default_size } else { file.block_size }
    }

    /// Returns a block with its locations, and a token for what `claims` allow.
    pub fn located(&self, claims: &Claims, length: u64, datanodes: &[Datanode]) -> LocatedBlock {
        let b = ExtendedBlock {
            pool_id: self.pool_id.clone(),
            block_id: claims.block,
            generation_stamp: generation_stamp(claims.epoch),
            num_bytes: Some(length),
        };
        let infos: Vec<DatanodeInfo> = datanodes.iter().filter_map(|at| self.datanodes.info(*at)).collect();
        LocatedBlock {
            b,
            offset: claims.start,
            corrupt: false,
            block_token: self.tokens.sign(claims),
            is_cached: vec![false; infos.len()],
            storage_types: vec![StorageType::Disk.into(); infos.len()],
            storage_i_ds: infos.iter().map(|info| storage_id(&info.id.datanode_uuid)).collect(),
            locs: infos,
        }
    }

    /// Returns what a token allows whose client names this block; an error if it does not.
    pub fn verify(&self, block: &ExtendedBlock, token: &Token) -> Result<Claims, TokenError> {
        let claims = self.tokens.verify(token)?;
        if claims.block != block.block_id || self.pool_id != block.pool_id {
            return Err(TokenError::Invalid("the token is for another block"));
        }
        Ok(claims)
    }
}

/// Returns the generation stamp of the blocks that a file's writer of this epoch writes.
pub fn generation_stamp(epoch: u64) -> u64 {
    FIRST_GENERATION + epoch
}

/// Returns the epoch of the writer that has this generation stamp.
pub fn epoch(generation_stamp: u64) -> u64 {
    generation_stamp.saturating_sub(FIRST_GENERATION)
}

/// Returns the id of a datanode's only storage.
fn storage_id(datanode_uuid: &str) -> String {
    format!("DS-{datanode_uuid}")
}
