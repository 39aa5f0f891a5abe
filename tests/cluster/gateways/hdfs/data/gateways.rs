//! Several gateways act as one, and their writers leave the bytes of other programs alone.

use cairn_hdfs::proto::{
    ConcatRequest, GetFileInfoRequest, GetFileInfoResponse, IsFileClosedRequest, IsFileClosedResponse,
    SetTimesRequest, TruncateRequest, TruncateResponse, Void,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{
    AppendRequest, AppendResponse, BLOCK_SIZE, BlockWriter, CREATE, Cluster, Gateway,
    GetBlockLocationsRequest, GetBlockLocationsResponse, LocatedBlock, RecoverLeaseRequest,
    RecoverLeaseResponse, RpcClient, Stage, Status, Writing, bytes, class, cluster_with_gateway, content,
    locations, stream,
};
use crate::support::isolation::become_cluster_root;

/// Returns a block with only one of its datanodes, which is at this gateway.
fn at(gateway: &Gateway, block: &LocatedBlock) -> LocatedBlock {
    let datanode = block.locs.iter().find(|at| gateway.rpc.starts_with(&format!("{}:", at.id.ip_addr)));
    LocatedBlock { locs: vec![datanode.expect("a datanode of the gateway").clone()], ..block.clone() }
}

/// Creates a file, and flushes some bytes.
fn begin(rpc: &mut RpcClient, src: &str, data: &[u8]) -> (Writing, LocatedBlock, BlockWriter) {
    let mut file = Writing::create(rpc, src, "one", CREATE).unwrap();
    let block = file.add_block(rpc).unwrap();
    let mut writer = BlockWriter::create(&block, "one").unwrap();
    writer.write(0, 0, data);
    file.finished(&block, data.len());
    (file, block, writer)
}

/// Appends to a file by the calls of `rpc`, with the bytes going to `gateway`.
fn append(rpc: &mut RpcClient, gateway: &Gateway, src: &str, data: &[u8]) {
    let request = AppendRequest { src: src.into(), client_name: "two".into(), flag: None };
    let appended: AppendResponse = rpc.ok("append", &request);
    let block = at(gateway, &appended.block.expect("the last block"));
    let length = block.b.num_bytes();
    BlockWriter::open(&block, "two", Stage::PipelineSetupAppend, length).unwrap().write(
        0,
        length as usize,
        data,
    );
    let mut file = Writing { src: src.into(), client: "two".into(), file_id: None, last: None };
    file.finished(&block, length as usize + data.len());
    assert_eq!(file.complete(rpc), Ok(true));
}

fn is_closed(rpc: &mut RpcClient, src: &str) -> bool {
    let is_closed =
        rpc.ok::<IsFileClosedResponse>("isFileClosed", &IsFileClosedRequest { src: src.into() }).result;
    assert_eq!(locations(rpc, src).under_construction, !is_closed);
    is_closed
}

/// One cluster for all cases, because a second gateway takes a while to start.
#[test]
fn two_gateways_act_as_one() {
    become_cluster_root();
    let (cluster, first) = cluster_with_gateway();
    let gateways = [first, Gateway::start(&cluster)];
    a_recovered_lease_shuts_out_the_writer_at_the_other_gateway(&cluster, &gateways);
    a_closed_file_is_closed_and_has_its_new_bytes_everywhere(&gateways);
    a_log_goes_to_all_datanodes_and_outgrows_its_block(&cluster, &gateways);
    a_stream_has_blocks_of_one_content_whatever_it_prefetches(&cluster, &gateways);
    a_gateway_that_hangs_is_named_last(&cluster, &gateways);
    the_other_gateway_finishes_the_work_of_one_that_has_stopped(&cluster, &gateways);
}

/// Returns the blocks that a stream gets when it is opened. They leave no gap that it would locate by the path.
fn open_stream(rpc: &mut RpcClient, src: &str, prefetch: u64) -> Vec<LocatedBlock> {
    let request = GetBlockLocationsRequest { src: src.into(), offset: 0, length: prefetch };
    let located = rpc.ok::<GetBlockLocationsResponse>("getBlockLocations", &request).locations.unwrap();
    let end = located
        .blocks
        .iter()
        .try_fold(0, |end, block| (block.offset == end).then(|| end + block.b.num_bytes()));
    assert_eq!(end, Some(located.file_length), "prefetch {prefetch}");
    assert_eq!(located.last_block.unwrap().b, located.blocks.last().unwrap().b);
    located.blocks
}

fn a_stream_has_blocks_of_one_content_whatever_it_prefetches(cluster: &Cluster, gateways: &[Gateway; 2]) {
    let [mut one, mut two] = gateways.each_ref().map(|gateway| gateway.connect("anna"));
    (two.client_id, two.next_call) = (one.client_id, 1000);
    let numbers = |blocks: &[LocatedBlock]| Vec::from_iter(blocks.iter().map(|block| block.b.block_id));
    for (prefetch, count) in [(0, 1), (1000, 1), (2 * BLOCK_SIZE, 2), (10 * BLOCK_SIZE, 13)] {
        let src = &format!("/w/prefetch-{prefetch}");
        assert_eq!(Writing::create(&mut one, src, "one", CREATE).unwrap().complete(&mut one), Ok(true));
        let end_with = |rpc: &mut RpcClient, data| {
            cluster.ok(&["truncate", "-s", &(12 * BLOCK_SIZE + 512).to_string(), src]);
            append(rpc, &gateways[0], src, data);
        };
        let read_end = |blocks: &[LocatedBlock]| {
            let last = at(&gateways[1], blocks.last().unwrap());
            stream::read(&last, last.b.num_bytes() - 3, 3)
        };
        end_with(&mut one, b"old");
        let old = open_stream(&mut one, src, prefetch);
        assert_eq!((old.len(), read_end(&old)), (count, Ok(b"old".to_vec())));
        let after_failover = open_stream(&mut gateways[1].connect("anna"), src, prefetch);
        assert_eq!(numbers(&after_failover), numbers(&old));

        end_with(&mut one, b"new");
        let new = open_stream(&mut two, src, prefetch);
        assert_eq!([read_end(&new), read_end(&old)], [Ok(b"new".to_vec()), Err(Status::Error)]);
        assert_ne!(numbers(&new)[0], numbers(&old)[0], "the old stream notices the change");
    }
}

fn a_recovered_lease_shuts_out_the_writer_at_the_other_gateway(cluster: &Cluster, gateways: &[Gateway; 2]) {
    let [mut one, mut two] = gateways.each_ref().map(|gateway| gateway.connect("anna"));
    // The next writer comes when the first gateway has noticed the loss, or before: with its calls, or only its bytes.
    for (src, flushes, calls_first) in [("/w/a", true, true), ("/w/b", false, true), ("/w/c", false, false)] {
        let (file, block, mut writer) = begin(&mut one, src, b"one");
        assert!(!is_closed(&mut one, src) && !is_closed(&mut two, src));
        let recover = RecoverLeaseRequest { src: src.into(), client_name: "master".into() };
        assert!(two.ok::<RecoverLeaseResponse>("recoverLease", &recover).result);
        assert!(is_closed(&mut one, src) && is_closed(&mut two, src));
        if flushes {
            writer.send(1, 3, b"late");
            assert_eq!(writer.acknowledgement(), (1, Status::Error));
            assert_eq!(class(&file.renewed(&mut one, &block).unwrap_err()), "LeaseExpiredException");
        }
        if calls_first {
            append(&mut one, &gateways[0], src, b"two");
        } else {
            append(&mut two, &gateways[0], src, b"two");
        }
        assert_eq!(class(&file.complete(&mut one).unwrap_err()), "LeaseExpiredException");
        assert_eq!(content(cluster, src), b"onetwo");
    }
}

fn a_gateway_that_hangs_is_named_last(cluster: &Cluster, gateways: &[Gateway; 2]) {
    let mut two = gateways[1].connect("anna");
    assert_eq!(begin(&mut two, "/w/single", b"one").0.complete(&mut two), Ok(true));
    cluster.ok(&["setrep", "1", "/w/single"]);
    let first = Pid::from_raw(cluster.pid(&gateways[0].name) as i32);
    kill(first, Signal::SIGSTOP).unwrap();
    cluster.wait_for("the other gateway to be named first", |_| {
        let block = &locations(&mut two, "/w/single").blocks[0];
        assert_eq!(block.locs.len(), 2);
        block.locs[0] == at(&gateways[1], block).locs[0]
    });
    kill(first, Signal::SIGCONT).unwrap();
}

fn a_closed_file_is_closed_and_has_its_new_bytes_everywhere(gateways: &[Gateway; 2]) {
    let [mut one, mut two] = gateways.each_ref().map(|gateway| gateway.connect("anna"));
    for (src, data) in [("/w/old", b"v"), ("/w/part", b"0")] {
        assert_eq!(begin(&mut one, src, data).0.complete(&mut one), Ok(true));
        assert!(is_closed(&mut two, src));
    }
    two.ok::<Void>("concat", &ConcatRequest { trg: "/w/old".into(), srcs: vec!["/w/part".into()] });
    for digit in b'0'..b'5' {
        let located = locations(&mut one, "/w/old").blocks.remove(0);
        let block = at(&gateways[1], &located);
        assert_eq!(stream::read(&block, 0, 2).unwrap(), [b'v', digit]);
        let truncate = TruncateRequest { src: "/w/old".into(), new_length: 1, client_name: "two".into() };
        one.ok::<TruncateResponse>("truncate", &truncate);
        append(&mut one, &gateways[0], "/w/old", &[digit + 1]);
        // A reader that has the file open continues neither with its token nor with a new one.
        assert_ne!(locations(&mut one, "/w/old").blocks[0].b.block_id, block.b.block_id);
        assert_eq!(stream::read(&at(&gateways[0], &located), 0, 2), Err(Status::Error));
    }
}

fn a_log_goes_to_all_datanodes_and_outgrows_its_block(cluster: &Cluster, gateways: &[Gateway; 2]) {
    let (mut rpc, data) = (gateways[0].connect("anna"), bytes(BLOCK_SIZE as usize * 3 / 2));
    let mut file = Writing::create(&mut rpc, "/w/log", "one", CREATE).unwrap();
    let block = file.add_block(&mut rpc).unwrap();
    let connect = |gateway: usize| BlockWriter::create(&at(&gateways[gateway], &block), "one").unwrap();
    let mut writers = [1, 0, 0].map(connect);
    let size = data.len() / 6;
    for (number, packet) in data.chunks(size).chain([&[][..]]).enumerate() {
        writers.iter_mut().for_each(|writer| writer.send(number as i64, number * size, packet));
        for writer in &mut writers {
            assert_eq!(writer.acknowledgement(), (number as i64, Status::Success));
            assert_eq!(locations(&mut rpc, "/w/log").file_length as usize, number * size + packet.len());
        }
    }
    file.finished(&block, data.len());
    assert_eq!(file.complete(&mut rpc), Ok(true));
    assert!(content(cluster, "/w/log") == data);
}

fn the_other_gateway_finishes_the_work_of_one_that_has_stopped(cluster: &Cluster, gateways: &[Gateway; 2]) {
    let [mut one, mut two] = gateways.each_ref().map(|gateway| gateway.connect("anna"));
    // A gateway that stops ends its session.
    let truncate = TruncateRequest { src: "/w/log".into(), new_length: 1, client_name: "one".into() };
    let call = one.next_call;
    one.ok::<TruncateResponse>("truncate", &truncate);
    cluster.cluster_verb(&["stop", &gateways[0].name]);
    append(&mut two, &gateways[1], "/w/log", b"new");
    let mut again = gateways[1].connect("anna");
    again.client_id = one.client_id;
    // The repeated call, and the first one as a gateway does it that has hung.
    for (mut rpc, retry) in
        [(again, 1), (RpcClient { client_id: one.client_id, ..started(cluster, &gateways[0]) }, 0)]
    {
        assert!(rpc.repeat::<TruncateResponse>(call, retry, "truncate", &truncate).unwrap().result);
        assert_eq!(content(cluster, "/w/log").len(), 4);
    }
    let (file, ..) = begin(&mut gateways[0].connect("anna"), "/w/open", b"one");
    cluster.kill(&gateways[0].name);
    assert_eq!(file.complete(&mut two), Ok(true));
    assert!(is_closed(&mut two, "/w/open"));
}

fn started(cluster: &Cluster, gateway: &Gateway) -> RpcClient {
    cluster.start(&gateway.name);
    gateway.connect("anna")
}

#[test]
fn a_writer_fails_instead_of_overwriting_what_another_program_has_written() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    for (src, size, left) in [("/w/longer", "10", &b"one\n\0\0\0\0\0\0"[..]), ("/w/shorter", "0", b"")] {
        let (file, block, mut writer) = begin(&mut rpc, src, b"one\n");
        cluster.ok(&["truncate", "-s", size, src]);
        writer.send(1, 0, b"one\ntwo\n");
        assert_eq!(writer.acknowledgement(), (1, Status::Error));
        // The client takes that for a failed datanode.
        let again = file.renewed(&mut rpc, &block).unwrap();
        if let Ok(mut writer) = BlockWriter::open(&again, "one", Stage::PipelineSetupStreamingRecovery, 4) {
            writer.send(1, 0, b"one\ntwo\n");
            assert_eq!(writer.acknowledgement(), (1, Status::Error));
        }
        assert_eq!(content(&cluster, src), left);
    }
}

