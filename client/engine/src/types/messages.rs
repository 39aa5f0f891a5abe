//! Parts of calls to the namenodes, and of their answers, that many operations need.

use cairn_proto::{ErrorCode, Result, fs};

/// Names an inode by its number.
pub(crate) fn by_number(inode: u64) -> fs::NodeRef {
    fs::NodeRef { inode, ..Default::default() }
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
