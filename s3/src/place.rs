//! Giving content its key: in one step, with all that S3 keeps about it.

use std::time::{SystemTime, UNIX_EPOCH};

use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{
    CloneRange, CreateFile, ExpectedInode, NodeRef, Rename, RenameMode, SetAttr, SetXattr, Unlink,
    clone_range,
};
use cairn_proto::{Error, ErrorCode};
use http::{HeaderMap, HeaderName, header};
use s3s::dto::ETagCondition;
use s3s::{S3Error, S3Result, s3_error};

use crate::auth::Caller;
use crate::directories::{create_parents, of_parent};
use crate::error::of_cluster;
use crate::gateway::Gateway;
use crate::key_path::{ObjectPath, node};
use crate::object_record::{ATTRIBUTE, ObjectRecord};
use crate::receive::Content;

/// Mode of new files, and the bits that it loses unless an access control list is handed down.
const MODE: u32 = 0o666;
const UMASK: u32 = 0o022;
/// Number of attempts while others change the same key or its directories.
const MAX_ATTEMPTS: usize = 16;

/// What has to be at the key before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// Anything, or nothing.
    Any,
    /// Nothing (`If-None-Match: *`).
    Absent,
    /// An object with this entity tag (`If-Match`).
    Matches(ETagCondition),
}

impl Condition {
    /// Returns the condition that the headers of a request have.
    pub fn of(if_match: Option<ETagCondition>, if_none_match: Option<ETagCondition>) -> S3Result<Condition> {
        match (if_match, if_none_match) {
            (None, None) => Ok(Condition::Any),
            (None, Some(ETagCondition::Any)) => Ok(Condition::Absent),
            (Some(tag), None) => Ok(Condition::Matches(tag)),
            _ => Err(s3_error!(
                NotImplemented,
                "When an object is written, there can be If-Match, or If-None-Match with *."
            )),
        }
    }

    /// As [`Condition::of`], for operations whose input lacks these headers in the protocol library.
    pub fn of_headers(headers: &HeaderMap) -> S3Result<Condition> {
        let parse = |name: HeaderName| {
            let parsed = headers.get(&name).map(|value| ETagCondition::parse_http_header(value.as_bytes()));
            parsed.transpose().map_err(|_| s3_error!(InvalidArgument, "The header {name} has no entity tag."))
        };
        Condition::of(parse(header::IF_MATCH)?, parse(header::IF_NONE_MATCH)?)
    }
}

/// Returns the error for a condition that does not hold.
pub fn precondition_failed() -> S3Error {
    s3_error!(PreconditionFailed, "At least one of the pre-conditions you specified did not hold")
}

/// Puts content under its key, where it replaces what is there. `also`: further changes of the same step. Returns the
/// record as it was stored. Discards the content if it gets no place.
pub async fn place(
    gateway: &Gateway,
    caller: &Caller,
    content: Content,
    record: ObjectRecord,
    to: &ObjectPath,
    rules: (&Condition, &[Op]),
) -> S3Result<ObjectRecord> {
    let placed = try_place(gateway, caller, &content, record, to, rules).await;
    if placed.is_err() {
        content.discard(gateway, caller).await;
    }
    placed
}

async fn try_place(
    gateway: &Gateway,
    caller: &Caller,
    content: &Content,
    mut record: ObjectRecord,
    to: &ObjectPath,
    (condition, also): (&Condition, &[Op]),
) -> S3Result<ObjectRecord> {
    record.mtime_ns = now_ns();
    let mut by_rename = false;
    // The name under which the file is created, if that is not its key. It is gone when the step is done.
    let mut temporary = None;
    for _ in 0..MAX_ATTEMPTS {
        let expected = expected(gateway, caller, to, condition).await?;
        let mut ops = match content {
            Content::Staged(file) if by_rename => renamed(&file.path, &record, to, condition),
            content => copied(gateway, caller, content, &record, (to, temporary.as_ref()), condition)
                .await
                .map_err(|error| of_cluster(&error))?,
        };
        ops.extend_from_slice(also);
        match gateway.cluster.transact(&caller.cred, expected, ops).await {
            Ok(_) => return Ok(record),
            Err(error) => match (error.code, condition) {
                (ErrorCode::Exists, Condition::Absent) => return Err(precondition_failed()),
                // A rename replaces more than a create: symbolic links, and files that the user may not write.
                (ErrorCode::Exists, _) if temporary.is_none() => {
                    temporary = Some(node(&to.beside(&format!(".{:032x}", rand::random::<u128>()))));
                }
                // The object has changed since it was compared.
                (ErrorCode::Stale, Condition::Matches(_)) => {}
                (ErrorCode::TooLarge, _) if matches!(content, Content::Staged(_)) && !by_rename => {
                    by_rename = true
                }
                (ErrorCode::NotFound, _) => create_parents(gateway, caller, to).await?,
                _ => return Err(of_parent(&error)),
            },
        }
    }
    Err(s3_error!(OperationAborted, "Other clients keep changing this key. Please try again."))
}

