//! Reads the attributes and names for renewed leases, with the rights of their client.

use std::ops::ControlFlow;

use bytes::Bytes;
use cairn_metadata::store::{StoreError, Table, View};
use cairn_metadata::{key, records};
use cairn_proto::control::lease_renewal::Coverage;
use cairn_proto::control::{LeaseRenewal, LeasedName};
use cairn_proto::fs::{Access, Attr, Empty, FileKind, NodeRef, Query, Stat, answer, query};
use cairn_proto::path::name_hash;
use cairn_proto::snapshot::is_snapshot_dir;
use cairn_proto::store::Dentry;

use crate::leader::inode_leases::LeaseStream;
use crate::leader::inode_leases::renewals::{EndedLease, MAX_NAMES, Rights};
use crate::membership::node_state::NodeState;

/// The permissions to read and to search a directory.
const MAY_LIST: u32 = 0o5;

/// Grants the renewals for a message that has its invalidations.
pub fn grant_due(node_state: &NodeState, stream: &LeaseStream) -> Vec<LeaseRenewal> {
    let Some(due) = stream.due_renewals() else { return Vec::new() };
    let Some(member) = node_state.member() else { return Vec::new() };
    let granted = member.view(|view| {
        let reader = Reader { view, session: stream.session(), rights: &due.rights };
        let mut granted: Vec<LeaseRenewal> = Vec::new();
        for lease in &due.leases {
            let Some(renewal) = reader.renewal(lease)? else {
                stream.cancel_renewal(lease.inode);
                continue;
            };
            // Only a client that may list the directory gets the changed names, and hashes are of no use without them.
            let has_changes = matches!(renewal.coverage, Some(Coverage::ChangedSince(_)));
            let max_hashes = lease.max_hashes.filter(|_| has_changes);
            if let Some(max) = max_hashes {
                stream.record_hashes(lease, reader.all_hashes(lease.inode, max)?);
            }
            granted.extend(stream.renew(due.latest_change, renewal));

            // The rest goes with the next message.
            let names: usize = granted.iter().map(|renewal| renewal.names.len()).sum();
            if names >= MAX_NAMES || max_hashes.is_some() {
                break;
            }
        }
        Ok(granted)
    });
    // A store that fails stops the namenode.
    granted.unwrap_or_default()
}

/// A view as one client may see it.
struct Reader<'a> {
    view: &'a dyn View,
    session: u64,
    rights: &'a Rights,
}

impl Reader<'_> {
    /// Returns what a new lease says, unless the inode cannot be leased.
    fn renewal(&self, lease: &EndedLease) -> Result<Option<LeaseRenewal>, StoreError> {
        let at = Some(NodeRef { inode: lease.inode, path: Bytes::new() });
        let found =
            self.attr(query::Op::Stat(Stat { at: at.clone(), follow: false, skips_buffered: false }))?;
        let Some(attr) = found.filter(|attr| attr.inode == lease.inode && is_stable(attr)) else {
            return Ok(None);
        };
        let mut renewal = LeaseRenewal { attr: Some(attr), ..LeaseRenewal::default() };

        // Names are for those who may list them. A mirror shows other names than it has.
        if attr.kind() != FileKind::Directory
            || records::inode(self.view, lease.inode)?.is_none_or(|inode| inode.mirror != 0)
            || self.attr(query::Op::Access(Access { at, follow: false, mask: MAY_LIST }))?.is_none()
        {
            return Ok(Some(renewal));
        }
        if lease.wants_listing
            && let Some(all) = self.all_names(lease.inode)?
        {
            renewal.names = all;
            renewal.coverage = Some(Coverage::All(Empty {}));
        } else if let Some(changed) = &lease.changed {
            for name in changed {
                let inode = records::dentry(self.view, lease.inode, name)?.map(|dentry| dentry.inode);
                renewal.names.push(LeasedName { name: name.clone(), inode });
            }
            renewal.coverage = Some(Coverage::ChangedSince(lease.invalidation));
        }
        Ok(Some(renewal))
    }

    /// Returns the attributes that a query of the client would get.
    fn attr(&self, op: query::Op) -> Result<Option<Attr>, StoreError> {
        let query = Query { op: Some(op) };
        let Rights { cred, confinement } = self.rights;
        let answer = match confinement {
            Some(confinement) => {
                cairn_metadata::answer_confined(self.view, self.session, confinement, cred, &query)?
            }
            None => cairn_metadata::answer_to(self.view, self.session, cred, &query)?,
        };
        Ok(match answer.result {
            Some(answer::Result::Attr(attr)) => Some(attr),
            _ => None,
        })
    }

    /// Returns the names of a directory, unless they are too many.
    fn all_names(&self, directory: u64) -> Result<Option<Vec<LeasedName>>, StoreError> {
        let prefix = key::one(directory);
        let mut names: Vec<Result<LeasedName, StoreError>> = Vec::new();
        self.view.scan(Table::Dentry, &prefix, &key::after(directory), &mut |at, value| {
            let name = Bytes::copy_from_slice(&at[prefix.len()..]);
            let dentry = records::decode::<Dentry>(Table::Dentry, value);
            names.push(dentry.map(|dentry| LeasedName { name, inode: Some(dentry.inode) }));
            if names.len() > MAX_NAMES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        let names: Vec<LeasedName> = names.into_iter().collect::<Result<_, _>>()?;
        Ok((names.len() <= MAX_NAMES).then_some(names))
    }

    /// Returns the hashes of a directory's names, unless they are more than `max`.
    fn all_hashes(&self, directory: u64, max: usize) -> Result<Option<Vec<u32>>, StoreError> {
        let prefix = key::one(directory);
        let mut hashes = Vec::new();
        self.view.scan(Table::Dentry, &prefix, &key::after(directory), &mut |at, _| {
            hashes.push(name_hash(&at[prefix.len()..]));
            if hashes.len() > max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((hashes.len() <= max).then_some(hashes))
    }
}

/// Whether attributes stay true until a command changes their inode.
fn is_stable(attr: &Attr) -> bool {
    // Those of `.snapshot` follow its directory, and the snapshots of all others.
    !is_snapshot_dir(attr.inode) && attr.nlink > 0 && !attr.delegated && !attr.has_tail && !attr.in_rewrite
}
