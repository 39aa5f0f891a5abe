//! The data port, and leases: as Hadoop's client uses them, and as it should not.

mod gateways;
mod stream;
mod tails;

use cairn_hdfs::proto::op_write_block::BlockConstructionStage as Stage;
use cairn_hdfs::proto::{
    AddBlockRequest, AddBlockResponse, AppendRequest, AppendResponse, CompleteRequest, CompleteResponse,
    CreateRequest, CreateResponse, DeleteRequest, DeleteResponse, ExtendedBlock, FsPermission,
    GetBlockLocationsRequest, GetBlockLocationsResponse, LocatedBlock, LocatedBlocks, RecoverLeaseRequest,
    RecoverLeaseResponse, Status, UpdateBlockForPipelineRequest, UpdateBlockForPipelineResponse,
};
use cairn_proto::owner_quota::FREE_FILE_BYTES;

use super::client::{Exception, Gateway, RpcClient, cluster_with_gateway};
use crate::support::isolation::become_cluster_root;
use crate::support::two_mounts::wait_until;
use crate::support::{Cluster, keep_checking, text};
use stream::BlockWriter;

const BLOCK_SIZE: u64 = 1 << 20;
/// Flags of `create`: a new file, or one in the place of an existing one.
const CREATE: u32 = 1;
const OVERWRITE: u32 = 3;

/// A client's file, with the calls for it.
struct Writing {
    src: String,
    client: String,
    file_id: Option<u64>,
    last: Option<ExtendedBlock>,
}

impl Writing {
    fn create(rpc: &mut RpcClient, src: &str, client: &str, flags: u32) -> Result<Writing, Exception> {
        Writing::with_blocks_of(BLOCK_SIZE, rpc, src, client, flags)
    }

    fn with_blocks_of(
        block_size: u64,
        rpc: &mut RpcClient,
        src: &str,
        client: &str,
        flags: u32,
    ) -> Result<Writing, Exception> {
        let request = CreateRequest {
            src: src.into(),
            masked: FsPermission { perm: 0o644 },
            client_name: client.into(),
            create_flag: flags,
            create_parent: true,
            replication: 3,
            block_size,
            ..CreateRequest::default()
        };
        let created: CreateResponse = rpc.call("create", &request)?;
        let file_id = created.fs.expect("a status").file_id;
        Ok(Writing { src: src.into(), client: client.into(), file_id, last: None })
    }

    fn add_block(&mut self, rpc: &mut RpcClient) -> Result<LocatedBlock, Exception> {
        let request = AddBlockRequest {
            src: self.src.clone(),
            client_name: self.client.clone(),
            previous: self.last.clone(),
            file_id: self.file_id,
            ..AddBlockRequest::default()
        };
        let added: AddBlockResponse = rpc.call("addBlock", &request)?;
        Ok(added.block)
    }

    /// Records that a block is finished.
    fn finished(&mut self, block: &LocatedBlock, length: usize) {
        self.last = Some(ExtendedBlock { num_bytes: Some(length as u64), ..block.b.clone() });
    }

    fn complete(&self, rpc: &mut RpcClient) -> Result<bool, Exception> {
        let request = CompleteRequest {
            src: self.src.clone(),
            client_name: self.client.clone(),
            last: self.last.clone(),
            file_id: self.file_id,
        };
        rpc.call::<CompleteResponse>("complete", &request).map(|response| response.result)
    }

    /// Returns the block with a new token, after an error.
    fn renewed(&self, rpc: &mut RpcClient, block: &LocatedBlock) -> Result<LocatedBlock, Exception> {
        let request =
            UpdateBlockForPipelineRequest { block: block.b.clone(), client_name: self.client.clone() };
        let updated: UpdateBlockForPipelineResponse = rpc.call("updateBlockForPipeline", &request)?;
        Ok(LocatedBlock { locs: block.locs.clone(), ..updated.block })
    }
}

