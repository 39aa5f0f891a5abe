//! The differences below a path, as a stream.

use cairn_proto::{ErrorCode, Result};
use futures::{Stream, TryStreamExt, stream};

use super::{Difference, TreeState};
use crate::filesystem::{FileSystem, Location, Snapshot};

impl From<&Snapshot> for TreeState {
    fn from(snapshot: &Snapshot) -> TreeState {
        TreeState::Snapshot(snapshot.number)
    }
}

impl FileSystem {
    /// Streams the differences between two states of a directory, in no particular order. Either may be the older one. Two
    /// snapshots cost by their differences; the present is listed whole.
    pub async fn differences<At: Into<Location>, Before: Into<TreeState>, After: Into<TreeState>>(
        &self,
        at: At,
        before: Before,
        after: After,
    ) -> Result<impl Stream<Item = Result<Difference>> + Send + Unpin + use<At, Before, After>> {
        let (at, before, after) = (at.into(), before.into(), after.into());
        let directory = self.metadata(&at).await?;
        if !directory.is_dir() {
            return Err(ErrorCode::NotDirectory.because(at.to_string()));
        }
        for state in [before, after] {
            if let TreeState::Snapshot(number) = state
                && self.is_unrelated(&at, number).await.unwrap_or(false)
            {
                return Err(
                    ErrorCode::Invalid.because(format!("snapshot {number} is not of {at}, nor of one above"))
                );
            }
        }
        let comparison = self.cluster().compare(&self.user(), directory.inode, before, after);
        let pages = stream::try_unfold(comparison, |mut comparison| async move {
            let page = comparison.next_page().await?;
            Result::<_>::Ok(
                page.map(|page| (stream::iter(page.into_iter().map(Result::<_>::Ok)), comparison)),
            )
        });
        Ok(Box::pin(pages.try_flatten()))
    }

    /// Whether a snapshot has kept nothing of a directory, so that it would look like the present. Without a path, or the
    /// permissions for those above, that is not known.
    async fn is_unrelated(&self, at: &Location, number: u64) -> Result<bool> {
        let has_it = |found: Vec<Snapshot>| found.iter().any(|snapshot| snapshot.number == number);
        if has_it(self.snapshots(at).await?) {
            return Ok(false);
        }
        for above in self.canonicalize(at.path()).await?.ancestors().skip(1) {
            if has_it(self.snapshots(above).await?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
