//! Which changes of a large file its cached pages outlast, and that they hide none.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Barrier;
use std::thread;

use rustix::fs::{FallocateFlags, fallocate};

use crate::support::http_client::total;
use crate::support::two_mounts::TwoMounts;

const SIZE: usize = (4 << 20) + 100;

fn fetched(mounts: &TwoMounts) -> usize {
    total(&mounts.cluster, &["cairn_datanode_read_bytes"])
}

fn write_at(path: &Path, content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    let file = File::options().write(true).create(true).truncate(false).open(path).unwrap();
    file.write_all_at(bytes, offset as u64).unwrap();
    file.sync_all().unwrap();
    content.resize(content.len().max(offset + bytes.len()), 0);
    content[offset..][..bytes.len()].copy_from_slice(bytes);
}

fn append(path: &Path, content: &mut Vec<u8>) {
    File::options().append(true).open(path).unwrap().write_all(b"a line").unwrap();
    content.extend(b"a line");
}

#[test]
fn own_writes_and_the_appends_of_others_leave_the_other_pages() {
    let Some(mounts) = TwoMounts::up_with("60", "noshortcircuit") else { return };
    let (own, other, mut content) = (mounts.first.join("d/f"), mounts.second.join("d/f"), Vec::new());
    fs::create_dir(mounts.first.join("d")).unwrap();
    write_at(&own, &mut content, 0, &vec![1; SIZE]);
    for round in 0..8 {
        write_at(&own, &mut content, round * 5000, b"changed");
        assert!(fs::read(&own).unwrap() == content);
    }
    let after_writes = fetched(&mounts);
    assert!(after_writes < 2 * SIZE, "{after_writes} bytes fetched");
    for stays_open in [true, false] {
        let (before, _reader) = (fetched(&mounts), stays_open.then(|| File::open(&other).unwrap()));
        for _ in 0..8 {
            append(&own, &mut content);
            assert_eq!(fs::metadata(&other).unwrap().len(), content.len() as u64);
            assert!(fs::read(&other).unwrap() == content);
        }
        let after_appends = fetched(&mounts) - before;
        assert!(after_appends < 3 * SIZE, "{after_appends} bytes fetched; stays open: {stays_open}");
    }
}

#[test]
fn retained_pages_hide_no_change() {
    let Some(mounts) = TwoMounts::up_with("60", "noatime") else { return };
    let (paths, mut content) = ([mounts.first.join("f"), mounts.second.join("f")], Vec::new());
    write_at(&paths[0], &mut content, 0, &vec![1; SIZE / 4]);
    // Each kind of change, by each mount, with and without a reader, before and after an own write.
    for round in 0..40 {
        let (kind, path, is_before) = (round / 8, &paths[round & 1], round & 2 == 0);
        let _reader = (round & 4 == 0).then(|| File::open(&paths[0]).unwrap());
        write_at(&paths[0], &mut content, 0, &[round as u8; 9]);
        let (file, at, size) =
            (File::options().write(true).open(path).unwrap(), 9000 * (round + 1), content.len());
        match kind {
            0 => write_at(path, &mut content, at, b"changed"),
            1 => append(path, &mut content),
            2 => write_at(path, &mut content, size + 50, b"after a gap"),
            3 => {
                file.set_len(size as u64 - at as u64).unwrap();
                content.truncate(size - at);
                write_at(path, &mut content, size, b"longer again");
            }
            _ => {
                fallocate(&file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, at as u64, 99)
                    .unwrap();
                content[at..at + 99].fill(0);
            }
        }
        drop(file);
        if is_before {
            write_at(&paths[0], &mut content, 20, &[round as u8; 9]);
        }
        let [own, other] = paths.each_ref().map(|path| fs::metadata(path).unwrap());
        assert_eq!(
            (own.len(), own.modified().unwrap()),
            (content.len() as u64, other.modified().unwrap()),
            "{round}"
        );
        assert!(paths.iter().all(|path| fs::read(path).unwrap() == content), "{round}");
    }
}

#[test]
fn programs_that_open_a_changed_file_at_once_all_read_the_change() {
    let Some(mounts) = TwoMounts::up_with("60", "noatime") else { return };
    let (read, written, mut content) = (mounts.first.join("f"), mounts.second.join("f"), Vec::new());
    // The kernel drops the last of many pages long after the reply to the first open.
    write_at(&written, &mut content, 0, &vec![0; 4 * SIZE]);
    let last = content.len() - 1;
    for round in 1..=12 {
        assert!(fs::read(&read).unwrap() == content);
        let modified = fs::metadata(&written).unwrap().modified().unwrap();
        write_at(&written, &mut content, last, &[round]);
        File::open(&written).unwrap().set_modified(modified).unwrap();
        let start = Barrier::new(4);
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    let mut byte = [0];
                    start.wait();
                    File::open(&read).unwrap().read_exact_at(&mut byte, last as u64).unwrap();
                    assert_eq!(byte, [round]);
                });
            }
        });
    }
}
