//! S3 clients take the content of a response or a copy for one version of an object, but a mount changes files in place.

use cairn_engine::version::{Mixed, is_intact};
use cairn_proto::fs::{Attr, Cred};
use cairn_proto::path::by_inode;

use crate::error::{Result, bail, unless_missing};
use crate::gateway::Gateway;

/// Rejects a version that mixes old and new bytes, because a writer has committed only a part of its changes.
pub async fn require_whole(gateway: &Gateway, file: &Attr) -> Result<()> {
    match gateway.cluster.check_version(&Cred::root(), file).await? {
        None => Ok(()),
        Some(mixed @ Mixed::InOverwrite) => bail!(ServiceUnavailable, "File not read: {}.", mixed.text()),
        Some(mixed @ Mixed::InSnapshot) => bail!(InvalidObjectState, "File not read: {}.", mixed.text()),
    }
}

/// Fails if bytes of this version have been overwritten.
pub async fn require_unchanged(gateway: &Gateway, file: &Attr) -> Result<()> {
    let now = unless_missing(gateway.cluster.stat(&Cred::root(), by_inode(file.inode), false).await)?;
    if now.is_some_and(|now| !is_intact(file, &now)) {
        bail!(ServiceUnavailable, "The file was overwritten while it was read; retry.");
    }
    Ok(())
}
