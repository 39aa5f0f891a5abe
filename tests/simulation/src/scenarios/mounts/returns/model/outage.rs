//! What is stored when the mount returns, and who has lost something: invariants 1, 2, 4, 5 and 6.

use std::collections::{BTreeMap, BTreeSet};

use super::history::{Call, History, Phase, Trouble, User};
use super::order::{Acknowledged, Order, Place};
use super::posix::Client;
use super::progress::Progress;
use super::tree::{Change, Id, Time, Tree};
use super::{Invariant, Violation};

/// Whether something is so. A mount may not know what it has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    #[default]
    No,
    Perhaps,
    Yes,
}

pub struct Outage {
    pub tree: Tree,
    /// The bytes that the cluster has just before the return.
    pub synced_bytes: BTreeSet<u8>,
    /// Those that writes to open files have covered: the later write-back wins.
    pub overwritten: BTreeSet<u8>,
    /// The users who have lost a change that has a place.
    pub blocked: BTreeMap<User, Certainty>,
    /// Whether anything may be lost, if only a write.
    pub has_loss: bool,
    /// The inodes that may report a loss.
    pub damaged: BTreeSet<Id>,
    /// The files whose descriptors store nothing any more.
    pub broken: BTreeSet<Id>,
    /// For each inode that a lost change would have changed, the reason why it must not.
    pub reasons: BTreeMap<Id, Invariant>,
    pub violations: Vec<Violation>,
    /// The inodes that the other client has changed or locked.
    touched: BTreeSet<Id>,
}

impl Outage {
    pub fn of(history: &History, order: &Order, progress: Progress) -> Outage {
        let mut outage = Outage {
            tree: Tree::new(),
            synced_bytes: BTreeSet::new(),
            overwritten: BTreeSet::new(),
            blocked: BTreeMap::new(),
            has_loss: history.trouble == Trouble::SessionEnd,
            damaged: BTreeSet::new(),
            broken: BTreeSet::new(),
            reasons: order.spared.iter().map(|id| (*id, Invariant::FailedCalls)).collect(),
            violations: Vec::new(),
            touched: BTreeSet::new(),
        };
        let all = order.changes.iter().enumerate();
        let (sent, unsent): (Vec<_>, Vec<_>) =
            all.partition(|(position, _)| progress.includes(order, *position));

        sent.iter().for_each(|(_, it)| outage.tree.apply(&it.change, Time::BeforeReturn));
        outage.run_other_client(history);
        outage.doubt_syncs(history, order);
        outage.synced_bytes = outage.tree.bytes();

        let first_lost = match history.trouble {
            Trouble::SessionEnd => 0,
            _ => unsent
                .iter()
                .position(|(_, it)| outage.conflicts(it, order, progress))
                .unwrap_or(unsent.len()),
        };
        for (_, lost) in unsent[first_lost..].iter().filter(|(_, it)| it.place != Place::None) {
            let conflicts = outage.conflicts(lost, order, progress);
            outage.lose(lost, order, if conflicts { Invariant::NoUndoing } else { Invariant::Order });
        }

        if history.trouble == Trouble::SessionEnd {
            outage.end_session(order, progress);
            return outage;
        }
        let mut written = Vec::new();
        for (index, &(position, acknowledged)) in unsent.iter().enumerate() {
            match acknowledged.change {
                Change::Content(file, _) if acknowledged.place == Place::None => {
                    written.extend(outage.store_open_write(order, position, progress).then_some(file));
                }
                _ if index >= first_lost => {}
                // It is dropped with the file's writes: a rewritten file is old or new.
                Change::Content(file, _)
                    if outage.broken.contains(&file) && stays_uncommitted(&unsent[index..first_lost]) =>
                {
                    outage.blocked.entry(acknowledged.user).or_insert(Certainty::Perhaps);
                    outage.reasons.entry(file).or_insert(Invariant::Order);
                }
                _ => outage.tree.apply(&acknowledged.change, Time::Arrival(position)),
            }
        }
        written.into_iter().for_each(|file| outage.forget_order_of_times(file));
        outage
    }

    /// The commit of an `fsync` may be only on record at the datanodes, and reach the leader after the return. If the session has
    /// ended, the mount does not learn whether the leader has recovered the record.
    fn doubt_syncs(&mut self, history: &History, order: &Order) {
        let syncs = history.own.iter().filter(|record| record.call == Call::Sync && record.is_acknowledged());
        for file in syncs.filter_map(|record| order.client.file(record.slot)) {
            let inode = self.tree.inode(file);
            if inode.mtime == Time::BeforeReturn {
                inode.mtime = Time::Unknown;
            }
            if history.trouble == Trouble::SessionEnd {
                self.damaged.insert(file);
            }
        }
    }

