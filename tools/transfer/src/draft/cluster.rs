//! A draft in a cluster. Its commits depend on its lock, and its publication on its inode.
//!
//! A *milestone* is a position up to which the draft is committed, and from which an interrupted copy continues.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_cli::client::Client;
use cairn_cli::path_error::PathError;
use cairn_engine::filesystem::Draft;
use cairn_engine::filesystem::drafts::{OWNER, has_ended, lock_request};
use cairn_engine::fs::mutation::Op;
use cairn_engine::{Error, ErrorCode, File, Locked, fs};
use cairn_proto::path::by_inode;
use tokio::task::JoinSet;

use super::{Lasting, PRIVATE, outlasts};
use crate::attempts::Attempts;
use crate::{PIECE_BYTES, Side};

/// The attribute that says up to where a lasting draft is complete. Behind that, a killed copy may have left gaps.
const COMPLETE: &str = "user.cairn.complete";
/// Bytes before the first milestone, and at most between two.
const FIRST_STEP_BYTES: u64 = 16 << 20;
const STEP_BYTES: u64 = 64 << 20;
/// The same for a pipe, of which two steps are in memory.
const PIPE_STEP_BYTES: u64 = 32 << 20;
/// Maximum time between two milestones of a slow copy.
const STEP_TIME: Duration = Duration::from_secs(5);
/// Time for which a draft that is given up waits for its last commit.
const GIVE_UP_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// After an interruption, the copy begins again.
    Plain,
    /// It continues at the last milestone.
    Lasting,
    /// The source cannot be read again, so the bytes since the last milestone stay in memory.
    OfPipe,
}

pub struct ClusterDraft {
    client: Client,
    to: Side,
    name: Draft,
    kind: Kind,
    pub file: File,
    /// The position of the last milestone that was begun; at first, the bytes that an earlier run has written.
    pub offset: u64,
    /// That milestone, which runs beside the next writes, and its time.
    milestone: JoinSet<Result<(), Error>>,
    milestone_time: Instant,
    retained: VecDeque<(u64, Bytes)>,
    attempts: Attempts,
}

impl ClusterDraft {
    fn new(client: &Client, to: &Side, name: Draft, kind: Kind, attr: fs::Attr) -> ClusterDraft {
        let file = client.cluster().open(client.cred(), attr);
        file.guard(*OWNER);
        ClusterDraft {
            client: client.clone(),
            to: to.clone(),
            name,
            kind,
            file,
            offset: 0,
            milestone: JoinSet::new(),
            milestone_time: Instant::now(),
            retained: VecDeque::new(),
            attempts: Attempts::new(&[to]),
        }
    }

    /// Returns a new name for a draft of `to`, which is removed unless it is published.
    pub fn name(client: &Client, to: &Side, is_of_pipe: bool) -> Result<Draft, Error> {
        if is_of_pipe {
            return Draft::beside(&client.files, to.node());
        }
        let mut name = Draft::lasting(&client.files, super::beside(to).node(), to.node());
        name.set_lasting(false);
        Ok(name)
    }

    /// Creates a draft of `to` under such a name.
    pub async fn create(
        client: &Client,
        to: &Side,
        request: fs::CreateFile,
        is_of_pipe: bool,
    ) -> Result<ClusterDraft, Error> {
        let name = ClusterDraft::name(client, to, is_of_pipe)?;
        let attr = create_locked(client, name.at(), request).await?;
        Ok(ClusterDraft::new(client, to, name, if is_of_pipe { Kind::OfPipe } else { Kind::Plain }, attr))
    }

