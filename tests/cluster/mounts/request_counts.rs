//! The requests that direct I/O and appends cost.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::support::http_client::total;
use crate::support::two_mounts::TwoMounts;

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

#[test]
fn appends_to_own_logs_in_one_directory_take_few_log_entries_and_hide_no_bytes() {
    const LINES: usize = 300;
    let Some(mounts) = TwoMounts::up_with("60", "noatime") else { return };
    let count = || total(&mounts.cluster, &["cairn_raft_commit_duration_seconds_count"]);
    let open = |path| File::options().append(true).create(true).open(path).unwrap();
    let (first, second): (&Path, &Path) = (&mounts.first, &mounts.second);
    let mut logs =
        [first.join("listed"), first.join("rotated"), second.join("cut"), second.join("shared")].map(open);
    let (before, mut lines) = (count(), String::new());
    for line in (0..LINES).map(|number| format!("{number}\n")) {
        logs.iter_mut().for_each(|log| log.write_all(line.as_bytes()).unwrap());
        lines += &line;
    }
    let entries = count() - before;
    assert!(entries < LINES, "{entries} log entries for four logs");

    // The writers have neither synced nor closed their files.
    assert!(fs::read_dir(second).unwrap().count() >= logs.len());
    for mount in [first, second] {
        assert_eq!(fs::metadata(mount.join("listed")).unwrap().len(), lines.len() as u64);
    }
    fs::rename(second.join("rotated"), second.join("old")).unwrap();
    File::create(first.join("cut")).unwrap();
    open(first.join("shared")).write_all(b"other\n").unwrap();
    logs.iter_mut().for_each(|log| log.write_all(b"last\n").unwrap());
    for (path, start) in [
        (second.join("old"), lines.clone()),
        (first.join("cut"), String::new()),
        (first.join("shared"), lines + "other\n"),
    ] {
        assert_eq!(fs::read_to_string(path).unwrap(), start + "last\n");
    }
}
