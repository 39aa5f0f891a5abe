//! All fields and variants of the module `fs` in c4d9b22.

use bytes::Bytes;
use cairn_client::fs::*;

all_fields! {
    Cred { uid: u32, gid: u32, groups: Vec<u32> }
    NodeRef { inode: u64, path: Bytes }
    Attr { inode: u64, kind: i32, mode: u32, uid: u32, gid: u32, nlink: u32, size: u64, allocated: u64,
        atime_ns: i64, mtime_ns: i64, ctime_ns: i64, rdev: u32, replication: u32, version: u64, acl: bool,
        delegated: bool, block_size: u64, coding: u32, overwrites: u64, has_tail: bool, has_snapshots: bool }
    Extent { file_offset: u64, chunk: u64, chunk_offset: u64, length: u64 }
    Error { code: u32, detail: String, delegation: Option<DelegationConflict> }
    DelegationConflict { directory: u64, session: u64, tail_chunk: u64 }
    CreateFile { at: Option<NodeRef>, mode: u32, uid: u32, gid: u32, exclusive: bool, truncate: bool,
        open: bool, replication: u32, umask: u32, block_size: u64, lock_owner: u64, replace: bool,
        coding: u32, prefer_directory: bool }
    Mkdir { at: Option<NodeRef>, mode: u32, uid: u32, gid: u32, parents: bool, umask: u32, delegate: bool,
        delegate_shared: bool }
    Mknod { at: Option<NodeRef>, kind: i32, mode: u32, uid: u32, gid: u32, rdev: u32, umask: u32 }
    Symlink { at: Option<NodeRef>, target: Bytes, uid: u32, gid: u32 }
    Link { from: Option<NodeRef>, at: Option<NodeRef> }
    Rename { from: Option<NodeRef>, to: Option<NodeRef>, mode: i32 }
    Unlink { at: Option<NodeRef> }
    Rmdir { at: Option<NodeRef> }
    SetAttr { at: Option<NodeRef>, follow: bool, mode: Option<u32>, uid: Option<u32>, gid: Option<u32>,
        size: Option<u64>, atime_ns: Option<i64>, mtime_ns: Option<i64>, atime_now: bool, mtime_now: bool }
    SetXattr { at: Option<NodeRef>, name: Bytes, value: Bytes, mode: i32, drop_setgid: bool }
    RemoveXattr { at: Option<NodeRef>, name: Bytes }
    SetReplication { at: Option<NodeRef>, replication: u32, coding: Option<u32> }
    SetQuota { at: Option<NodeRef>, max_names: Option<u64>, max_bytes: Option<u64>, clear_names: bool,
        clear_bytes: bool, uid: Option<u32> }
    SetTrash { keep_ns: i64 }
    MoveToTrash { at: Option<NodeRef>, no_directory: bool }
    RestoreFromTrash { item: u64, to: Option<NodeRef>, parents: bool }
    PurgeTrash { item: u64 }
    FreeTrash { items: Vec<u64>, for_space: bool, leftovers: bool }
    RemoveTree { at: Option<NodeRef>, mode: i32, inode: u64, cursor: Bytes }
    CreateSnapshot { at: Option<NodeRef>, name: Bytes }
    RemoveSnapshot { at: Option<NodeRef>, name: Bytes }
    RenameSnapshot { at: Option<NodeRef>, name: Bytes, new_name: Bytes }
    ChangeMirror { at: Option<NodeRef>, step: Option<change_mirror::Step> }
    ClaimMirror { source: Option<MirrorSource>, take_over: bool }
    MirrorSource { cluster_id: String, directory: u64, path: Bytes }
    MirroredSnapshot { seq: u64, time_ns: i64, name: Bytes }
    MirrorRound { from: u64, to: Option<MirroredSnapshot> }
    Mirror { id: u64, directory: u64, path: Bytes, source: Option<MirrorSource>, session: u64, shown: u64,
        copy_of: Option<MirroredSnapshot>, round: Option<MirrorRound> }
    SetSchedule { at: Option<NodeRef>, every_ms: u64, keep: u32, uid: Option<u32> }
    AcceptRestore { incarnation: u64, uid: Option<u32> }
    AllocateChunk { replication: u32, exclude: Vec<u32>, client_host: String, targets: Vec<u32>,
        without_records: bool }
    FileCommit { extents: Vec<Extent>, mode: i32, size: Option<u64>, mtime_ns: Option<i64>,
        atime_ns: Option<i64>, lock_owner: u64, expected_size: Option<u64>, begins_tail: bool,
        ends_tail: bool, checks_quota: bool, target: Option<file_commit::Target> }
    CommitExtents { files: Vec<FileCommit> }
    ClearRange { inode: u64, offset: u64, length: u64, size: Option<u64>, mtime_ns: Option<i64> }
    CloneRange { source: u64, source_offset: u64, length: u64, offset: u64, mtime_ns: Option<i64>,
        whole: bool, target: Option<clone_range::Target> }
    SealChunk { chunk: u64, length: u64 }
    AtimeUpdate { inode: u64, atime_ns: i64, version: u64 }
    UpdateAtimes { files: Vec<AtimeUpdate> }
    OpenInode { inode: u64 }
    CloseInodes { inodes: Vec<u64> }
    OpenSession { client: String, owner: String, subdir: String }
    CloseSession {}
    LockRange { start: u64, end: u64, mode: i32, pid: u32 }
    SetLock { inode: u64, kind: i32, owner: u64, range: Option<LockRange>, replaces: Option<LockHolder> }
    LockHolder { session: u64, owner: u64 }
    ReserveInodes { count: u32 }
    DelegatedOp { time_ns: i64, inode: u64, mutation: Option<Mutation> }
    ApplyDelegatedOps { ops: Vec<DelegatedOp>, last: u64 }
    CommitRecord { number: u64, applied: u64, operation: Bytes, end: u64 }
    DelegateTree { inodes: Vec<u64>, shared: bool, or_partial: bool }
    ChangePortion { quota: u64, renew: bool, names: u64 }
    Portion { is_held: bool, names: u64, bytes: u64 }
    ReturnDelegations { directories: Vec<u64> }
    ExpectedInode { at: Option<NodeRef>, inode: u64, version: u64 }
    Transaction { expected: Vec<ExpectedInode>, mutations: Vec<Mutation> }
    InitializeCluster { cluster_id: String, default_replication: u32, chunk_size: u64, uid: u32, gid: u32,
        secret: Bytes }
    RegisterDatanode { uuid: String, address: String, rack: String, capacity: u64, host: String }
    SetDatanodeState { node: u32, state: i32, until_ns: i64, uid: Option<u32> }
    ExpireSession { session: u64, commits: Vec<CommitRecord>, successor: u64 }
    Setting { name: String, value: u64 }
    ChangeSetting { name: String, value: Option<u64>, uid: Option<u32> }
    UserLimit { user: u32, requests_per_second: u64, bytes_per_second: u64 }
    SetUserLimit { user: u32, requests_per_second: Option<u64>, bytes_per_second: Option<u64>,
        uid: Option<u32> }
    Event { number: u64, time_ns: i64, kind: i32, node: u64, name: String, value: String, chunks: u64,
        bytes: u64, lasted_ns: i64, term: u64, uid: Option<u32> }
    RecordEvents { events: Vec<Event> }
    AddReplica { chunk: u64, node: u32, blake3: Bytes }
    MarkReplicaForDeletion { chunk: u64, node: u32, bad: bool }
    ReplicaDeleted { chunk: u64, node: u32 }
    PurgeChunk { chunk: u64 }
    SetChunkDigest { chunk: u64, node: u32, blake3: Bytes }
    PurgeSnapshot { seq: u64 }
    ReduceBacklogs { inodes: Vec<u64> }
    BeginCompaction { length: u64, replication: u32 }
    ChunkPiece { chunk: u64, offset: u64, length: u64, new_offset: u64 }
    SwapExtents { into: u64, pieces: Vec<ChunkPiece> }
    BeginStripe { coding: u32, length: u64 }
    FormStripe { coding: u32, parts: Vec<StripeReplica> }
    StripeReplica { chunk: u64, node: u32 }
    DissolveStripe { chunk: u64 }
    RunSchedule { directory: u64, every_ms: u64, due_ns: i64 }
    RecordBackup { time_ns: i64, next_chunk: u64, result: Option<ScheduledBackup> }
    ScheduledBackup { namenode: u64, due_ns: i64, failure: String }
    SettleChunk { chunk: u64, length: u64 }
    Mutation { op: Option<mutation::Op> }
    IndexChunks {}
    ForgetDatanode { node: u32, doubtful: Vec<u32>, uid: Option<u32> }
    DatanodeForgotten { replicas: u64, end: bool }
    RaiseFeatureLevel { level: u32 }
    Command { session: u64, seq: u64, acked: u64, cred: Option<Cred>, mutation: Option<Mutation>, call: u64 }
    CommandBatch { time_ns: i64, commands: Vec<Command> }
    Empty {}
    ChunkAllocated { chunk: Option<ChunkInfo> }
    FileOutcome { offset: u64, result: Option<file_outcome::Result> }
    CommitOutcome { files: Vec<FileOutcome> }
    SessionOpened { session: u64 }
    DatanodeRegistered { node: u32 }
    Created { attr: Option<Attr>, existed: bool, lock_session: u64, replaced: u64 }
    LockConflict { range: Option<LockRange>, session: u64, owner: u64, attr: Option<Attr> }
    RangeDone { attr: Option<Attr>, length: u64 }
    ExtentsSwapped { pieces: u32, extents: u64, bytes: u64 }
    TreeUsage { inode: u64, path: Bytes, names: u64, bytes: u64, max_names: Option<u64>,
        max_bytes: Option<u64> }
    TrashItem { item: u64, path: Bytes, uid: u32, time_ns: i64, kind: i32, names: u64, bytes: u64 }
    TrashPurged { names: u64, end: bool }
    TreeRemoved { inode: u64, cursor: Bytes, end: bool, kept: Vec<KeptEntry> }
    KeptEntry { path: Bytes, error: Option<Error> }
    SnapshotInfo { seq: u64, inode: u64, directory: u64, path: Bytes, name: Bytes, time_ns: i64, records: u64,
        bytes: u64 }
    SnapshotPurged { records: u64, end: bool }
    InodesReserved { first: u64, count: u32 }
    DelegatedOpsOutcome { outcomes: Vec<Outcome>, must_return: bool }
    TransactionDone { outcomes: Vec<Outcome> }
    DelegatedTree { quota: u64, is_partial: bool, access_acl: Bytes, default_acl: Bytes, parent: u64,
        name: Bytes, directory: Option<Attr> }
    Outcome { result: Option<outcome::Result> }
    Stat { at: Option<NodeRef>, follow: bool }
    ReadLink { at: Option<NodeRef> }
    ListDirectory { at: Option<NodeRef>, after: Bytes, limit: u32, details: bool }
    DirectoryEntry { name: Bytes, attr: Option<Attr> }
    Listing { entries: Vec<DirectoryEntry>, end: bool, directory: Option<Attr>, details: Vec<InodeDetails>,
        chunks: Vec<ChunkInfo> }
    InodeDetails { inode: u64, version: u64, no_xattrs: bool, extents: Vec<Extent>, access_acl: Bytes,
        default_acl: Bytes }
    Access { at: Option<NodeRef>, follow: bool, mask: u32 }
    GetXattr { at: Option<NodeRef>, name: Bytes }
    ListXattr { at: Option<NodeRef> }
    AccessWithXattr { access: Option<Access>, name: Bytes }
    AttrWithXattr { attr: Option<Attr>, value: Option<Bytes> }
    ListWithXattr { list: Option<ListDirectory>, name: Bytes }
    ListingWithXattr { listing: Option<Listing>, values: Vec<Bytes> }
    GetLayout { at: Option<NodeRef>, follow: bool, offset: u64, length: u64, limit: u32 }
    ReplicaInfo { node: u32, address: String, host: String, rack: String, liveness: i32, bad: bool,
        capability: Bytes, stripe: Option<StripeInfo> }
    StripeInfo { coding: u32, index: u32, parts: Vec<StripePart>, capability: Bytes }
    StripePart { chunk: u64, length: u64, addresses: Vec<String> }
    ChunkInfo { chunk: u64, state: i32, length: u64, live_bytes: u64, replication: u32, session: u64,
        replicas: Vec<ReplicaInfo>, blake3: Bytes, kept_bytes: u64, coding: u32,
        computed_by: Vec<ReplicaInfo>, others: Vec<PlacedPart> }
    Layout { attr: Option<Attr>, extents: Vec<Extent>, chunks: Vec<ChunkInfo>, end: bool }
    OpenFile { inode: u64, length: u64 }
    GetChunk { chunk: u64 }
    GetCall { call: u64 }
    CallStatus { done: bool }
    StatFs { inode: u64 }
    FsStats { capacity: u64, available: u64, inodes: u64, chunks: u64, live_bytes: u64,
        default_replication: u32, chunk_size: u64, cluster_id: String, limits: Vec<TreeUsage>, snapshots: u64,
        kept_bytes: u64, trash_bytes: u64, feature_level: u32, safe_mode: bool, used: Option<u64>,
        garbage: u64 }
    DatanodeInfo { node: u32, uuid: String, address: String, host: String, rack: String, liveness: i32,
        admin: i32, capacity: u64, available: u64, used: u64, replicas: u64, last_heard_ms: u64,
        failed_dirs: u32, scrub: Option<ScrubInfo>, rival: String, failed: Vec<FailedDirectory>,
        until_ns: i64, draining: Vec<DrainingDirectory>, vacant: bool, traffic: Option<IoCounters>,
        silent_since_ns: i64, version: String, awaited_ms: u64, certificate: Option<CertificateEnds>,
        lacks_coding: bool, disks: Vec<DiskInfo> }
    DiskInfo { path: String, capacity: u64, available: u64, used: u64, replicas: u64 }
    IoCounters { bytes_read: u64, bytes_written: u64 }
    FailedDirectory { path: String, cause: String }
    DrainingDirectory { path: String, replicas: u64, bytes: u64 }
    ScrubInfo { enabled: bool, verified: u64, left: u64, pass_began_ns: i64, full_pass_ns: i64,
        next_pass_ns: i64, found: u64, mended: u64 }
    NamenodeInfo { id: u64, address: String, leader: bool, voter: bool, matched: u64, reachable: bool,
        version: String, feature_level: u32, certificate: Option<CertificateEnds> }
    CertificateEnds { own_ns: i64, authority_ns: i64 }
    CertificatesInfo { now_ns: i64, life_ms: u64 }
    RepairInfo { under_replicated: u64, missing: u64, surplus: u64, in_flight: u64, bytes_left: u64,
        bytes_copied: u64, bytes_per_second: u64, chunks_repaired: u64, seconds_left: Option<u64>,
        counting: bool, decommissioning: u64, lack_datanodes: u64, lack_space: u64, most_wanted: u32,
        needed_node: u32, at_risk_chunks: u64, at_risk_bytes: u64, auditing: bool, waiting: u64, paused: bool
        }
    CopyInfo { from: u32, to: u32, chunks: u64, bytes: u64 }
    GetLock { inode: u64, kind: i32, session: u64, owner: u64, range: Option<LockRange> }
    GetUsage { at: Option<NodeRef> }
    Usage { tree: Option<TreeUsage>, limits: Vec<TreeUsage> }
    ListQuotas { after: u64, limit: u32 }
    QuotaList { trees: Vec<TreeUsage>, end: bool }
    ListTrash { all: bool, after: u64 }
    TrashList { items: Vec<TrashItem>, next: u64, keep_ns: i64 }
    ListSnapshots { at: Option<NodeRef>, after_name: Bytes, before: u64 }
    SnapshotList { snapshots: Vec<SnapshotInfo>, end: bool, next: u64 }
    ListChanged { at: Option<NodeRef>, from: u64, to: u64, after: Bytes, inodes: Vec<u64> }
    ListInodes { list: Option<ListDirectory>, inodes: Vec<u64> }
    DirectoryInodes { directory: u64, inodes: Vec<u64>, all: bool }
    ChangedList { directories: Vec<DirectoryInodes>, next: Bytes }
    FsckFile { at: Option<NodeRef>, offset: u64, limit: u32 }
    FsckFileReply { attr: Option<Attr>, extents: Vec<Extent>, chunks: Vec<ChunkInfo>, end: bool,
        problems: Vec<String> }
    FsckChunks { from: u64, limit: u32 }
    ChunkProblem { chunk: u64, what: String }
    FsckChunksReply { chunks: Vec<ChunkInfo>, problems: Vec<ChunkProblem>, next: u64 }
    FsckNode { node: u32, from: u64, limit: u32 }
    PlacedReplica { chunk: u64, state: i32, length: u64, dropping: bool, holders: Vec<u32>, restored_by: u32,
        others: Vec<PlacedPart> }
    PlacedPart { chunk: u64, holders: Vec<u32> }
    FsckNodeReply { replicas: Vec<PlacedReplica>, next: u64, next_chunk: u64 }
    ListSessions { after: u64 }
    SessionInfo { session: u64, client: String, owner: String, opened_ns: i64, open_files: u64, locks: u64,
        open_chunks: u64, last_heard_ms: Option<u64> }
    SessionList { sessions: Vec<SessionInfo>, next: u64 }
    TrafficCounts { requests: u64, bytes_read: u64, bytes_written: u64 }
    ListTraffic { limit: u32 }
    UserTraffic { user: u32, name: String, total: Option<TrafficCounts>, per_second: Option<TrafficCounts>,
        delayed: u64, limit: Option<UserLimit> }
    ClientTraffic { client: String, owner: String, session: u64, connected_ns: i64, users: Vec<u32>,
        total: Option<TrafficCounts>, per_second: Option<TrafficCounts> }
    TrafficList { users: Vec<UserTraffic>, clients: Vec<ClientTraffic>, total: Option<TrafficCounts>,
        all_users: u64, all_clients: u64 }
    ListUserLimits {}
    UserLimitList { limits: Vec<UserLimit> }
    ListSettings {}
    SettingInfo { name: String, value: u64, changed: bool, unit: String, about: String }
    SettingList { settings: Vec<SettingInfo> }
    ListSchedules {}
    ScheduleInfo { directory: u64, path: Bytes, every_ms: u64, keep: u32, done_ns: i64, next_ns: i64,
        overdue: bool, backups: Vec<ScheduledBackup> }
    ScheduleList { schedules: Vec<ScheduleInfo> }
    GetStatus {}
    ListEvents { after: u64 }
    EventList { events: Vec<Event> }
    ClusterStatus { fs: Option<FsStats>, datanodes: Vec<DatanodeInfo>, namenodes: Vec<NamenodeInfo>,
        repair: Option<RepairInfo>, open_chunks: u64, sealed_chunks: u64, sessions: u64, term: u64,
        applied: u64, files: u64, directories: u64, compaction: Option<Box<CompactionInfo>>,
        work: Option<Box<LeaderStats>>, copies: Vec<CopyInfo>, events: Vec<Event>,
        stripes: Option<StripesInfo>, waits: Vec<SessionWait>, mirrors: Vec<Mirror>,
        restore: Option<RestoreInfo>, backups: Option<BackupsInfo>, certificates: Option<CertificatesInfo> }
    SessionWait { session: u64, client: String, reason: i32, waited_ms: u64, left_ms: u64, nodes: Vec<u32>,
        chunks: Vec<u64> }
    RestoreInfo { incarnation: u64, restored_ns: i64, state_ns: i64, unknown_replicas: u64,
        unknown_bytes: u64, unreported: u32 }
    BackupsInfo { last_backup_ns: i64, hold_broken_ns: i64, schedule: Option<ScheduleInfo>,
        snapshot_schedules: u32, snapshots_overdue: u32 }
    StripesInfo { stripes: u64, candidates: u64, forming: u64, restoring: u64, lack_datanodes: u64,
        most_parts: u32 }
    LeaderStats { mutations: u64, mutation_ns: u64, queries: u64, query_ns: u64, commits: u64, commit_ns: u64
        }
    CompactionInfo { enabled: bool, garbage_bytes: u64, dead_chunks: u64, candidates: u64, in_flight: u64,
        bytes_copied: u64, chunks_emptied: u64, bytes_rewritten: u64 }
    Query { op: Option<query::Op> }
    XattrNames { names: Vec<Bytes> }
    Answer { result: Option<answer::Result> }
    Authority { version: u64, signers: Vec<Signer>, certificate_life_ms: u64 }
    Signer { certificate: String, key: String, subject: String, not_after_ns: i64, cross_certificate: String,
        revoked: Vec<Issued>, revocation_list: String }
    Holder { name: String, public_key: Bytes, uri: String, addresses: Vec<String>, life_ms: u64,
        certificates: Vec<Issued>, newest: String, revoked: bool, token: Bytes }
    Issued { serial: Bytes, signer: String, issued_ns: i64, not_after_ns: i64, in_use: bool }
    Token { digest: Bytes, role: i32, not_after_ns: i64, uses_left: Option<u32>, user: String, maker: String }
    ChangeAuthority { version: u64, authority: Option<Authority>, holders: Vec<Holder>, tokens: Vec<Token>,
        removed_tokens: Vec<Bytes>, event: Option<Event> }
    HashNames { directory: u64, from: Bytes, before: Bytes }
    NameHashes { hashes: Vec<u32>, before: Bytes }
}

