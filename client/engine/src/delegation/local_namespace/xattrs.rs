//! Extended attributes and access control lists: the few short ones that programs copy along with files.
//!
//! Changes have the same effect and errors as at the namenode
//! (`namenode/metadata/src/namespace/{xattr,acl}.rs`). A list that is equivalent to a mode is set as by
//! `chmod`.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::acl::{ACCESS, Acl, DEFAULT, is_list};
use cairn_proto::fs::mutation::Op;
use cairn_proto::fs::{FileKind, RemoveXattr, SetAttr, SetXattr};
use cairn_proto::inode_rules::{
    SETGID, acl_after_chmod, can_have_xattr, check_xattr_mode, check_xattr_name, mode_with_acl, no_attribute,
    stored_access_acl,
};
use cairn_proto::{ErrorCode, Result};

use super::{Lists, LocalError, LocalNamespace};
use crate::types::messages::by_number;

/// Maximum length of an attribute that is kept here, with its name, in bytes.
const MAX_LENGTH: usize = 4096;
/// Maximum number of attributes of one inode.
const MAX_VALUES: usize = 32;
/// Maximum length of all attributes together, in bytes.
const MAX_BYTES: usize = 32 << 20;

/// The known extended attributes of an inode.
#[derive(Debug, Default)]
pub(super) struct Xattrs {
    /// Of an existing inode that is no directory, only the namenode knows the list that its attributes tell of.
    pub(super) lists: Lists,
    values: BTreeMap<Bytes, Bytes>,
    /// There may be other attributes, which only the namenode knows.
    incomplete: bool,
}

impl Xattrs {
    /// Returns those of an existing inode, which only the namenode knows.
    pub(super) fn unknown() -> Xattrs {
        Xattrs { incomplete: true, ..Xattrs::default() }
    }

    /// Returns the length of all values with their names.
    pub(super) fn bytes(&self) -> usize {
        self.lists.bytes() + self.values.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }
}

impl LocalNamespace {
    /// Sets an attribute. Returns the operation for the namenode.
    pub(crate) fn set_xattr(
        &mut self,
        inode: u64,
        ask: &SetXattr,
        now: i64,
    ) -> Result<Option<Op>, LocalError> {
        if !is_list(&ask.name) {
            return self.set_value(inode, ask, now).map(Some);
        }
        match Acl::decode(&ask.value)? {
            None => self.remove_list(inode, &ask.name, now),
            Some(list) if &ask.name[..] == DEFAULT => self.set_default_list(inode, ask, &list, now).map(Some),
            Some(list) => self.set_list(inode, ask, &list, now).map(Some),
        }
    }

    fn set_default_list(
        &mut self,
        inode: u64,
        ask: &SetXattr,
        list: &Acl,
        now: i64,
    ) -> Result<Op, LocalError> {
        if !self.is_directory(inode) || self.xattr_bytes + ask.value.len() > MAX_BYTES {
            return Err(LocalError::NotLocal);
        }
        self.nodes[&inode].change(now, |attr| attr.acl = true);
        self.update_xattrs(inode, |xattrs| xattrs.lists.default = list.encode().into());
        Ok(Op::SetXattr(ask.clone()))
    }

    /// Returns the list that the entries of a directory inherit; empty: none.
    pub(super) fn default_list(&self, directory: u64) -> Bytes {
        let xattrs = self.nodes.get(&directory).and_then(|node| node.xattrs.as_deref());
        xattrs.map(|xattrs| xattrs.lists.default.clone()).unwrap_or_default()
    }

    /// Returns whether the lists that a new entry of a directory inherits can be kept here.
    pub(crate) fn can_inherit(&self, directory: u64) -> bool {
        let length = self.default_list(directory).len();
        length == 0 || self.xattr_bytes + 2 * length <= MAX_BYTES
    }

    fn set_list(&mut self, inode: u64, ask: &SetXattr, list: &Acl, now: i64) -> Result<Op, LocalError> {
        let has_default = !self.default_list(inode).is_empty();
        let node = self.nodes.get_mut(&inode).ok_or(LocalError::NotLocal)?;
        if node.attr().kind() == FileKind::Symlink {
            return Err(ErrorCode::NotSupported.because("a symbolic link").into());
        }
        let kept = if ask.drop_setgid { node.attr().mode & !SETGID } else { node.attr().mode };
        let mode = mode_with_acl(kept, list);
        let is_extended = !list.is_minimal();
        let op = match is_extended || node.attr().acl {
            false => Op::SetAttr(SetAttr { at: ask.at.clone(), mode: Some(mode), ..SetAttr::default() }),
            true => Op::SetXattr(ask.clone()),
        };
        node.change(now, |attr| (attr.mode, attr.acl) = (mode, is_extended || has_default));
        if !matches!(op, Op::SetAttr(_)) {
            self.update_xattrs(inode, |xattrs| xattrs.lists.access = stored_access_acl(list));
        }
        Ok(op)
    }

    fn set_value(&mut self, inode: u64, ask: &SetXattr, now: i64) -> Result<Op, LocalError> {
        let node = self.nodes.get_mut(&inode).ok_or(LocalError::NotLocal)?;
        let known = node.xattrs.as_deref();
        let old_value = known.and_then(|xattrs| xattrs.values.get(&ask.name));
        let is_full = old_value.is_none() && known.is_some_and(|xattrs| xattrs.values.len() >= MAX_VALUES);
        let length = ask.name.len() + ask.value.len();
        if known.is_some_and(|xattrs| xattrs.incomplete)
            || !may_have(node.attr().kind(), &ask.name)
            || is_full
            || length > MAX_LENGTH
            || self.xattr_bytes + length > MAX_BYTES
        {
            return Err(LocalError::NotLocal);
        }
        check_xattr_mode(ask, old_value.map(|value| &value[..]))?;

        node.touch(now);
        self.update_xattrs(inode, |xattrs| _ = xattrs.values.insert(ask.name.clone(), ask.value.clone()));
        Ok(Op::SetXattr(ask.clone()))
    }

