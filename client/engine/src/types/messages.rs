//! Parts of calls to the namenodes, and of their answers, that many operations need.

use cairn_proto::{Error, ErrorCode, Result, fs};

/// Names an inode by its number.
pub(crate) fn by_number(inode: u64) -> fs::NodeRef {
    fs::NodeRef { inode, ..Default::default() }
}

/// Returns a mutation that changes nothing. It is rejected if its session is gone.
pub(crate) fn no_effect() -> fs::mutation::Op {
    fs::mutation::Op::Close(fs::CloseInodes::default())
}

/// Returns a mutation without effect whose outcome no other mutation has.
pub(crate) fn empty_commit() -> fs::mutation::Op {
    fs::mutation::Op::Commit(fs::CommitExtents::default())
}

/// Returns the error for an answer of the wrong kind, which a newer or broken namenode sends.
pub(crate) fn malformed<T>(what: &str) -> Result<T> {
    Err(ErrorCode::Malformed.because(format!("the namenode's answer to {what}")))
}

/// Extracts the expected variant from an answer.
macro_rules! extract {
    ($result:expr, $variant:path, $what:literal) => {
        match $result {
            $variant(value) => Ok(value),
            _ => $crate::types::messages::malformed($what),
        }
    };
}
pub(crate) use extract;

/// Adds an extent, to the last one if it continues that. False: there are `most` already.
pub(crate) fn push_merged(extents: &mut Vec<fs::Extent>, next: fs::Extent, most: usize) -> bool {
    if extents.last_mut().is_some_and(|last| last.absorb(&next)) {
        return true;
    }
    let has_room = extents.len() < most;
    if has_room {
        extents.push(next);
    }
    has_room
}

/// Returns the attributes and the offset of an append from the outcome of a commit of one file.
pub(crate) fn committed_file(outcome: fs::outcome::Result) -> Result<(fs::Attr, u64)> {
    let malformed = || ErrorCode::Malformed.because("the outcome of a commit");
    let fs::outcome::Result::Commit(mut outcome) = outcome else {
        return Err(malformed());
    };
    let first = outcome.files.pop().ok_or_else(malformed)?;
    match first.result {
        Some(fs::file_outcome::Result::Attr(attr)) => Ok((attr, first.offset)),
        Some(fs::file_outcome::Result::Error(error)) => Err(Error::from(error)),
        None => Err(malformed()),
    }
}
