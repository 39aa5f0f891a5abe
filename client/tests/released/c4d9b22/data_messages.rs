//! All fields and variants of the module `data` in c4d9b22.

use bytes::Bytes;
use cairn_client::data::*;
use cairn_client::fs;

all_fields! {
    Request { trace_id: u64, kind: Option<request::Kind> }
    Response { kind: Option<response::Kind> }
    Hello { version: u32, cluster_id: String, is_datanode: bool }
    HelloReply { version: u32, node: u32, short_circuit_socket: String }
    ChainLink { node: u32, address: String }
    OpenChain { chunk: u64, length: u64, links: Vec<ChainLink>, node: u32, capability: Bytes }
    ChainOpened { heartbeat_ms: u32, commit_records: bool, tails: bool }
    Append { offset: u64, crcs: Vec<u32>, commits: Vec<fs::CommitRecord> }
    Sync {}
    Ack { length: u64, synced: u64 }
    Read { chunk: u64, offset: u64, length: u64, capability: Bytes, stripe: Option<fs::StripeInfo> }
    Data { offset: u64, crcs: Vec<u32>, last: bool }
    StatReplicaRequest { chunk: u64, sync: bool, capability: Bytes }
    StatReplicaReply { chunk: u64, length: u64, sealed: bool, blake3: Bytes, path: String, synced: u64 }
    OpenReplica { chunk: u64 }
    OpenReplicaReply { length: u64, crcs: Vec<u32>, chunk: u64 }
    ListReplicasRequest { first: u64, limit: u32 }
    ListReplicasReply { replicas: Vec<ListedReplica>, next: u64 }
    ListedReplica { chunk: u64, length: u64, sealed: bool }
    Failure { error: Option<fs::Error>, node: u32 }
}

all_variants! {
    request::Kind { Hello(Hello), Open(OpenChain), Append(Append), Sync(Sync), Read(Read),
        Stat(StatReplicaRequest), List(ListReplicasRequest), OpenReplica(OpenReplica) }
    response::Kind { Hello(HelloReply), Opened(ChainOpened), Ack(Ack), Data(Data), Stat(StatReplicaReply),
        List(ListReplicasReply), OpenReplica(OpenReplicaReply), Failure(Failure) }
}
