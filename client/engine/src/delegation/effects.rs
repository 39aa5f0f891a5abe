//! What each mutation touches. No arm has a wildcard, so that a new mutation needs a decision here.

use cairn_proto::fs::{self, NodeRef, clone_range, file_commit, mutation};
use cairn_proto::path::is_plain_name;

use super::local_namespace::Place;

/// Returns the directory and the name, if `at` is a single name in a directory.
pub(super) fn place(at: &Option<NodeRef>) -> Option<Place> {
    // Only the namenode knows the content of `.snapshot`.
    let at = at.as_ref().filter(|at| is_plain_name(&at.path))?;
    Some((at.inode, at.path.clone()))
}

/// Returns the inode, if `at` names one by its number.
pub(super) fn number(at: &Option<NodeRef>) -> Option<u64> {
    at.as_ref().filter(|at| at.path.is_empty()).map(|at| at.inode)
}

/// What a mutation touches.
pub(super) struct Effects<'a> {
    pub(super) scope: Scope,
    /// The paths that it resolves.
    pub(super) paths: Vec<&'a NodeRef>,
    /// The inodes that it names by number: they must exist when it arrives.
    pub(super) inodes: Vec<u64>,
    pub(super) update: LocalUpdate,
}

/// The kinds of mutations, by how they relate to delegated operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Creates, moves or removes a directory entry. Several in a row earn the delegation of an existing directory.
    Entry,
    /// Sets the attributes of an inode. Earns a delegation, too.
    Attributes,
    /// Commits written bytes. Earns a delegation, too, and is never applied locally.
    Commit,
    /// Changes the extents of a file without new bytes; never applied locally.
    Range,
    /// Any other change.
    Other,
    /// No program sees it, so it need not keep its place among the changes.
    Bookkeeping,
}

/// Update of the local state after the namenode has applied a mutation.
pub(super) enum LocalUpdate {
    Nothing,
    /// A new directory at this place, which may be delegated.
    Made(Place),
    /// A removed name, which may be that of a root.
    Removed(Place),
    Moved(Place, Place),
    /// The content of the inode in the outcome.
    Content,
    /// Only the time of change of an inode, which the outcome does not contain.
    Changed(u64),
}

impl<'a> Effects<'a> {
    fn new(scope: Scope, at: impl IntoIterator<Item = &'a Option<NodeRef>>) -> Effects<'a> {
        let paths: Vec<&NodeRef> = at.into_iter().flatten().collect();
        let inodes = paths.iter().filter(|at| at.path.is_empty()).map(|at| at.inode).collect();
        Effects { scope, paths, inodes, update: LocalUpdate::Nothing }
    }

    fn by_number(mut self, inodes: impl IntoIterator<Item = u64>) -> Effects<'a> {
        self.inodes.extend(inodes);
        self
    }

    fn then(self, update: Option<LocalUpdate>) -> Effects<'a> {
        Effects { update: update.unwrap_or(LocalUpdate::Nothing), ..self }
    }

    /// Lists the inodes that it names, and those at which its paths begin.
    pub(super) fn starts(&self) -> Vec<u64> {
        let directories = self.paths.iter().filter(|at| !at.path.is_empty()).map(|at| at.inode);
        directories.chain(self.inodes.iter().copied()).collect()
    }
}

