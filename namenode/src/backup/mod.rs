//! Backups of the metadata: a store with all acknowledged changes and all synced writes applied.
//!
//! This file streams the leader's to an administrator; `schedules` has every namenode write [`files`] at regular times.
//! Before a byte of either is written, the log holds the chunks that it names. [`restore`] makes a new group.

pub mod files;
pub mod old_group;
pub mod restore;
mod revocable_view;
pub(crate) mod schedules;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_metadata::records;
use cairn_metadata::store::{Store, View};
use cairn_proto::control::MetadataPart;
use cairn_proto::fs::{RecordBackup, mutation, outcome};
use cairn_proto::{Error, ErrorCode};
use tokio::sync::{OwnedMutexGuard, mpsc};
use tonic::Status;

use crate::leader::commit_barrier::{self, Scope};
use crate::leader::recalls::Recalls;
use crate::membership::member::Member;
use crate::propose::own;

/// Maximum number of messages between the store's reader and the network.
const PARTS_AHEAD: usize = 4;
/// Time limit for the receiver to accept a part: meanwhile the store cannot reuse any space.
const RECEIVER_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends backups, one at a time.
#[derive(Debug, Clone, Default)]
pub struct Backups {
    busy: Arc<tokio::sync::Mutex<()>>,
}

impl Backups {
    /// Reserves the only slot for a backup.
    fn begin(&self) -> Result<OwnedMutexGuard<()>, Error> {
        let busy = |_| ErrorCode::Unavailable.because("another snapshot of the metadata is being taken");
        self.busy.clone().try_lock_owned().map_err(busy)
    }
}

/// Returns the slot for a backup, and a view with all that was acknowledged or synced before this call.
async fn prepare(
    member: &Arc<Member>,
    recalls: &Recalls,
    backups: &Backups,
) -> Result<(OwnedMutexGuard<()>, Box<dyn View + Send>), Error> {
    member.group.ensure_readable().await?;
    commit_barrier::pass(member, recalls, Scope::Everything).await?;
    // After the wait, which may outlast its client and must not make the next request fail.
    let turn = backups.begin()?;
    let view = member.store.snapshot().map_err(|error| ErrorCode::Io.because(error.to_string()))?;
    record(member, hold_of(&*view)?).await?;
    Ok((turn, view))
}

/// Returns the command that holds the chunks of a backup of `view`.
fn hold_of(view: &dyn View) -> Result<RecordBackup, Error> {
    let meta = records::meta(view).map_err(|error| ErrorCode::Io.because(error.to_string()))?;
    let meta = meta.unwrap_or_default();
    Ok(RecordBackup { time_ns: meta.time_ns, next_chunk: meta.next_chunk, result: None })
}

/// Has the leader record a backup, whether or not that is this namenode.
async fn record(member: &Member, backup: RecordBackup) -> Result<(), Error> {
    if !member.group.leadership().leads {
        return member.group.forward_backup(&backup).await;
    }
    match member.proposer.propose(own(mutation::Op::RecordBackup(backup))).await?.result {
        Some(outcome::Result::Error(error)) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Sends the store of `member`, a leader, to `outgoing`. A stream that ends early lacks its end block.
pub async fn send(
    member: Arc<Member>,
    recalls: Arc<Recalls>,
    backups: Backups,
    outgoing: mpsc::Sender<Result<MetadataPart, Status>>,
) {
    let (_turn, view) = match prepare(&member, &recalls, &backups).await {
        Ok(prepared) => prepared,
        Err(error) => {
            let refused = match error.code {
                // Clients retry after this status until their timeout, but give up after an error in a part.
                ErrorCode::Delegated => Err(Status::unavailable(error.detail)),
                _ => Ok(MetadataPart { error: Some(error.into()), ..MetadataPart::default() }),
            };
            // The queue has room, unless the receiver is gone.
            let _ = outgoing.try_send(refused);
            return;
        }
    };
    tracing::info!("metadata backup started");
    let (parts, mut made) = mpsc::channel(PARTS_AHEAD);
    let disk = member.store.disk().clone();
    let reading = crate::raft::send_parts(disk, view, parts);
    let outgoing = &outgoing;
    let sending = async move {
        while let Some(part) = made.recv().await {
            let part = MetadataPart { data: part.data, ..MetadataPart::default() };
            // If the receiver is too slow, the backup ends and the view is released.
            match tokio::time::timeout(RECEIVER_TIMEOUT, outgoing.send(Ok(part))).await {
                Ok(Ok(())) => {}
                _ => break,
            }
        }
    };
    tokio::select! {
        biased;
        (read, ()) = futures::future::join(reading, sending) => {
            if let Err(error) = read {
                tracing::warn!(%error, "metadata backup incomplete");
            }
        }
        () = member.space.until_room_is_halved() => {
            let why = "metadata backup cancelled: the leader's disk has lost half of its room meanwhile; use a faster \
                       link or a scheduled backup, or enlarge the disk";
            tracing::warn!("{why}");
            // Clients look for an error in the first part only.
            let cancelled = outgoing.send(Err(Status::resource_exhausted(why)));
            drop(tokio::time::timeout(RECEIVER_TIMEOUT, cancelled).await);
        }
    }
}