#[test]
fn the_lease_is_the_right_to_write_and_a_close_sets_the_time() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let (mut file, block, mut writer) = begin(&mut rpc, "/w/f", b"one");
    cluster.ok(&["chmod", "444", "/w/f"]);
    cluster.ok(&["chown", "4321", "/w/f"]);
    writer.write(1, 3, b"two");
    writer.send(2, 1024, b"behind a gap");
    assert_eq!(writer.acknowledgement(), (2, Status::Error));
    let again = file.renewed(&mut rpc, &block).unwrap();
    BlockWriter::open(&again, "one", Stage::PipelineSetupStreamingRecovery, 6).unwrap().write(2, 6, b"!");
    file.finished(&again, 7);
    assert_eq!(file.complete(&mut rpc), Ok(true));
    assert_eq!(content(&cluster, "/w/f"), b"onetwo!");

    let (file, ..) = begin(&mut rpc, "/w/g", b"one");
    rpc.ok::<Void>("setTimes", &SetTimesRequest { src: "/w/g".into(), mtime: 1000, atime: 1000 });
    assert_eq!(file.complete(&mut rpc), Ok(true));
    let status = rpc.ok::<GetFileInfoResponse>("getFileInfo", &GetFileInfoRequest { src: "/w/g".into() }).fs;
    assert!(status.unwrap().modification_time > 1000);
}

