//! The credentials of a process that the kernel's requests do not carry.

use crate::callers::proc;

/// Returns the current groups of the process `pid`. There are none if it has ended or is in a namespace that
/// is not visible from here.
pub(crate) fn of(pid: u32) -> Vec<u32> {
    proc::read(pid, "status").map(|status| parse(&status)).unwrap_or_default()
}

/// Returns the user as whom the process accesses files, if it is visible.
pub(crate) fn user_of(pid: u32) -> Option<u32> {
    let status = proc::read(pid, "status")?;
    status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_ascii_whitespace().nth(3)?.parse().ok()
}

fn parse(status: &str) -> Vec<u32> {
    let line = status.lines().find_map(|line| line.strip_prefix("Groups:")).unwrap_or_default();
    line.split_ascii_whitespace().filter_map(|group| group.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_read_from_the_status() {
        assert_eq!(parse("Name:\tsh\nGroups:\t4 24 1000 \nNStgid:\t7\n"), [4, 24, 1000]);
        assert!(parse("Name:\tsh\nGroups:\t \n").is_empty() && parse("").is_empty());
        assert!(of(0).is_empty());
    }
}