    fn run_other_client(&mut self, history: &History) {
        let mut client = Client::other();
        for record in &history.other {
            match (record.result, client.interpret(&self.tree, record)) {
                (Ok(()), Ok(Some(change))) => {
                    self.touched.extend(change.inodes());
                    self.tree.apply(&change, Time::BeforeReturn);
                }
                (Ok(()), Ok(None)) if matches!(record.call, Call::Lock(_)) => {
                    self.touched.extend(client.file(record.slot));
                }
                (Ok(()), Ok(None)) | (Err(_), Err(_)) => {}
                _ => {
                    self.violations.push(Invariant::Order.broken(format!("the other mount finds: {record}")))
                }
            }
        }
    }

    /// Invariant 2. To be called before any unsent change is applied.
    fn conflicts(&self, acknowledged: &Acknowledged, order: &Order, progress: Progress) -> bool {
        match &acknowledged.change {
            _ if acknowledged.place == Place::None => false,
            change @ Change::Content(file, _)
                if change.is_append() && !progress.doubts_writes(order, *file) =>
            {
                self.touched.contains(file) && self.tree.names_of(*file) == 0
            }
            change => change.inodes().iter().any(|id| self.touched.contains(id)),
        }
    }

    fn lose(&mut self, lost: &Acknowledged, order: &Order, reason: Invariant) {
        self.has_loss = true;
        self.damaged.extend(lost.change.inodes());
        self.blocked.insert(lost.user, Certainty::Yes);
        for &writer in &lost.writers {
            self.blocked.entry(writer).or_insert(Certainty::Perhaps);
        }

        lost.change.inodes().into_iter().for_each(|id| _ = self.reasons.entry(id).or_insert(reason));

        // A file that keeps another name is not removed.
        let is_removed = |file: &Id| !order.has_name(*file);
        self.broken.extend(match lost.change {
            Change::Create(entry, _) => Some(entry.inode),
            Change::Remove(entry) => Some(entry.inode).filter(is_removed),
            Change::Rename { replaced, .. } => replaced.filter(is_removed),
            Change::Mode(file, _) | Change::Content(file, _) => Some(file),
            Change::Link(_) | Change::Tag(..) | Change::Time(..) => None,
        });
    }

    /// The mount loses its writes, too, and does not learn what has become of its last message.
    fn end_session(&mut self, order: &Order, progress: Progress) {
        for (position, acknowledged) in order.changes.iter().enumerate().skip(order.synced) {
            self.damaged.extend(acknowledged.change.inodes());
            if let Change::Content(file, _) = acknowledged.change
                && !progress.includes(order, position)
            {
                self.broken.insert(file);
            }
            if acknowledged.phase == Phase::Connected && acknowledged.place != Place::None {
                for &user in acknowledged.writers.iter().chain([&acknowledged.user]) {
                    self.blocked.entry(user).or_insert(Certainty::Perhaps);
                }
            }
        }
    }

    /// Returns whether the write is stored.
    fn store_open_write(&mut self, order: &Order, position: usize, progress: Progress) -> bool {
        let Acknowledged { change, as_write, .. } = &order.changes[position];
        let file = change.inodes()[0];
        let change = as_write.as_ref().filter(|_| progress.keeps_offsets(order, file)).unwrap_or(change);
        if self.broken.contains(&file) {
            self.reasons.entry(file).or_insert(Invariant::NoBuildingOnLoss);
            return false;
        }
        self.has_loss |= self.touched.contains(&file) && self.tree.names_of(file) == 0;

        // A time that was set after the write stays, also if it has arrived first.
        let mtime = self.tree.inode(file).mtime;
        let mut sent_later = order.changes.iter().take(progress.sent).skip(position);
        let bytes = self.tree.bytes();
        self.tree.apply(change, Time::AfterReturn);
        self.overwritten.extend(bytes.difference(&self.tree.bytes()));
        if matches!(mtime, Time::Set(_))
            && sent_later.any(|it| matches!(it.change, Change::Time(id, Some(_)) if id == file))
        {
            self.tree.inode(file).mtime = mtime;
        }
        true
    }

    /// A write to an open file may arrive before or after any change.
    fn forget_order_of_times(&mut self, file: Id) {
        let inode = self.tree.inode(file);
        for time in [&mut inode.mtime, &mut inode.ctime] {
            if let Time::Arrival(_) = time {
                *time = Time::AfterReturn;
            }
        }
    }
}

/// Whether the first of these changes is the truncation of an `open`, and none of the others commits its file.
fn stays_uncommitted(changes: &[(usize, &Acknowledged)]) -> bool {
    let [(_, first), later @ ..] = changes else { return false };
    let commits =
        |it: &Acknowledged| it.place == Place::Fixed && it.change.edited_file() == first.change.edited_file();
    matches!(first.place, Place::UntilClose(_)) && !later.iter().any(|(_, it)| commits(it))
}
