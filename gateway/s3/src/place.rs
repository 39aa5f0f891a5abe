//! Giving content its key: in one step, with all that S3 keeps about it.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    Attr, CloneRange, CreateFile, Cred, ExpectedInode, FileKind, NodeRef, Rename, RenameMode, SetAttr,
    clone_range, outcome,
};
use cairn_proto::path::by_inode;
use cairn_proto::policy::Policy;
use cairn_proto::{ErrorCode, acl};

use crate::call::Call;
use crate::conditions::{Condition, precondition_failed};
use crate::directories::create_parents;
use crate::error::{Result, contended, unless_missing};
use crate::gateway::{Gateway, now_ns};
use crate::key_path::{ObjectPath, node, of_parent};
use crate::object_record::ObjectRecord;
use crate::receive::{Content, NewObject, StagedFile, new_file};
use crate::rights::{Canned, Rights};
use crate::shared_prefix;
use crate::wire::{set_xattr, unchanged, unlink_for_good, with_xattr};

/// Mode of new files.
const MODE: u32 = 0o666;
/// The attribute with the access control list that Samba enforces on a mount.
const SAMBA_LIST: &[u8] = b"security.NTACL";
/// Number of attempts while others change the same key or its directories.
const MAX_ATTEMPTS: u32 = 64;
/// Longest pause before another attempt. Of the writers of one key, one succeeds at a time.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Puts content under its key, where it replaces what is there if the call's conditions hold. Returns the record as it was
/// stored.
pub async fn place(call: &Call, new: NewObject, to: &ObjectPath) -> Result<ObjectRecord> {
    call.check_confined(to).await?;
    shared_prefix::check(call, to).await?;
    let NewObject { ref content, mut record, wanted, also, policy } = new;
    let condition = Condition::of(&call.headers);
    let (gateway, cred) = (&call.gateway, &call.caller.cred);
    (record.mtime_ns, record.overwrites, record.public) =
        (now_ns(), 0, wanted.canned == Some(Canned::Public));
    record.tracked = true;
    let mut by_rename = false;
    // The name under which the file is created, if that is not its key. It is gone when the step is done.
    let mut temporary = None;
    for attempt in 0..MAX_ATTEMPTS {
        let replaced = if condition.is_absent() { None } else { call.replaced(to).await? };
        let (old, kept) = replaced.map_or((None, None), |(attr, rights)| (Some(attr), rights));
        let mut expected = expected(call, to, old.as_ref()).await?;
        let is_new = expected.is_empty();
        if let Some((directory, _)) = &also {
            if call.files.metadata(by_inode(directory.inode)).await?.version != directory.version {
                return Err(contended());
            }
            expected.push(unchanged(by_inode(directory.inode), directory));
        }
        // A canned list replaces all others. The step fails if the old file changes meanwhile.
        let mut samba_list = None;
        if kept.is_some() && wanted.canned.is_none() {
            let found = unless_missing(with_xattr(&gateway.root, to.node(), true, 0, SAMBA_LIST).await)?;
            samba_list = found.and_then(|(_, list)| list);
        }
        let mut rights = wanted.rights(cred, kept);
        if by_rename && rights.is_none() {
            let directory = gateway.with_list(node(to.directory()), true, acl::DEFAULT).await;
            let (directory, list) = directory.map_err(of_parent)?;
            rights = Some(Rights::inherited(cred, MODE, &directory, list));
        }
        if let (Content::Staged(file), true) = (content, by_rename) {
            record.overwrites = gateway.cluster.stat(cred, by_inode(file.inode), false).await?.overwrites;
        }
        let settable = rights.as_ref().map(|rights| rights.settable_by(cred));
        let step = Step {
            record: &record,
            to,
            replaces: old.is_some(),
            rights: settable.as_ref(),
            samba_list,
            policy,
        };
        let mut ops = match content {
            Content::Staged(file) if by_rename => step.renamed(file),
            content => step.copied(call, content, temporary.as_ref()).await?,
        };
        ops.extend(also.as_ref().map(|(_, op)| op.clone()));
        let error = match call.transact(expected, ops).await {
            Ok(outcomes) => {
                if let Content::Staged(file) = content {
                    call.staged.lock().retain(|path| *path != file.path);
                }
                if let Some(rights) = rights.filter(|rights| Some(rights) != settable.as_ref()) {
                    hand_over(gateway, &outcomes, &rights, to).await;
                }
                return Ok(record);
            }
            Err(error) => error,
        };
        match error.code {
            ErrorCode::Exists if condition.is_absent() => return Err(precondition_failed()),
            // A rename replaces more than a create: symbolic links, and files that the user may not write.
            ErrorCode::Exists if old.is_some() && temporary.is_none() => {
                temporary = Some(node(&to.beside(&format!(".{:032x}", rand::random::<u128>()))));
            }
            ErrorCode::TooLarge if matches!(content, Content::Staged(_)) && !by_rename => by_rename = true,
            ErrorCode::NotFound if is_new => create_parents(call, to).await?,
            // The key has changed since it was looked at.
            ErrorCode::Exists | ErrorCode::Stale | ErrorCode::NotFound => {
                let longest = MAX_PAUSE.min(Duration::from_millis(2 << attempt.min(16)));
                tokio::time::sleep(longest.mul_f64(rand::random())).await;
            }
            _ => return Err(of_parent(error)),
        }
    }
    Err(contended())
}

