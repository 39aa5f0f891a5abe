//! Prefixes that got the write permissions of a shared directory.
//!
//! No S3 request shows the mode of a prefix, so a user who closes a bucket expects all its keys to be closed. Such a prefix
//! is therefore marked, and a request below it also needs write permission on the directory that its mode came from.

use cairn_engine::filesystem::Access;
use cairn_proto::fs::mutation::Op;
use cairn_proto::path::by_inode;

use crate::call::Call;
use crate::error::{Result, bail, unless_missing};
use crate::key_path::{ObjectPath, node};
use crate::wire::{may, set_xattr, with_xattr};

/// The attribute with the mark.
pub const ATTRIBUTE: &[u8] = b"user.cairn.s3.shared";

/// Returns the change that marks a new prefix. The mark outlives changes of its rights: a recursive `chmod` or `chown` of
/// the bucket must not open it again.
pub fn mark(path: &str) -> Op {
    set_xattr(node(path), ATTRIBUTE, "1")
}

/// Rejects a change of a key whose prefix is writable only because a directory above it once was.
pub async fn check(call: &Call, key: &ObjectPath) -> Result<()> {
    check_prefixes(call, key.bucket(), key.parents().collect()).await
}

/// Does the same for a change of the prefix itself, such as its tags.
pub async fn check_own(call: &Call, prefix: &ObjectPath) -> Result<()> {
    check_prefixes(call, prefix.bucket(), [&*prefix.path].into_iter().chain(prefix.parents()).collect()).await
}

async fn check_prefixes(call: &Call, bucket: &str, deepest_first: Vec<&str>) -> Result<()> {
    if call.caller.cred.uid == 0 {
        return Ok(());
    }
    let (mut origin, mut is_shared) = (node(bucket), false);
    for prefix in deepest_first {
        let found = with_xattr(&call.gateway.root, node(prefix), true, 0, ATTRIBUTE).await;
        let Some((attr, mark)) = unless_missing(found)? else { continue };
        if mark.is_none() {
            origin = by_inode(attr.inode);
            break;
        }
        is_shared = true;
    }
    if is_shared && unless_missing(may(&call.files, origin, Access::WRITE).await)? == Some(false) {
        bail!(AccessDenied, "This prefix inherits write permission from a directory that you may not write.");
    }
    Ok(())
}
