//! Converts errors to the error numbers that programs get, and logs them.

use std::time::{Duration, Instant};

use cairn_host::trace::RequestId;
use cairn_proto::Error;
use parking_lot::Mutex;

/// Time for which the same error of the same inode is not logged again: programs repeat failing calls without a pause.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

fn is_new(inode: u64, error: &Error) -> bool {
    static LAST: Mutex<Option<(u64, Error, Instant)>> = Mutex::new(None);
    let mut last = LAST.lock();
    let is_new = last
        .as_ref()
        .is_none_or(|last| (last.0, &last.1) != (inode, error) || last.2.elapsed() >= REPEAT_INTERVAL);
    if is_new {
        *last = Some((inode, error.clone(), Instant::now()));
    }
    is_new
}

/// Returns the error number that a system call on `inode` reports for `error`.
///
/// A number says little about a cluster, so errors that a program cannot act on are logged with their reason.
pub(crate) fn errno(operation: &'static str, inode: u64, error: &Error) -> i32 {
    let number = match error.code.errno() {
        // To a program, EAGAIN means that the call would block, and it would retry at once, forever. The
        // client has waited already.
        libc::EAGAIN => libc::EIO,
        number => number,
    };
    if matches!(number, libc::EIO | libc::EPROTO | libc::EMSGSIZE | libc::ETIMEDOUT | libc::ENOSPC)
        && is_new(inode, error)
    {
        tracing::warn!(request = %RequestId::current(), operation, inode, code = ?error.code, "{error}");
    } else {
        tracing::trace!(operation, inode, code = ?error.code, "{error}");
    }
    number
}

#[cfg(test)]
mod tests {
    use cairn_proto::ErrorCode;

    use super::*;
    use crate::quirks::ganesha::errors::for_ganesha;

    #[test]
    fn posix_codes_are_passed_through() {
        for (code, number) in [
            (ErrorCode::NotFound, libc::ENOENT),
            (ErrorCode::Exists, libc::EEXIST),
            (ErrorCode::NotEmpty, libc::ENOTEMPTY),
            (ErrorCode::Stale, libc::ESTALE),
            (ErrorCode::NoSpace, libc::ENOSPC),
            (ErrorCode::NotSupported, libc::EOPNOTSUPP),
            (ErrorCode::Timeout, libc::ETIMEDOUT),
            (ErrorCode::Busy, libc::EBUSY),
        ] {
            assert_eq!(errno("test", 1, &code.into()), number, "{code:?}");
        }
    }

    #[test]
    fn only_an_outage_has_an_nfs_client_repeat_a_rename() {
        let delays = [libc::EAGAIN, libc::EBUSY, libc::ETIME, libc::ETIMEDOUT];
        let is_repeated =
            |code: &&ErrorCode| delays.contains(&for_ganesha("rename", errno("rename", 1, &(**code).into())));

        assert_eq!(Vec::from_iter(ErrorCode::ALL.iter().filter(is_repeated)), [&ErrorCode::Timeout]);
    }

    #[test]
    fn no_code_asks_a_program_to_try_again_at_once() {
        for &code in ErrorCode::ALL {
            let number = errno("test", 1, &code.into());
            assert!(number > 0 && number != libc::EAGAIN, "{code:?} is {number}");
        }
        assert_eq!(errno("test", 1, &ErrorCode::NoLeader.into()), libc::EIO);
    }
}
