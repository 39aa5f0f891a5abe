//! The option `snapshot_times`: `.snapshot` lists each snapshot as `NAME_UTC-20261126-211500`.
//!
//! **Program.** SMB clients ask for a snapshot by its time, and Samba can learn that only from the name. A lookup ignores the
//! time, so it needs no list of the snapshots.
//!
//! **Evidence.** `shadow_copy2_snapshot_to_gmt` in `modules/vfs_shadow_copy2.c` parses each name with `shadow:format`.
//!
//! **A wrong guess** concerns a snapshot whose own name ends in such a time. A lookup of that name finds the snapshot without the
//! ending, or none. The listed name works.

use bytes::Bytes;
use cairn_proto::snapshot::parts;
use jiff::Timestamp;

use crate::options::MountOptions;

/// Samba's `shadow:format` must be the same.
const SUFFIX_FORMAT: &str = "_UTC-%Y%m%d-%H%M%S";
/// A suffix, with 0 for each digit.
const SUFFIX_PATTERN: &[u8] = b"_UTC-00000000-000000";

/// Returns the directory whose `.snapshot` is `inode`, if the option is set.
pub(crate) fn directory_with_times(options: &MountOptions, inode: u64) -> Option<u64> {
    match parts(inode) {
        Some((0, directory)) if options.snapshot_times => Some(directory),
        _ => None,
    }
}

pub(crate) fn with_time(name: &[u8], time_ns: i64) -> Bytes {
    // Every number of nanoseconds is in the range of a timestamp.
    let time = Timestamp::from_second(time_ns.div_euclid(1_000_000_000)).unwrap_or_default();
    let suffix = time.strftime(SUFFIX_FORMAT).to_string();
    Bytes::from([name, suffix.as_bytes()].concat())
}

pub(crate) fn without_time(name: &[u8]) -> &[u8] {
    let (stored, suffix) = name.split_at(name.len().saturating_sub(SUFFIX_PATTERN.len()));
    let pattern = suffix.iter().map(|&byte| if byte.is_ascii_digit() { b'0' } else { byte });
    let has_time = pattern.eq(SUFFIX_PATTERN.iter().copied());
    if has_time && !matches!(stored, b"" | b"." | b"..") { stored } else { name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suffix_is_the_second_in_utc() {
        assert_eq!(with_time(b"before", 90_061_999_999_999), b"before_UTC-19700102-010101".as_slice());
    }

    #[test]
    fn a_listed_name_leads_to_its_snapshot() {
        for name in ["a", "auto-1h-20261126-210000", "a_UTC-20261126-210000"] {
            for time_ns in [i64::MIN, 0, i64::MAX] {
                assert_eq!(without_time(&with_time(name.as_bytes(), time_ns)), name.as_bytes());
            }
        }
    }

    #[test]
    fn other_names_are_unchanged() {
        for name in ["", "a", "auto-1h-20261126-210000", "_UTC-20261126-210000", ".._UTC-20261126-210000"] {
            assert_eq!(without_time(name.as_bytes()), name.as_bytes());
        }
    }

    #[test]
    fn a_name_that_only_looks_listed_loses_its_time_in_a_snapshot_directory_and_nowhere_else() {
        let options = MountOptions { snapshot_times: true, ..MountOptions::new("/mnt") };
        let snapshots_of_7 = cairn_proto::snapshot::number(0, 7);
        assert_eq!(without_time(b"a_UTC-20261126-210000"), b"a");

        assert_eq!(directory_with_times(&options, snapshots_of_7), Some(7));
        assert_eq!(directory_with_times(&options, 7), None);
        assert_eq!(directory_with_times(&MountOptions::new("/mnt"), snapshots_of_7), None);
    }
}
