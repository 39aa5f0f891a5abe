//! Quotas of users and groups: what each owner has, and how much it may have.
//!
//! `totals` follows every change of an inode. `limits` keeps the limits, and refuses new inodes; clients refuse the growth of
//! files. `listing` joins the two. `docs/internals/decisions/0052-owner-quotas.md` says why.

pub(crate) mod limits;
pub(crate) mod listing;
pub(crate) mod totals;

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use cairn_proto::fs::Owner;
use cairn_proto::fs::owner::Id;
use prost::Message;

pub use self::listing::{all, over};
pub use self::totals::is_counting;
use crate::key::{self, Key};
use crate::records;
use crate::store::{StoreError, Table, View};

/// The kinds of owners in keys, which sort as [`Owner`] does.
const USER: u64 = 0;
const GROUP: u64 = 1;
const DEFAULT_USER: u64 = 2;

/// The two records that an owner can have in [`Table::Meta`].
#[derive(Debug, Clone, Copy)]
pub enum Record {
    /// Its `OwnerTotal`, while it has inodes.
    Total,
    /// Its own `OwnerLimit`.
    Limit,
}

impl Record {
    /// Returns the key of an owner's record.
    pub fn key(self, owner: Owner) -> Key {
        let (kind, id) = match owner.id {
            Some(Id::Uid(uid)) => (USER, uid),
            Some(Id::Gid(gid)) => (GROUP, gid),
            Some(Id::DefaultUser(_)) | None => (DEFAULT_USER, 0),
        };
        let mut at = Key::from(self.prefix());
        at.extend(key::two(kind, id.into()));
        at
    }

    /// Returns an owner's record.
    pub fn get<M: Message + Default>(self, view: &dyn View, owner: Owner) -> Result<Option<M>, StoreError> {
        records::record(view, Table::Meta, &self.key(owner))
    }

    /// Returns the records of up to `limit` owners in a range.
    pub(crate) fn scan<M: Message + Default>(
        self,
        view: &dyn View,
        owners: Range<Owner>,
        limit: usize,
    ) -> Result<BTreeMap<Owner, M>, StoreError> {
        let mut found = Vec::new();
        view.scan(Table::Meta, &self.key(owners.start), &self.key(owners.end), &mut |at, value| {
            found.push(records::decode(Table::Meta, value).map(|record| (self.owner_of(at), record)));
            if found.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        found.into_iter().collect()
    }

    /// Returns the records of all users and groups.
    pub(crate) fn all<M: Message + Default>(self, view: &dyn View) -> Result<BTreeMap<Owner, M>, StoreError> {
        self.scan(view, Owner::user(0)..Owner::default_user(), usize::MAX)
    }

    fn prefix(self) -> &'static [u8] {
        match self {
            Record::Total => b"owner-total/",
            Record::Limit => b"owner-limit/",
        }
    }

    fn owner_of(self, at: &[u8]) -> Owner {
        let number = |index| key::number(&at[self.prefix().len()..], index).unwrap_or(0);
        match number(0) {
            USER => Owner::user(number(1) as u32),
            GROUP => Owner::group(number(1) as u32),
            _ => Owner::default_user(),
        }
    }
}
