//! An open file that is all hole shows one block.
//!
//! **Program.** GNU `tar --sparse` looks for no data in a file without blocks. But programs may have written through mappings,
//! of which the mount has not heard yet, and the archive would have zeros instead.
//!
//! **Evidence.** `sparse_scan_file_wholesparse` in `src/sparse.c`.
//!
//! **A wrong guess** has `du` count 512 bytes for a file without data, while it is open.

use cairn_proto::fs::{Attr, FileKind};

/// Whether a file has a size and, as far as the cluster knows, no data.
pub(crate) fn is_all_hole(attr: &Attr) -> bool {
    attr.size > 0 && attr.allocated == 0 && attr.kind() == FileKind::File
}

/// Whether a file has to show a block that it does not have. `is_open` takes a lock, and few files need it.
pub(crate) fn needs_block(attr: &Attr, is_open: impl FnOnce() -> bool) -> bool {
    is_all_hole(attr) && is_open()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_really_is_all_hole_shows_a_block_only_while_it_is_open() {
        let hole = Attr { kind: FileKind::File.into(), size: 1 << 20, ..Attr::default() };

        assert!(needs_block(&hole, || true) && !needs_block(&hole, || false));
        assert!(!needs_block(&Attr { size: 0, ..hole }, || true));
        assert!(!needs_block(&Attr { allocated: 4096, ..hole }, || true));
    }
}
