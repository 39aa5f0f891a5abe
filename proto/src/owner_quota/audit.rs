//! Compares the owners' totals with a walk over all inodes, while the cluster serves.
//!
//! The pages of the walk show different states. Their sum is exact for an owner whose total has not changed since the first
//! page, so only those owners are compared.

use std::collections::{BTreeMap, BTreeSet};

use crate::fs::{FsckOwners, FsckOwnersReply, ListOwners, Owner, OwnerList, OwnerUsage, answer, query};
use crate::{ErrorCode, Result};

/// One comparison. The caller sends each [`Audit::next_query`] as root, and passes the answer to [`Audit::record`].
#[derive(Debug, Default)]
pub struct Audit {
    /// What is wrong.
    pub problems: BTreeSet<String>,
    /// Number of owners that were not compared, because their totals changed during the walk.
    pub skipped: u64,
    stage: Stage,
    /// The version of the totals at the first page.
    version: Option<u64>,
    walked: BTreeMap<Owner, OwnerUsage>,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Inodes { from: u64 },
    Totals { after: Option<Owner> },
    Done,
}

impl Default for Stage {
    fn default() -> Stage {
        Stage::Inodes { from: 0 }
    }
}

impl Audit {
    /// Returns the query to send; `None`: the comparison is complete.
    pub fn next_query(&self) -> Option<query::Op> {
        match self.stage {
            Stage::Inodes { from } => Some(query::Op::FsckOwners(FsckOwners { from })),
            Stage::Totals { after } => {
                Some(query::Op::ListOwners(ListOwners { after, ..ListOwners::default() }))
            }
            Stage::Done => None,
        }
    }

    /// Takes the answer to the last query.
    pub fn record(&mut self, answer: answer::Result) -> Result<()> {
        self.stage = match answer {
            answer::Result::OwnersCheck(page) => self.add(page),
            answer::Result::Owners(page) => self.compare(&page),
            answer::Result::Error(error) => return Err(error.into()),
            _ => return Err(ErrorCode::Malformed.because("the answer is not about owners")),
        };
        Ok(())
    }

    fn add(&mut self, page: FsckOwnersReply) -> Stage {
        self.version.get_or_insert(page.version);
        self.problems.extend(page.problems);
        for sum in page.sums {
            let walked = self.walked.entry(sum.owner.unwrap_or_default()).or_default();
            walked.bytes = walked.bytes.wrapping_add(sum.bytes);
            walked.inodes = walked.inodes.wrapping_add(sum.inodes);
        }
        if page.next == 0 { Stage::Totals { after: None } } else { Stage::Inodes { from: page.next } }
    }

    fn compare(&mut self, page: &OwnerList) -> Stage {
        // An owner without a version has only a limit. Its last inode may have gone during the walk.
        for total in page.owners.iter().filter(|total| total.version != 0) {
            let owner = total.owner.unwrap_or_default();
            let walked = self.walked.remove(&owner).unwrap_or_default();
            if Some(total.version) > self.version {
                self.skipped += 1;
            } else if (walked.bytes, walked.inodes) != (total.bytes, total.inodes) {
                self.problems.insert(format!(
                    "{owner} has {} bytes in {} inodes, but {} bytes in {} inodes are counted",
                    walked.bytes, walked.inodes, total.bytes, total.inodes
                ));
            }
        }

        match page.owners.last() {
            Some(last) if page.has_more => Stage::Totals { after: last.owner },
            _ => Stage::Done,
        }
    }
}
