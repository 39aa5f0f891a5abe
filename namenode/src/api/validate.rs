//! Checks the form and size of mutations before they are proposed, so that malformed ones stay out of the log.

use cairn_metadata::settings::{DEFAULT_TRASH_KEEP_MS, TRASH_KEEP_MS};
use cairn_proto::control::MutationCall;
use cairn_proto::fs::{
    AllocateChunk, ApplyDelegatedOps, Command, CommitExtents, CreateFile, CreateSnapshot, Cred, FileCommit,
    LockSnapshot, Mutation, NodeRef, RemoveSnapshot, Tiering, Transaction, clone_range, file_commit,
    mutation,
};
use cairn_proto::limits::{
    MAX_ATIME_UPDATES, MAX_CLIENT_NAME, MAX_CLOSED_INODES, MAX_COMMIT_EXTENTS, MAX_DELEGATED_OPS, MAX_NAME,
    MAX_PATH, MAX_REMOVAL_CURSOR, MAX_REPLICATION, MAX_RESERVED_INODES, MAX_TRANSACTION, MAX_TREE_HINTS,
    MAX_XATTR_VALUE,
};
use cairn_proto::{Error, ErrorCode, Result};

/// Maximum number of groups of one caller (`NGROUPS_MAX`).
const MAX_GROUPS: usize = 65_536;
/// Maximum number of datanodes that a client may exclude.
const MAX_EXCLUDED: usize = 1024;

/// Converts a client's mutation into a command, if it is well-formed and open to clients. `owner` becomes the
/// owner of a session that it opens.
pub fn command(session: u64, owner: &str, cred: Option<Cred>, write: MutationCall) -> Result<Command> {
    let op = write.mutation.and_then(|mutation| mutation.op);
    let mut op = op.ok_or_else(|| ErrorCode::Malformed.because("a write without a mutation"))?;
    check_cred(cred.as_ref())?;
    check(&op)?;
    if let mutation::Op::OpenSession(request) = &mut op {
        owner.clone_into(&mut request.owner);
    }
    // Without a value, the state machine of every version turns the trash off.
    if let mutation::Op::ChangeSetting(change) = &mut op
        && change.name == TRASH_KEEP_MS
    {
        change.value.get_or_insert(DEFAULT_TRASH_KEEP_MS);
    }
    let opens = matches!(op, mutation::Op::OpenSession(_));
    if session == 0 && !opens {
        return Err(ErrorCode::Malformed.because("a mutation needs a session"));
    }
    Ok(Command {
        // A new session is opened without one.
        session: if opens { 0 } else { session },
        seq: if opens { 0 } else { write.seq },
        acked: if opens { 0 } else { write.acked },
        cred,
        mutation: Some(Mutation { op: Some(op) }),
        call: if opens { 0 } else { write.call },
        is_one_user: false,
        lapsed_sessions: Vec::new(),
        revocations: write.revocations,
    })
}

/// Checks the caller's credentials.
pub fn check_cred(cred: Option<&Cred>) -> Result<()> {
    match cred {
        Some(cred) if cred.groups.len() > MAX_GROUPS => Err(ErrorCode::TooLarge.because("too many groups")),
        _ => Ok(()),
    }
}