fn bytes(length: usize) -> Vec<u8> {
    (0..length as u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect()
}

fn locations(rpc: &mut RpcClient, src: &str) -> LocatedBlocks {
    let request = GetBlockLocationsRequest { src: src.into(), offset: 0, length: u64::MAX };
    rpc.ok::<GetBlockLocationsResponse>("getBlockLocations", &request).locations.expect("locations")
}

/// Returns a file's content as other clients of the cluster see it.
#[track_caller]
fn content(cluster: &Cluster, path: &str) -> Vec<u8> {
    let copy = cluster.scratch("copy");
    cluster.ok(&["get", "-f", path, text(&copy)]);
    std::fs::read(copy).expect("the copy")
}

fn class(exception: &Exception) -> &str {
    exception.class.rsplit('.').next().unwrap_or_default()
}

#[test(smoke)]
fn acknowledged_bytes_are_seen_at_once_and_outlive_the_gateway() {
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let data = bytes(BLOCK_SIZE as usize + 5000);
    let mut file = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    assert_eq!(file.add_block(&mut rpc).unwrap().b, block.b, "a repeated call gets the same block");
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    // After a flush in the middle of a chunk, clients begin with that chunk again, and numbers are left out.
    writer.write(0, 0, &data[..700]);
    writer.write(3, 512, &data[512..1400]);
    assert_eq!(content(&cluster, "/w/f"), data[..1400]);
    assert!(locations(&mut rpc, "/w/f").under_construction);

    cluster.kill(&gateway.name);
    cluster.start(&gateway.name);
    let mut rpc = gateway.connect("anna");
    let renewed = file.renewed(&mut rpc, &block).unwrap();
    let mut writer = BlockWriter::open(&renewed, "one", Stage::PipelineSetupStreamingRecovery, 1400).unwrap();
    writer.write(4, 1024, &data[1024..BLOCK_SIZE as usize]);
    writer.write(5, BLOCK_SIZE as usize, &[]);
    assert!(writer.is_closed());
    file.finished(&renewed, BLOCK_SIZE as usize);
    let block = file.add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(6, 0, &data[BLOCK_SIZE as usize..]);
    writer.write(7, 5000, &[]);
    file.finished(&block, 5000);
    assert!(file.complete(&mut rpc).unwrap());
    assert!(file.complete(&mut rpc).unwrap(), "a repeated call gets the same answer");

    let blocks = locations(&mut rpc, "/w/f").blocks;
    assert_eq!(blocks.iter().map(|block| block.b.num_bytes()).collect::<Vec<_>>(), [BLOCK_SIZE, 5000]);
    let read: Vec<u8> =
        blocks.iter().flat_map(|block| stream::read(block, 0, block.b.num_bytes()).unwrap()).collect();
    assert!(read == data);
    assert_eq!(stream::read(&blocks[0], 70_001, 600_000).unwrap(), data[70_001..670_001]);
}

#[test]
fn the_bytes_of_blocks_count_for_the_user_of_the_token() {
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("61045"), bytes(3000));
    let mut file = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, &data);
    writer.write(1, 3000, &[]);
    file.finished(&block, 3000);
    assert!(file.complete(&mut rpc).unwrap());
    let block = &locations(&mut gateway.connect("61046"), "/w/f").blocks[0];
    assert_eq!(stream::read(block, 0, 3000).unwrap(), data);
    crate::monitoring::users::wait_for_bytes(&cluster, 61_045, 0, 3000);
    crate::monitoring::users::wait_for_bytes(&cluster, 61_046, 3000, 0);

    check_block_over_quota(&cluster, &mut rpc, "61045");
}