all_variants! {
    change_mirror::Step { Claim(ClaimMirror), Begin(MirrorRound), Publish(MirroredSnapshot), Promote(Empty) }
    file_commit::Target { Inode(u64), Create(CreateFile) }
    clone_range::Target { Inode(u64), Create(CreateFile) }
    mutation::Op { Create(CreateFile), Mkdir(Mkdir), Mknod(Mknod), Symlink(Symlink), Link(Link),
        Rename(Rename), Unlink(Unlink), Rmdir(Rmdir), SetAttr(SetAttr), SetXattr(SetXattr),
        RemoveXattr(RemoveXattr), SetReplication(SetReplication), Allocate(AllocateChunk),
        Commit(CommitExtents), Seal(SealChunk), Open(OpenInode), Close(CloseInodes), OpenSession(OpenSession),
        CloseSession(CloseSession), SetLock(SetLock), ClearRange(ClearRange), CloneRange(CloneRange),
        UpdateAtimes(UpdateAtimes), SetQuota(SetQuota), SetTrash(SetTrash), MoveToTrash(MoveToTrash),
        RestoreFromTrash(RestoreFromTrash), PurgeTrash(PurgeTrash), RemoveTree(RemoveTree),
        ReserveInodes(ReserveInodes), ApplyDelegatedOps(ApplyDelegatedOps),
        ReturnDelegations(ReturnDelegations), ChangePortion(ChangePortion), DelegateTree(DelegateTree),
        CreateSnapshot(CreateSnapshot), RemoveSnapshot(RemoveSnapshot), RenameSnapshot(RenameSnapshot),
        ChangeMirror(ChangeMirror), SetSchedule(SetSchedule), AcceptRestore(AcceptRestore),
        SetUserLimit(SetUserLimit), InitializeCluster(InitializeCluster), RegisterDatanode(RegisterDatanode),
        SetDatanodeState(SetDatanodeState), ExpireSession(ExpireSession), AddReplica(AddReplica),
        MarkReplicaForDeletion(MarkReplicaForDeletion), ReplicaDeleted(ReplicaDeleted),
        PurgeChunk(PurgeChunk), SetChunkDigest(SetChunkDigest), BeginCompaction(BeginCompaction),
        SwapExtents(SwapExtents), PurgeSnapshot(PurgeSnapshot), FreeTrash(FreeTrash),
        RaiseFeatureLevel(RaiseFeatureLevel), RecordEvents(RecordEvents), ChangeSetting(ChangeSetting),
        BeginStripe(BeginStripe), FormStripe(FormStripe), DissolveStripe(DissolveStripe),
        RunSchedule(RunSchedule), RecordBackup(RecordBackup), SettleChunk(SettleChunk),
        IndexChunks(IndexChunks), ForgetDatanode(ForgetDatanode), ReduceBacklogs(ReduceBacklogs),
        ChangeAuthority(Box<ChangeAuthority>), Transaction(Transaction) }
    file_outcome::Result { Attr(Attr), Error(Error) }
    outcome::Result { Error(Error), Nothing(Empty), Attr(Attr), Created(Created), Allocated(ChunkAllocated),
        Commit(CommitOutcome), Session(SessionOpened), Datanode(DatanodeRegistered), Lock(LockConflict),
        Range(RangeDone), Swapped(ExtentsSwapped), Usage(TreeUsage), Trash(TrashItem),
        TrashPurged(TrashPurged), TreeRemoved(TreeRemoved), Reserved(InodesReserved),
        DelegatedOps(DelegatedOpsOutcome), DelegatedTree(Box<DelegatedTree>), Snapshot(SnapshotInfo),
        SnapshotPurged(SnapshotPurged), Transaction(TransactionDone), DatanodeForgotten(DatanodeForgotten),
        Portion(Portion) }
    session_wait::Reason { Lease = 0, CommitRecords = 1, Recall = 2 }
    query::Op { Stat(Stat), ReadLink(ReadLink), List(ListDirectory), GetXattr(GetXattr), ListXattr(ListXattr),
        Layout(GetLayout), Chunk(GetChunk), StatFs(StatFs), Status(GetStatus), GetLock(GetLock),
        Access(Access), FsckFile(FsckFile), FsckChunks(FsckChunks), FsckNode(FsckNode), Usage(GetUsage),
        ListQuotas(ListQuotas), HashNames(HashNames), ListTrash(ListTrash), ListSnapshots(ListSnapshots),
        OpenFile(OpenFile), Call(GetCall), ListEvents(ListEvents), ListSessions(ListSessions),
        ListSettings(ListSettings), ListSchedules(ListSchedules), AccessWithXattr(AccessWithXattr),
        ListWithXattr(ListWithXattr), ListChanged(ListChanged), ListInodes(ListInodes),
        ListTraffic(ListTraffic), ListUserLimits(ListUserLimits) }
    answer::Result { Error(Error), Attr(Attr), Bytes(Bytes), Listing(Listing), Names(XattrNames),
        Layout(Layout), Chunk(ChunkInfo), Fs(FsStats), Status(ClusterStatus), Lock(LockConflict),
        FileCheck(FsckFileReply), ChunksCheck(FsckChunksReply), NodeCheck(FsckNodeReply), Usage(Usage),
        Quotas(QuotaList), Trash(TrashList), Snapshots(SnapshotList), Call(CallStatus), Events(EventList),
        Sessions(SessionList), Settings(SettingList), Schedules(ScheduleList), AttrWithXattr(AttrWithXattr),
        ListingWithXattr(ListingWithXattr), Changed(ChangedList), NameHashes(NameHashes),
        Traffic(TrafficList), UserLimits(UserLimitList) }
    FileKind { Unspecified = 0, File = 1, Directory = 2, Symlink = 3, Fifo = 4, Socket = 5, CharDevice = 6,
        BlockDevice = 7 }
    RenameMode { Replace = 0, NoReplace = 1, Exchange = 2 }
    XattrMode { Set = 0, Create = 1, Replace = 2 }
    RemovalMode { Step = 0, Check = 1, AtOnce = 2, Checked = 3, Entry = 4 }
    CommitMode { Set = 0, Append = 1 }
    LockKind { Unspecified = 0, Fcntl = 1, Flock = 2 }
    LockMode { Unlocked = 0, Shared = 1, Exclusive = 2 }
    AdminState { Normal = 0, Decommissioning = 1, Maintenance = 2 }
    EventKind { Unspecified = 0, LeaderElected = 1, DatanodeAdded = 2, DatanodeDead = 3, DatanodeLive = 4,
        DatanodeState = 5, ChunksWhole = 6, ChunksLacking = 7, ChunksMissing = 8, SettingChanged = 9,
        UpgradeFinalized = 10, Restored = 30, RestoreAccepted = 31, BackupHoldBroken = 32,
        ScheduleChanged = 33, DatanodeForgotten = 40, Administered = 690, DirectoryAdded = 691,
        DirectoryFailed = 692, DirectoryCleared = 693, DatanodeDrained = 694, NamenodeJoined = 695,
        NamenodeLeft = 696 }
    ChunkState { Unspecified = 0, Open = 1, Sealed = 2 }
    Liveness { Unknown = 0, Live = 1, Suspect = 2, Dead = 3 }
    TokenRole { Client = 0, Datanode = 1, Namenode = 2 }
}
