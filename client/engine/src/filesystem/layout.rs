//! The datanodes that have the bytes of a file.

use std::collections::HashMap;

use cairn_proto::{Result, fs};

use super::{FileSystem, Location};

/// A range of a file whose bytes are stored together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// Its position in the file.
    pub offset: u64,
    /// Its size in bytes.
    pub length: u64,
    /// The replicas that are not known to be damaged or on a dead datanode.
    pub replicas: Vec<Replica>,
}

/// The place of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The id of its datanode.
    pub datanode: u32,
    /// The datanode's address.
    pub address: String,
    /// The datanode's host.
    pub host: String,
    /// The datanode's rack.
    pub rack: String,
}

impl FileSystem {
    /// Returns the extents of the committed bytes in a range of a file, in order, and cut to that range.
    pub async fn layout(&self, at: impl Into<Location>, offset: u64, length: u64) -> Result<Vec<Extent>> {
        let layout = self.cluster.layout(&self.cred, at.into().node()?, true, offset, length).await?;
        let replicas: HashMap<_, _> =
            layout.chunks.into_iter().map(|chunk| (chunk.chunk, readable_replicas(chunk))).collect();

        let within_range = |extent: &fs::Extent| {
            let start = extent.file_offset.max(offset);
            let end = (extent.file_offset + extent.length).min(offset.saturating_add(length));
            let replicas = replicas.get(&extent.chunk).cloned().unwrap_or_default();
            (start < end).then(|| Extent { offset: start, length: end - start, replicas })
        };
        Ok(layout.extents.iter().filter_map(within_range).collect())
    }
}

fn readable_replicas(chunk: fs::ChunkInfo) -> Vec<Replica> {
    let is_readable = |replica: &fs::ReplicaInfo| !replica.bad && replica.liveness() != fs::Liveness::Dead;
    let place =
        |fs::ReplicaInfo { node, address, host, rack, .. }| Replica { datanode: node, address, host, rack };
    chunk.replicas.into_iter().filter(is_readable).map(place).collect()
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use crate::filesystem::tests::Servers;

    #[tokio::test]
    async fn a_layout_omits_holes_dead_datanodes_and_what_is_outside_the_range() {
        let servers = Servers::start().await;
        let files = servers.connect(0).await;
        let mut file = files.create("f").await.unwrap();
        file.write_at(0, vec![1; 100].into()).await.unwrap();
        file.write_at(1 << 20, vec![2; 100].into()).await.unwrap();
        file.sync_all().await.unwrap();

        let ranges = async |offset, length| {
            let extents = files.layout("f", offset, length).await.unwrap();
            Vec::from_iter(extents.iter().map(|extent| (extent.offset, extent.length)))
        };
        assert_eq!(ranges(0, u64::MAX).await, [(0, 100), (1 << 20, 100)]);
        assert_eq!(ranges(10, 1 << 20).await, [(10, 90), (1 << 20, 10)]);
        assert_eq!(ranges(10, 0).await, []);
        assert_eq!(ranges(u64::MAX, u64::MAX).await, []);

        assert_eq!(files.layout("f", 0, 1).await.unwrap()[0].replicas[0].datanode, 1);
        servers.group.set_dead(&[1]);
        assert_eq!(files.layout("f", 0, 1).await.unwrap()[0].replicas, []);

        files.set_permissions("f", 0o600).await.unwrap();
        let stranger = servers.connect(7).await;
        assert_eq!(stranger.layout("f", 0, 1).await.unwrap_err().code, ErrorCode::PermissionDenied);
        assert_eq!(files.layout("/", 0, 1).await.unwrap_err().code, ErrorCode::IsDirectory);
    }
}
