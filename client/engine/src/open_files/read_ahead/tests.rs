//! Listed files over the real state machine and chunks in memory.

use cairn_proto::limits::BLOCK_SIZE;
use cairn_proto::{ErrorCode, ROOT_INODE};

use super::*;
use crate::Cluster;
use crate::fake::{Datanode, FaultMode, Group, at};

/// Four files fill a block.
const FILE_BYTES: usize = BLOCK_SIZE / 4;
const FILES: u8 = 24;

struct Setup {
    group: Group,
    datanode: Datanode,
    writer: Cluster,
    /// Has listed the files.
    reader: Cluster,
    inodes: Vec<u64>,
}

async fn put(cluster: &Cluster, number: u8, byte: u8) -> u64 {
    let at = Some(at(ROOT_INODE, &format!("{number:02}")));
    let ask = fs::CreateFile { at, mode: 0o644, truncate: true, ..Default::default() };
    cluster.put_small(&fs::Cred::root(), ask, vec![byte; FILE_BYTES].into(), None, false).await.unwrap().inode
}

impl Setup {
    async fn new() -> Setup {
        let datanode = Datanode::start(FaultMode::Well).await;
        let group = Group::start(2, std::slice::from_ref(&datanode)).await;
        // A read that a busy machine holds up must not be repeated.
        let (namenodes, read_timeout) = (group.addresses.clone(), std::time::Duration::from_secs(3600));
        let patient = crate::Config { namenodes, read_timeout, ..Default::default() };
        let (writer, reader) = (group.client().await, Cluster::connect(patient).await.unwrap());
        let mut inodes = Vec::new();
        for number in 0..FILES {
            inodes.push(put(&writer, number, number).await);
        }
        reader.open_session().await.unwrap();
        let listing = reader.list_ahead(ROOT_INODE, Bytes::new(), 0).await.unwrap();
        assert_eq!((listing.entries.len(), listing.details.len()), (FILES.into(), 0));
        Setup { group, datanode, writer, reader, inodes }
    }

    /// Returns the byte that a file is filled with.
    async fn read(&self, number: u8) -> Result<u8> {
        let file = self.reader.open_handle(self.inodes[usize::from(number)]).await?;
        let bytes = file.read_at(0, 2 * FILE_BYTES).await?;
        assert!(bytes == vec![bytes[0]; FILE_BYTES]);
        Ok(bytes[0])
    }

    async fn attr(&self, number: usize) -> fs::Attr {
        self.reader.stat(&fs::Cred::root(), by_number(self.inodes[number]), false).await.unwrap()
    }
}

#[tokio::test]
async fn concurrent_readers_of_neighbours_fetch_each_byte_once() {
    let setup = Setup::new().await;
    setup.read(0).await.unwrap();
    assert!(setup.reader.metrics().bytes_read > 4 * FILE_BYTES as u64, "{:?}", setup.reader.metrics());
    let read = futures::future::try_join_all((1..FILES).map(|number| setup.read(number))).await.unwrap();
    assert_eq!(read, Vec::from_iter(1..FILES));
    assert_eq!(setup.reader.metrics().bytes_read, u64::from(FILES) * FILE_BYTES as u64);
}

#[tokio::test]
async fn a_file_that_has_changed_since_it_was_read_ahead_shows_its_new_content() {
    let setup = Setup::new().await;
    setup.read(0).await.unwrap();
    for number in 1..5 {
        assert_eq!(put(&setup.writer, number, 99).await, setup.inodes[usize::from(number)]);
        assert_eq!(setup.read(number).await, Ok(99));
    }
}

#[tokio::test]
async fn a_damaged_neighbour_fails_only_its_own_read() {
    let setup = Setup::new().await;
    *setup.datanode.fault.lock() = FaultMode::Bad(!1);
    assert_eq!(setup.read(0).await, Ok(0));
    // Without the retries of a file.
    let (client, attr) = (&setup.reader.client, setup.attr(20).await);
    let layout = client.listed_layout(&attr).unwrap();
    let fs::Extent { chunk, chunk_offset: offset, length, .. } = layout.extents[0];
    let read = client.read_committed(ChunkSpan { chunk, offset, length }, &layout.chunks[0].replicas).await;
    assert_eq!(read.unwrap_err().code, ErrorCode::Corrupt);
    assert_eq!(client.listed_layout(&attr), None, "the chunk may have moved");
}

#[tokio::test]
async fn what_was_listed_does_not_outlive_the_stream_to_the_leader() {
    let setup = Setup::new().await;
    let attr = setup.attr(0).await;
    assert!(setup.reader.client.listed_layout(&attr).is_some());
    setup.group.lead(1);
    assert_eq!(setup.attr(0).await, attr);
    assert_eq!(setup.reader.client.listed_layout(&attr), None);
}