fn check(op: &mutation::Op) -> Result<()> {
    use mutation::Op;
    match op {
        Op::Create(request) => create(request),
        Op::Mkdir(request) => path(&request.at),
        Op::Mknod(request) => path(&request.at),
        Op::Symlink(request) => {
            path(&request.at)?;
            at_most(request.target.len(), MAX_PATH, ErrorCode::NameTooLong, "the link's target")
        }
        Op::Link(request) => path(&request.from).and_then(|()| path(&request.at)),
        Op::Rename(request) => path(&request.from).and_then(|()| path(&request.to)),
        Op::Unlink(request) => path(&request.at),
        Op::Rmdir(request) => path(&request.at),
        Op::SetAttr(request) => path(&request.at),
        Op::SetXattr(request) => {
            path(&request.at)?;
            at_most(request.name.len(), MAX_NAME, ErrorCode::NameTooLong, "the attribute's name")?;
            at_most(request.value.len(), MAX_XATTR_VALUE, ErrorCode::TooLarge, "the attribute's value")
        }
        Op::RemoveXattr(request) => {
            path(&request.at)?;
            at_most(request.name.len(), MAX_NAME, ErrorCode::NameTooLong, "the attribute's name")
        }
        Op::UpdateAtimes(request) => {
            at_most(request.files.len(), MAX_ATIME_UPDATES, ErrorCode::TooLarge, "files that were read")
        }
        Op::SetQuota(request) => path(&request.at),
        Op::MoveToTrash(request) => path(&request.at),
        Op::RemoveTree(request) => {
            path(&request.at)?;
            at_most(request.cursor.len(), MAX_REMOVAL_CURSOR, ErrorCode::NameTooLong, "a path in the tree")
        }
        // A step has at most 1,024 numbers of 8 bytes.
        Op::RestoreRemoved(_) | Op::PurgeRemoved(_) => {
            at_most(op.encoded_len(), 7 * MAX_PATH, ErrorCode::NameTooLong, "the paths of the request")
        }
        Op::RestoreFromTrash(request) if request.to.is_some() => path(&request.to),
        Op::SetSchedule(request) if request.at.is_some() => path(&request.at),
        Op::RestoreFromTrash(_) | Op::PurgeTrash(_) | Op::SetTrash(_) => Ok(()),
        Op::SetSchedule(_) | Op::AcceptRestore(_) => Ok(()),
        Op::ChangeSetting(request) => {
            at_most(request.name.len(), MAX_NAME, ErrorCode::NameTooLong, "the setting's name")
        }
        Op::CreateSnapshot(CreateSnapshot { at, name })
        | Op::RemoveSnapshot(RemoveSnapshot { at, name })
        | Op::LockSnapshot(LockSnapshot { at, name, .. }) => {
            path(at)?;
            at_most(name.len(), MAX_NAME, ErrorCode::NameTooLong, "the snapshot's name")
        }
        Op::RenameSnapshot(request) => {
            path(&request.at)?;
            let longest = request.name.len().max(request.new_name.len());
            at_most(longest, MAX_NAME, ErrorCode::NameTooLong, "the snapshot's name")
        }
        Op::ChangeMirror(request) => {
            path(&request.at)?;
            let length = prost::Message::encoded_len(request);
            at_most(length, 3 * MAX_PATH, ErrorCode::TooLarge, "the bytes of the request")
        }
        Op::SetReplication(request) => {
            path(&request.at)?;
            request.tiering.map_or(Ok(()), Tiering::check)?;
            replication(request.replication)
        }
        Op::Allocate(request) => allocate(request),
        Op::Commit(request) => commit(request),
        Op::Close(request) => {
            at_most(request.inodes.len(), MAX_CLOSED_INODES, ErrorCode::TooLarge, "inodes to close")
        }
        Op::OpenSession(request) => {
            at_most(request.client.len(), MAX_CLIENT_NAME, ErrorCode::TooLarge, "the client's description")
        }
        Op::CloneRange(request) => match &request.target {
            Some(clone_range::Target::Create(request)) => create(request),
            _ => Ok(()),
        },
        Op::ReserveInodes(request) => at_most(
            request.count as usize,
            MAX_RESERVED_INODES as usize,
            ErrorCode::TooLarge,
            "inodes to reserve",
        ),
        Op::DelegateTree(request) => {
            at_most(request.inodes.len(), MAX_TREE_HINTS, ErrorCode::TooLarge, "inodes")
        }
        Op::ApplyDelegatedOps(request) => series(request),
        Op::Transaction(request) => transaction(request),
        Op::ReturnDelegations(_) | Op::ChangePortion(_) => {
            Err(ErrorCode::NotPermitted.because("directories are handed back in order"))
        }
        Op::ClearRange(_)
        | Op::Seal(_)
        | Op::ReserveQuota(_)
        | Op::Open(_)
        | Op::CloseSession(_)
        | Op::SetLock(_)
        | Op::SetOwnerQuota(_)
        | Op::SetUserLimit(_) => Ok(()),
        cairn_proto::leader_mutation!() => {
            Err(ErrorCode::NotPermitted.because("only the leader itself may do this"))
        }
    }
}

/// Checks the size of a series. Which delegated operations are allowed is checked when they are applied.
fn series(request: &ApplyDelegatedOps) -> Result<()> {
    at_most(request.ops.len(), MAX_DELEGATED_OPS, ErrorCode::TooLarge, "delegated operations")?;
    for delegated_op in &request.ops {
        match delegated_op.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()) {
            Some(mutation::Op::ApplyDelegatedOps(_)) | None => {
                return Err(ErrorCode::Malformed.because("a delegated operation without an operation"));
            }
            Some(mutation::Op::ReturnDelegations(request)) => {
                at_most(request.directories.len(), MAX_DELEGATED_OPS, ErrorCode::TooLarge, "directories")?;
            }
            Some(mutation::Op::ChangePortion(_)) => {}
            Some(op) => check(op)?,
        }
    }
    Ok(())
}

