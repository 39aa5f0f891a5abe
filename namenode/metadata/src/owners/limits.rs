//! The limits of users and groups, and the only thing that the state machine refuses for them: a new inode.

use cairn_proto::ErrorCode;
use cairn_proto::credentials::S3_KEYS;
use cairn_proto::fs::{Cred, FileKind, Owner, OwnerLimit, SetOwnerQuota, outcome};
use cairn_proto::limits::LEVEL_0_6;
use cairn_proto::store::Inode;

use crate::accounting::dir_usage;
use crate::error::{ApplyResult, NOTHING};
use crate::owners::{Record, listing};
use crate::records::InodeRef;
use crate::snapshot::mirror;
use crate::store::{StoreError, Table, View};
use crate::txn::batch::Batch;
use crate::{events, require_level};

/// The directory into which Hadoop's clients move what they remove, after they have created its path there.
const HADOOP_TRASH: &[u8] = b".Trash";

/// Whether the limits of its owners can refuse a new inode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnerLimits {
    Enforced,
    /// The inode is a clone, or is needed to remove or restore something.
    Waived,
}

/// Sets, changes or clears the limit of an owner.
pub(crate) fn set(batch: &mut Batch, cred: &Cred, request: &SetOwnerQuota) -> ApplyResult<outcome::Result> {
    require_level(&batch.meta, LEVEL_0_6)?;
    if cred.uid != 0 {
        return Err(ErrorCode::NotPermitted
            .because("only root may set the quotas of users and groups")
            .into());
    }
    let owner = request.owner.filter(|owner| owner.id.is_some());
    let owner = owner.ok_or_else(|| ErrorCode::Malformed.because("the request names no owner"))?;
    if [Owner::user(0), Owner::group(0)].contains(&owner) {
        let why = format!("{owner} cannot have a quota: the cluster's own files belong to root");
        return Err(ErrorCode::Invalid.because(why).into());
    }

    let old: Option<OwnerLimit> = Record::Limit.get(batch, owner)?;
    let new = changed(old.unwrap_or_default(), request);
    if new == old {
        return Ok(NOTHING);
    }

    match &new {
        Some(limit) => batch.set_record(Table::Meta, &Record::Limit.key(owner), limit),
        None => batch.remove(Table::Meta, &Record::Limit.key(owner)),
    }
    batch.meta.owner_limits = batch.meta.owner_limits + u64::from(new.is_some()) - u64::from(old.is_some());
    batch.meta.owner_version += 1;

    events::record_act(batch, describe(owner, new), request.uid.unwrap_or(cred.uid))?;
    Ok(NOTHING)
}

/// Returns a limit after a request; `None`: nothing is left of it.
fn changed(old: OwnerLimit, request: &SetOwnerQuota) -> Option<OwnerLimit> {
    let set = request.set.unwrap_or_default();
    let new = OwnerLimit {
        max_bytes: set.max_bytes.or(old.max_bytes).filter(|_| !request.clear_bytes),
        max_inodes: set.max_inodes.or(old.max_inodes).filter(|_| !request.clear_inodes),
    };
    (new != OwnerLimit::default()).then_some(new)
}

fn describe(owner: Owner, limit: Option<OwnerLimit>) -> String {
    let Some(OwnerLimit { max_bytes, max_inodes }) = limit else {
        return format!("quota of {owner} cleared");
    };
    let text = |most: Option<u64>| most.map_or("unlimited".into(), |most| most.to_string());
    format!("quota of {} bytes and {} inodes set for {owner}", text(max_bytes), text(max_inodes))
}

/// Refuses a new inode under `name` in `parent` if its user or its group is over its limit.
pub(crate) fn admit(batch: &Batch, parent: &InodeRef, name: &[u8], inode: &Inode) -> ApplyResult<()> {
    // A client has acknowledged its delegated operations.
    if batch.meta.owner_limits == 0 || batch.client_assigned.is_some() {
        return Ok(());
    }

    for owner in [Owner::user(inode.uid), Owner::group(inode.gid)] {
        if let Some(over) = listing::usage(batch, owner)?.over()
            && !is_exempt(batch, parent, name, inode.kind())?
        {
            return Err(over.error().into());
        }
    }
    Ok(())
}

/// Whether a refusal would stop a mirror, or keep a user from making room: through Hadoop's trash, or with a new S3 access key.
fn is_exempt(view: &dyn View, parent: &InodeRef, name: &[u8], kind: FileKind) -> Result<bool, StoreError> {
    if mirror::of(view, &parent.inode)?.is_some() {
        return Ok(true);
    }

    let path = dir_usage::path_of(view, parent.id)?;
    Ok(match kind {
        FileKind::Directory => {
            path.split(|byte| *byte == b'/').chain([name]).any(|name| name == HADOOP_TRASH)
        }
        _ => path.strip_prefix(b"/") == Some(S3_KEYS.as_bytes()),
    })
}
