//! A file whose writers take the lock from each other, as HDFS's gateways do when a client changes between them.

use bytes::Bytes;
use cairn_engine::{Cluster, ErrorCode, File, Locked, Result, fs};

use super::{Client, OpResult, at, root};

/// The file, with the records of all writers.
pub const PATH: &str = "shared/turns";
/// Size of a record, in bytes.
pub const RECORD: u64 = 16;

/// This client is the writer, as far as it knows.
pub(super) struct Turn {
    file: File,
    end: u64,
}

impl Client {
    /// Writes a record at the end of the file, under a lock that this client has, or takes from whoever has it.
    pub(super) async fn write_in_turn(&mut self) {
        let turn = match self.turn.take() {
            Some(turn) => turn,
            None => {
                let taken = take_lock(&self.cluster, PATH, 1 + self.random.below(u64::MAX - 1)).await;
                let OpResult::Succeeded(Some((file, end))) = self.record_result("take the lock", taken)
                else {
                    return;
                };
                Turn { file, end }
            }
        };
        let record = Bytes::copy_from_slice(&self.unique_record());
        let written = async {
            turn.file.write_at(turn.end, record.clone()).await?;
            turn.file.flush().await
        };
        let written = written.await;
        match self.record_result("write in turn", written) {
            OpResult::Succeeded(_) => {
                // Each writer starts at the end that the lock has shown it, so no two get the same offset.
                let other = self.history.records().written_in_turn.insert(turn.end, record);
                if other.is_some() {
                    self.violation(format!(
                        "{PATH}: two writers had the record at {} acknowledged",
                        turn.end
                    ));
                }
                self.turn = Some(Turn { end: turn.end + RECORD, ..turn });
            }
            // Another client has the lock, or it may have it soon: nothing more may come from this one.
            OpResult::Failed(_) | OpResult::Unknown => {
                turn.file.abandon(ErrorCode::Busy.into());
                let _ = turn.file.flush().await;
            }
        }
    }
}

/// Takes the lock of a file from whoever has it. Returns the file, guarded by the lock, and its size.
pub async fn take_lock(cluster: &Cluster, path: &str, owner: u64) -> Result<Option<(File, u64)>> {
    let create = fs::CreateFile { at: Some(at(path)), mode: 0o644, ..Default::default() };
    let created = cluster.create(&root(), create).await?;
    take_lock_of(cluster, created.attr.map_or(0, |attr| attr.inode), owner).await
}

/// As [`take_lock`], by inode number.
pub async fn take_lock_of(cluster: &Cluster, inode: u64, owner: u64) -> Result<Option<(File, u64)>> {
    let range =
        fs::LockRange { start: 0, end: i64::MAX as u64, mode: fs::LockMode::Exclusive as i32, pid: 1 };
    let kind = fs::LockKind::Flock as i32;
    let mut request = fs::SetLock { inode, kind, owner, range: Some(range), replaces: None };
    for _ in 0..3 {
        match cluster.set_lock(request, None).await? {
            Locked::Done { attr, .. } => {
                let file = cluster.open(&root(), attr);
                file.guard(owner);
                return Ok(Some((file, attr.size)));
            }
            Locked::Refused(held) => {
                request.replaces = Some(fs::LockHolder { session: held.session, owner: held.owner });
            }
        }
    }
    Ok(None)
}
