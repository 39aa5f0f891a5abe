//! The right that each call needs. The matches have no wildcard, so each new call needs a decision. For a mutation, it is
//! made in [`cairn_proto::mutation_properties`].
//!
//! `docs/internals/rights-by-call.md` prints this table, and a cluster test compares the two. File permissions and
//! the confinement to a directory are checked afterwards, by the state machine.

use cairn_authority::machine_of;
use cairn_host::tls::peer::PeerIdentity;
use cairn_host::tls::right::Right;
use cairn_proto::control::call;
use cairn_proto::credentials::is_secret;
use cairn_proto::fs::{Mutation, mutation, query};
use cairn_proto::mutation_properties::Privilege;
use cairn_proto::{Error, ErrorCode};

/// The remote procedures that need a certificate.
#[derive(Debug, Clone, Copy)]
pub enum Rpc {
    ClientStream,
    DatanodeStream,
    ReportBadReplica,
    JoinGroup,
    ChangeMembership,
    Scrub,
    SetDatanode,
    ForgetDatanode,
    QueryDashboard,
    Balance,
    SnapshotMetadata,
    EndSession,
    SucceedSession,
    Raft,
    Renew,
    RevokeOwnMachine,
    Administer,
}

impl Rpc {
    /// Whether the caller may use this procedure.
    pub fn allows(self, caller: &PeerIdentity) -> bool {
        match self {
            Rpc::Renew | Rpc::RevokeOwnMachine => caller.is_known(),
            Rpc::ClientStream => caller.has(Right::Observe),
            Rpc::QueryDashboard => caller.may_observe_all(),
            Rpc::SucceedSession => caller.has(Right::Files),
            Rpc::ReportBadReplica => caller.has(Right::Files) || caller.may_be_datanode(),
            // `leaving` restricts a machine to its own datanodes.
            Rpc::SetDatanode | Rpc::ForgetDatanode => {
                caller.may_administer() || caller.peer().and_then(machine_of).is_some()
            }
            Rpc::ChangeMembership
            | Rpc::Scrub
            | Rpc::Balance
            | Rpc::SnapshotMetadata
            | Rpc::EndSession
            | Rpc::Administer => caller.may_administer(),
            Rpc::DatanodeStream => caller.may_be_datanode(),
            Rpc::JoinGroup | Rpc::Raft => caller.may_be_namenode(),
        }
    }
}

/// Returns the right that a call on a client's stream needs.
pub fn needed(caller: &PeerIdentity, kind: &call::Kind) -> Right {
    match kind {
        call::Kind::Query(query) => query.op.as_ref().map_or(Right::Observe, of_query),
        call::Kind::Mutation(write)
            if is_session_upkeep(write.mutation.as_ref()) && may_have_session(caller) =>
        {
            Right::Observe
        }
        call::Kind::Mutation(write) => of_all(&write.mutation, Tenancy::of(caller)),
    }
}

/// Whether the caller may hold a session. A machine announces its shutdown with one, also for the mounts of its users.
pub fn may_have_session(caller: &PeerIdentity) -> bool {
    caller.has(Right::Files) || caller.peer().and_then(machine_of).is_some()
}

fn is_session_upkeep(mutation: Option<&Mutation>) -> bool {
    let op = mutation.and_then(|mutation| mutation.op.as_ref());
    op.is_some_and(|op| matches!(op.properties().privilege, Privilege::Upkeep))
}

/// Refuses a call on a client's stream unless the caller has its right.
pub fn check(caller: &PeerIdentity, kind: &call::Kind) -> Result<(), Error> {
    let needed = needed(caller, kind);
    if caller.has(needed) {
        return Ok(());
    }
    let is_about_files = needed == Right::Files || caller.subdir().is_some();
    let code = if is_about_files { ErrorCode::PermissionDenied } else { ErrorCode::NotPermitted };
    let holder = if needed == Right::Admin { ", which root has on a namenode machine" } else { "" };
    Err(code.because(format!("{}; this needs the right `{needed}`{holder}", refusal(caller))))
}

/// Returns the text with which a caller is refused.
pub fn refusal(caller: &PeerIdentity) -> String {
    let refused = "the certificate does not allow this";
    match (caller.user(), caller.subdir()) {
        (Some(_), Some(subdir)) => format!("{refused}: it is confined to {subdir}"),
        (Some(user), None) => format!("{refused}: {caller} has the right `{}`", user.right()),
        (None, _) => refused.into(),
    }
}

