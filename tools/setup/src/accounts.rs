//! The users of this machine, as certificates and the cluster's table of users record them.

use std::ffi::CString;

use cairn_gateway::user_table::User as Numbers;
use nix::unistd::{User, getgrouplist};

/// Completes the numbers of a user with those of this machine's user of this name, unless that one has another uid.
pub fn completed(name: &str, uid: Option<u32>, gid: Option<u32>) -> Option<Numbers> {
    let here =
        User::from_name(name).ok().flatten().filter(|user| uid.is_none_or(|uid| uid == user.uid.as_raw()));
    let Some(here) = here else { return Some(Numbers { uid: uid?, gid: gid?, groups: Vec::new() }) };
    let gid = gid.unwrap_or(here.gid.as_raw());
    let all = getgrouplist(&CString::new(name).ok()?, gid.into()).unwrap_or_default();
    let groups = all.into_iter().map(u32::from).filter(|group| *group != gid).collect();
    Some(Numbers { uid: here.uid.as_raw(), gid, groups })
}
