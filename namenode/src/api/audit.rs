//! The audit log: which user has changed what, one line for each change that a client asked for.
//!
//! It goes where the namenode's log goes, under the target `audit`, and is written by the leader once the change has its
//! outcome. Changes in delegated directories are logged when their client sends them. Requests that are
//! no commands of the log are in [`administrator`].

pub mod administrator;

use cairn_metadata::store::View;
use cairn_metadata::{path_of, records};
use cairn_proto::fs::{
    Command, NodeRef, Outcome, change_mirror, clone_range, file_commit, mutation, outcome,
};
use cairn_proto::policy::Policy;

/// A change, with the names that it concerns.
#[derive(Debug, PartialEq)]
struct Change {
    operation: &'static str,
    source: Operand,
    target: Operand,
    /// The place of its operation in a series of delegated ones.
    index: usize,
}

impl Change {
    /// Whether the command with this outcome has made the change.
    fn is_made(&self, outcome: &Outcome) -> bool {
        match &outcome.result {
            Some(outcome::Result::Error(_)) => false,
            Some(outcome::Result::DelegatedOps(series)) => {
                series.outcomes.get(self.index).is_some_and(|own| self.is_made(own))
            }
            _ => true,
        }
    }
}

/// What a change is about.
#[derive(Debug, PartialEq)]
enum Operand {
    Path(Option<NodeRef>),
    Text(String),
    /// The path that an item of the trash was restored to, which the outcome has.
    Restored,
}

/// A client's command that is to be logged with its outcome.
#[derive(Debug)]
pub struct AuditEntry {
    session: u64,
    uid: u32,
    changes: Vec<Change>,
}

impl AuditEntry {
    /// Returns the entry of a command, if it changes the namespace.
    pub fn of(command: &Command) -> Option<AuditEntry> {
        let op = command.mutation.as_ref()?.op.as_ref()?;
        let changes = match op {
            mutation::Op::ApplyDelegatedOps(request) => {
                let ops = request.ops.iter().map(|op| op.mutation.as_ref()?.op.as_ref());
                let at = |index| move |change| Change { index, ..change };
                ops.enumerate()
                    .flat_map(|(index, op)| op.into_iter().flat_map(changes).map(at(index)))
                    .collect()
            }
            op => changes(op),
        };
        let uid = named_user(op).or(command.cred.as_ref().map(|cred| cred.uid)).unwrap_or(u32::MAX);
        (!changes.is_empty()).then_some(AuditEntry { session: command.session, uid, changes })
    }

    /// Logs the entry. `view` shows the state after the change.
    pub fn log(&self, view: &dyn View, outcome: &Outcome) {
        let session = records::session(view, self.session).ok().flatten().unwrap_or_default();
        let text = |operand: &Operand| match (operand, &outcome.result) {
            (Operand::Path(Some(at)), _) => path_of(view, at),
            (Operand::Text(text), _) => text.clone(),
            (Operand::Restored, Some(outcome::Result::Trash(item))) => {
                String::from_utf8_lossy(&item.path).into_owned()
            }
            _ => String::new(),
        };
        for change @ Change { operation, source, target, .. } in &self.changes {
            tracing::info!(
                target: "audit",
                allowed = change.is_made(outcome),
                uid = self.uid,
                client = session.client,
                owner = session.owner,
                operation,
                source = text(source),
                target = text(target),
            );
        }
    }
}

/// Returns the user of an administrative operation. Its credentials may be root's instead, for whoever runs the namenodes.
fn named_user(op: &mutation::Op) -> Option<u32> {
    use mutation::Op;
    match op {
        Op::ChangeSetting(request) => request.uid,
        Op::SetSchedule(request) => request.uid,
        Op::LockSnapshot(request) => request.uid,
        Op::AcceptRestore(request) => request.uid,
        Op::SetQuota(request) => request.uid,
        Op::SetUserLimit(request) => request.uid,
        Op::SetOwnerQuota(request) => request.uid,
        _ => None,
    }
}

