//! Acknowledged changes that can never be stored, and the calls that fail because of them.
//!
//! One error is not enough: a server goes on, opens its files again, and builds on what it takes to be in them. Nobody can tell
//! which programs know of the lost bytes. So a loss belongs to the inode, and lasts until the content is replaced or somebody
//! accepts the loss.
//!
//! A script outlives an outage, too, and would remove the source of a copy that is lost. So a user who has lost a change of names
//! or attributes, a truncation or a closed file in an outage is *blocked* from further ones, until the loss is accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use cairn_proto::{Error, ErrorCode};
use parking_lot::{Mutex, RwLock};

use super::errseq::ErrSeq;
use super::incomplete::IncompleteFiles;
use super::{Item, Scope};

/// In place of an inode, if it is not known which files have lost changes.
pub const UNKNOWN_FILES: u64 = 0;

/// Why changes are lost. The numbers are those in a mount's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Cause {
    /// The datanodes have lost the bytes or have not taken them in time, or the writer has lost its lock.
    Failure = 0,
    /// The session has expired.
    Expiry = 1,
    /// A quota or full disks have rejected them.
    NoRoom = 2,
    /// The process has crashed, and its successor could not replay them.
    Crash = 3,
    /// There was no room for pages of a mapping. The kernel reports that to the next sync, as on a local disk.
    RefusedPages = 4,
    /// They, or earlier ones, conflict with what another client has done while this one was silent.
    Revocation = 5,
}

/// What a program does with a file or directory that has lost changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// Reads, writes or locks through a descriptor.
    Use,
    /// Closes a descriptor that can write.
    Close,
    /// Syncs through a descriptor.
    Sync,
    /// Opens the file with its content.
    Open,
    /// Opens it for writing only, as `truncate` does. The descriptor is good for nothing but a [`Call::Reset`].
    OpenToReset,
    /// Asks for something in the [`Scope`] of the loss, for a list that would have it, or for refused pages.
    Inspect,
    /// Reads or changes the attributes. The kernel reads them to check permissions, too.
    Access,
    /// Renames or links it, which could replace a good file or tell readers that it is complete.
    Publish,
    /// Truncates the file to zero, or accepts the loss.
    Reset,
}

/// The result of a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The call is executed.
    Works,
    /// The call is executed, and the loss is forgotten.
    Clears,
    /// The call fails with the error that has caused the loss.
    FailsWithCause,
    /// The call fails with `Io`.
    Fails,
}

/// Returns the result of a call. `is_open`: the file still has descriptors, which share the kernel's pages and size with any
/// new one. `docs/reference/mount-failures.md` prints this table.
pub fn verdict(cause: Cause, call: Call, is_open: bool) -> Verdict {
    use Cause::{Crash, Expiry, Failure, NoRoom, RefusedPages, Revocation};
    match (cause, is_open, call) {
        (RefusedPages, true, Call::Use | Call::Open | Call::OpenToReset | Call::Access) => Verdict::Works,
        (_, true, Call::Close) => Verdict::FailsWithCause,
        (RefusedPages, true, Call::Sync | Call::Reset) => Verdict::Clears,
        (Failure | Expiry | NoRoom | Crash | Revocation, true, Call::Use | Call::Sync) => {
            Verdict::FailsWithCause
        }
        (
            Failure | Expiry | NoRoom | Crash | Revocation,
            true,
            Call::Open | Call::OpenToReset | Call::Access | Call::Reset,
        ) => Verdict::Fails,
        (_, false, Call::Use | Call::Close | Call::Sync | Call::Open)
        | (_, _, Call::Publish | Call::Inspect) => Verdict::Fails,
        (_, false, Call::Access | Call::OpenToReset) => Verdict::Works,
        (_, false, Call::Reset) => Verdict::Clears,
    }
}

/// The loss of acknowledged changes of one file or directory.
#[derive(Clone, Debug, PartialEq)]
pub struct Loss {
    /// What decides the [`verdict`].
    pub cause: Cause,
    /// What the descriptors report.
    pub error: Error,
    /// The entries and extended attributes that are lost.
    pub scope: Arc<Scope>,
}

impl Loss {
    /// Returns a loss with an empty scope.
    pub fn new(cause: Cause, error: Error) -> Loss {
        Loss { cause, error, scope: Arc::default() }
    }
}

impl From<Error> for Loss {
    fn from(error: Error) -> Loss {
        let cause = match error.code {
            ErrorCode::SessionExpired => Cause::Expiry,
            ErrorCode::QuotaExceeded | ErrorCode::NoSpace => Cause::NoRoom,
            _ => Cause::Failure,
        };
        Loss::new(cause, error)
    }
}

/// Keeps a copy of the losses of a client. It must not call that client.
pub trait LossObserver: Send + Sync {
    /// `None`: the loss has ended.
    fn loss_changed(&self, inode: u64, loss: Option<&Loss>);

    /// The user has lost changes in an outage.
    fn user_blocked(&self, user: u32);

    /// That loss is accepted.
    fn user_unblocked(&self, user: u32);
}

/// For a client that keeps its losses, and no copy of them.
impl LossObserver for () {
    fn loss_changed(&self, _: u64, _: Option<&Loss>) {}

    fn user_blocked(&self, _: u32) {}

    fn user_unblocked(&self, _: u32) {}
}

