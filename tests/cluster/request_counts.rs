//! The requests that direct I/O costs.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::read_ahead::total;
use crate::two_mounts::TwoMounts;

const PIECE: usize = 64 << 10;
const PIECES: usize = 256;

fn open_direct(path: &Path) -> File {
    File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .custom_flags(libc::O_DIRECT)
        .open(path)
        .unwrap()
}

#[test]
fn direct_writes_and_reads_take_few_requests_and_hide_no_bytes() {
    let Some(mounts) = TwoMounts::up_with("60", "noshortcircuit,noatime") else { return };
    let count = |name| total(&mounts.cluster, &[name]);
    fs::create_dir(mounts.first.join("d")).unwrap();
    let mut writer = open_direct(&mounts.first.join("d/f"));
    let before = count("cairn_raft_commit_duration_seconds_count");
    (0..PIECES).for_each(|number| writer.write_all(&[number as u8; PIECE]).unwrap());
    let entries = count("cairn_raft_commit_duration_seconds_count") - before;
    assert!(entries < PIECES / 4, "{entries} log entries");

    // The writer has neither synced nor closed the file.
    let (mut reader, mut piece) = (open_direct(&mounts.second.join("d/f")), [0; PIECE]);
    for number in 0..PIECES {
        reader.read_exact(&mut piece).unwrap();
        assert!(piece == [number as u8; PIECE], "piece {number}");
    }
    let reads = count("cairn_datanode_read_duration_seconds_count");
    assert!(reads < PIECES / 4, "{reads} reads");

    // With and without a delegation, and with pages in both kernels.
    fs::create_dir(mounts.first.join("e")).unwrap();
    for name in ["e/small", "small"] {
        let writer = open_direct(&mounts.first.join(name));
        for (byte, mount) in (1..).zip([&mounts.first, &mounts.first, &mounts.second, &mounts.second]) {
            writer.write_all_at(&[byte; PIECE], 0).unwrap();
            assert!(fs::read(mount.join(name)).unwrap() == [byte; PIECE], "{name}: write {byte}");
        }
    }
}
