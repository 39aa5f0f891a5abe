//! Queries for a check of the cluster: the namenode's records, and the replicas on a datanode.

use cairn_proto::data::ListReplicasReply;
use cairn_proto::{Result, fs};
use fs::answer::Result as Answered;
use fs::query::Op as Ask;

use crate::Cluster;
use crate::types::messages::extract;

impl Cluster {
    /// Returns a page of a file's extents from `offset` on, with their chunks as far as these exist.
    pub async fn check_file(
        &self,
        cred: &fs::Cred,
        at: fs::NodeRef,
        offset: u64,
    ) -> Result<fs::FsckFileReply> {
        let ask = fs::FsckFile { at: Some(at), offset, limit: 0 };
        extract!(self.query(cred, Ask::FsckFile(ask)).await?, Answered::FileCheck, "a check of file")
    }

    /// Returns a page of chunks from id `from` on, compared with the extents that name them. For root only.
    pub async fn check_chunks(&self, cred: &fs::Cred, from: u64) -> Result<fs::FsckChunksReply> {
        let ask = fs::FsckChunks { from, limit: 0 };
        extract!(self.query(cred, Ask::FsckChunks(ask)).await?, Answered::ChunksCheck, "a check of chunks")
    }

    /// Returns a page of the replicas recorded for a datanode, from chunk `from` on; `limit` 0: the server's.
    /// Root only.
    pub async fn check_node(
        &self,
        cred: &fs::Cred,
        node: u32,
        from: u64,
        limit: u32,
    ) -> Result<fs::FsckNodeReply> {
        let ask = fs::FsckNode { node, from, limit };
        extract!(self.query(cred, Ask::FsckNode(ask)).await?, Answered::NodeCheck, "a check of node")
    }

    /// Returns a page of the datanode's replicas, from chunk `first` on; `limit` 0 is the datanode's.
    pub async fn list_replicas(&self, address: &str, first: u64, limit: u32) -> Result<ListReplicasReply> {
        self.client().reader.pool().list(address, first, limit).await
    }
}
