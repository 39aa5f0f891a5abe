//! Confinement of a caller to one directory, to what one user can reach, or both
//! (`docs/internals/decisions/0042-confined-certificates.md`).
//!
//! The directory is named by its path, and each request is judged by the state that it meets. A view tells whether its
//! reader is confined. This file finds the position of an inode; [`way`] checks the steps of a path, and [`requests`]
//! decides on each kind of request.

mod requests;
mod traversal;
mod way;

use cairn_proto::fs::{Cred, FileKind};
use cairn_proto::snapshot::parts;
use cairn_proto::store::Inode;
use cairn_proto::{Error, ErrorCode, ROOT_INODE};

use crate::accounting::dir_usage;
use crate::error::{ApplyError, ApplyResult};
use crate::namespace::permission::{READ, WRITE, permits};
use crate::records;
use crate::snapshot::{membership, slots};
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;

pub(crate) use requests::{admit_mutation, admit_query};
pub(crate) use way::Way;

/// The part of the namespace outside of which a caller has no rights.
#[derive(Debug, Clone)]
pub struct Confinement {
    /// Empty: the caller is not confined to a directory.
    subdir: String,
    /// The user whose search permissions apply to inode numbers.
    pub(crate) user: Option<Cred>,
    /// The session whose delegated directories count as inside, wherever they are.
    delegate: Option<u64>,
}

/// Where an inode is, seen from the caller's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position<'a> {
    Outside,
    /// A directory above, with the name in it that leads towards the caller's.
    Above(&'a [u8]),
    Top,
    Below,
}

impl Position<'_> {
    fn is_inside(self) -> bool {
        matches!(self, Position::Top | Position::Below)
    }

    fn below_if(is_below: bool) -> Self {
        if is_below { Position::Below } else { Position::Outside }
    }
}

impl Confinement {
    /// Confines to the directory with this absolute path, which has no repeated or trailing slashes, unless it is empty; and
    /// to what `user` can reach. `None`: neither is given.
    pub fn of(subdir: &str, user: Option<&Cred>) -> Option<Confinement> {
        (!subdir.is_empty() || user.is_some()).then(|| Confinement {
            subdir: subdir.into(),
            user: user.cloned(),
            delegate: None,
        })
    }

    /// Refuses a request of a caller that is confined to a directory.
    pub(crate) fn require_no_subdir(&self, event: &str) -> Result<(), Error> {
        if self.subdir.is_empty() { Ok(()) } else { Err(self.refusal(event)) }
    }

    /// For delegated operations: their client has acknowledged them, and was not told if a directory above theirs was
    /// moved out meanwhile.
    pub(crate) fn include_delegations_of(&mut self, session: u64) {
        self.delegate = Some(session);
    }

    fn refusal(&self, event: &str) -> Error {
        ErrorCode::PermissionDenied
            .because(format!("{event}: the certificate is confined to {}", self.subdir))
    }

    /// The same for all that is outside, so it does not tell which names exist.
    fn outside(&self) -> ApplyError {
        self.refusal("out of reach").into()
    }

