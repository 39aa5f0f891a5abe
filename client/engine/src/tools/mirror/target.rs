//! The target of a mirror, for the session that has claimed it: its record, its snapshots, and the way back from a round
//! that cannot be finished.

use std::time::Duration;

use cairn_proto::fs::change_mirror::Step;
use cairn_proto::{ErrorCode, Result, fs};

use super::content::Transport;
use super::steps::Copier;
use super::{End, SNAPSHOT_PREFIX};
use crate::types::messages::{by_number, extract};

/// Beginning of the names of snapshots of a tree in the middle of a round.
const UNFINISHED_PREFIX: &str = "unfinished-";

/// A claimed mirror.
pub(super) struct Target<'a> {
    pub end: &'a End,
    pub mirror: fs::Mirror,
}

impl<'a> Target<'a> {
    /// Makes this client's session the one that changes the mirror.
    pub async fn claim(
        end: &'a End,
        source: Option<fs::MirrorSource>,
        take_over: bool,
    ) -> Result<Target<'a>> {
        let client = end.cluster.client();
        if client.config.delegate {
            // It would lose the changes that it delays when the next claim ends its session.
            return Err(ErrorCode::Invalid.because("a mirror needs a client without delegations"));
        }
        // In a later session, a round would go on in a directory that was promoted meanwhile, where nothing stops it.
        client.channel.keep_to_one_session().await?;
        let directory = send(end, end.node(), Step::Claim(fs::ClaimMirror { source, take_over })).await?;
        // The source has accepted these files. The namenodes refuse nothing in a mirror either.
        client.channel.ignore_owner_quotas();
        Ok(Target { end, mirror: record(end, directory).await? })
    }

    pub fn copy_of(&self) -> fs::MirroredSnapshot {
        self.mirror.copy_of.clone().unwrap_or_default()
    }

    pub fn round(&self) -> Option<fs::MirrorRound> {
        self.mirror.round.clone()
    }

    pub async fn change(&mut self, step: Step) -> Result<()> {
        let remains = !matches!(step, Step::Promote(_));
        send(self.end, by_number(self.mirror.directory), step).await?;
        if remains {
            self.mirror = record(self.end, self.mirror.directory).await?;
        }
        Ok(())
    }

    /// Ends a round that has begun, with the tree as it was before.
    pub async fn undo(&mut self) -> Result<()> {
        if self.mirror.round.is_none() {
            return Ok(());
        }
        self.revert_to(self.mirror.shown).await?;
        // Files that the round had removed are new inodes now, which the next round has to find.
        self.change(Step::Publish(self.copy_of())).await
    }

    /// Empties the tree, for a round that copies everything. Others still see what they saw.
    pub async fn clear(&mut self) -> Result<()> {
        if self.mirror.round.is_none() && self.copy_of().seq == 0 {
            return Ok(());
        }
        self.revert_to(0).await
    }

    /// Makes the tree equal to one of its own snapshots, or empty, by a round whose source is the mirror itself.
    async fn revert_to(&mut self, to: u64) -> Result<()> {
        self.change(Step::Begin(fs::MirrorRound::default())).await?;
        let (end, top) = (self.end, self.mirror.directory);
        let name = format!("{UNFINISHED_PREFIX}{}", end.cluster.client().now_ns());
        let now = end.cluster.create_snapshot(&end.user.cred(), by_number(top), name.into()).await?;
        let copier = Copier {
            source: end,
            target: end,
            from: now.seq,
            to,
            tops: (top, top),
            base: now.seq,
            parking: format!(".undo-{}-{}", now.seq, now.time_ns),
            transport: &Transport::Clone,
        };
        copier.run(&end.plan(top, now.seq, to).await?).await
    }

    /// Removes the snapshots that have not been shown for the time `keep`, or never.
    pub async fn remove_snapshots(&self, keep: Duration) -> Result<()> {
        let (cluster, cred, top) =
            (&self.end.cluster, self.end.user.cred(), by_number(self.mirror.directory));
        let oldest_ns =
            cluster.client().now_ns().saturating_sub(keep.as_nanos().try_into().unwrap_or(i64::MAX));
        let mut replaced_ns = i64::MAX;
        for found in cluster.snapshots(&cred, Some(top.clone())).await?.into_iter().rev() {
            let is_needed = found.name.starts_with(SNAPSHOT_PREFIX.as_bytes()) && {
                let is_recent = std::mem::replace(&mut replaced_ns, found.time_ns) > oldest_ns;
                found.seq == self.mirror.shown || (is_recent && !keep.is_zero())
            };
            if !is_needed {
                cluster.remove_snapshot(&cred, top.clone(), found.name).await?;
            }
        }
        Ok(())
    }
}

/// Takes a step, and returns the inode of the mirror's directory.
async fn send(end: &End, at: fs::NodeRef, step: Step) -> Result<u64> {
    let ask = fs::mutation::Op::ChangeMirror(fs::ChangeMirror { at: Some(at), step: Some(step) });
    let done = end.cluster.mutate(&end.user.cred(), ask).await?;
    extract!(done, fs::outcome::Result::Attr, "change mirror").map(|attr| attr.inode)
}

async fn record(end: &End, directory: u64) -> Result<fs::Mirror> {
    let found = end.cluster.status().await?.mirrors.into_iter().find(|mirror| mirror.directory == directory);
    found.ok_or_else(|| ErrorCode::Invalid.because("the mirror was promoted"))
}
