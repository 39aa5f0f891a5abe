//! Keeps policies with storage classes or aging out of the log if the cluster cannot meet them.
//!
//! The policy of a new file is not compared with the cluster: its client may have acknowledged the file already.

use cairn_proto::fs::{Mutation, Query, StatFs, Tiering, mutation, query};
use cairn_proto::policy::Policy;
use cairn_proto::{Error, ErrorCode};

use crate::membership::member::Member;

/// Checks the policy that a query asks about.
pub fn check_query(member: &Member, request: &Query) -> Result<(), Error> {
    let Some(query::Op::StatFs(StatFs { check: Some(asked), .. })) = &request.op else { return Ok(()) };
    let policy = Policy::from_fields(asked.replication, asked.coding, asked.tiering);
    policy.check().map_err(|cause| ErrorCode::Invalid.because(cause))?;
    member.replication.check_policy(policy)
}

/// Checks the policies that a mutation sets.
pub fn check(member: &Member, mutation: &Mutation) -> Result<(), Error> {
    match &mutation.op {
        Some(mutation::Op::Transaction(all)) => all.mutations.iter().try_for_each(|one| check(member, one)),
        Some(mutation::Op::SetReplication(request))
            if !request.is_copied && request.tiering.unwrap_or_default() != Tiering::default() =>
        {
            let policy =
                Policy::from_fields(request.replication, request.coding.unwrap_or(0), request.tiering);
            member.replication.check_policy(policy)
        }
        _ => Ok(()),
    }
}