fn of_query(op: &query::Op) -> Right {
    use query::Op;
    let of_attribute = |name: &[u8]| if is_secret(name) { Right::Gateway } else { Right::Files };
    match op {
        Op::Status(_)
        | Op::ListEvents(_)
        | Op::ListSessions(_)
        | Op::ListSettings(_)
        | Op::ListTraffic(_)
        | Op::ListUserLimits(_) => Right::Observe,
        // With an inode, the answer has the paths of its quotas.
        Op::StatFs(request) if request.inode <= cairn_proto::ROOT_INODE => Right::Observe,
        Op::GetXattr(request) => of_attribute(&request.name),
        Op::AccessWithXattr(request) => of_attribute(&request.name),
        Op::ListWithXattr(request) => of_attribute(&request.name),
        Op::StatFs(_)
        | Op::Stat(_)
        | Op::Access(_)
        | Op::ReadLink(_)
        | Op::List(_)
        | Op::ListInodes(_)
        | Op::ListChanged(_)
        | Op::ListXattr(_)
        | Op::HashNames(_)
        | Op::PolicyProgress(_)
        | Op::Layout(_)
        | Op::OpenFile(_)
        | Op::Chunk(_)
        | Op::GetLock(_)
        | Op::Call(_)
        | Op::Usage(_)
        | Op::ListQuotas(_)
        | Op::ListOwners(_)
        | Op::ListTrash(_)
        | Op::ListRemoved(_)
        | Op::ListSnapshots(_)
        | Op::ListSchedules(_)
        | Op::FsckFile(_)
        | Op::FsckChunks(_)
        | Op::FsckOwners(_)
        | Op::FsckNode(_) => Right::Files,
    }
}

/// Whether a caller is confined to a directory.
#[derive(Debug, Clone, Copy)]
enum Tenancy {
    Tenant,
    WholeCluster,
}

impl Tenancy {
    fn of(caller: &PeerIdentity) -> Tenancy {
        if caller.subdir().is_some() { Tenancy::Tenant } else { Tenancy::WholeCluster }
    }
}

fn of_all<'a>(mutations: impl IntoIterator<Item = &'a Mutation>, tenancy: Tenancy) -> Right {
    let ops = mutations.into_iter().filter_map(|mutation| mutation.op.as_ref());
    ops.map(|op| of_mutation(op, tenancy)).max().unwrap_or(Right::Files)
}

fn of_mutation(op: &mutation::Op, tenancy: Tenancy) -> Right {
    match op.properties().privilege {
        Privilege::Files | Privilege::Upkeep => Right::Files,
        Privilege::Gateway => Right::Gateway,
        Privilege::GatewayOrTenant => match tenancy {
            Tenancy::Tenant => Right::Files,
            Tenancy::WholeCluster => Right::Gateway,
        },
        Privilege::Admin => Right::Admin,
        Privilege::OfParts(parts) => of_all(parts, tenancy),
        Privilege::OfSeries(ops) => of_all(ops.iter().filter_map(|op| op.mutation.as_ref()), tenancy),
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::credentials::{S3_SECRET, USER_TABLE};
    use cairn_proto::fs::{ApplyDelegatedOps, DelegatedOp, SetXattr, Transaction};

    use super::*;

    #[test]
    fn a_series_needs_the_highest_right_of_its_parts() {
        use mutation::Op;
        let set = |name: &'static [u8]| Mutation {
            op: Some(Op::SetXattr(SetXattr { name: name.into(), ..Default::default() })),
        };
        for (name, right) in
            [(S3_SECRET, Right::Gateway), (USER_TABLE, Right::Gateway), (b"trusted.a", Right::Files)]
        {
            let inner =
                Op::Transaction(Transaction { expected: vec![], mutations: vec![set(b"user.a"), set(name)] });
            let ops =
                vec![DelegatedOp { mutation: Some(Mutation { op: Some(inner) }), ..Default::default() }];
            let series = Op::ApplyDelegatedOps(ApplyDelegatedOps { ops, last: 0 });
            assert_eq!(of_mutation(&series, Tenancy::WholeCluster), right);
        }
    }
}
