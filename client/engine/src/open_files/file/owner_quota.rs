//! The growth of a file whose user or group is over its quota. Only a client refuses it, and only before it acknowledges.

use cairn_proto::owner_quota::FREE_FILE_BYTES;
use cairn_proto::{Result, fs};

use super::File;
use crate::connection::channel::{Addition, Owners};
use crate::quota::max_size_after;

impl File {
    /// Fails if the file's user or group has no room for new bytes that end at the offset `end`.
    pub async fn check_growth(&self, end: u64) -> Result<()> {
        let client = &self.inode.client;
        // The truncations before the list: each write prolongs the record of its file.
        if end <= FREE_FILE_BYTES
            || client.truncations.admit(self.inode(), end)
            || !client.channel.has_owners_over_quota()
        {
            return Ok(());
        }
        let fs::Attr { uid, gid, .. } = self.attr();
        client.channel.check_owners(Owners { uid, gid }, Addition::Bytes).await
    }

    /// Lets the file regain its present size after a truncation to `size`.
    pub(super) fn note_truncation(&self, size: u64) {
        if let Some(max_size) = max_size_after(self.attr().size, size) {
            self.allow_regrowth(max_size);
        }
    }

    /// Lets the file reach this size whatever its owners' quotas say, at least while this descriptor is open.
    pub fn allow_regrowth(&self, max_size: u64) {
        self.inode.client.truncations.record(self.inode(), max_size, &self.descriptor.holder);
    }

    /// Makes the file's latest truncation one of this descriptor. Returns the size that it lets the file reach.
    pub fn hold_regrowth(&self) -> Option<u64> {
        self.inode.client.truncations.hold(self.inode(), &self.descriptor.holder)
    }
}