/// Checks the size of a transaction and of its mutations. Which ones are allowed is checked when they are applied.
fn transaction(request: &Transaction) -> Result<()> {
    at_most(request.expected.len(), MAX_TRANSACTION, ErrorCode::TooLarge, "expected inodes")?;
    at_most(request.mutations.len(), MAX_TRANSACTION, ErrorCode::TooLarge, "mutations")?;
    request.expected.iter().try_for_each(|expected| path(&expected.at))?;
    for mutation in &request.mutations {
        match &mutation.op {
            Some(mutation::Op::Transaction(_) | mutation::Op::ApplyDelegatedOps(_)) | None => {
                return Err(ErrorCode::Malformed.because("a transaction has an operation without an effect"));
            }
            Some(op) => check(op)?,
        }
    }
    Ok(())
}

fn at_most(found: usize, limit: usize, code: ErrorCode, what: &str) -> Result<()> {
    if found > limit {
        return Err(code.because(format!("{what}: {found}, at most {limit}")));
    }
    Ok(())
}

fn path(at: &Option<NodeRef>) -> Result<()> {
    let missing = || Error::new(ErrorCode::Malformed, "a mutation without its place");
    let at = at.as_ref().ok_or_else(missing)?;
    at_most(at.path.len(), MAX_PATH, ErrorCode::NameTooLong, "the path's bytes")
}

fn replication(wanted: u32) -> Result<()> {
    at_most(wanted as usize, MAX_REPLICATION as usize, ErrorCode::Invalid, "replicas")
}

fn create(request: &CreateFile) -> Result<()> {
    path(&request.at)?;
    request.tiering.map_or(Ok(()), Tiering::check)?;
    replication(request.replication)
}

fn allocate(request: &AllocateChunk) -> Result<()> {
    replication(request.replication)?;
    if let Some(classes) = request.classes {
        Tiering { rest: classes.rest, first: classes.first, ..Tiering::default() }.check()?;
    }
    at_most(request.exclude.len(), MAX_EXCLUDED, ErrorCode::TooLarge, "excluded datanodes")?;
    at_most(request.client_host.len(), MAX_NAME, ErrorCode::NameTooLong, "the host's name")
}

fn commit(request: &CommitExtents) -> Result<()> {
    for FileCommit { target, extents, .. } in &request.files {
        at_most(extents.len(), MAX_COMMIT_EXTENTS, ErrorCode::TooLarge, "extents of one file")?;
        if let Some(file_commit::Target::Create(request)) = target {
            create(request)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use cairn_proto::fs::{Classes, ExpireSession, Mkdir, OpenSession, SetReplication};

    use super::*;

    fn write(op: mutation::Op) -> MutationCall {
        MutationCall { seq: 7, acked: 3, mutation: Some(Mutation { op: Some(op) }), ..Default::default() }
    }

    fn mkdir(path: Vec<u8>) -> mutation::Op {
        mutation::Op::Mkdir(Mkdir { at: Some(NodeRef { inode: 1, path: path.into() }), ..Mkdir::default() })
    }

    fn code(session: u64, op: mutation::Op) -> ErrorCode {
        command(session, "", None, write(op)).unwrap_err().code
    }

    #[test]
    fn a_command_keeps_its_session_and_numbers() {
        let command = command(5, "", None, write(mkdir(b"a".to_vec()))).unwrap();
        assert_eq!((command.session, command.seq, command.acked), (5, 7, 3));
    }

    #[test]
    fn validation_rejects_mutations_of_the_leader() {
        let op = mutation::Op::ExpireSession(ExpireSession { session: 1, ..Default::default() });
        assert_eq!(code(5, op), ErrorCode::NotPermitted);
    }

    #[test]
    fn an_invalid_storage_class_is_refused() {
        let at = || Some(NodeRef::default());
        let tiering = Some(Tiering { rest: u64::MAX, ..Tiering::default() });
        let classes = Some(Classes { rest: u64::MAX, first: 0 });
        for op in [
            mutation::Op::SetReplication(SetReplication { at: at(), tiering, ..Default::default() }),
            mutation::Op::Create(CreateFile { at: at(), tiering, ..Default::default() }),
            mutation::Op::Allocate(AllocateChunk { classes, ..Default::default() }),
        ] {
            assert_eq!(code(5, op), ErrorCode::Invalid);
        }
    }

    #[test]
    fn malformed_and_oversized_requests_are_refused() {
        assert_eq!(code(5, mkdir(vec![b'x'; MAX_PATH + 1])), ErrorCode::NameTooLong);
        assert_eq!(code(5, mutation::Op::Mkdir(Mkdir::default())), ErrorCode::Malformed);
        assert_eq!(code(0, mkdir(b"a".to_vec())), ErrorCode::Malformed);
        assert_eq!(command(5, "", None, MutationCall::default()).unwrap_err().code, ErrorCode::Malformed);
        let op = mutation::Op::OpenSession(OpenSession {
            client: "x".repeat(MAX_CLIENT_NAME + 1),
            ..OpenSession::default()
        });
        assert_eq!(code(0, op), ErrorCode::TooLarge);
    }
}
