//! The shared mappings of a process, which the kernel's requests do not tell.

use std::fs;

/// Whether the process of `thread` may have changed pages of the inode through a mapping. True if it is not visible from here.
pub(crate) async fn may_be_mapped(inode: u64, thread: u32) -> bool {
    let path = format!("/proc/{thread}/maps");
    // The read waits while another thread of the process unmaps a file, which waits for this mount.
    let has_it =
        move || fs::read(path).map_or(true, |maps| may_share(&String::from_utf8_lossy(&maps), inode));
    thread == 0 || tokio::task::spawn_blocking(has_it).await.unwrap_or(true)
}

/// A read-only mapping counts, because it may have been writable. The kernel's own threads have an empty table.
fn may_share(maps: &str, inode: u64) -> bool {
    let shares = |line: &str| {
        let mut fields = line.split_ascii_whitespace();
        fields.nth(1).is_some_and(|mode| mode.ends_with('s'))
            && fields.nth(2).is_some_and(|number| number.parse() == Ok(inode))
    };
    maps.is_empty() || maps.lines().any(shares)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_visible_process_without_a_shared_mapping_has_changed_no_page() {
        let maps = "7f00-7f10 r--s 00000000 00:34 7    /m/a b\n7f10-7f20 rw-p 00000000 00:34 8    /m/c\n";
        assert_eq!([7, 8, 9].map(|inode| may_share(maps, inode)), [true, false, false]);
        assert!(!may_be_mapped(u64::MAX, std::process::id()).await);
        assert!(may_share("", 9) && may_be_mapped(9, 0).await && may_be_mapped(9, u32::MAX).await);
    }
}
