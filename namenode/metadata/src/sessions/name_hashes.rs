//! Hashes of a directory's names. A client that has a directory delegated without its entries learns from them which
//! names are free, for 4 bytes each.

use std::ops::ControlFlow;

use cairn_proto::fs::{Cred, FileKind, HashNames, NameHashes, answer};
use cairn_proto::{ErrorCode, path};

use crate::error::ApplyResult;
use crate::key;
use crate::namespace::inode;
use crate::store::{Table, View};

/// Maximum number of names in one page.
const MAX_PAGE: usize = if cfg!(test) { 4 } else { 16 << 10 };

/// Returns one page.
pub(crate) fn page(view: &dyn View, cred: &Cred, request: &HashNames) -> ApplyResult<answer::Result> {
    if cred.uid != 0 && inode::load(view, request.directory)?.inode.uid != cred.uid {
        return Err(ErrorCode::NotPermitted
            .because("only root and the owner get the hashes of names")
            .into());
    }
    let HashNames { directory, from, before } = request;
    for name in [from, before].into_iter().filter(|name| !name.is_empty()) {
        path::check_name(name)?;
    }
    if !before.is_empty() && before <= from {
        return Err(ErrorCode::Invalid.because("the range of names is empty").into());
    }
    if inode::load(view, *directory)?.inode.kind() != FileKind::Directory {
        return Err(ErrorCode::NotDirectory.into());
    }
    let end =
        if before.is_empty() { key::after(*directory) } else { key::named(*directory, before).to_vec() };
    let mut page = NameHashes { hashes: Vec::new(), before: before.clone() };
    view.scan(Table::Dentry, &key::named(*directory, from), &end, &mut |at, _| {
        let name = at.get(size_of::<u64>()..).unwrap_or_default();
        if page.hashes.len() == MAX_PAGE {
            page.before = name.to_vec().into();
            return ControlFlow::Break(());
        }
        page.hashes.push(path::name_hash(name));
        ControlFlow::Continue(())
    })?;
    Ok(answer::Result::NameHashes(page))
}