    /// Removes an attribute. Returns the operation for the namenode.
    pub(crate) fn remove_xattr(
        &mut self,
        inode: u64,
        ask: &RemoveXattr,
        now: i64,
    ) -> Result<Option<Op>, LocalError> {
        if is_list(&ask.name) {
            return self.remove_list(inode, &ask.name, now);
        }
        let node = self.nodes.get_mut(&inode).ok_or(LocalError::NotLocal)?;
        let known = node.xattrs.as_deref();
        if known.is_some_and(|xattrs| xattrs.incomplete) || !may_have(node.attr().kind(), &ask.name) {
            return Err(LocalError::NotLocal);
        }
        if !known.is_some_and(|xattrs| xattrs.values.contains_key(&ask.name)) {
            return Err(no_attribute(&ask.name).into());
        }
        node.touch(now);
        self.update_xattrs(inode, |xattrs| _ = xattrs.values.remove(&ask.name));
        Ok(Some(Op::RemoveXattr(ask.clone())))
    }

    /// Removes an access control list; the mode stays. A missing list is no error.
    fn remove_list(&mut self, inode: u64, name: &Bytes, now: i64) -> Result<Option<Op>, LocalError> {
        let node = self.nodes.get(&inode).ok_or(LocalError::NotLocal)?;
        if self.xattr(inode, name).is_some_and(|known| known.is_err()) {
            return Ok(None);
        }
        let mut lists = node.xattrs.as_deref().map(|xattrs| xattrs.lists.clone()).unwrap_or_default();
        let removed = if &name[..] == DEFAULT { &mut lists.default } else { &mut lists.access };
        removed.clear();
        node.change(now, |attr| attr.acl = lists.bytes() > 0);
        self.update_xattrs(inode, |xattrs| xattrs.lists = lists);
        Ok(Some(Op::RemoveXattr(RemoveXattr { at: Some(by_number(inode)), name: name.clone() })))
    }

    /// Adapts the access control list to a new mode.
    pub(super) fn update_acl_mode(&mut self, inode: u64, mode: u32) {
        let list =
            self.nodes.get(&inode).and_then(|node| node.xattrs.as_deref()).map(|xattrs| &xattrs.lists.access);
        if let Some(list) = list.and_then(|list| acl_after_chmod(list, mode)) {
            self.update_xattrs(inode, |xattrs| xattrs.lists.access = list);
        }
    }

    pub(super) fn update_xattrs(&mut self, inode: u64, change: impl FnOnce(&mut Xattrs)) {
        let Some(node) = self.nodes.get_mut(&inode) else { return };
        let xattrs = node.xattrs.get_or_insert_default();
        self.xattr_bytes -= xattrs.bytes();
        change(xattrs);
        self.xattr_bytes += xattrs.bytes();
    }

    /// Records that the namenode changes an attribute itself: only the namenode knows them all now.
    pub(crate) fn note_remote_xattr(&mut self, inode: u64) {
        self.update_xattrs(inode, |xattrs| {
            xattrs.values.clear();
            xattrs.incomplete = true;
        });
    }

    /// Returns the value of an attribute; `None`: only the namenode knows it.
    pub(crate) fn xattr(&self, inode: u64, name: &[u8]) -> Option<Result<Bytes>> {
        let node = self.nodes.get(&inode)?;
        let xattrs = node.xattrs.as_deref();
        let found = match name {
            ACCESS if node.attr().acl && xattrs.is_none_or(|xattrs| xattrs.lists.bytes() == 0) => {
                return None;
            }
            ACCESS => xattrs.map(|xattrs| &xattrs.lists.access).filter(|list| !list.is_empty()),
            DEFAULT => xattrs.map(|xattrs| &xattrs.lists.default).filter(|list| !list.is_empty()),
            _ if xattrs.is_some_and(|xattrs| xattrs.incomplete) => return None,
            _ => xattrs.and_then(|xattrs| xattrs.values.get(name)),
        };
        Some(found.cloned().ok_or_else(|| no_attribute(name)))
    }

    /// Returns the names of all attributes, the lists first; `None`: only the namenode knows them.
    pub(crate) fn xattr_names(&self, inode: u64) -> Option<Vec<Bytes>> {
        let Some(xattrs) = self.nodes.get(&inode)?.xattrs.as_deref() else { return Some(Vec::new()) };
        let lists = [(ACCESS, &xattrs.lists.access), (DEFAULT, &xattrs.lists.default)];
        let lists =
            lists.into_iter().filter(|(_, list)| !list.is_empty()).map(|(name, _)| Bytes::from_static(name));
        (!xattrs.incomplete).then(|| lists.chain(xattrs.values.keys().cloned()).collect())
    }
}

/// Returns whether an inode may certainly have such an attribute. For others, the namenode returns the error.
fn may_have(kind: FileKind, name: &[u8]) -> bool {
    check_xattr_name(name).is_ok()
        && can_have_xattr(kind, name)
        && !name.starts_with(b"system.")
        && !cairn_proto::credentials::is_protected(name)
}
