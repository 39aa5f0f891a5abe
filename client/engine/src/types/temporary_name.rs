//! Names for files that are written beside the one that they replace.

use cairn_proto::limits::MAX_NAME;

/// Returns a unique hidden name for a file that is written next to `name`.
pub fn temporary_name(name: &[u8], verb: &str) -> Vec<u8> {
    hidden_name(name, &format!(".cairn-{verb}-{:012x}", rand::random::<u64>() >> 16))
}

/// Returns a hidden name that begins with `name`, shortened if necessary, and ends with `tail`.
pub fn hidden_name(name: &[u8], tail: &str) -> Vec<u8> {
    [b".", &name[..name.len().min(MAX_NAME - 1 - tail.len())], tail.as_bytes()].concat()
}
