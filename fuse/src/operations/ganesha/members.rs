//! Who is in a group, according to this machine's users and groups.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::time::{Duration, Instant};

use nix::unistd::{Group, User, getgrouplist};
use parking_lot::Mutex;

/// Time for which an answer is kept. A listing asks for each of its files, and the answer may come from a directory server.
const TRUST: Duration = Duration::from_secs(5);

/// Whether this machine knows the user and the group, and the user is no member.
pub(super) async fn is_outsider(uid: u32, gid: u32) -> bool {
    static KNOWN: Mutex<BTreeMap<[u32; 2], (Instant, bool)>> = Mutex::new(BTreeMap::new());

    let known = KNOWN.lock().get(&[uid, gid]).copied();
    if let Some((_, is_outsider)) = known.filter(|(asked, _)| asked.elapsed() < TRUST) {
        return is_outsider;
    }

    let asked = Instant::now();
    let answer = tokio::task::spawn_blocking(move || is_member(uid, gid)).await;
    let is_outsider = matches!(answer, Ok(Some(false)));

    let mut known = KNOWN.lock();
    known.retain(|_, (asked, _)| asked.elapsed() < TRUST);
    known.insert([uid, gid], (asked, is_outsider));
    is_outsider
}

fn is_member(uid: u32, gid: u32) -> Option<bool> {
    let user = User::from_uid(uid.into()).ok()??;
    let group = Group::from_gid(gid.into()).ok()??;

    // A directory server may list the members of a group, or the groups of a user.
    let groups = getgrouplist(&CString::new(user.name.as_str()).ok()?, user.gid).ok()?;
    Some(groups.contains(&group.gid) || group.mem.contains(&user.name))
}
