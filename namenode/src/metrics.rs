//! Counters of a namenode's operations.

use std::sync::atomic::{AtomicU64, Ordering};

use cairn_ops::metrics::{Histogram, OpHistograms};
use cairn_proto::fs::{LeaderStats, mutation, query};

/// Counters of one namenode, since its start.
#[derive(Debug)]
pub struct Metrics {
    /// Time from the proposal of a mutation to its outcome, by name.
    pub mutations: OpHistograms,
    /// Time to answer a query, by name.
    pub queries: OpHistograms,
    /// Time from submitting an entry to the log until it was applied.
    pub commits: Histogram,
    /// Number of commands in those entries.
    commands: AtomicU64,
}

impl Default for Metrics {
    fn default() -> Metrics {
        Metrics {
            mutations: OpHistograms::new(MUTATIONS),
            queries: OpHistograms::new(QUERIES),
            commits: Histogram::default(),
            commands: AtomicU64::new(0),
        }
    }
}

impl Metrics {
    /// Counts an entry with `commands` commands that was submitted to the log.
    pub fn proposed(&self, commands: usize) {
        self.commands.fetch_add(commands as u64, Ordering::Relaxed);
    }

    /// Returns the totals of all counters.
    pub fn work(&self) -> LeaderStats {
        let nanoseconds = |seconds: f64| (seconds * 1e9) as u64;
        let ((mutations, mutating), (queries, querying)) = (self.mutations.totals(), self.queries.totals());
        LeaderStats {
            mutations,
            mutation_ns: nanoseconds(mutating),
            queries,
            query_ns: nanoseconds(querying),
            commits: self.commits.count(),
            commit_ns: nanoseconds(self.commits.seconds()),
        }
    }

    /// Returns the number of commands submitted to the log.
    pub fn commands(&self) -> u64 {
        self.commands.load(Ordering::Relaxed)
    }
}

/// Returns the name of a query; empty if the number is unknown.
pub fn query_name(number: usize) -> &'static str {
    QUERIES.get(number).copied().unwrap_or_default()
}

/// Returns the name of a mutation; empty if the number is unknown.
pub fn mutation_name(number: usize) -> &'static str {
    MUTATIONS.get(number).copied().unwrap_or_default()
}

/// Numbers the variants of an enum, and names them.
macro_rules! named {
    ($names:ident, $number:ident, $op:path, $($variant:ident => $name:literal),+ $(,)?) => {
        const $names: &[&str] = &[$($name),+];

        /// Returns the index of an operation among the counters.
        pub fn $number(op: &$op) -> usize {
            use $op::*;
            #[derive(Clone, Copy)]
            enum Place { $($variant),+ }
            match op { $($variant(..) => Place::$variant as usize),+ }
        }
    };
}

named!(MUTATIONS, mutation_number, mutation::Op,
    Create => "create", Mkdir => "mkdir", Mknod => "mknod", Symlink => "symlink", Link => "link",
    Rename => "rename", Unlink => "unlink", Rmdir => "rmdir", SetAttr => "set_attr", SetXattr => "set_xattr",
    RemoveXattr => "remove_xattr", SetReplication => "set_replication", Allocate => "allocate",
    Commit => "commit", Seal => "seal", Open => "open", Close => "close", OpenSession => "open_session",
    CloseSession => "close_session", SetLock => "set_lock", ClearRange => "clear_range",
    CloneRange => "clone_range", UpdateAtimes => "mark_read", InitializeCluster => "form_cluster",
    RegisterDatanode => "register_datanode", SetDatanodeState => "set_datanode_state",
    ExpireSession => "expire_session", RevokeState => "revoke_state",
    AddReplica => "add_replica", MarkReplicaForDeletion => "drop_replica",
    ReplicaDeleted => "forget_replica", PurgeChunk => "purge_chunk", SetChunkDigest => "record_digest",
    BeginCompaction => "begin_compaction", SwapExtents => "swap_extents",
    BeginStripe => "begin_stripe", FormStripe => "form_stripe", DissolveStripe => "dissolve_stripe",
    SetQuota => "set_quota",
    SetTrash => "set_trash", MoveToTrash => "discard", RestoreFromTrash => "restore",
    PurgeTrash => "purge_trash", CreateSnapshot => "create_snapshot", RemoveSnapshot => "remove_snapshot",
    RenameSnapshot => "rename_snapshot", LockSnapshot => "lock_snapshot", ChangeMirror => "change_mirror",
    PurgeSnapshot => "purge_snapshot", ReserveInodes => "reserve_inodes", ApplyDelegatedOps => "series", ReturnDelegations => "hand_back",
    ChangePortion => "change_portion", ReserveQuota => "reserve_quota",
    DelegateTree => "delegate_tree", RemoveTree => "remove_tree", FreeTrash => "free_trash",
    RaiseFeatureLevel => "raise_feature_level", RecordEvents => "record_events",
    ChangeSetting => "change_setting", Transaction => "transaction",
    SetSchedule => "set_schedule", RunSchedule => "run_schedule", RecordBackup => "record_backup",
    AcceptRestore => "accept_restore", SettleChunk => "settle_chunk",
    ReviewPolicy => "review_policy", RecordRollback => "record_rollback", RecordClasses => "record_classes",
    IndexChunks => "index_chunks", ForgetDatanode => "forget_datanode", ReduceBacklogs => "reduce_backlogs",
    ChangeAuthority => "change_authority", SetUserLimit => "set_user_limit",
    RestoreRemoved => "restore_removed", PurgeRemoved => "purge_removed", ExpireRemoved => "expire_removed",
    SetOwnerQuota => "set_owner_quota",
);

named!(QUERIES, query_number, query::Op,
    Stat => "stat", ReadLink => "read_link", List => "list", GetXattr => "get_xattr",
    ListXattr => "list_xattr", Layout => "layout", Chunk => "chunk", StatFs => "stat_fs",
    Status => "status", GetLock => "get_lock", Access => "access", FsckFile => "check_file",
    ListTraffic => "list_traffic", ListUserLimits => "list_user_limits",
    FsckChunks => "check_chunks", FsckNode => "check_node", Usage => "usage",
    ListQuotas => "list_quotas", ListTrash => "list_trash", ListSnapshots => "list_snapshots",
    OpenFile => "open_file", ListEvents => "list_events", ListSessions => "list_sessions",
    ListSettings => "list_settings", ListChanged => "list_changed", ListInodes => "list_inodes",
    ListSchedules => "list_schedules", HashNames => "hash_names", PolicyProgress => "policy_progress",
    Call => "call", AccessWithXattr => "access_with_xattr", ListWithXattr => "list_with_xattr",
    ListRemoved => "list_removed", ListOwners => "list_owners", FsckOwners => "check_owners",
);

#[cfg(test)]
mod tests {
    use cairn_proto::fs;

    use super::*;

    #[test]
    fn every_operation_has_its_name() {
        assert_eq!(MUTATIONS[mutation_number(&mutation::Op::Seal(fs::SealChunk::default()))], "seal");
        assert_eq!(MUTATIONS[mutation_number(&mutation::Op::Create(fs::CreateFile::default()))], "create");
        assert_eq!(QUERIES[query_number(&query::Op::FsckNode(fs::FsckNode::default()))], "check_node");
    }
}
