//! Writes small files of this machine: state, configuration and keys.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Context;
use cairn_engine::replacement::Replacement;

use crate::client::process_umask;

/// Creates or replaces a file atomically and durably, with `mode` less the umask.
pub fn write_whole(path: &Path, mode: u32, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let write = || {
        let (replacement, mut file) = Replacement::begin(path, "new")?;
        file.write_all(content.as_ref())?;
        file.set_permissions(Permissions::from_mode(mode & !process_umask()))?;
        file.sync_all()?;
        replacement.publish_durably(path)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