/// Checks that a user who is over the quota gets no block beyond the free size, and keeps the one before it.
fn check_block_over_quota(cluster: &Cluster, rpc: &mut RpcClient, uid: &str) {
    const PACKET_BYTES: usize = 1 << 19;
    let data = bytes(FREE_FILE_BYTES as usize);
    let mut file = Writing::with_blocks_of(FREE_FILE_BYTES, rpc, "/w/large", "one", CREATE).unwrap();
    cluster.ok(&["quota", "set", "--user", uid, "--bytes", "1"]);

    let block = file.add_block(rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    for (number, packet) in data.chunks(PACKET_BYTES).enumerate() {
        writer.write(number as i64, number * PACKET_BYTES, packet);
    }
    writer.write((data.len() / PACKET_BYTES) as i64, data.len(), &[]);
    file.finished(&block, data.len());

    // Until the gateway has the leader's list, each call gets the same next block.
    wait_until("the refusal", || file.add_block(rpc).is_err());
    let refusal = file.add_block(rpc).unwrap_err();
    assert_eq!(class(&refusal), "DSQuotaExceededException");
    assert!(refusal.message.contains(&format!("user {uid}")), "{refusal:?}");

    assert!(file.complete(rpc).unwrap());
    assert!(content(cluster, "/w/large") == data);
}

#[test]
fn tokens_and_damaged_packets_are_refused() {
    let (_cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let data = bytes(3000);
    let mut file = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    let mut other = Writing::create(&mut rpc, "/w/g", "one", CREATE).unwrap();
    let other = other.add_block(&mut rpc).unwrap();
    let wrong = LocatedBlock { block_token: other.block_token.clone(), ..block.clone() };
    assert_eq!(BlockWriter::create(&wrong, "one").err(), Some(Status::ErrorAccessToken));
    let none = LocatedBlock { block_token: Default::default(), ..block.clone() };
    assert_eq!(BlockWriter::create(&none, "one").err(), Some(Status::ErrorAccessToken));

    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, &data[..1024]);
    writer.send_with(1, 1024, &data[1024..1025], &[1, 2, 3, 4]);
    assert_eq!(writer.acknowledgement(), (1, Status::ErrorChecksum));
    assert!(writer.is_closed());
    let reader = &locations(&mut rpc, "/w/f").blocks[0];
    assert_eq!(stream::read(reader, 0, 1024).unwrap(), data[..1024]);
    assert_eq!(stream::read(reader, 1000, 100), Err(Status::ErrorInvalid));
    assert_eq!(stream::read(&block, 0, 1024), Err(Status::ErrorAccessToken), "a writer's token");
    assert_eq!(BlockWriter::create(reader, "one").err(), Some(Status::ErrorAccessToken), "a reader's token");

    // A gap: the gateway has fewer bytes than the packet says.
    let again = file.renewed(&mut rpc, &block).unwrap();
    let mut writer = BlockWriter::open(&again, "one", Stage::PipelineSetupStreamingRecovery, 1024).unwrap();
    writer.send(2, 2048, &data[2048..]);
    assert_eq!(writer.acknowledgement(), (2, Status::Error));
    let again = file.renewed(&mut rpc, &block).unwrap();
    let mut writer = BlockWriter::open(&again, "one", Stage::PipelineSetupStreamingRecovery, 1024).unwrap();
    writer.write(2, 1024, &data[1024..]);
    writer.write(3, 3000, &[]);
    file.finished(&again, 3000);
    assert!(file.complete(&mut rpc).unwrap());
    let block = &locations(&mut rpc, "/w/f").blocks[0];
    assert_eq!(stream::read(block, 0, 3000).unwrap(), data);
    assert_eq!(stream::checksum(block).len(), 16);
}

#[test]
fn a_replaced_file_has_a_new_writer_and_the_old_one_is_refused() {
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("anna"), bytes(1000));
    let mut old = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = old.add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, &data);
    let refused = Writing::create(&mut rpc, "/w/f", "two", CREATE).err().unwrap();
    assert_eq!(class(&refused), "AlreadyBeingCreatedException");
    let new = Writing::create(&mut rpc, "/w/f", "two", OVERWRITE).unwrap();
    assert_ne!(new.file_id, old.file_id);
    writer.send(1, 1000, &data);
    assert_eq!(writer.acknowledgement(), (1, Status::Error));
    old.finished(&block, 1000);
    assert_eq!(class(&old.add_block(&mut rpc).unwrap_err()), "FileNotFoundException");
    assert_eq!(class(&old.complete(&mut rpc).unwrap_err()), "FileNotFoundException");
    assert!(new.complete(&mut rpc).unwrap());
    assert_eq!(cluster.ok(&["ls", "/w"]).trim(), "f", "no temporary file is left");
    let refused = Writing::create(&mut rpc, "/w/f", "two", CREATE).err().unwrap();
    assert_eq!(class(&refused), "FileAlreadyExistsException");
}

