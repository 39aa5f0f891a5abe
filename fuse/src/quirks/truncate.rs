//! `truncate -s 0` works on a full cluster.
//!
//! **Program.** A program that empties a small file is mostly about to write it again, so the mount refuses that if there is no room.
//! But truncate(1) writes nothing, and people run it to make room.
//!
//! **Evidence.** `main` in `src/truncate.c` of GNU coreutils opens with `O_NONBLOCK`, which means nothing for a regular file.
//!
//! **A wrong guess** lets a program with that flag empty its file on a full cluster, and then fail to write it, as on a local disk.

/// Whether a program that empties a file through a descriptor with these flags is expected to write it again.
pub(crate) fn expects_rewrite(flags: i32) -> bool {
    flags & libc::O_NONBLOCK == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_that_opens_without_blocking_is_taken_for_truncate() {
        assert!(expects_rewrite(libc::O_WRONLY | libc::O_CREAT));
        assert!(!expects_rewrite(libc::O_RDWR | libc::O_NONBLOCK));
    }
}
