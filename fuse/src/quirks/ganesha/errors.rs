//! Errors that Ganesha or its clients would misread.

use crate::options::MountOptions;

/// Returns the error number that Ganesha gets instead of `number`, so that no client repeats a refused call for ever.
///
/// **Program.** Ganesha sends `NFS4ERR_DELAY` for `EAGAIN`, `EBUSY`, `ETIME` and `ETIMEDOUT`. Linux then repeats the call, and
/// meanwhile blocks the directory for all its users. That is right for an outage, and for a truncation, which is busy only once.
/// Any other `EBUSY` can last, as that of a directory with snapshots does.
///
/// **Evidence.** `posix2fsal_error` in `FSAL/fsal_convert.c`, and `nfs4_Errno_verbose` in `support/nfs_convert.c`.
///
/// **A wrong guess** gives a local program `EPERM` for a call that it could have repeated.
pub(crate) fn for_ganesha(operation: &str, number: i32) -> i32 {
    if number == libc::EBUSY && operation != "setattr" { libc::EPERM } else { number }
}

/// Whether an open that a loss forbids gets a descriptor all the same, which is good only for `fstat`.
///
/// **Program.** Ganesha opens a file to read its attributes, which it needs to list the directory, and to remove the file.
///
/// **Evidence.** `vfs_getattr2` in `FSAL/FSAL_VFS/file.c` gets a descriptor from `find_fd`.
///
/// **A wrong guess** gives a reader its error at the first `read`, and not at the `open`.
pub(crate) fn may_open_for_stat(options: &MountOptions, flags: i32) -> bool {
    options.ganesha && flags & libc::O_ACCMODE == libc::O_RDONLY && flags & libc::O_TRUNC == 0
}

/// A lookup that has found nothing. It fails with `EAGAIN` if its thread is reading the directory, and has the name on its page.
///
/// **Program.** Ganesha looks up each name that it lists, and fails the listing with the error of a lookup. The client's C library
/// takes `ENOENT` for the end of the directory, so one concurrent removal would silently hide the other entries. After `EAGAIN`,
/// the client repeats its request.
///
/// **Evidence.** `read_dirents` in `FSAL/FSAL_VFS/handle.c` ends at the first error of `lookup_with_fd`.
///
/// **A wrong guess** gives a local program such as `ls -l` `EAGAIN` for a name that was removed during its listing.
pub(crate) struct MissedLookup<'a> {
    pub thread: u32,
    pub directory: u64,
    pub name: &'a [u8],
}

impl MissedLookup<'_> {
    /// Whether it comes from the thread that has opened a directory, and is about that directory.
    pub(crate) fn is_by_reader(&self, opener: u32, directory: u64) -> bool {
        self.thread == opener && self.directory == directory
    }

    /// Whether it is about one of the names that this reader has got last.
    pub(crate) fn is_on_page<'a>(&self, mut page: impl Iterator<Item = &'a [u8]>) -> bool {
        page.any(|name| name == self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_local_program_gets_eperm_for_a_busy_directory_and_other_errors_as_they_are() {
        assert_eq!(for_ganesha("rmdir", libc::EBUSY), libc::EPERM);
        assert_eq!(for_ganesha("setattr", libc::EBUSY), libc::EBUSY);
        assert_eq!(for_ganesha("rmdir", libc::ENOTEMPTY), libc::ENOTEMPTY);
    }

    #[test]
    fn any_reader_of_a_damaged_file_gets_a_descriptor_and_no_writer_does() {
        let options = MountOptions { ganesha: true, ..MountOptions::new("/mnt") };
        assert!(may_open_for_stat(&options, libc::O_RDONLY | libc::O_CLOEXEC));

        for flags in [libc::O_WRONLY, libc::O_RDWR, libc::O_RDONLY | libc::O_TRUNC] {
            assert!(!may_open_for_stat(&options, flags), "{flags:#o}");
        }
        assert!(!may_open_for_stat(&MountOptions::new("/mnt"), libc::O_RDONLY));
    }

    #[test]
    fn any_thread_that_looks_up_what_it_lists_is_taken_for_ganesha_and_no_other_is() {
        let lookup = MissedLookup { thread: 7, directory: 2, name: b"gone" };
        let is_on = |page: [&str; 2]| lookup.is_on_page(page.into_iter().map(str::as_bytes));

        assert!(lookup.is_by_reader(7, 2) && is_on(["a", "gone"]));
        assert!(!lookup.is_by_reader(8, 2) && !lookup.is_by_reader(7, 3) && !is_on(["a", "b"]));
    }
}
