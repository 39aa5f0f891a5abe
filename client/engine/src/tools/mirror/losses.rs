//! Bytes that one of the clusters has lost. Files are examined only while their cluster reports missing chunks.

use std::collections::BTreeSet;

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::redundancy::Redundancy;
use cairn_proto::{ErrorCode, Result, fs, path, snapshot};
use futures::{StreamExt, TryStreamExt, stream};

use super::content::layout;
use super::plan::{Inode, Plan};
use super::steps::locate;
use super::{End, Rounds, context, ranges};
use crate::types::messages::by_number;
use crate::types::metadata::{FileType, Metadata};

/// Number of files that are examined at a time.
const CHECKS_IN_FLIGHT: usize = 64;

impl End {
    async fn misses_chunks(&self) -> Result<bool> {
        Ok(self.cluster.status().await?.repair.is_some_and(|repair| repair.missing > 0))
    }

    /// Returns the extents of a file in the snapshot `seq` that cannot be read.
    async fn lost_extents(&self, seq: u64, inode: u64) -> Result<Vec<fs::Extent>> {
        let (mut lost, mut offset) = (Vec::new(), 0);
        loop {
            let page = self
                .cluster
                .check_file(&self.user.cred(), by_number(snapshot::number(seq, inode)), offset)
                .await?;
            let readable = page.chunks.iter().filter(|chunk| Redundancy::of_chunk(chunk).survives.is_some());
            let readable: BTreeSet<u64> = readable.map(|chunk| chunk.chunk).collect();
            lost.extend(page.extents.iter().filter(|extent| !readable.contains(&extent.chunk)));
            match page.extents.last() {
                Some(last) if !page.end => offset = last.file_offset + last.length,
                _ => return Ok(lost),
            }
        }
    }

    /// Returns the files of a plan that have such extents in the snapshot `seq`, which the plan leads to.
    async fn damaged_files(&self, plan: &Plan, seq: u64) -> Result<Vec<(u64, Vec<fs::Extent>)>> {
        let has_bytes = |inode: &Inode| {
            inode.after.is_some_and(|new| new.file_type == FileType::File && new.allocated > 0)
        };
        let files: Vec<u64> =
            plan.inodes.iter().filter(|(_, inode)| has_bytes(inode)).map(|(id, _)| *id).collect();
        let check = |id: u64| async move { self.lost_extents(seq, id).await.map(|lost| (id, lost)) };
        let mut all: Vec<_> = stream::iter(files).map(check).buffered(CHECKS_IN_FLIGHT).try_collect().await?;
        all.retain(|(_, lost)| !lost.is_empty());
        Ok(all)
    }

    /// Whether the round between two snapshots of this source has to copy bytes that are lost.
    async fn lacks_bytes(&self, plan: &Plan, from: u64, to: u64) -> Result<bool> {
        for (id, lost) in self.damaged_files(plan, to).await? {
            let old = match plan.inodes[&id].before {
                Some(_) => layout(self, snapshot::number(from, id)).await?.extents,
                None => Vec::new(),
            };
            if !ranges::changed(&old, &lost).copy.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Rounds<'_> {
    /// Whether an interrupted round needs bytes that the source has lost, and a new round would not. While both need some,
    /// what has arrived is kept: the datanodes may come back.
    pub(super) async fn is_hopeless(&self, plan: &Plan, from: u64, to: u64) -> Result<bool> {
        if !self.source.misses_chunks().await? || !self.source.lacks_bytes(plan, from, to).await? {
            return Ok(false);
        }
        let next = self.latest(&self.snapshots().await?).await?.seq;
        if next <= to {
            return Ok(false);
        }
        let lacks = async { self.source.lacks_bytes(&self.plan(from, next).await?, from, next).await }.await;
        self.remove_own_snapshots(|seq| seq == next).await?;
        Ok(!lacks?)
    }

    /// Copies the ranges again that the target has lost of the state that it shows. Fails in the end if the source has lost
    /// some of them, too.
    pub(super) async fn mend(&mut self) -> Result<()> {
        let (target, copy_of) = (self.target.end, self.target.copy_of());
        if !target.misses_chunks().await? {
            return Ok(());
        }
        let fs::Mirror { directory, shown, .. } = self.target.mirror;
        let (tree, mut result) = (target.plan(directory, 0, shown).await?, Ok(()));
        for (inode, lost) in target.damaged_files(&tree, shown).await? {
            let path = &tree.inodes[&inode].path;
            let blame = |error| context(format!("./{}", path::shown(path)), error);
            let original = locate(self.source, copy_of.seq, self.directory, path).await.map_err(blame)?;
            let also_lost = self.source.lost_extents(copy_of.seq, Metadata::from(&original).inode).await?;
            let wanted = ranges::missing(&also_lost, &lost);
            if wanted != ranges::missing(&[], &lost) {
                let detail = "both clusters have lost bytes of it; restore or remove it at the source";
                result = Err(blame(ErrorCode::Io.because(detail)));
            }
            if wanted.copy.is_empty() {
                continue;
            }
            if self.target.round().is_none() {
                self.target.change(Step::Begin(fs::MirrorRound::default())).await?;
            }
            self.copier(copy_of.seq, &copy_of)
                .copy_again(original, inode, wanted.copy)
                .await
                .map_err(blame)?;
            self.inodes += 1;
        }
        if self.target.round().is_some() {
            self.target.change(Step::Publish(copy_of)).await?;
        }
        result
    }
}