/// The losses of a client.
#[derive(Default)]
pub(crate) struct Losses {
    /// Kept only for an observer: programs that use the library get each loss from their own calls.
    inodes: RwLock<BTreeMap<u64, Loss>>,
    blocked_users: RwLock<BTreeSet<u32>>,
    observer: OnceLock<Box<dyn LossObserver>>,
    /// The latest loss that no descriptor is left to report.
    pub(crate) unreported: Mutex<Option<Error>>,
    /// Delegated operations that were acknowledged and then rejected, or lost with their session.
    pub(crate) operations: Mutex<ErrSeq>,
    /// In place of `inodes` if there is no observer.
    pub(crate) incomplete: Mutex<IncompleteFiles>,
}

impl Losses {
    /// Keeps losses from now on. The first observer stays.
    pub(crate) fn observe(&self, observer: Box<dyn LossObserver>) {
        let _ = self.observer.set(observer);
    }

    pub(crate) fn are_kept(&self) -> bool {
        self.observer.get().is_some()
    }

    /// Records a loss. An earlier one that fails at least the same calls keeps its cause, and the scopes add up.
    pub(crate) fn record(&self, inode: u64, mut loss: Loss) {
        let Some(observer) = self.observer.get() else { return };
        let mut inodes = self.inodes.write();
        if let Some(earlier) = inodes.get(&inode).filter(|earlier| earlier.cause != Cause::RefusedPages) {
            if loss.scope.items().all(|item| earlier.scope.has(item)) {
                return;
            }
            let scope = Arc::new(earlier.scope.items().chain(loss.scope.items()).collect());
            loss = Loss { scope, ..earlier.clone() };
        }
        observer.loss_changed(inode, Some(&loss));
        inodes.insert(inode, loss);
    }

    /// Records the loss of items, each with its inode.
    pub(crate) fn record_items(&self, items: impl Iterator<Item = (u64, Item)>, loss: &Loss) {
        let mut by_inode: BTreeMap<u64, Vec<Item>> = BTreeMap::new();
        items.for_each(|(inode, item)| by_inode.entry(inode).or_default().push(item));
        for (inode, items) in by_inode {
            self.record(inode, Loss { scope: Arc::new(Scope::from_iter(items)), ..loss.clone() });
        }
    }

    /// Forgets this loss, unless another has taken its place.
    pub(crate) fn clear(&self, inode: u64, loss: &Loss) {
        let mut inodes = self.inodes.write();
        if let Some(observer) = self.observer.get().filter(|_| inodes.get(&inode) == Some(loss)) {
            observer.loss_changed(inode, None);
            inodes.remove(&inode);
        }
    }

    pub(crate) fn of(&self, inode: u64) -> Option<Loss> {
        self.inodes.read().get(&inode).cloned()
    }

    pub(crate) fn inodes(&self) -> Vec<u64> {
        self.inodes.read().keys().copied().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.inodes.read().is_empty()
    }

    pub(crate) fn block(&self, user: u32) {
        let mut users = self.blocked_users.write();
        if let Some(observer) = self.observer.get()
            && users.insert(user)
        {
            observer.user_blocked(user);
        }
    }

    pub(crate) fn unblock(&self, user: u32) {
        let mut users = self.blocked_users.write();
        if let Some(observer) = self.observer.get()
            && users.remove(&user)
        {
            observer.user_unblocked(user);
        }
    }

    pub(crate) fn blocked_users(&self) -> Vec<u32> {
        self.blocked_users.read().iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scopes_of_several_losses_add_up() {
        let losses = Losses::default();
        losses.observe(Box::new(()));
        let [first, second] =
            [Cause::Expiry, Cause::Crash].map(|cause| Loss::new(cause, ErrorCode::Io.into()));
        losses.record_items([(7, Item::name(b"a")), (8, Item::name(b"b"))].into_iter(), &first);
        losses.record(7, second.clone());
        losses.record_items([(7, Item::xattr(b"b"))].into_iter(), &second);
        let Loss { cause, scope, .. } = losses.of(7).unwrap();
        assert_eq!(cause, Cause::Expiry);
        assert_eq!(Vec::from_iter(scope.items()), [Item::name(b"a"), Item::xattr(b"b")]);
    }

    #[test]
    fn the_manual_prints_the_table() {
        let causes = [
            Cause::Failure,
            Cause::Expiry,
            Cause::NoRoom,
            Cause::Crash,
            Cause::Revocation,
            Cause::RefusedPages,
        ];
        let columns = [(&causes[..5], true), (&causes[5..], true), (&causes[..], false)];
        let rows = [
            (Call::Use, "`read`, `write`, `ftruncate`, a new lock"),
            (Call::Close, "a writer's `close`"),
            (Call::Sync, "`fsync`"),
            (Call::Open, "`open`"),
            (Call::OpenToReset, "`open` with `O_WRONLY` and without `O_APPEND`"),
            (Call::Inspect, "asking for a lost name, extended attribute or page, or for a list with one"),
            (Call::Access, "`stat`, `chmod`, `access` and the like"),
            (Call::Publish, "`rename`, `link`"),
            (Call::Reset, "a truncation to zero, accepting the loss"),
        ];
        let manual = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/mount-failures.md"
        ))
        .unwrap();
        for (call, name) in rows {
            let cells = columns.map(|(causes, is_open)| {
                let first = verdict(causes[0], call, is_open);
                assert!(causes.iter().all(|&cause| verdict(cause, call, is_open) == first));
                match first {
                    _ if !is_open && matches!(call, Call::Use | Call::Close | Call::Sync) => "-",
                    Verdict::Works => "works",
                    Verdict::Clears => "ends the loss",
                    Verdict::FailsWithCause => "the cause's error",
                    Verdict::Fails => "`EIO`",
                }
            });
            let row = format!("| {name} | {} |", cells.join(" | "));
            assert!(manual.contains(&row), "docs/reference/mount-failures.md lacks the row\n{row}");
        }
    }
}