#[test]
fn all_blocks_of_a_file_are_listed_or_none() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    assert_eq!(Writing::create(&mut rpc, "/w/f", "one", CREATE).unwrap().complete(&mut rpc), Ok(true));
    cluster.ok(&["truncate", "-s", &(16_385 * BLOCK_SIZE).to_string(), "/w/f"]);
    assert_eq!(locations(&mut rpc, "/w/f").blocks.len(), 16_385);
    let mut last_is_readable = |offset, length| {
        let part = GetBlockLocationsRequest { src: "/w/f".into(), offset, length };
        let blocks =
            rpc.ok::<GetBlockLocationsResponse>("getBlockLocations", &part).locations.unwrap().blocks;
        (blocks.len(), stream::read(blocks.last().unwrap(), 0, 512).is_ok())
    };
    assert_eq!([0, BLOCK_SIZE].map(|offset| last_is_readable(offset, 1)), [(1, true); 2]);
    cluster.ok(&["truncate", "-s", &(12 * BLOCK_SIZE).to_string(), "/w/f"]);
    assert_eq!(
        [10 * BLOCK_SIZE, 0, 10 * BLOCK_SIZE].map(|offset| last_is_readable(offset, 10 * BLOCK_SIZE)),
        [(2, false), (12, true), (2, false)],
        "only a new stream reads the new content"
    );
    cluster.ok(&["truncate", "-s", &(65_537 * BLOCK_SIZE).to_string(), "/w/f"]);
    assert_eq!(open_stream(&mut rpc, "/w/f", 10 * BLOCK_SIZE).len(), 65_536);
    let all = GetBlockLocationsRequest { src: "/w/f".into(), offset: 0, length: u64::MAX };
    let refused = rpc.call::<GetBlockLocationsResponse>("getBlockLocations", &all).unwrap_err();
    assert!(refused.message.contains("more than 65536 blocks"), "{refused:?}");
    let end = GetBlockLocationsRequest { offset: 65_536 * BLOCK_SIZE, ..all };
    assert_eq!(
        rpc.ok::<GetBlockLocationsResponse>("getBlockLocations", &end).locations.unwrap().blocks.len(),
        1
    );
}