/// Returns the state of the key on which the step depends, if the condition holds now. The rights of `old` are kept, so a
/// change of its mode in between has the step made anew.
async fn expected(call: &Call, to: &ObjectPath, old: Option<&Attr>) -> Result<Vec<ExpectedInode>> {
    let condition = Condition::of(&call.headers);
    let mut expected: Vec<_> = old.map(|old| unchanged(to.node(), old)).into_iter().collect();
    if condition.is_absent() || condition == Condition::default() {
        return Ok(expected);
    }
    let found = call.find_at(to).await?;
    condition.check(found.as_ref())?;
    let Some(object) = found else { return Ok(expected) };
    let is_link = old.is_some_and(|old| old.kind() == FileKind::Symlink);
    expected.push(unchanged(if is_link { by_inode(object.attr.inode) } else { to.node() }, &object.attr));
    Ok(expected)
}

/// Gives a new object the owner and the group that only root can give it. Until then, and after a failure, it is its
/// writer's, and has no reader that it should not have.
async fn hand_over(gateway: &Gateway, outcomes: &[outcome::Result], rights: &Rights, to: &ObjectPath) {
    // The last change with attributes as its outcome is that of the file's rights.
    let last = outcomes.iter().rfind(|outcome| matches!(outcome, outcome::Result::Attr(_)));
    let Some(outcome::Result::Attr(file)) = last else { return };
    let at = by_inode(file.inode);
    let expected = vec![unchanged(at.clone(), file)];
    if let Err(error) = gateway.cluster.transact(&Cred::root(), expected, rights.changes(&at).into()).await {
        tracing::warn!(%error, path = to.path, "owner and group of an object not restored; it stays its writer's");
    }
}

/// One attempt to give content its key.
struct Step<'a> {
    record: &'a ObjectRecord,
    to: &'a ObjectPath,
    /// Whether something has the key.
    replaces: bool,
    /// `None`: those that the directory hands down, like every new file's.
    rights: Option<&'a Rights>,
    samba_list: Option<Bytes>,
    policy: Policy,
}

impl Step<'_> {
    /// Returns the changes that create a file with the content in the directory of the key.
    async fn copied(&self, call: &Call, content: &Content, temporary: Option<&NodeRef>) -> Result<Vec<Op>> {
        let new = temporary.cloned().unwrap_or_else(|| self.to.node());
        let create = CreateFile { replace: self.replaces, ..new_file(call, new.clone(), MODE, self.policy) };
        let mtime_ns = Some(self.record.mtime_ns);
        let (filled, staged) = match content {
            Content::Small(bytes) => {
                (call.gateway.cluster.store_small(create, bytes.clone(), mtime_ns).await?, None)
            }
            Content::Staged(file) => {
                let clone = CloneRange {
                    source: file.inode,
                    length: u64::MAX,
                    target: Some(clone_range::Target::Create(create)),
                    mtime_ns,
                    whole: true,
                    ..CloneRange::default()
                };
                (Op::CloneRange(clone), Some(unlink_for_good(&file.path)))
            }
        };
        let rename = temporary.map(|_| self.rename(new.clone()));
        Ok([filled].into_iter().chain(rename).chain(self.described()).chain(staged).collect())
    }

    /// Returns the changes that move a staged file to its key: one with too many extents to share them in one step.
    fn renamed(&self, file: &StagedFile) -> Vec<Op> {
        let at = node(&file.path);
        let time =
            SetAttr { at: Some(at.clone()), mtime_ns: Some(self.record.mtime_ns), ..SetAttr::default() };
        [Op::SetAttr(time), self.rename(at)].into_iter().chain(self.described()).collect()
    }

    /// Returns the changes that give the file at the key its record, and then its rights, which may forbid that.
    fn described(&self) -> impl Iterator<Item = Op> {
        let rights = self.rights.map(|rights| rights.changes(&self.to.node()));
        let samba_list = self.samba_list.clone().map(|list| set_xattr(self.to.node(), SAMBA_LIST, list));
        [self.record.store(self.to.node())].into_iter().chain(samba_list).chain(rights.into_iter().flatten())
    }

    fn rename(&self, from: NodeRef) -> Op {
        let mode = if self.replaces { RenameMode::Replace } else { RenameMode::NoReplace };
        Op::Rename(Rename { from: Some(from), to: Some(self.to.node()), mode: mode.into() })
    }
}
