//! Each owner's totals equal the number and the allocated bytes of its inodes below the counting mark.

use std::collections::BTreeMap;

use cairn_proto::fs::{Owner, OwnerLimit};
use cairn_proto::store::{Inode, OwnerTotal};

use crate::owners::Record;
use crate::records;
use crate::store::{StoreError, View};

/// Counts anew, without the code that keeps the totals. `inodes`: those that [`records::inode`] returns.
pub(crate) fn check(
    view: &dyn View,
    inodes: &BTreeMap<u64, Inode>,
    problems: &mut Vec<String>,
) -> Result<(), StoreError> {
    let meta = records::meta(view)?.unwrap_or_default();
    let mut walked: BTreeMap<Owner, OwnerTotal> = BTreeMap::new();
    for (_, inode) in inodes.range(..meta.owners_counted_below) {
        for owner in [Owner::user(inode.uid), Owner::group(inode.gid)] {
            let sum = walked.entry(owner).or_default();
            sum.bytes = sum.bytes.wrapping_add(inode.allocated);
            sum.inodes += 1;
        }
    }

    for (owner, total) in Record::Total.all::<OwnerTotal>(view)? {
        let sum = walked.remove(&owner);
        if sum != Some(OwnerTotal { version: 0, ..total }) {
            problems.push(format!("{owner} has {sum:?} but its record says {total:?}"));
        }
    }
    problems.extend(walked.keys().map(|owner| format!("{owner} has inodes but no total")));

    let default: Option<OwnerLimit> = Record::Limit.get(view, Owner::default_user())?;
    let limits = Record::Limit.all::<OwnerLimit>(view)?.len() + usize::from(default.is_some());
    if limits as u64 != meta.owner_limits {
        problems.push(format!("{limits} owners have a limit but the record says {}", meta.owner_limits));
    }
    Ok(())
}