#[test]
fn scripts_leave_a_writer_alone_and_a_reader_outlives_the_name() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("anna"), bytes(1000));
    let mut file = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, &data[..512]);
    cluster.ok(&["touch", "/w/a", "/w/b"]);
    for line in
        ["-appendToFile - /w/f", "-truncate 1 /w/f", "-concat /w/f /w/a /w/b", "-concat /w/a /w/b /w/f"]
    {
        let refusal = cluster.fails(&Vec::from_iter(["dfs"].into_iter().chain(line.split(' '))));
        assert!(refusal.contains("is writing"), "{line}: {refusal}");
    }
    writer.write(1, 512, &data[512..]);
    file.finished(&block, data.len());
    assert_eq!(file.complete(&mut rpc), Ok(true));
    let block = locations(&mut rpc, "/w/f").blocks.remove(0);
    Writing::create(&mut rpc, "/w/f", "two", OVERWRITE).unwrap();
    keep_checking(std::time::Duration::from_secs(4), || {
        assert_eq!(stream::read(&block, 0, 1000).as_ref(), Ok(&data))
    });
}

/// Spark and HBase stop a writer that they have given up by deleting its directory.
#[test]
fn a_deleted_file_is_not_completed_also_if_the_trash_keeps_it() {
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("anna"), bytes(1000));
    let mut begin = |src: &str| {
        let mut file = Writing::create(&mut rpc, src, "one", CREATE).unwrap();
        let block = file.add_block(&mut rpc).unwrap();
        BlockWriter::create(&block, "one").unwrap().write(0, 0, &data);
        file.finished(&block, data.len());
        file
    };
    let deleted = ["/w/file", "/w/tree/below/file", "/w/command"].map(&mut begin);
    let renamed = begin("/w/renamed/file");
    for (src, recursive) in [("/w/file", false), ("/w/tree", true)] {
        assert!(rpc.ok::<DeleteResponse>("delete", &DeleteRequest { src: src.into(), recursive }).result);
    }
    cluster.ok(&["rm", "/w/command"]);
    cluster.ok(&["mv", "/w/renamed", "/w/other"]);
    for mut file in deleted {
        assert_eq!(class(&file.add_block(&mut rpc).unwrap_err()), "FileNotFoundException", "{}", file.src);
        assert_eq!(class(&file.complete(&mut rpc).unwrap_err()), "FileNotFoundException", "{}", file.src);
    }
    assert!(renamed.complete(&mut rpc).unwrap());
    assert_eq!(content(&cluster, "/w/other/file"), data);
}

#[test]
fn gateways_agree_on_who_writes_a_file() {
    let (cluster, first) = cluster_with_gateway();
    let second = Gateway::start(&cluster);
    let (mut one, mut two) = (first.connect("anna"), second.connect("anna"));
    let data = bytes(2000);
    let append = |client: &str| AppendRequest { src: "/w/f".into(), client_name: client.into(), flag: None };
    let recover = RecoverLeaseRequest { src: "/w/f".into(), client_name: "two".into() };
    let mut file = Writing::create(&mut one, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut one).unwrap();
    let is_second = |address: &str| second.rpc.starts_with(&format!("{address}:"));
    assert!(block.locs.iter().any(|at| is_second(&at.id.ip_addr)), "clients fail over within their pipeline");
    BlockWriter::create(&block, "one").unwrap().write(0, 0, &data[..1000]);
    let refused = two.call::<AppendResponse>("append", &append("two")).unwrap_err();
    assert_eq!(class(&refused), "AlreadyBeingCreatedException");

    // The client goes on at the second gateway when the first one is gone.
    cluster.kill(&first.name);
    let mut renewed = file.renewed(&mut two, &block).unwrap();
    renewed.locs = locations(&mut two, "/w/f").blocks[0].locs.clone();
    renewed.locs.retain(|datanode| two.stream.peer_addr().unwrap().ip().to_string() == datanode.id.ip_addr);
    let mut writer = BlockWriter::open(&renewed, "one", Stage::PipelineSetupStreamingRecovery, 1000).unwrap();
    writer.write(1, 1000, &data[1000..1500]);

    // Whoever takes the file sees all that was acknowledged, and the first client is refused everywhere.
    assert!(two.ok::<RecoverLeaseResponse>("recoverLease", &recover).result);
    writer.send(2, 1500, &data[1500..]);
    assert_eq!(writer.acknowledgement(), (2, Status::Error));
    let appended: AppendResponse = two.ok("append", &append("two"));
    let last = appended.block.expect("the last block");
    assert_eq!(last.b.num_bytes(), 1500);
    let mut writer = BlockWriter::open(&last, "two", Stage::PipelineSetupAppend, 1500).unwrap();
    writer.write(0, 1500, b"of two");
    writer.write(1, 1506, &[]);
    let mut second_file = Writing { client: "two".into(), last: None, src: file.src.clone(), ..file };
    second_file.finished(&last, 1506);
    assert!(second_file.complete(&mut two).unwrap());
    cluster.start(&first.name);
    let mut one = first.connect("anna");
    let first_file = Writing { client: "one".into(), last: Some(block.b.clone()), ..second_file };
    assert_eq!(class(&first_file.renewed(&mut one, &block).unwrap_err()), "LeaseExpiredException");
    assert_eq!(content(&cluster, "/w/f"), [&data[..1500], b"of two"].concat());
}

