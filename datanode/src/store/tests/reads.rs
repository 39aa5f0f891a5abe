//! Reading a replica, also with damaged files.

use cairn_proto::ErrorCode;
use cairn_proto::limits::BLOCK_SIZE;
use tempfile::TempDir;

use super::super::format::{HEADER, RECORD, SEAL};
use super::{bytes, flip, open, read, with_chunk};

#[test]
fn a_read_returns_the_appended_bytes_of_any_range() {
    let dir = TempDir::new().unwrap();
    let data = bytes(1, 3 * BLOCK_SIZE + 4321);
    let (_store, appender, _peer) = with_chunk(dir.path(), 5, &data, 40_000);
    for (offset, length) in [(0, data.len()), (1, 1), (BLOCK_SIZE - 1, 2), (70_000, 100_000), (data.len(), 0)]
    {
        assert_eq!(read(appender.replica(), offset as u64, length).unwrap(), &data[offset..offset + length]);
    }
    let past = read(appender.replica(), data.len() as u64 - 1, 2).unwrap_err();
    assert_eq!(past.code, ErrorCode::OutOfRange);
    assert_eq!(appender.replica().check_range(u64::MAX, 2).unwrap_err().code, ErrorCode::OutOfRange);
}

#[test]
fn a_damaged_block_is_never_served_and_its_neighbours_are() {
    let dir = TempDir::new().unwrap();
    let data = bytes(5, 3 * BLOCK_SIZE);
    let (store, appender, _peer) = with_chunk(dir.path(), 5, &data, BLOCK_SIZE);
    let path = appender.replica().dir().data_path(5);
    flip(&path, BLOCK_SIZE as u64 + 100);
    let corrupt = |range: std::ops::Range<usize>| {
        let result = read(&store.get(5).unwrap(), range.start as u64, range.len());
        result.err().map(|error| error.code)
    };
    assert_eq!(corrupt(0..BLOCK_SIZE), None);
    assert_eq!(corrupt(BLOCK_SIZE..BLOCK_SIZE + 1), Some(ErrorCode::Corrupt));
    assert_eq!(store.seal(5, data.len() as u64).unwrap_err().code, ErrorCode::Corrupt);
    assert!(store.reports().take().bad.contains_key(&5));
    flip(&path, BLOCK_SIZE as u64 + 100);
    store.seal(5, data.len() as u64).unwrap();
    let sums = store.get(5).unwrap().dir().sums_path(5);
    flip(&sums, (HEADER + SEAL + 2 * RECORD + 9) as u64);
    assert_eq!(corrupt(BLOCK_SIZE..2 * BLOCK_SIZE), None);
    assert_eq!(corrupt(2 * BLOCK_SIZE..2 * BLOCK_SIZE + 1), Some(ErrorCode::Corrupt));
}

#[test]
fn damaged_checksum_files_are_reported_and_can_be_deleted() {
    let dir = TempDir::new().unwrap();
    let (store, appender, _peer) = with_chunk(dir.path(), 5, b"abc", 3);
    store.seal(5, 3).unwrap();
    let sums = appender.replica().dir().sums_path(5);
    drop((store, appender));
    flip(&sums, HEADER as u64 + 20);
    let store = open(&[dir.path()], None).unwrap();
    // Blocks that match their records are served, but the replica does not count.
    assert_eq!(read(&store.get(5).unwrap(), 0, 3).unwrap(), b"abc");
    assert_eq!(store.seal(5, 3).unwrap_err().code, ErrorCode::Corrupt);
    assert!(store.reports().take().bad.contains_key(&5));
    drop(store);
    flip(&sums, HEADER as u64 + SEAL as u64);
    let store = open(&[dir.path()], None).unwrap();
    let page = store.inventory_page(5, 1);
    let report = &page.replicas[0];
    assert_eq!((report.length, report.sealed, report.unchecked), (0, false, false));
    assert_eq!(read(&store.get(5).unwrap(), 0, 1).unwrap_err().code, ErrorCode::Corrupt);
    store.delete(5).unwrap();
    drop(store);
    assert!(open(&[dir.path()], None).unwrap().get(5).is_err());
}
