//! Direct writes outside delegated directories: the next open by another client has to find their bytes.

use cairn_proto::Result;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::File;

impl File {
    /// Commits the writes so far, unless the file is delegated by itself: then its return commits them.
    pub fn complete_direct_write(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let delegations = &self.inode.client.namespace.delegations;
            let mut is_deferred = false;
            if delegations.defers_file(self.inode()) && self.is_plain_writer() {
                delegations.if_only_writer(self.inode(), || is_deferred = true);
            }
            if is_deferred {
                return Ok(());
            }
            let (began, before) = (Instant::now(), self.foreign_version());
            // Only a flush that the program asks for ends the run.
            let mut run = self.inode.state().pattern.write_run;
            self.flush().await?;
            run.record(before..before, began..Instant::now());
            self.inode.state().pattern.write_run = run;
            self.request_delegation_if_earned(self.foreign_version()).await;
            Ok(())
        })
    }
}
