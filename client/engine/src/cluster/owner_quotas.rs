//! The quotas of users and groups.

use cairn_proto::{Result, fs};
use futures::future::BoxFuture;

use crate::Cluster;
use crate::connection::channel::{Addition, Owners};
use crate::delegation::BufferedFile;
use crate::quota::{Holder, max_size_after};
use crate::types::messages::extract;

impl Cluster {
    /// Sets, changes or ends the limits of a user or a group.
    pub async fn set_owner_quota(&self, cred: &fs::Cred, ask: fs::SetOwnerQuota) -> Result<()> {
        self.mutate(cred, fs::mutation::Op::SetOwnerQuota(ask)).await.map(drop)
    }

    /// Returns the usage and the limits of some owners, or one page of all.
    pub async fn list_owners(&self, cred: &fs::Cred, ask: fs::ListOwners) -> Result<fs::OwnerList> {
        let answer = self.query(cred, fs::query::Op::ListOwners(ask)).await?;
        extract!(answer, fs::answer::Result::Owners, "list owners")
    }

    /// Fails if this user or this group is over its quota. For a new file that the namenodes would not refuse, such as a clone.
    pub async fn check_new_file(&self, uid: u32, gid: u32) -> Result<()> {
        self.client.channel.check_owners(Owners { uid, gid }, Addition::Inode).await
    }

    /// Lets a file regain its present size after a truncation to `size` that has no descriptor.
    pub(super) fn note_truncation<'a>(
        &'a self,
        cred: &'a fs::Cred,
        at: &'a fs::NodeRef,
        size: u64,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let former = match self.known_attr(at) {
                // Only then is it worth a query. After an error, the truncation reports its own.
                None if self.client.channel.has_owners_over_quota() => {
                    self.stat(cred, at.clone(), true).await.ok()
                }
                known => known,
            };
            if let Some(former) = former
                && let Some(max_size) = max_size_after(former.size, size)
            {
                self.client.truncations.record(former.inode, max_size, &Holder::default());
            }
        })
    }

    /// Returns the attributes of a file that is open, leased or delegated, and named by its number.
    fn known_attr(&self, at: &fs::NodeRef) -> Option<fs::Attr> {
        if !at.path.is_empty() {
            return None;
        }
        let open = self.client.open_files.find(at.inode).map(|file| file.attr());
        open.or_else(|| Some(self.client.channel.inodes().find(at.inode)?.attr()))
    }
}