    /// Continues or creates a lasting draft. `None`: it cannot be had; another process may be writing it.
    pub async fn resume(
        client: &Client,
        to: &Side,
        request: fs::CreateFile,
        lasting: &Lasting,
    ) -> Result<Option<ClusterDraft>, PathError> {
        let (place, failed) = (&lasting.place, |error: Error| to.fails(error));
        let name = Draft::lasting(&client.files, place.node(), to.node());
        match create_locked(client, name.at(), request).await {
            Err(error) if error.code == ErrorCode::Exists => {}
            made => {
                return Ok(Some(ClusterDraft::new(client, to, name, Kind::Lasting, made.map_err(failed)?)));
            }
        }
        let Some(found) = place.item(false, false).await?.filter(|found| lasting.may_be(found)) else {
            super::sweep(place, true).await;
            return Ok(None);
        };
        if !lock(client, found.attr.inode).await.map_err(failed)? {
            return Ok(None);
        }
        // The last holder of the lock may have published the file.
        let Some(found) = place.item(false, true).await?.filter(|now| now.id() == found.id()) else {
            unlock(client, found.attr.inode).await;
            return Ok(None);
        };
        let noted = found.rights.extended.get(COMPLETE.as_bytes()).cloned().flatten().unwrap_or_default();
        let offset = found.attr.size.min(String::from_utf8_lossy(&noted).parse().unwrap_or(0));
        Ok(Some(ClusterDraft { offset, ..ClusterDraft::new(client, to, name, Kind::Lasting, found.attr) }))
    }

