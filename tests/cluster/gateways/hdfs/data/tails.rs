//! Flushes that no namenode has heard of are seen by all, and outlive their gateway.

use cairn_hdfs::proto::{GetListingRequest, GetListingResponse};

use super::{
    BlockWriter, CREATE, Gateway, LocatedBlock, RecoverLeaseRequest, RecoverLeaseResponse, RpcClient, Stage,
    Status, Writing, bytes, class, cluster_with_gateway, content, locations, stream,
};
use crate::support::isolation::become_cluster_root;

const RECORD: usize = 100;

/// A file that gets one record with each flush.
struct Log {
    file: Writing,
    block: LocatedBlock,
    writer: BlockWriter,
    length: usize,
}

impl Log {
    /// Creates a log, and flushes until listings lag: then it has a tail.
    fn with_tail(rpc: &mut RpcClient, src: &str) -> Log {
        let mut file = Writing::create(rpc, src, "one", CREATE).unwrap();
        let block = file.add_block(rpc).unwrap();
        let writer = BlockWriter::create(&block, "one").unwrap();
        let mut log = Log { file, block, writer, length: 0 };
        for _ in 0..100 {
            log.flush(5);
            if log.listed_size(rpc) < log.length {
                return log;
            }
        }
        panic!("every flush of {src} is committed");
    }

    fn flush(&mut self, records: usize) {
        for _ in 0..records {
            let record = &bytes(self.length + RECORD)[self.length..];
            self.writer.write(self.length as i64, self.length, record);
            self.length += RECORD;
        }
    }

    /// Returns the size in a listing, which waits for no tail.
    fn listed_size(&self, rpc: &mut RpcClient) -> usize {
        let request = GetListingRequest { src: "/w".into(), ..GetListingRequest::default() };
        let entries = rpc.ok::<GetListingResponse>("getListing", &request).dir_list.unwrap().partial_listing;
        entries.iter().find(|entry| entry.file_id == self.file.file_id).unwrap().length as usize
    }

    fn close(mut self, rpc: &mut RpcClient) -> Vec<u8> {
        self.writer.write(self.length as i64, self.length, &[]);
        self.file.finished(&self.block, self.length);
        assert_eq!(self.file.complete(rpc), Ok(true));
        bytes(self.length)
    }
}

#[test]
fn readers_and_snapshots_get_the_tail_and_its_writer_goes_on() {
    let (cluster, gateway) = cluster_with_gateway();
    let mut rpc = gateway.connect("anna");
    let mut log = Log::with_tail(&mut rpc, "/w/read");
    for _ in 0..3 {
        assert!(content(&cluster, "/w/read") == bytes(log.length));
        log.flush(7);
    }
    let written = log.close(&mut rpc);
    assert!(content(&cluster, "/w/read") == written);

    let log = Log::with_tail(&mut rpc, "/w/located");
    let located = locations(&mut rpc, "/w/located");
    assert!(stream::read(&located.blocks[0], 0, log.length as u64).unwrap() == bytes(log.length));

    let log = Log::with_tail(&mut rpc, "/w/copied");
    cluster.ok(&["cp", "-r", "/w", "/copy"]);
    assert!(content(&cluster, "/copy/copied") == bytes(log.length));

    let mut log = Log::with_tail(&mut rpc, "/w/kept");
    cluster.ok(&["snapshot", "create", "/w", "tails"]);
    let kept = bytes(log.length);
    log.flush(3);
    let written = log.close(&mut rpc);
    assert!(content(&cluster, "/w/.snapshot/tails/kept") == kept && content(&cluster, "/w/kept") == written);
    cluster.ok(&["snapshot", "rm", "/w", "tails"]);
}

#[test]
fn another_program_changes_a_file_behind_its_tail_and_the_writer_fails() {
    become_cluster_root();
    let (cluster, gateway) = cluster_with_gateway();
    let mut log = Log::with_tail(&mut gateway.connect("anna"), "/w/f");
    cluster.ok(&["truncate", "-s", &(log.length - 1).to_string(), "/w/f"]);
    log.writer.send(i64::MAX, log.length, b"late");
    assert_eq!(log.writer.acknowledgement(), (i64::MAX, Status::Error));
    assert!(content(&cluster, "/w/f") == bytes(log.length - 1));
}

/// One cluster for all cases, because a second gateway takes a while to start.
#[test]
fn a_tail_outlives_its_gateway_its_lease_and_a_restart_of_everything() {
    let (cluster, first) = cluster_with_gateway();
    let second = Gateway::start(&cluster);
    let (mut one, mut two) = (first.connect("anna"), second.connect("anna"));

    let mut log = Log::with_tail(&mut one, "/w/recovered");
    let recover = RecoverLeaseRequest { src: log.file.src.clone(), client_name: "master".into() };
    assert!(two.ok::<RecoverLeaseResponse>("recoverLease", &recover).result);
    log.writer.send(i64::MAX, log.length, b"late");
    assert_eq!(log.writer.acknowledgement(), (i64::MAX, Status::Error));
    assert_eq!(class(&log.file.renewed(&mut one, &log.block).unwrap_err()), "LeaseExpiredException");
    assert!(content(&cluster, "/w/recovered") == bytes(log.length));

    let left = Log::with_tail(&mut one, "/w/left");
    let mut log = Log::with_tail(&mut one, "/w/resumed");
    cluster.kill(&first.name);
    log.block = log.file.renewed(&mut two, &log.block).unwrap();
    log.block.locs = locations(&mut two, "/w/resumed").blocks[0].locs.clone();
    log.block.locs.retain(|datanode| second.rpc.starts_with(&format!("{}:", datanode.id.ip_addr)));
    let stage = Stage::PipelineSetupStreamingRecovery;
    log.writer = BlockWriter::open(&log.block, "one", stage, log.length as u64).unwrap();
    log.flush(9);
    let written = log.close(&mut two);
    assert!(content(&cluster, "/w/resumed") == written);

    let log = Log::with_tail(&mut two, "/w/restarted");
    for name in [&second.name, "dn1", "nn1"] {
        cluster.kill(name);
    }
    for name in ["nn1", "dn1"] {
        cluster.start(name);
    }
    assert!(content(&cluster, "/w/restarted") == bytes(log.length));
    // Nobody reads this one: the end of its session commits it.
    cluster.start(&second.name);
    let mut two = second.connect("anna");
    cluster.wait_for("the tail of a dead gateway", |_| left.listed_size(&mut two) == left.length);
    assert!(content(&cluster, "/w/left") == bytes(left.length));
}
