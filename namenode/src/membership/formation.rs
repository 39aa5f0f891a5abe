//! The first commands of a new cluster.

use cairn_metadata::settings::{DEFAULT_TRASH_KEEP_MS, MIN_REPLICAS};
use cairn_proto::ROOT_INODE;
use cairn_proto::capability::RANGES_SETTING;
use cairn_proto::fs::{
    ChangeSetting, CloseSession, Command, Cred, InitializeCluster, Mutation, NodeRef, OpenSession,
    RaiseFeatureLevel, SetReplication, SetTrash, mutation,
};
use cairn_proto::protection::Protection;
use cairn_proto::trash::UNLINKS_SETTING;

use crate::propose::own;

/// Time for which a new cluster keeps removed files in the trash, in nanoseconds: a day.
const TRASH_KEEP_NS: i64 = DEFAULT_TRASH_KEEP_MS as i64 * 1_000_000;
/// Number of a cluster's first session.
const FIRST_SESSION: u64 = 1;

/// Returns the commands that form a cluster whose namenodes all support `feature_level`; they belong into one log entry.
/// The settings are made in a session, as by an administrator.
pub fn commands(
    record: InitializeCluster,
    feature_level: u32,
    policy: Protection,
    min_replicas: u32,
) -> Vec<Command> {
    let client = "formation of the cluster".to_owned();
    let has_capabilities = !record.secret.is_empty();
    let mut commands = vec![
        own(mutation::Op::InitializeCluster(record)),
        own(mutation::Op::RaiseFeatureLevel(RaiseFeatureLevel { level: feature_level })),
        own(mutation::Op::OpenSession(OpenSession { client, ..OpenSession::default() })),
    ];

    let mut in_session = vec![mutation::Op::SetTrash(SetTrash { keep_ns: TRASH_KEEP_NS })];
    if policy != Protection::Default {
        let (replication, coding) = policy.numbers();
        let root = NodeRef { inode: ROOT_INODE, ..NodeRef::default() };
        in_session.push(mutation::Op::SetReplication(SetReplication {
            at: Some(root),
            replication,
            coding: Some(coding),
            tiering: None,
            is_copied: false,
        }));
    }

    let set = |name: &str, value: u64| {
        mutation::Op::ChangeSetting(ChangeSetting { name: name.into(), value: Some(value), uid: None })
    };
    if min_replicas > 1 {
        in_session.push(set(MIN_REPLICAS, min_replicas.into()));
    }
    if has_capabilities {
        in_session.push(set(RANGES_SETTING, 1));
    }
    in_session.push(set(UNLINKS_SETTING, 1));

    in_session.push(mutation::Op::CloseSession(CloseSession {}));
    commands.extend((1..).zip(in_session).map(|(seq, op)| Command {
        session: FIRST_SESSION,
        seq,
        cred: Some(Cred::root()),
        mutation: Some(Mutation { op: Some(op) }),
        ..Command::default()
    }));
    commands
}