    /// Writes the next piece of a content.
    pub async fn write(&mut self, offset: u64, bytes: Bytes) -> Result<(), PathError> {
        if self.kind == Kind::OfPipe {
            self.retained.push_back((offset, bytes.clone()));
        }
        let end = offset + bytes.len() as u64;
        let written = async {
            self.write_at(offset, bytes).await?;
            self.note(end).await
        }
        .await;
        self.recover(written).await
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> Result<(), Error> {
        if bytes.is_empty() {
            self.file.flush().await?;
            self.file.truncate(offset).await?;
        }
        for start in (0..bytes.len()).step_by(PIECE_BYTES) {
            let part = bytes.slice(start..bytes.len().min(start + PIECE_BYTES));
            self.file.write_at(offset + start as u64, part).await?;
        }
        self.file.check_losses()
    }

    /// Begins a milestone at `end`, if one is due.
    async fn note(&mut self, end: u64) -> Result<(), Error> {
        let step = match self.kind {
            Kind::Plain => return Ok(()),
            Kind::Lasting => self.offset.clamp(FIRST_STEP_BYTES, STEP_BYTES),
            Kind::OfPipe => PIPE_STEP_BYTES,
        };
        if end < self.offset + step && self.milestone_time.elapsed() < STEP_TIME {
            return Ok(());
        }
        self.end_milestone().await?;
        (self.offset, self.milestone_time) = (end, Instant::now());
        let (client, file, kind, expected) =
            (self.client.clone(), self.file.clone(), self.kind, self.expected());
        self.milestone.spawn(async move {
            file.commit().await?;
            file.loss_since_open().map_or(Ok(()), Err)?;
            if kind == Kind::Lasting {
                let (at, value) = (Some(by_inode(file.inode())), end.to_string().into());
                let note = fs::SetXattr { at, name: COMPLETE.into(), value, ..Default::default() };
                client.cluster().transact(client.cred(), expected, vec![Op::SetXattr(note)]).await?;
            }
            Ok(())
        });
        Ok(())
    }

    async fn end_milestone(&mut self) -> Result<(), Error> {
        if let Some(ended) = self.milestone.join_next().await {
            ended.map_err(|error| ErrorCode::Io.because(error.to_string()))??;
            self.retained.retain(|(offset, _)| *offset >= self.offset);
        }
        Ok(())
    }

    /// Writes the retained bytes of a pipe again for as long as interruptions lose them.
    async fn recover(&mut self, mut result: Result<(), Error>) -> Result<(), PathError> {
        while let Err(error) = result.map_err(|error| self.to.fails(error)) {
            if self.kind != Kind::OfPipe || !self.attempts.was_interrupted(&error) {
                return Err(error);
            }
            self.drop_writes().await;
            self.file = self.file.reopened();
            result = async {
                if !lock(&self.client, self.file.inode()).await? {
                    return Err(ErrorCode::Busy.because("another process has locked its draft"));
                }
                for (offset, bytes) in self.retained.clone() {
                    self.write_at(offset, bytes).await?;
                }
                self.file.flush().await.map(drop)
            }
            .await;
        }
        Ok(())
    }

    /// Commits all writes. `sync`: waits until all replicas have them on disk.
    pub async fn complete(&mut self, sync: bool) -> Result<fs::Attr, PathError> {
        let flushed = async {
            self.end_milestone().await?;
            self.file.flush().await.map(drop)
        }
        .await;
        self.recover(flushed).await?;
        if sync {
            self.file.sync().await.map_err(|error| self.to.fails(error))?;
        }
        if self.kind == Kind::Lasting
            && let Err(error) = self.client.files.remove_xattr(by_inode(self.file.inode()), COMPLETE).await
            && error.code != ErrorCode::NoAttribute
        {
            return Err(self.to.fails(error));
        }
        Ok(self.file.attr())
    }

    /// Gives the complete draft its final name.
    pub async fn publish(mut self, overwrite: bool) -> Result<(), Error> {
        if self.kind == Kind::Lasting {
            let mode = if overwrite { fs::RenameMode::Replace } else { fs::RenameMode::NoReplace };
            let rename =
                fs::Rename { from: Some(self.name.at()), to: Some(self.to.node()), mode: mode.into() };
            let renamed = self
                .client
                .cluster()
                .transact(self.client.cred(), self.expected(), vec![Op::Rename(rename)])
                .await;
            renamed.inspect_err(|error| self.name.set_lasting(error.code == ErrorCode::Stale))?;
        } else {
            self.name.publish(overwrite).await?;
        }
        unlock(&self.client, self.file.inode()).await;
        Ok(())
    }

    /// Ends the work on the draft after an error. Its lock ends with the session.
    pub async fn give_up(mut self, error: &PathError) {
        self.drop_writes().await;
        if !outlasts(error) {
            self.name.set_lasting(false);
        }
    }

    /// Drops what is not committed, and takes the report of that loss, which would fail the command when it ends.
    async fn drop_writes(&mut self) {
        self.milestone.shutdown().await;
        self.file.abandon(ErrorCode::Stale.because("the draft was given up"));
        let _ = tokio::time::timeout(GIVE_UP_TIME, self.file.flush()).await;
    }

    /// Returns the condition that the draft's name has not passed to another copier's file.
    fn expected(&self) -> Vec<fs::ExpectedInode> {
        vec![fs::ExpectedInode { at: Some(self.name.at()), inode: self.file.inode(), version: 0 }]
    }
}

async fn create_locked(client: &Client, at: fs::NodeRef, request: fs::CreateFile) -> Result<fs::Attr, Error> {
    let (mode, umask) = (request.mode | PRIVATE, request.umask & !PRIVATE);
    let request = fs::CreateFile { at: Some(at), mode, umask, lock_owner: *OWNER, ..request };
    Ok(client.cluster().create(client.cred(), request).await?.attr.unwrap_or_default())
}

/// Takes a draft's lock, also from a process that has ended. Returns false if another one has it.
async fn lock(client: &Client, inode: u64) -> Result<bool, Error> {
    let mut request = lock_request(inode, fs::LockMode::Exclusive);
    loop {
        match client.cluster().set_lock(request, None).await? {
            Locked::Done { .. } => return Ok(true),
            Locked::Refused(held) if request.replaces.is_none() && has_ended(held.owner) => {
                request.replaces = Some(fs::LockHolder { session: held.session, owner: held.owner });
            }
            Locked::Refused(_) => return Ok(false),
        }
    }
}

async fn unlock(client: &Client, inode: u64) {
    // After an error, the lock ends with the session.
    let _ = client.cluster().set_lock(lock_request(inode, fs::LockMode::Unlocked), None).await;
}
