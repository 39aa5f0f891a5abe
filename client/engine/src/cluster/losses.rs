//! The losses of a client whose programs cannot be told directly, as those of a mount ([`crate::write_back`]).

use cairn_proto::Result;

use crate::Cluster;
use crate::delegation::BufferedFile;
use crate::write_back::{Loss, LossObserver, Losses};

impl Cluster {
    /// Keeps each loss with its inode from now on. `observer` gets every change before the replay log forgets what was lost.
    /// Only the first call counts.
    pub fn keep_losses(&self, observer: impl LossObserver + 'static) {
        self.losses().observe(Box::new(observer));
    }

    /// Records a loss that only the caller knows of.
    pub fn add_loss(&self, inode: u64, loss: Loss) {
        self.losses().record(inode, loss);
    }

    /// Forgets this loss, unless another has taken its place.
    pub fn clear_loss(&self, inode: u64, loss: &Loss) {
        self.losses().clear(inode, loss);
    }

    /// Returns the loss of a file or directory.
    pub fn loss_of(&self, inode: u64) -> Option<Loss> {
        self.losses().of(inode)
    }

    /// Returns whether any inode has a loss.
    pub fn has_losses(&self) -> bool {
        !self.losses().is_empty()
    }

    /// Returns the inodes that have a loss.
    pub fn inodes_with_losses(&self) -> Vec<u64> {
        self.losses().inodes()
    }

    /// Returns the users who have lost changes in an outage, and must make no further ones.
    pub fn blocked_users(&self) -> Vec<u32> {
        self.losses().blocked_users()
    }

    /// Blocks a user whose loss only the caller knows of.
    pub fn block_user(&self, user: u32) {
        self.losses().block(user);
    }

    /// Lets a user make changes again.
    pub fn unblock_user(&self, user: u32) {
        self.losses().unblock(user);
    }

    /// Waits until it is known which changes are lost with the last lapse, or with the end of the session.
    pub async fn wait_for_late_changes(&self) -> Result<()> {
        self.client.namespace.delegations.wait_until_losses_are_known().await
    }

    /// Returns the files and directories that would lose acknowledged changes if the client ended now. Some may be repeated.
    pub fn uncommitted_inodes(&self) -> Vec<u64> {
        let mut inodes = self.client.namespace.delegations.unapplied_inodes();
        inodes.extend(self.client.open_files.dirty().iter().map(|file| file.number()));
        inodes
    }

    /// Returns whether delegated operations are lost, and no sync has reported that.
    pub fn has_unreported_lost_changes(&self) -> bool {
        self.client.namespace.delegations.has_unreported_error()
    }

    pub(crate) fn losses(&self) -> &Losses {
        &self.client.channel.write_back().losses
    }
}
