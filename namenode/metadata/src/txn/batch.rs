//! The state a batch of commands works on: a transaction under an overlay that can be rolled back.
//!
//! A refused command must leave no trace although it shares its transaction with others, and the records that
//! every command of a batch touches (a directory, a chunk, the totals) should be written once. Both follow
//! from collecting changes in an ordered overlay with an undo journal, which is written to the transaction at
//! the end.

use std::collections::BTreeMap;
use std::ops::Bound;

use cairn_proto::store::{Chunk, Inode, Meta, Session};
use cairn_proto::{ErrorCode, snapshot};
use prost::Message;

use crate::confinement::Confinement;
use crate::data::chunk_index;
use crate::error::ApplyResult;
use crate::key::Key;
use crate::owners::totals;
use crate::store::{Found, StoreError, Table, Txn, View, Visit, scan_changed};
use crate::trash::names::Site;
use crate::txn::client_assigned::ClientAssigned;
use crate::txn::coverage_cache::CoverageCache;
use crate::txn::last_change;
use crate::txn::recent_inodes::RecentInodes;
use crate::txn::usage_deltas::UsageDeltas;
use crate::{key, records, time};

/// Changed records of one table; `None`: removed.
type Changed = BTreeMap<Key, Option<Vec<u8>>>;

/// A changed record, and what the overlay had under its key before.
type Undo = (Table, Key, Option<Option<Vec<u8>>>);

/// Function that is called with a table, a key and the new value before a record changes, while snapshots
/// exist.
pub(crate) type BeforeWrite = fn(&mut Batch, Table, &[u8], Option<&[u8]>) -> Result<(), StoreError>;

/// Number of extents that one command removes or relabels, as the log waits for it. It leaves the others in backlogs.
pub(crate) const EXTENTS_PER_COMMAND: usize = if cfg!(test) { 4 } else { 4096 };
/// Number of extents that each operation of a command may deal with, whatever the others have done.
const EXTENTS_PER_OPERATION: usize = if cfg!(test) { 1 } else { 16 };

/// State of one batch of commands.
pub(crate) struct Batch<'a> {
    base: &'a mut dyn Txn,
    overlay: [Changed; Table::ALL.len()],
    undo: Vec<Undo>,
    recent_inodes: RecentInodes,
    before_write: BeforeWrite,
    /// Changes of directory usage by the running command.
    pub usage_deltas: UsageDeltas,
    /// Totals and allocator marks.
    pub meta: Meta,
    /// The log time of the commands, for ages; it never runs backwards.
    pub now: i64,
    /// Their date, for all that users see, in nanoseconds since the epoch.
    pub date: i64,
    /// Session of the running command; `None`: the leader's own.
    pub caller_session: Option<u64>,
    /// User of the running command; `None` while the state machine makes a change of its own for it.
    pub caller_uid: Option<u32>,
    /// Sessions whose claims give way to the running command.
    pub lapsed_sessions: Vec<u64>,
    /// The directory that the caller's session is confined to.
    pub confinement: Option<Confinement>,
    /// Values that the client has assigned, while its delegated operations are applied.
    pub client_assigned: Option<ClientAssigned>,
    /// Newest snapshots of directories, as far as they were looked up.
    pub coverage: CoverageCache,
    /// The directory of the last removal, until the command ends or does anything else.
    pub removal_site: Site,
    /// Set while changes make no difference to snapshots, and no old records are kept for them.
    without_copy_on_write: bool,
    /// Inodes that the running command has changed, other than [`Batch::without_copy_on_write`]. Snapshots are named as
    /// by [`snapshot::lease_of`].
    pub changed_inodes: Vec<u64>,
    /// Names that the running command has added, replaced or removed, with their directories.
    pub changed_names: Vec<(u64, Vec<u8>)>,
    /// What the running command has left of [`EXTENTS_PER_COMMAND`].
    pub extents_left: usize,
    /// A store error from a function that cannot return one.
    failure: Option<StoreError>,
}

/// A point to roll back to.
pub(crate) struct Savepoint {
    undo: usize,
    meta: Meta,
}

