//! Takes a mount in the background out of the login session or service that happened to start it.
//!
//! At a shutdown, systemd stops that unit without regard to the mount's users, and kills what is left of it after 90 s. Once
//! the processes are in the control group of `cairn-shutdown.service`, the unit stops without them.

use std::fs;

use cairn_cli::systemd;

use super::daemon::KEEPER_NAME;

/// The control group of `cairn node prepare-shutdown`.
const GROUP: &str = "/sys/fs/cgroup/system.slice/cairn-shutdown.service/cgroup.procs";

/// Moves the process of a mount and its keeper, which belong to `uid`. False: the mount ends with its unit.
pub(super) fn adopt(pid: i32, uid: u32) -> bool {
    let Some(keeper) = status(pid, "PPid:").and_then(|parent| parent.parse().ok()) else { return false };
    let group = group_of(pid);
    let unit = group.rsplit('/').next().unwrap_or_default();
    // systemd waits for the main process of a service wherever that is, and a user's services cannot be asked for it.
    let is_incidental = || {
        unit.ends_with(".scope")
            || unit.ends_with(".service")
                && !group.starts_with("/user.slice/")
                && systemd::main_process(unit).is_none_or(|main| main != keeper && main != pid)
    };
    status(keeper, "Name:").is_some_and(|name| name.as_bytes() == KEEPER_NAME.to_bytes())
        && is_incidental()
        && [keeper, pid]
            .into_iter()
            .all(|one| belongs_to(one, uid) && fs::write(GROUP, one.to_string()).is_ok())
}

/// Whether the service that has started this process may kill it before it is adopted.
pub(super) fn may_come_too_late() -> bool {
    let pid = std::process::id() as i32;
    let group = group_of(pid);
    let unit = group.rsplit('/').next().unwrap_or_default();
    systemd::is_running()
        && unit.ends_with(".service")
        && systemd::kills_without_notice(unit)
        && systemd::main_process(unit) != Some(pid)
}

/// Returns the control group of a process, which ends with its unit.
pub(super) fn group_of(pid: i32) -> String {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    groups.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default().into()
}

/// Whether a process is one of this user. The id that a socket reports may have passed to another process.
fn belongs_to(pid: i32, uid: u32) -> bool {
    status(pid, "Uid:") == Some(uid.to_string())
}

/// Returns the first word of a field in the status of a process.
fn status(pid: i32, field: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| Some(line.strip_prefix(field)?.split_whitespace().next()?.to_owned()))
}