    fn of_path(&self, path: &[u8]) -> Position<'_> {
        let mut names = path.split(|&byte| byte == b'/').filter(|name| !name.is_empty());
        for own in self.subdir.split('/').filter(|name| !name.is_empty()).map(str::as_bytes) {
            match names.next() {
                None => return Position::Above(own),
                Some(name) if name != own => return Position::Outside,
                Some(_) => {}
            }
        }
        names.next().map_or(Position::Top, |_| Position::Below)
    }

    /// Returns the position of a directory of the present; `None`: there is no such directory.
    fn of_directory(&self, view: &dyn View, id: u64) -> Result<Option<Position<'_>>, StoreError> {
        if records::tree(view, id)?.is_none() {
            return Ok(None);
        }
        let position = self.of_path(&dir_usage::path_of(view, id)?);
        if let Some(session) = self.delegate.filter(|_| !position.is_inside())
            && records::inode(view, id)?.is_some_and(|inode| inode.delegated_to == session)
        {
            return Ok(Some(Position::Below));
        }
        Ok(Some(position))
    }

    fn has_directory(&self, view: &dyn View, id: u64) -> Result<bool, StoreError> {
        Ok(self.of_directory(view, id)?.is_some_and(Position::is_inside))
    }

    /// Whether a file has a name inside, or had its last one there.
    fn has_file(&self, view: &dyn View, id: u64, file: &Inode) -> Result<bool, StoreError> {
        // The directory of a removed file is often removed next.
        for &former in &file.former_directories {
            if let Some(position) = self.of_directory(view, former)? {
                return Ok(position.is_inside());
            }
        }
        if self.has_directory(view, file.parent)? {
            return Ok(true);
        }
        for directory in records::seconds(view, Table::HardLinkParent, id)? {
            if self.has_directory(view, directory)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the position of the inode with a number that a client knows, or has invented.
    fn of_number(&self, view: &dyn View, known: u64) -> ApplyResult<Position<'_>> {
        if self.subdir.is_empty() {
            return Ok(Position::Below);
        }
        let stale = || ErrorCode::Stale.because(format!("inode {known}"));
        Ok(match parts(known) {
            None => match records::inode(view, known)?.ok_or_else(stale)? {
                inode if inode.kind() == FileKind::Directory => {
                    self.of_directory(view, known)?.ok_or_else(stale)?
                }
                file => Position::below_if(self.has_file(view, known, &file)?),
            },
            Some((0, id)) => Position::below_if(self.of_directory(view, id)?.ok_or_else(stale)?.is_inside()),
            Some((slot, id)) => {
                let seq = slots::seq_of(view, slot)?;
                let snapshot = records::snapshot(view, seq)?.filter(|it| !it.deleting).ok_or_else(stale)?;
                let is_own = self.has_directory(view, snapshot.directory)?;
                Position::below_if(is_own && membership::has(view, (seq, &snapshot), id, &|_| true)?)
            }
        })
    }

    fn user_reaches(&self, view: &dyn View, known: u64) -> ApplyResult<bool> {
        self.user.as_ref().map_or(Ok(true), |user| traversal::reaches(view, user, known))
    }

    fn require_traversal(&self, view: &dyn View, known: u64) -> ApplyResult<()> {
        if self.user_reaches(view, known)? {
            return Ok(());
        }
        let detail = format!("inode {known}: no search permission in a directory above it");
        Err(ErrorCode::PermissionDenied.because(detail).into())
    }
}

/// Whether the reader may reach the inode with this number.
pub(crate) fn allows(view: &dyn View, known: u64) -> ApplyResult<bool> {
    view.confinement().map_or(Ok(true), |confinement| {
        Ok(confinement.of_number(view, known)?.is_inside() && confinement.user_reaches(view, known)?)
    })
}

/// Refuses the number of an inode that the reader may not reach.
pub(crate) fn require(view: &dyn View, known: u64) -> ApplyResult<()> {
    match view.confinement() {
        Some(confinement) if !confinement.of_number(view, known)?.is_inside() => Err(confinement.outside()),
        Some(confinement) => confinement.require_traversal(view, known),
        None => Ok(()),
    }
}

/// Returns the permissions of one user who may write this file, and can lose them to the file's owner; 0 for other readers.
pub(crate) fn guest_rights(view: &dyn View, file: &Inode) -> u32 {
    let user = view.confinement().and_then(|confinement| confinement.user.as_ref());
    let guest = user.filter(|user| ![0, file.uid].contains(&user.uid) && permits(user, file, WRITE));
    guest.map_or(0, |user| if permits(user, file, READ) { READ | WRITE } else { WRITE })
}

/// Does work whose numbers all come from the steps of a checked path, without walking from each to the root again.
pub(crate) fn along_path<T>(batch: &mut Batch, work: impl FnOnce(&mut Batch) -> T) -> T {
    let user = batch.confinement.as_mut().and_then(|confinement| confinement.user.take());
    let done = work(batch);
    if let Some(confinement) = &mut batch.confinement {
        confinement.user = user;
    }
    done
}

/// Whether a quota of this directory holds anywhere that the reader may write.
pub(crate) fn is_under_quota_of(view: &dyn View, directory: u64) -> Result<bool, StoreError> {
    let Some(confinement) = view.confinement() else { return Ok(true) };
    Ok(confinement.of_directory(view, directory)?.is_some_and(|position| position != Position::Outside))
}

/// Records where a file is that loses its last name: a confined session may have it open. Sessions that begin later have
/// not, or succeed one that exists now.
pub(crate) fn note_last_name(batch: &Batch, directory: u64, child: &mut Inode) -> Result<(), StoreError> {
    if child.kind() == FileKind::Directory || child.nlink > 1 {
        return Ok(());
    }
    traversal::note_last_name(batch, directory, child)?;
    if batch.meta.confined_sessions == 0 {
        return Ok(());
    }
    let mut at = directory;
    while at != ROOT_INODE {
        child.former_directories.push(at);
        at = dir_usage::tree(batch, at)?.parent;
    }
    Ok(())
}