/// Formats the limits that a request names: `bytes=100 inodes=none`.
fn limits<const N: usize>(limits: [(&str, Option<u64>, bool); N]) -> String {
    let named = limits.into_iter().filter_map(|(name, limit, is_cleared)| match limit {
        _ if is_cleared => Some(format!("{name}=none")),
        limit => limit.map(|limit| format!("{name}={limit}")),
    });
    Vec::from_iter(named).join(" ")
}

/// Returns the changes that an operation makes to names and attributes.
fn changes(op: &mutation::Op) -> Vec<Change> {
    use Operand::{Path, Text};
    use mutation::Op;
    let change = |operation, source, target| vec![Change { operation, source, target, index: 0 }];
    let one = |operation, at: &Option<NodeRef>| change(operation, Path(at.clone()), Path(None));
    let two = |operation, from: &Option<NodeRef>, to: &Option<NodeRef>| {
        change(operation, Path(from.clone()), Path(to.clone()))
    };
    let with =
        |operation, at: &Option<NodeRef>, text: String| change(operation, Path(at.clone()), Text(text));
    let name = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    match op {
        Op::Create(request) => one("create", &request.at),
        Op::Mkdir(request) => one("mkdir", &request.at),
        Op::Mknod(request) => one("mknod", &request.at),
        Op::Symlink(request) => one("symlink", &request.at),
        Op::Link(request) => two("link", &request.from, &request.at),
        Op::Rename(request) => two("rename", &request.from, &request.to),
        Op::Unlink(request) => one("unlink", &request.at),
        Op::Rmdir(request) => one("rmdir", &request.at),
        Op::SetAttr(request) => one("set_attr", &request.at),
        Op::SetXattr(request) => one("set_xattr", &request.at),
        Op::RemoveXattr(request) => one("remove_xattr", &request.at),
        Op::SetReplication(request) => {
            let coding = request.coding.unwrap_or(0);
            let policy = Policy::from_fields(request.replication, coding, request.tiering);
            let is_plain = coding == 0 && policy.tiering().is_none();
            let text = if is_plain { request.replication.to_string() } else { policy.to_string() };
            with("set_replication", &request.at, text)
        }
        Op::SetQuota(request) => {
            let (bytes, names) = (request.max_bytes, request.max_names);
            with(
                "set_quota",
                &request.at,
                limits([("bytes", bytes, request.clear_bytes), ("inodes", names, request.clear_names)]),
            )
        }
        Op::SetOwnerQuota(request) => {
            let set = request.set.unwrap_or_default();
            let named = [
                ("bytes", set.max_bytes, request.clear_bytes),
                ("inodes", set.max_inodes, request.clear_inodes),
            ];
            change(
                "set_owner_quota",
                Text(request.owner.unwrap_or_default().to_string()),
                Text(limits(named)),
            )
        }
        Op::SetUserLimit(request) => {
            let named = [("requests", request.requests_per_second), ("bytes", request.bytes_per_second)];
            let text = limits(named.map(|(name, limit)| (name, limit, limit == Some(0))));
            change("set_user_limit", Text(request.user.to_string()), Text(text))
        }
        Op::MoveToTrash(request) => one("move_to_trash", &request.at),
        Op::RestoreFromTrash(request) => {
            change("restore_from_trash", Text(format!("item {}", request.item)), Operand::Restored)
        }
        Op::RemoveTree(request) if request.mode() != cairn_proto::fs::RemovalMode::Check => {
            one("remove_tree", &request.at)
        }
        Op::PurgeTrash(request) => change("purge_trash", Text(format!("item {}", request.item)), Path(None)),
        Op::RestoreRemoved(request) => {
            let from = request.names.as_ref().map(|names| name(&names.path)).unwrap_or_default();
            change("restore_removed", Text(from), Text(name(&request.to)))
        }
        Op::PurgeRemoved(request) => change("purge_removed", Text(name(&request.path)), Path(None)),
        Op::CreateSnapshot(request) => with("create_snapshot", &request.at, name(&request.name)),
        Op::RemoveSnapshot(request) => with("remove_snapshot", &request.at, name(&request.name)),
        Op::RenameSnapshot(request) => with(
            "rename_snapshot",
            &request.at,
            format!("{}/{}", name(&request.name), name(&request.new_name)),
        ),
        Op::LockSnapshot(request) => {
            with("lock_snapshot", &request.at, format!("{}/lock_ms={}", name(&request.name), request.lock_ms))
        }
        Op::ChangeMirror(request) => {
            let step = request.step.as_ref().map_or("", |step| match step {
                change_mirror::Step::Claim(_) => "claim",
                change_mirror::Step::Begin(_) => "begin",
                change_mirror::Step::Publish(_) => "publish",
                change_mirror::Step::Promote(_) => "promote",
            });
            with("change_mirror", &request.at, step.into())
        }
        Op::SetSchedule(request) => {
            let lock = request.lock_ms.map(|lock_ms| format!(" lock_ms={lock_ms}")).unwrap_or_default();
            with(
                "set_schedule",
                &request.at,
                format!("every_ms={} keep={}{lock}", request.every_ms, request.keep),
            )
        }
        Op::AcceptRestore(_) => one("accept_restore", &None),
        Op::SetTrash(request) => change(
            "change_setting",
            Text("trash_keep_ms".into()),
            Text((request.keep_ns / 1_000_000).to_string()),
        ),
        Op::ChangeSetting(request) => {
            let value = request.value.map_or("unset".into(), |value| value.to_string());
            change("change_setting", Text(request.name.clone()), Text(value))
        }
        Op::CloneRange(request) => match &request.target {
            Some(clone_range::Target::Create(request)) => one("create", &request.at),
            _ => Vec::new(),
        },
        Op::Commit(request) => {
            let created = request.files.iter().filter_map(|file| match &file.target {
                Some(file_commit::Target::Create(request)) => Some(&request.at),
                _ => None,
            });
            created.flat_map(|at| one("create", at)).collect()
        }
        Op::Transaction(request) => {
            request.mutations.iter().filter_map(|mutation| mutation.op.as_ref()).flat_map(changes).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{
        ApplyDelegatedOps, Cred, DelegatedOp, DelegatedOpsOutcome, Mkdir, Mutation, Unlink,
    };

    use super::*;

    #[test]
    fn delegated_changes_are_entries_like_others() {
        let at = |path: &str| Some(NodeRef { inode: 1, path: path.as_bytes().to_vec().into() });
        let op = |op| DelegatedOp { mutation: Some(Mutation { op: Some(op) }), ..DelegatedOp::default() };
        let mkdir = mutation::Op::Mkdir(Mkdir { at: at("a"), ..Mkdir::default() });
        let unlink =
            mutation::Op::Unlink(Unlink { at: at("b"), skip_trash: false, remover: 0, is_journal: false });
        let ops = ApplyDelegatedOps { ops: vec![op(mkdir), op(unlink)], last: 0 };
        let command = |op| Command {
            cred: Some(Cred { uid: 7, ..Cred::root() }),
            mutation: Some(Mutation { op: Some(op) }),
            ..Command::default()
        };
        let entry = AuditEntry::of(&command(mutation::Op::ApplyDelegatedOps(ops))).unwrap();
        let operations: Vec<_> = entry.changes.iter().map(|change| change.operation).collect();
        assert_eq!((entry.uid, operations), (7, vec!["mkdir", "unlink"]));

        let results =
            [outcome::Result::Nothing(Default::default()), outcome::Result::Error(Default::default())];
        let outcomes = Vec::from(results.map(|result| Outcome { result: Some(result) }));
        let series = outcome::Result::DelegatedOps(DelegatedOpsOutcome { outcomes, must_return: false });
        let outcome = Outcome { result: Some(series) };
        assert_eq!(
            Vec::from_iter(entry.changes.iter().map(|change| change.is_made(&outcome))),
            [true, false]
        );

        assert!(AuditEntry::of(&command(mutation::Op::Allocate(Default::default()))).is_none());
    }
}