impl<'a> Batch<'a> {
    pub fn new(
        base: &'a mut dyn Txn,
        clock_ns: i64,
        log_time_ns: Option<i64>,
        before_write: BeforeWrite,
    ) -> Result<Batch<'a>, StoreError> {
        let mut meta = records::meta(base)?.unwrap_or_default();
        time::advance(&mut meta, clock_ns, log_time_ns);
        Ok(Batch {
            base,
            overlay: std::array::from_fn(|_| Changed::new()),
            undo: Vec::new(),
            recent_inodes: RecentInodes::default(),
            before_write,
            usage_deltas: UsageDeltas::default(),
            now: meta.time_ns,
            date: time::date(&meta),
            meta,
            caller_session: None,
            caller_uid: None,
            lapsed_sessions: Vec::new(),
            confinement: None,
            client_assigned: None,
            coverage: CoverageCache::default(),
            removal_site: Site::default(),
            without_copy_on_write: false,
            changed_inodes: Vec::new(),
            changed_names: Vec::new(),
            extents_left: EXTENTS_PER_COMMAND,
            failure: None,
        })
    }

    pub fn savepoint(&self) -> Savepoint {
        Savepoint { undo: self.undo.len(), meta: self.meta.clone() }
    }

    pub fn roll_back(&mut self, point: Savepoint) {
        while self.undo.len() > point.undo {
            let Some((table, key, old)) = self.undo.pop() else { break };
            match old {
                Some(value) => self.overlay[table as usize].insert(key, value),
                None => self.overlay[table as usize].remove(&key),
            };
        }
        self.meta = point.meta;
        // The usage deltas are applied before a savepoint is taken.
        self.usage_deltas = UsageDeltas::default();
        self.coverage.forget();
    }

    /// Ends a command, which can no longer be rolled back. Returns the inodes that it has changed.
    pub fn end_command(&mut self) -> Vec<u64> {
        self.undo.clear();
        self.removal_site = Site::default();
        self.extents_left = EXTENTS_PER_COMMAND;
        let mut inodes = std::mem::take(&mut self.changed_inodes);
        inodes.sort_unstable();
        inodes.dedup();
        inodes
    }

    /// Returns the number of extents that the running operation may deal with.
    pub fn extents_allowed(&self) -> usize {
        self.extents_left.max(EXTENTS_PER_OPERATION)
    }

    /// Counts work on so many extents.
    pub fn spend(&mut self, extents: usize) {
        self.extents_left = self.extents_left.saturating_sub(extents);
    }

    /// Returns the store error of a function that could not return it. Must be called after every command.
    pub fn check_failure(&mut self) -> Result<(), StoreError> {
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Runs changes that make no difference to snapshots, without keeping old records: which copy of a byte
    /// an extent names, and access times.
    pub fn without_copy_on_write<R>(&mut self, work: impl FnOnce(&mut Batch<'a>) -> R) -> R {
        let before = std::mem::replace(&mut self.without_copy_on_write, true);
        let done = work(self);
        self.without_copy_on_write = before;
        done
    }

    /// Writes all changes to the transaction below.
    pub fn finish(self) -> Result<(), StoreError> {
        for (table, changed) in Table::ALL.into_iter().zip(self.overlay) {
            for (key, value) in changed {
                match value {
                    Some(value) => self.base.put(table, &key, &value)?,
                    None => self.base.delete(table, &key)?,
                }
            }
        }
        if !self.meta.cluster_id.is_empty() {
            self.base.put(Table::Meta, b"", &self.meta.encode_to_vec())?;
        }
        Ok(())
    }

    fn change(&mut self, table: Table, key: &[u8], value: Option<Vec<u8>>) {
        if self.meta.snapshots > 0
            && !self.without_copy_on_write
            && let Err(error) = (self.before_write)(self, table, key, value.as_deref())
        {
            self.failure.get_or_insert(error);
        }
        if table == Table::Inode
            && let Err(error) = totals::follow(self, key, value.as_deref())
        {
            self.failure.get_or_insert(error);
        }
        if table == Table::Dentry {
            self.changed_names.extend(key::number(key, 0).map(|directory| (directory, key[8..].to_vec())));
        }
        if table == Table::Inode && !self.without_copy_on_write {
            self.changed_inodes.extend(key::number(key, 0));
        }
        if table == Table::SnapshotName {
            self.note_snapshot_name(key);
        }
        let old = self.overlay[table as usize].insert(Key::from(key), value);
        self.undo.push((table, Key::from(key), old));
    }

    /// Counts as changed the `.snapshot` in which a name is about to change, and the snapshot that loses the name.
    fn note_snapshot_name(&mut self, name: &[u8]) {
        self.changed_inodes.extend(key::number(name, 0).map(|directory| snapshot::number(0, directory)));

        match self.get(Table::SnapshotName, name) {
            Ok(old) => {
                let seq = old.and_then(|seq| key::number(&seq, 0));
                self.changed_inodes.extend(seq.map(|seq| snapshot::number(seq, 0)));
            }
            Err(error) => {
                self.failure.get_or_insert(error);
            }
        }
    }

    pub fn set(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.change(table, key, Some(value));
    }

    pub fn remove(&mut self, table: Table, key: &[u8]) {
        self.change(table, key, None);
    }

    pub fn set_record(&mut self, table: Table, key: &[u8], record: &impl Message) {
        self.set(table, key, record.encode_to_vec());
    }

    pub fn set_inode(&mut self, id: u64, inode: &Inode) {
        self.set_record(Table::Inode, &key::one(id), inode);
    }

    pub fn set_chunk(&mut self, id: u64, chunk: &Chunk) {
        self.change_chunk(id, Some(chunk));
    }

    pub fn remove_chunk(&mut self, id: u64) {
        self.change_chunk(id, None);
    }

    fn change_chunk(&mut self, id: u64, chunk: Option<&Chunk>) {
        let before = if self.meta.chunk_index.is_some() { records::chunk(self, id) } else { Ok(None) };
        self.change(Table::Chunk, &key::one(id), chunk.map(Message::encode_to_vec));
        if let Err(error) = before.and_then(|before| chunk_index::follow(self, id, before.as_ref(), chunk)) {
            self.failure.get_or_insert(error);
        }
    }

    /// Returns the inode, or `Stale`: a client may still know the number of a deleted one.
    pub fn inode(&self, id: u64) -> ApplyResult<Inode> {
        Ok(records::inode(self, id)?.ok_or_else(|| ErrorCode::Stale.because(format!("inode {id}")))?)
    }

    pub fn chunk(&self, id: u64) -> ApplyResult<Chunk> {
        Ok(records::chunk(self, id)?
            .ok_or_else(|| ErrorCode::ChunkNotFound.because(format!("chunk {id}")))?)
    }

    pub fn session(&self, id: u64) -> ApplyResult<Session> {
        Ok(records::session(self, id)?
            .ok_or_else(|| ErrorCode::SessionExpired.because(format!("session {id}")))?)
    }

    /// Returns the time to store in inodes.
    pub fn stamp(&self) -> i64 {
        self.client_assigned.as_ref().map_or(self.date, |client_assigned| client_assigned.time_ns)
    }

    /// Marks a change of an inode's content or attributes.
    pub fn touch(&self, inode: &mut Inode) {
        // A delegated operation may arrive after later ones, as its bytes had to be stored first.
        inode.ctime_ns =
            if self.client_assigned.is_some() { self.stamp().max(inode.ctime_ns) } else { self.date };
        inode.version += 1;
        self.note_author(inode);
    }

    /// Records that the running command changes or locks an inode, for sessions that have lapsed.
    pub fn note_author(&self, inode: &mut Inode) {
        if self.meta.lapses == 0 {
            return;
        }

        // The leader applies the commit records of a session in its name.
        let session = self.client_assigned.as_ref().map(|series| series.session).or(self.caller_session);
        let last = inode.last_change.unwrap_or_default();
        inode.last_change = Some(last_change::after(last, session.unwrap_or(0), self.meta.lapses));
    }

    /// Returns the number for a new inode.
    pub fn new_inode(&mut self) -> ApplyResult<u64> {
        let id = match &mut self.client_assigned {
            Some(client_assigned) => client_assigned.number()?,
            None => {
                self.meta.next_inode += 1;
                self.meta.next_inode - 1
            }
        };
        self.recent_inodes.note_unused(id);
        Ok(id)
    }
}

impl View for Batch<'_> {
    fn caller_session(&self) -> Option<u64> {
        self.caller_session
    }

    fn confinement(&self) -> Option<&Confinement> {
        self.confinement.as_ref()
    }

    fn get_with(&self, table: Table, key: &[u8], found: Found<'_>) -> Result<(), StoreError> {
        let Some(changed) = self.overlay[table as usize].get(key) else {
            return match (table, key::number(key, 0)) {
                (Table::Inode, Some(id)) => self.recent_inodes.get_with(&*self.base, id, found),
                _ => self.base.get_with(table, key, found),
            };
        };
        changed.as_deref().into_iter().for_each(found);
        Ok(())
    }

    fn scan(&self, table: Table, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), StoreError> {
        let changed = self.overlay[table as usize]
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .map(|(key, value)| (key.as_slice(), value.as_deref()))
            .take_while(|(key, _)| end.is_empty() || *key < end);
        scan_changed(&*self.base, (table, start, end), changed, visit).map(drop)
    }
}
