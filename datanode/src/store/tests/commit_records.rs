//! What a replica answers when the leader asks for its commit records.

use std::path::{Path, PathBuf};

use cairn_proto::ErrorCode;
use cairn_proto::checksum::BlockCrc;
use cairn_proto::control::OrderResult;
use cairn_proto::fs::CommitRecord;
use tempfile::TempDir;

use super::{flip, open, stream};

const CHUNK: u64 = 5;
const RECORDS: u64 = 2;

/// Syncs appends with their records, and stops like a crash. Returns the data file and the checksum file.
fn write(dirs: &[&Path]) -> [PathBuf; 2] {
    let store = open(dirs, None).unwrap();
    let (ours, _theirs) = stream();
    let mut appender = store.open_appender(CHUNK, 0, &ours).unwrap();
    let mut tail = BlockCrc::default();
    for number in 1..=RECORDS {
        let crcs = tail.append(b"line");
        let record = CommitRecord { number, applied: 0, operation: "op".into(), end: tail.length() };
        appender.write(tail, &crcs, vec![record], &"line".into()).unwrap();
    }
    appender.sync().unwrap();
    let dir = appender.replica().dir();
    [dir.data_path(CHUNK), dir.sums_path(CHUNK)]
}

fn is_whole(answer: &OrderResult) -> bool {
    answer.commits.len() as u64 == RECORDS
}

#[test]
fn an_intact_replica_reports_no_loss_after_a_crash() {
    let dir = TempDir::new().unwrap();
    write(&[dir.path()]);
    let answer = open(&[dir.path()], None).unwrap().end_writes(CHUNK).unwrap();
    assert!(is_whole(&answer) && !answer.lost_commits && answer.length == 4 * RECORDS, "{answer:?}");
}

#[test]
fn no_flipped_bit_makes_a_record_look_unwritten_also_after_another_start() {
    let dir = TempDir::new().unwrap();
    let files = write(&[dir.path()]).map(|path| (std::fs::read(&path).unwrap(), path));
    for (content, path) in &files {
        // Each field of the formats has at least four bytes.
        for at in (0..content.len() as u64).step_by(4) {
            files.iter().for_each(|(content, path)| std::fs::write(path, content).unwrap());
            flip(path, at);
            for start in 1..=2 {
                match open(&[dir.path()], None).unwrap().end_writes(CHUNK) {
                    Ok(answer) => assert!(
                        is_whole(&answer) || answer.lost_commits,
                        "byte {at} of {path:?}, start {start}: {answer:?}"
                    ),
                    Err(error) => assert_eq!(error.code, ErrorCode::Corrupt, "byte {at} of {path:?}"),
                }
            }
        }
    }
}

#[test]
fn a_replica_on_a_disk_that_is_missing_is_not_reported_as_never_written() {
    let root = TempDir::new().unwrap();
    let dirs = ["one", "two"].map(|name| root.path().join(name));
    let [data, _] = write(&[&dirs[0], &dirs[1]]);
    let (home, away) = (dirs.iter().find(|dir| data.starts_with(dir)).unwrap(), root.path().join("away"));
    let ask = |chunk| open(&[&dirs[0], &dirs[1]], None).unwrap().end_writes(chunk);
    std::fs::rename(home, &away).unwrap();
    assert_eq!(ask(CHUNK).unwrap_err().code, ErrorCode::DiskFailed);
    std::fs::rename(&away, home).unwrap();
    assert!(is_whole(&ask(CHUNK).unwrap()));
    assert_eq!(ask(CHUNK + 1).unwrap_err().code, ErrorCode::ChunkNotFound);
}

#[test]
fn a_chunk_that_was_reported_as_never_written_takes_no_chain() {
    let dir = TempDir::new().unwrap();
    let store = open(&[dir.path()], None).unwrap();
    let (ours, _theirs) = stream();
    assert_eq!(store.end_writes(CHUNK).unwrap_err().code, ErrorCode::ChunkNotFound);

    let refusal = store.open_appender(CHUNK, 0, &ours).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::ChunkSealed);
    assert_eq!(store.end_writes(CHUNK).unwrap_err().code, ErrorCode::ChunkNotFound);
    store.open_appender(CHUNK + 1, 0, &ours).unwrap();
}