#[test]
fn a_gateway_that_dies_with_packets_under_way_leaves_a_prefix_of_the_file() {
    const PACKET: usize = 63 << 10;
    const WINDOW: usize = 80;
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("anna"), bytes(3 * WINDOW * PACKET));
    let mut file = Writing::with_blocks_of(64 << 20, &mut rpc, "/w/f", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    for (number, packet) in data.chunks(PACKET).enumerate() {
        writer.send(number as i64, number * PACKET, packet);
        if let Some(oldest) = number.checked_sub(WINDOW) {
            assert_eq!(writer.acknowledgement(), (oldest as i64, Status::Success));
        }
    }
    cluster.kill(&gateway.name);
    let (left, acknowledged) = (content(&cluster, "/w/f"), 2 * WINDOW * PACKET);
    assert!(left.len() >= acknowledged && data.starts_with(&left), "{} bytes", left.len());

    cluster.start(&gateway.name);
    let renewed = file.renewed(&mut gateway.connect("anna"), &block).unwrap();
    let mut writer =
        BlockWriter::open(&renewed, "one", Stage::PipelineSetupStreamingRecovery, acknowledged as u64)
            .unwrap();
    writer.write(0, acknowledged, &data[acknowledged..]);
    assert!(content(&cluster, "/w/f") == data);
}

#[test]
fn a_packet_behind_the_end_of_a_shortened_file_is_refused() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let (mut rpc, data) = (gateway.connect("anna"), bytes(2048));
    let block = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap().add_block(&mut rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, &data[..1024]);
    cluster.ok(&["truncate", "-s", "10", "/w/f"]);
    // The gateway learns the size from a reader's call.
    locations(&mut rpc, "/w/f");
    writer.send(1, 1024, &data[1024..]);
    assert_eq!(writer.acknowledgement(), (1, Status::Error));
    assert_eq!(content(&cluster, "/w/f"), data[..10]);
}

#[test]
fn replacing_a_file_needs_the_permission_to_write_it_and_its_directory() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let old = Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap();
    cluster.ok(&["chmod", "555", "/w"]);
    let refused = Writing::create(&mut rpc, "/w/f", "two", OVERWRITE).err().unwrap();
    assert_eq!(class(&refused), "AccessControlException");
    assert_eq!(old.complete(&mut rpc), Ok(true));
    // As in HDFS, the sticky bit does not count.
    cluster.ok(&["chmod", "1777", "/w"]);
    cluster.ok(&["chmod", "666", "/w/f"]);
    let mut other = gateway.connect("daemon");
    assert_ne!(Writing::create(&mut other, "/w/f", "two", OVERWRITE).unwrap().file_id, old.file_id);
    cluster.ok(&["chmod", "444", "/w/f"]);
    let refused = Writing::create(&mut rpc, "/w/f", "three", OVERWRITE).err().unwrap();
    assert_eq!(class(&refused), "AccessControlException");
    assert_eq!(cluster.ok(&["ls", "/w"]).trim(), "f");
}

#[test]
fn the_number_of_a_file_does_not_open_a_closed_directory() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let mut file = Writing::create(&mut rpc, "/w/closed/f", "one", CREATE).unwrap();
    assert_eq!(file.complete(&mut rpc), Ok(true));
    cluster.ok(&["chmod", "666", "/w/closed/f"]);
    cluster.ok(&["chmod", "700", "/w/closed"]);
    file.client = "two".into();
    let refused = file.add_block(&mut gateway.connect("daemon")).unwrap_err();
    assert_eq!(class(&refused), "AccessControlException");
}
