//! Computes from the records of a replay log what a successor has to store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cairn_proto::sort::SharedSort;

use super::records::{Body, Operation, Record, Write};

/// The changes that are left, if none of the mutations in doubt was applied.
#[derive(Default)]
pub(crate) struct Plan {
    /// The sessions of the records.
    pub(crate) sessions: BTreeSet<u64>,
    pub(crate) has_doubts: bool,
    /// With their stamps, in order.
    pub(crate) operations: Vec<(u64, Operation)>,
    /// By inode.
    pub(crate) files: BTreeMap<u64, Content>,
}

/// The uncommitted content of one file.
#[derive(Default)]
pub(crate) struct Content {
    /// The last write and its stamp, which is the place of the commit among the operations.
    pub(crate) last: Write,
    pub(crate) stamp: u64,
    pub(crate) truncates: bool,
    /// The places of the bytes in the log, by their offset in the file. They do not overlap there.
    pub(crate) spans: BTreeMap<u64, Range<usize>>,
}

impl Plan {
    pub(crate) fn of(mut records: Vec<(Record, Range<usize>)>) -> Plan {
        // A commit takes effect where it was started, not where it has ended.
        records.shared_sort_by_key(|(record, _)| match &record.body {
            Some(Body::Settled(settled)) => (settled.through, record.stamp),
            _ => (record.stamp, 0),
        });
        let mut plan = Plan::default();
        for (Record { stamp, session, body, .. }, data) in records {
            plan.sessions.insert(session);
            match body {
                Some(Body::Write(write)) => {
                    plan.files.entry(write.inode).or_default().write(stamp, write, data)
                }
                Some(Body::Settled(settled)) => {
                    let content = plan.files.entry(settled.inode).or_default();
                    content.truncates &= !settled.is_committed;
                    settled.bounds.as_chunks().0.iter().for_each(|&[start, end]| content.cut(start, end));
                }
                Some(Body::Operation(operation)) => plan.operations.push((stamp, *operation)),
                Some(Body::Sent(_)) => plan.has_doubts = true,
                None => {}
            }
        }
        plan.files.retain(|_, content| content.truncates || !content.spans.is_empty());
        plan
    }

    /// Returns whether acknowledged changes are left.
    pub(crate) fn has_changes(&self) -> bool {
        !self.operations.is_empty() || !self.files.is_empty()
    }
}

impl Content {
    fn write(&mut self, stamp: u64, write: Write, data: Range<usize>) {
        (self.stamp, self.last) = (stamp, write);
        if write.truncates {
            self.truncates = true;
            self.spans.clear();
        }
        if !data.is_empty() {
            self.cut(write.offset, write.offset + data.len() as u64);
            self.spans.insert(write.offset, data);
        }
    }

    /// Removes `[start, end)` from the spans.
    fn cut(&mut self, start: u64, end: u64) {
        while let Some((&offset, data)) = self.spans.range(..end).next_back()
            && offset + data.len() as u64 > start
        {
            let data = data.clone();
            match offset < start {
                true => self.spans.insert(offset, data.start..data.start + (start - offset) as usize),
                false => self.spans.remove(&offset),
            };
            if offset + data.len() as u64 > end {
                self.spans.insert(end, data.start + (end - offset) as usize..data.end);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write_back::records::Settled;

    #[test]
    fn a_commit_settles_only_its_ranges_of_the_writes_before_its_start() {
        let write =
            |offset, truncates| Body::Write(Write { inode: 7, offset, truncates, ..Write::default() });
        let committed =
            Body::Settled(Settled { inode: 7, through: 3, bounds: vec![0, 60], is_committed: true });
        let bodies = [
            (write(500, false), 0..9),
            (write(0, true), 0..0),
            (write(0, false), 100..200),
            (write(10, false), 300..305),
            (committed, 0..0),
        ];
        let records: Vec<_> = (1..)
            .zip(bodies)
            .map(|(stamp, (body, data))| (Record { stamp, body: Some(body), ..Record::default() }, data))
            .collect();
        let left = |count: usize| {
            let content = Plan::of(records[..count].to_vec()).files.remove(&7).unwrap();
            (content.truncates, content.spans)
        };
        assert_eq!(left(4), (true, [(0, 100..110), (10, 300..305), (15, 115..200)].into()));
        assert_eq!(left(5), (false, [(10, 300..305), (60, 160..200)].into()));
    }
}
