//! The files in `/proc` about the threads that send requests.

use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

/// Whether `/proc` numbers threads as requests do. That of an outer PID namespace has other threads under these numbers.
pub(crate) fn is_usable() -> bool {
    static IS_USABLE: LazyLock<bool> =
        LazyLock::new(|| fs::read_to_string("/proc/self/status").is_ok_and(|status| has_one_id(&status)));
    *IS_USABLE
}

fn has_one_id(status: &str) -> bool {
    status
        .lines()
        .find_map(|line| line.strip_prefix("NSpid:"))
        .is_none_or(|ids| ids.split_ascii_whitespace().count() == 1)
}

/// Returns a file about a thread, if that is visible from here.
pub(crate) fn read(thread: u32, name: &str) -> Option<String> {
    is_usable().then(|| fs::read_to_string(format!("/proc/{thread}/{name}")).ok())?
}

/// Returns a path that a thread has passed to its system call.
pub(crate) fn read_path(thread: u32, address: u64) -> Option<Vec<u8>> {
    let mut path = vec![0; libc::PATH_MAX as usize];
    // The read is short at the end of a mapping.
    let length = fs::File::open(format!("/proc/{thread}/mem")).ok()?.read_at(&mut path, address).ok()?;
    path.truncate(path[..length].iter().position(|byte| *byte == 0)?);
    Some(path)
}

/// A process and its ancestors. It ends with 0 if all are known.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Lineage(Vec<u32>);

impl Lineage {
    pub(crate) fn of(thread: u32) -> Lineage {
        Lineage(
            std::iter::successors(status_field(thread, "Tgid:"), |&child| status_field(child, "PPid:"))
                .collect(),
        )
    }

    /// Whether one process may be the other, or its ancestor.
    pub(crate) fn may_be_related(&self, other: &Lineage) -> bool {
        let (one, other) = (&self.0, &other.0);
        !(one.ends_with(&[0]) && other.ends_with(&[0])) || one.contains(&other[0]) || other.contains(&one[0])
    }
}

fn status_field(thread: u32, name: &str) -> Option<u32> {
    read(thread, "status")?.lines().find_map(|line| line.strip_prefix(name))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_related_to_its_ancestors_and_descendants_only() {
        let [own, parent, unknown] =
            [std::process::id(), std::os::unix::process::parent_id(), 0].map(Lineage::of);
        for other in [&own, &parent, &unknown] {
            assert!(own.may_be_related(other) && other.may_be_related(&own));
        }
        assert!(!Lineage(vec![7, 1, 0]).may_be_related(&Lineage(vec![8, 1, 0])));
    }

    #[test]
    fn the_files_of_an_outer_namespace_are_not_used() {
        assert!(has_one_id("Pid:\t7\nNSpid:\t7\n") && !has_one_id("Pid:\t7\nNSpid:\t7\t1\n"));
    }
}
