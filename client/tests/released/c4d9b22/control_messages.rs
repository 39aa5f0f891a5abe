//! All fields and variants of the module `control` in c4d9b22.

use bytes::Bytes;
use cairn_client::control::*;
use cairn_client::fs;

all_fields! {
    SucceedSessionRequest { session: u64, successor: u64 }
    SucceedSessionReply { error: Option<fs::Error>, leader_address: String, is_over: bool, inherited: Vec<u64>
        }
    EndSessionRequest { session: u64, force: bool, uid: Option<u32> }
    EndSessionReply { error: Option<fs::Error>, leader_address: String, wait: Option<fs::SessionWait> }
    GetLeaderRequest {}
    GetLeaderReply { cluster_id: String, id: u64, leader_id: u64, leader_address: String, term: u64,
        blank: bool, now_ns: i64, feature_level: u32, incarnation: u64, last_log_term: u64,
        last_log_index: u64, namenodes: Vec<String> }
    CallBatch { session: u64, calls: Vec<Call>, released: Vec<u64>, open_files: Option<OpenFilesReport>,
        invalidated: u64, client: String, traffic: Vec<TrafficReport> }
    TrafficReport { user: u32, counts: Option<fs::TrafficCounts> }
    Pace { limit: Option<fs::UserLimit>, requests_wait_ms: u32, bytes_wait_ms: u32 }
    OpenFilesReport { complete: bool, open: Vec<u64>, closed: Vec<u64> }
    Call { id: u64, cred: Option<fs::Cred>, lease: bool, trace_id: u64, user: Option<u32>,
        kind: Option<call::Kind> }
    MutationCall { seq: u64, acked: u64, mutation: Option<fs::Mutation>, call: u64 }
    ReplyBatch { replies: Vec<Reply>, session_expired: bool, lease_ms: u32, recalled: Vec<u64>,
        invalidated: Vec<u64>, invalidation: u64, acknowledge: bool, trust_ms: u32, paces: Vec<Pace> }
    Reply { id: u64, leader_address: String, lease: Option<u64>, result: Option<reply::Result> }
    ClientReplicaReport { chunk: u64, node: u32, reason: String }
    ClientReplicaReportReply {}
    MembershipRequest { action: i32, address: String, id: u64, uid: Option<u32> }
    MembershipReply { error: Option<fs::Error>, id: u64, cluster_id: String, leader_address: String,
        first_members: Vec<String>, feature_level: u32, previous_level: u32 }
    SetDatanodeRequest { node: u32, state: i32, maintenance_ms: u64, force: bool, others: Vec<u32>,
        uid: Option<u32> }
    SetDatanodeReply { error: Option<fs::Error>, leader_address: String, changed: Vec<u32> }
    ForgetDatanodeRequest { node: u32, uid: Option<u32> }
    ForgetDatanodeReply { error: Option<fs::Error>, leader_address: String,
        step: Option<fs::DatanodeForgotten> }
    ScrubRequest { node: u32, chunks: Vec<u64>, uid: Option<u32> }
    ScrubReply { error: Option<fs::Error>, leader_address: String, datanodes: u32 }
    DashboardQuery { path: String, query: String }
    DashboardReply { status: u32, json: Bytes, error: Option<fs::Error>, leader_address: String }
    DatanodeMessage { kind: Option<datanode_message::Kind> }
    Register { uuid: String, cluster_id: String, address: String, rack: String, host: String,
        space: Option<DiskSpace>, file_systems: Vec<FileSystem>, version: String, pages_inventory: bool,
        new_directories: Vec<String> }
    FileSystem { id: u64, capacity: u64, available: u64 }
    DiskSpace { capacity: u64, available: u64, used: u64, replicas: u64, failed_dirs: u32, kept: u64,
        disks: u32 }
    Heartbeat { space: Option<DiskSpace>, scrub: Option<fs::ScrubInfo>, failed: Vec<fs::FailedDirectory>,
        draining: Vec<fs::DrainingDirectory>, traffic: Option<fs::IoCounters>, disks: Vec<fs::DiskInfo>,
        certificate: Option<fs::CertificateEnds>, file_systems: Vec<FileSystem> }
    Inventory { first: u64, next: u64, replicas: Vec<ReplicaReport>, digests: Vec<RangeDigest> }
    RangeDigest { range: u64, digest: u64 }
    InventoryOutdated {}
    ReplicaReport { chunk: u64, length: u64, sealed: bool, unchecked: bool, blake3: Bytes }
    OrderResult { order: u64, error: Option<fs::Error>, length: u64, blake3: Bytes,
        commits: Vec<fs::CommitRecord>, lost_commits: bool, is_original: bool, page: Option<Inventory> }
    CorruptReplica { chunk: u64, reason: String }
    NamenodeMessage { leader_address: String, kind: Option<namenode_message::Kind> }
    Registered { node: u32, cluster_id: String, heartbeat_ms: u32, incarnation: u64,
        keys: Option<CapabilityKeys>, calls_for_pages: bool, datanodes: u32 }
    CapabilityKeys { keys: Vec<CapabilityKey>, now_ns: i64 }
    CapabilityKey { epoch: u64, key: Bytes }
    HeartbeatAck { leaving: bool, keys: Option<CapabilityKeys>, feature_level: u32 }
    Order { id: u64, kind: Option<order::Kind> }
    SealReplica { chunk: u64, length: u64, verify: bool }
    DeleteReplica { chunk: u64 }
    ReadCommitRecords { chunk: u64 }
    CopyReplica { chunk: u64, length: u64, blake3: Bytes, sources: Vec<String>, bytes_per_second: u64,
        replace: bool }
    SendInventory { page: Option<InventoryPage> }
    InventoryPage { first: u64, next: u64, digests: bool }
    GatherReplica { chunk: u64, length: u64, sources: Vec<GatherSource>, pieces: Vec<GatherPiece>,
        bytes_per_second: u64 }
    GatherSource { chunk: u64, addresses: Vec<String> }
    GatherPiece { source: u32, offset: u64, length: u64 }
    ComputeReplica { chunk: u64, length: u64, blake3: Bytes, stripe: Option<fs::StripeInfo>,
        bytes_per_second: u64, last_resort: Vec<fs::StripePart> }
    ScrubReplicas { chunks: Vec<u64> }
    RaftBytes { cluster_id: String, payload: Bytes, from: u64, to: u64, feature_level: u32, version: String,
        incarnation: u64, needed_from: u64, certificate: Option<fs::CertificateEnds> }
    BalanceRequest { threshold_percent: u32, bytes_per_second: u64, uid: Option<u32> }
    BalanceReply { error: Option<fs::Error>, leader_address: String, mean: u32, lowest: u32, highest: u32,
        bytes_left: u64, moving: u64, moved_chunks: u64, moved_bytes: u64, balanced: bool, stuck: bool,
        waiting: u64 }
    SnapshotMetadataRequest { uid: Option<u32> }
    MetadataPart { data: Bytes, error: Option<fs::Error>, leader_address: String }
    SnapshotPart { head: Option<RaftBytes>, data: Bytes, offset: Option<u64>, is_last: bool }
    GetAuthorityRequest {}
    GetAuthorityReply { certificates: String, now_ns: i64 }
    EnrollRequest { secret: Bytes, role: i32, name: String, addresses: Vec<String>, node_key: Bytes,
        user_key: Bytes, dry_run: bool }
    RenewRequest { certificate: String, early: bool }
    CertificateReply { error: Option<fs::Error>, leader_address: String, certificates: Vec<HolderCertificate>,
        authorities: String, revocation_lists: String, namenodes: Vec<String>, cluster_id: String,
        next_ms: u64 }
    HolderCertificate { holder: String, chain: String }
    AuthorityRequest { action: Option<authority_request::Action> }
    CreateToken { role: i32, life_ms: u64, uses: Option<u32>, user: String }
    RevokeName { name: String }
    RotateAuthority { retire: bool }
    AuthorityReply { error: Option<fs::Error>, leader_address: String, result: String,
        signers: Vec<fs::Signer>, holders: Vec<fs::Holder>, tokens: Vec<fs::Token> }
}

all_variants! {
    call::Kind { Query(fs::Query), Mutation(MutationCall) }
    reply::Result { Error(fs::Error), Answer(fs::Answer), Outcome(fs::Outcome) }
    membership_request::Action { Join = 0, Remove = 1, TransferLeader = 2, FinalizeUpgrade = 3 }
    datanode_message::Kind { Register(Register), Heartbeat(Heartbeat), Inventory(Inventory),
        OrderResult(OrderResult), CorruptReplica(CorruptReplica), InventoryOutdated(InventoryOutdated) }
    namenode_message::Kind { Registered(Registered), Refused(fs::Error), Order(Order), Ack(HeartbeatAck) }
    order::Kind { Seal(SealReplica), Delete(DeleteReplica), Copy(CopyReplica), Inventory(SendInventory),
        Gather(GatherReplica), Scrub(ScrubReplicas), ReadCommits(ReadCommitRecords), Compute(ComputeReplica) }
    authority_request::Action { CreateToken(CreateToken), Revoke(RevokeName), Rotate(RotateAuthority) }
}
