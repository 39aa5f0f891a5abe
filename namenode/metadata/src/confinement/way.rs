//! Keeps the steps of a path inside of a confined caller's directory, or on the way to it.

use crate::confinement::{Confinement, Position};
use crate::error::ApplyResult;
use crate::snapshot::lookup::{self, LookupScope, ScopedInode};
use crate::store::View;

/// How far a path has come. Checks nothing if the reader is not confined.
pub(crate) struct Way<'a> {
    view: &'a dyn View,
    confinement: Option<&'a Confinement>,
    /// While it is above the caller's directory: the only name that may follow.
    next: Option<&'a [u8]>,
}

impl<'a> Way<'a> {
    pub fn new(view: &'a dyn View) -> Way<'a> {
        Way { view, confinement: view.confinement(), next: None }
    }

    /// As [`lookup::start`]. The number is checked first, so that no delegation outside is recalled.
    pub fn start(&mut self, known: u64) -> ApplyResult<ScopedInode> {
        self.arrive(known)?;
        let at = lookup::start(self.view, known)?;
        // In a mirror, a number of the present stands for an inode of a snapshot.
        if matches!(at.scope, LookupScope::Snapshot(_)) && !cairn_proto::snapshot::is_inside(known) {
            self.jump(&at)?;
        }
        Ok(at)
    }

    /// Goes on at an inode that need not be below the last one.
    pub fn jump(&mut self, to: &ScopedInode) -> ApplyResult<()> {
        if self.confinement.is_none() { Ok(()) } else { self.arrive(lookup::attr(to).inode) }
    }

    /// Refuses a name before it is looked up.
    pub fn allow(&self, name: &[u8]) -> ApplyResult<()> {
        match (self.confinement, self.next) {
            (Some(confinement), Some(next)) if next != name => Err(confinement.outside()),
            _ => Ok(()),
        }
    }

    /// Goes on at an entry of the last directory. Above the caller's, that may be a symbolic link.
    pub fn descend(&mut self, to: &ScopedInode) -> ApplyResult<()> {
        if self.next.is_some() { self.jump(to) } else { Ok(()) }
    }

    /// Refuses a path that ends above the caller's directory.
    pub fn end(self) -> ApplyResult<()> {
        match (self.confinement, self.next) {
            (Some(confinement), Some(_)) => Err(confinement.outside()),
            _ => Ok(()),
        }
    }

    fn arrive(&mut self, known: u64) -> ApplyResult<()> {
        let Some(confinement) = self.confinement else { return Ok(()) };
        self.next = match confinement.of_number(self.view, known)? {
            Position::Outside => return Err(confinement.outside()),
            Position::Above(next) => Some(next),
            Position::Top | Position::Below => None,
        };
        confinement.require_traversal(self.view, known)
    }
}
