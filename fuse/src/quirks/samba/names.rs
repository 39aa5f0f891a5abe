//! Names that Samba cannot convert are not listed.
//!
//! **Program.** With the module `catia`, Samba 4.17 takes a name that is not UTF-8 for the end of the directory, and its client
//! would miss all further entries without an error. U+FFFF lies beyond the end of that module's table, and ends the client's
//! connection.
//!
//! **Evidence.** `string_replace_allocate` in `string_replace.c` fails if it cannot convert a name to UCS-2, and `vfs_readdirname`
//! in `smbd/vfs.c` then returns no name. For U+FFFF, `T_PICK` in the first file is `MAP_NUM`, the number of the table's rows.
//!
//! **A wrong guess** hides such a name from a local program on Samba's mount, so a backup made there lacks the file. A lookup still
//! finds it.

use crate::options::MountOptions;

/// Whether a name is left out of listings.
pub(crate) fn is_hidden(options: &MountOptions, name: &[u8]) -> bool {
    let is_for_samba = options.snapshot_times && options.is_for_file_server();
    let is_convertible = || std::str::from_utf8(name).is_ok_and(|name| !name.contains('\u{ffff}'));
    is_for_samba && !is_convertible()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LATIN_1: &[u8] = b"caf\xe9";

    #[test]
    fn every_program_on_a_mount_for_samba_misses_the_names_that_samba_cannot_convert() {
        let options = MountOptions { snapshot_times: true, ..MountOptions::new("/mnt") };

        assert!(is_hidden(&options, LATIN_1) && is_hidden(&options, "a\u{ffff}".as_bytes()));
        assert!(!is_hidden(&options, "café\u{fffe}".as_bytes()));
    }

    #[test]
    fn other_mounts_list_all_names() {
        let plain = MountOptions::new("/mnt");
        let for_ganesha = MountOptions { ganesha: true, ..plain.clone() };
        let with_times = MountOptions { snapshot_times: true, file_server: Some(false), ..plain.clone() };

        for options in [plain, for_ganesha, with_times] {
            assert!(!is_hidden(&options, LATIN_1), "{options:?}");
        }
    }
}