/// Returns what a mutation touches.
pub(super) fn effects(op: &mutation::Op) -> Effects<'_> {
    use LocalUpdate::{Changed, Content, Made, Moved, Removed};
    use Scope::{Attributes, Bookkeeping, Commit, Entry, Other, Range};
    use mutation::Op;
    match op {
        Op::Create(ask) => Effects::new(Entry, [&ask.at]).then(Some(Content)),
        Op::Mkdir(ask) => {
            Effects::new(Entry, [&ask.at]).then(place(&ask.at).filter(|_| !ask.parents).map(Made))
        }
        Op::Mknod(fs::Mknod { at, .. })
        | Op::Symlink(fs::Symlink { at, .. })
        | Op::Unlink(fs::Unlink { at, .. }) => Effects::new(Entry, [at]),
        Op::Rmdir(ask) => Effects::new(Entry, [&ask.at]).then(place(&ask.at).map(Removed)),
        Op::Rename(ask) => {
            let moved = place(&ask.from).zip(place(&ask.to)).map(|(from, to)| Moved(from, to));
            Effects::new(Entry, [&ask.from, &ask.to]).then(moved)
        }
        // A tree in which a file has several names is not delegated.
        Op::Link(ask) => Effects::new(Other, [&ask.from, &ask.at]),
        Op::SetAttr(ask) => Effects::new(Attributes, [&ask.at]).then(Some(Content)),
        Op::SetXattr(fs::SetXattr { at, .. }) | Op::RemoveXattr(fs::RemoveXattr { at, .. }) => {
            Effects::new(Other, [at]).then(number(at).map(Changed))
        }
        Op::Commit(ask) => {
            let (mut paths, mut inodes) = (Vec::new(), Vec::new());
            for target in ask.files.iter().filter_map(|file| file.target.as_ref()) {
                match target {
                    file_commit::Target::Create(create) => paths.push(&create.at),
                    file_commit::Target::Inode(inode) => inodes.push(*inode),
                }
            }
            Effects::new(Commit, paths).by_number(inodes).then(Some(Content))
        }
        Op::ClearRange(ask) => Effects::new(Range, []).by_number([ask.inode]).then(Some(Content)),
        Op::CloneRange(ask) => {
            let target = match &ask.target {
                Some(clone_range::Target::Create(create)) => Effects::new(Range, [&create.at]),
                Some(clone_range::Target::Inode(inode)) => Effects::new(Range, []).by_number([*inode]),
                None => Effects::new(Range, []),
            };
            target.by_number([ask.source]).then(Some(Content))
        }
        Op::SetReplication(fs::SetReplication { at, .. })
        | Op::SetQuota(fs::SetQuota { at, .. })
        | Op::MoveToTrash(fs::MoveToTrash { at, .. })
        | Op::RemoveTree(fs::RemoveTree { at, .. })
        | Op::RestoreFromTrash(fs::RestoreFromTrash { to: at, .. })
        | Op::SetSchedule(fs::SetSchedule { at, .. })
        | Op::ChangeMirror(fs::ChangeMirror { at, .. })
        | Op::CreateSnapshot(fs::CreateSnapshot { at, .. })
        | Op::LockSnapshot(fs::LockSnapshot { at, .. })
        | Op::RemoveSnapshot(fs::RemoveSnapshot { at, .. })
        | Op::RenameSnapshot(fs::RenameSnapshot { at, .. }) => Effects::new(Other, [at]),
        Op::Transaction(ask) => {
            let mut all = Effects::new(Other, ask.expected.iter().map(|expected| &expected.at));
            for part in ask.mutations.iter().filter_map(|mutation| mutation.op.as_ref()).map(effects) {
                all.paths.extend(part.paths);
                all.inodes.extend(part.inodes);
            }
            all
        }
        Op::SetLock(ask) => Effects::new(Other, []).by_number([ask.inode]),
        Op::Open(ask) => Effects::new(Bookkeeping, []).by_number([ask.inode]),
        // A close of nothing is a barrier.
        Op::Close(ask) => Effects::new(if ask.inodes.is_empty() { Other } else { Bookkeeping }, []),
        Op::UpdateAtimes(_)
        | Op::ReserveInodes(_)
        | Op::ReserveQuota(_)
        | Op::Allocate(_)
        | Op::Seal(_)
        | Op::OpenSession(_) => Effects::new(Bookkeeping, []),
        Op::CloseSession(_)
        | Op::SetTrash(_)
        | Op::PurgeTrash(_)
        | Op::RestoreRemoved(_)
        | Op::PurgeRemoved(_)
        | Op::SetUserLimit(_)
        | Op::SetOwnerQuota(_)
        | Op::ChangeSetting(_)
        | Op::AcceptRestore(_)
        | Op::ApplyDelegatedOps(_)
        | Op::ReturnDelegations(_)
        | Op::ChangePortion(_)
        | Op::DelegateTree(_)
        | cairn_proto::leader_mutation!() => Effects::new(Other, []),
    }
}
