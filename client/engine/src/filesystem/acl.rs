//! Access control lists. Both functions follow symbolic links.

use cairn_proto::acl::{Acl, Entries, Scope};
use cairn_proto::{ErrorCode, Result};

use super::{FileSystem, Location, Metadata};

impl FileSystem {
    /// Returns the entries of a file's access control lists; without a list, those that its mode stands for.
    pub async fn acl(&self, at: impl Into<Location>) -> Result<Entries> {
        self.acl_of(&self.metadata(at).await?).await
    }

    /// As [`FileSystem::acl`], of a file whose attributes are known. Without a list, that costs no request.
    pub async fn acl_of(&self, file: &Metadata) -> Result<Entries> {
        let mut entries = Entries::of_mode(file.mode);
        for (scope, name) in Scope::ATTRIBUTES {
            if file.has_acl && (scope == Scope::Access || file.is_dir()) {
                let value = self.get_xattr(file, &*String::from_utf8_lossy(name)).await?;
                if let Some(list) = Acl::decode(&value.unwrap_or_default())? {
                    entries.add(scope, &list);
                }
            }
        }
        Ok(entries)
    }

    /// Replaces both lists of a file, one after the other, and with them its permission bits. Invalid entries change
    /// nothing.
    pub async fn set_acl(&self, at: impl Into<Location>, entries: &Entries) -> Result<()> {
        let file = self.metadata(at).await?;
        let invalid = |what: &str| Err(ErrorCode::Invalid.because(format!("access control list: {what}")));
        if Acl::decode(&entries.encode(Scope::Access))?.is_none() {
            return invalid("no entries for access");
        }
        if Acl::decode(&entries.encode(Scope::Default))?.is_some() && !file.is_dir() {
            return invalid("only directories have default entries");
        }
        let old = self.acl_of(&file).await?;
        for (scope, name) in Scope::ATTRIBUTES {
            // Even an equal list would cost the set-group-id bit, if the owner is not in the group.
            if entries.encode(scope) != old.encode(scope) {
                self.set_xattr(&file, &*String::from_utf8_lossy(name), entries.encode(scope)).await?;
            }
        }
        Ok(())
    }
}
