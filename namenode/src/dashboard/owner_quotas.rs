//! The totals and limits of users and groups, as far as the viewer may know them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cairn_ops::owner_quota::{self, Label};
use cairn_proto::fs::owner::Id;
use cairn_proto::fs::{Cred, ListOwners, Owner, OwnerUsage, answer, query};
use cairn_proto::sort::SharedSort;
use serde_json::{Value, json};

use super::api::{ApiResponse, ask, unreadable};
use super::owners::Owners;
use crate::membership::member::Member;

/// The owners that a viewer gets.
struct Selection {
    owners: Vec<OwnerUsage>,
    /// Number of owners that are over their limits, also those that are not listed.
    all_over: u64,
    is_counting: bool,
}

/// Answers with the owners that are over their limits, then the largest. A user gets only their own uid and groups.
pub fn list(member: &Member, cred: &Cred) -> Result<Value, ApiResponse> {
    let Selection { mut owners, all_over, is_counting } =
        if cred.uid == 0 { of_cluster(member)? } else { of_user(member, cred)? };
    owners.shared_sort_by_key(|usage| (usage.over().is_none(), Reverse(usage.bytes), usage.owner));
    owners.dedup_by_key(|usage| usage.owner);

    let mut names = Owners::load(member);
    let owners = Vec::from_iter(owners.iter().filter_map(|usage| describe(usage, &mut names)));
    Ok(json!({ "owners": owners, "all_over": all_over, "counting": is_counting }))
}

fn of_cluster(member: &Member) -> Result<Selection, ApiResponse> {
    let overview = member.owner_quotas.overview(member).map_err(|_| unreadable())?;
    let owners = [&overview.over[..], &overview.largest[..]].concat();
    Ok(Selection { owners, all_over: overview.all_over, is_counting: overview.is_counting })
}

fn of_user(member: &Member, cred: &Cred) -> Result<Selection, ApiResponse> {
    let groups = BTreeSet::from_iter(cred.groups.iter().chain([&cred.gid]).copied().map(Owner::group));
    let owners = [Owner::user(cred.uid)].into_iter().chain(groups).collect();
    let request = ListOwners { owners, ..ListOwners::default() };
    let answer::Result::Owners(list) = ask(member, cred, query::Op::ListOwners(request))? else {
        return Err(unreadable());
    };

    let all_over = list.owners.iter().filter_map(OwnerUsage::over).count() as u64;
    Ok(Selection { owners: list.owners, all_over, is_counting: list.is_counting })
}

fn describe(usage: &OwnerUsage, names: &mut Owners) -> Option<Value> {
    let label = match usage.owner?.id? {
        Id::Uid(uid) => Label::user(uid, names.user(uid)),
        Id::Gid(gid) => Label::group(gid, names.group(gid)),
        Id::DefaultUser(_) => return None,
    };
    Some(owner_quota::as_json(usage, &label))
}