/// Returns the state of the key on which the step depends, if the condition holds now.
async fn expected(
    gateway: &Gateway,
    caller: &Caller,
    to: &ObjectPath,
    condition: &Condition,
) -> S3Result<Vec<ExpectedInode>> {
    let Condition::Matches(tag) = condition else { return Ok(Vec::new()) };
    let found = gateway.find_at(caller, to).await?;
    let object = found.ok_or_else(|| s3_error!(NoSuchKey, "The specified key does not exist."))?;
    let matches = match tag {
        ETagCondition::Any => true,
        ETagCondition::ETag(tag) => tag.as_strong() == Some(object.record.etag.as_str()),
    };
    if !matches {
        return Err(precondition_failed());
    }
    let (inode, version) = (object.attr.inode, object.attr.version);
    Ok(vec![ExpectedInode { at: Some(to.node()), inode, version }])
}

/// Returns the changes that create a file with the content in the directory of the key. So it has the group and the access
/// control list that this directory hands down, like every new file.
async fn copied(
    gateway: &Gateway,
    caller: &Caller,
    content: &Content,
    record: &ObjectRecord,
    (to, temporary): (&ObjectPath, Option<&NodeRef>),
    condition: &Condition,
) -> Result<Vec<Op>, Error> {
    let new = temporary.cloned().unwrap_or_else(|| to.node());
    let create = CreateFile {
        at: Some(new.clone()),
        mode: MODE,
        umask: UMASK,
        uid: caller.cred.uid,
        gid: caller.cred.gid,
        exclusive: true,
        replace: *condition != Condition::Absent,
        ..CreateFile::default()
    };
    let mtime_ns = Some(record.mtime_ns);
    let (filled, staged) = match content {
        Content::Small(bytes) => (gateway.cluster.store_small(create, bytes.clone(), mtime_ns).await?, None),
        Content::Staged(file) => {
            let clone = CloneRange {
                source: file.inode,
                length: u64::MAX,
                target: Some(clone_range::Target::Create(create)),
                mtime_ns,
                whole: true,
                ..CloneRange::default()
            };
            (Op::CloneRange(clone), Some(Op::Unlink(Unlink { at: Some(node(&file.path)) })))
        }
    };
    let set = SetXattr {
        at: Some(new.clone()),
        name: ATTRIBUTE.into(),
        value: record.encode().into(),
        ..SetXattr::default()
    };
    let rename = temporary
        .map(|_| Op::Rename(Rename { from: Some(new), to: Some(to.node()), mode: mode(condition).into() }));
    Ok([filled, Op::SetXattr(set)].into_iter().chain(rename).chain(staged).collect())
}

/// Returns the changes that move a staged file to its key: one with too many extents to share them in one step.
fn renamed(path: &str, record: &ObjectRecord, to: &ObjectPath, condition: &Condition) -> Vec<Op> {
    let at = Some(node(path));
    let set = SetXattr {
        at: at.clone(),
        name: ATTRIBUTE.into(),
        value: record.encode().into(),
        ..SetXattr::default()
    };
    let attr = SetAttr {
        at: at.clone(),
        mode: Some(MODE & !UMASK),
        mtime_ns: Some(record.mtime_ns),
        ..SetAttr::default()
    };
    let rename = Rename { from: at, to: Some(to.node()), mode: mode(condition).into() };
    vec![Op::SetXattr(set), Op::SetAttr(attr), Op::Rename(rename)]
}

fn mode(condition: &Condition) -> RenameMode {
    if *condition == Condition::Absent { RenameMode::NoReplace } else { RenameMode::Replace }
}

/// Returns the time of day in nanoseconds since 1970.
pub fn now_ns() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use s3s::dto::ETag;

    use super::*;

    #[test]
    fn conditions_come_from_the_headers() {
        let tag = || ETagCondition::ETag(ETag::Strong("a".into()));
        assert_eq!(Condition::of(None, None).unwrap(), Condition::Any);
        assert_eq!(Condition::of(None, Some(ETagCondition::Any)).unwrap(), Condition::Absent);
        assert_eq!(Condition::of(Some(tag()), None).unwrap(), Condition::Matches(tag()));
        assert!(Condition::of(None, Some(tag())).is_err());
        assert!(Condition::of(Some(tag()), Some(ETagCondition::Any)).is_err());
    }
}
