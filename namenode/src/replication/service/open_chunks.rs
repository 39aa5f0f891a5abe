//! The calls with which the leader's sessions and waiting requests end the open chunks of silent writers.

use cairn_metadata::records;
use cairn_planner::commit_recovery::Connected;
use cairn_proto::fs::{SealChunk, SessionWait};
use cairn_proto::limits::MAX_COMMIT_RECORDS;
use cairn_proto::store::Chunk;
use cairn_proto::{Error, ErrorCode};

use super::ReplicationManager;
use crate::replication::repair::commit_recovery::{Recovery, collect, seals};
use crate::replication::repair::polls::SilentDatanodes;
use crate::replication::repair::tails;
use crate::replication::round::leader_state::LeaderState;

impl ReplicationManager {
    /// Goes on to seal a chunk, if it has a tail. Returns what that waits for, if the datanodes cannot tell its length.
    /// `force`: root has given up what they may have.
    pub fn seal_tail(&self, chunk: u64, force: bool) -> Option<SessionWait> {
        // A store that fails stops the namenode at the next round.
        let record = self.0.read_chunk(chunk).ok()?.filter(|record| record.tail_of != 0)?;
        self.0.with(None, |leader, now_ms| {
            let LeaderState { repair, replicas, .. } = leader;
            tails::advance(
                &mut repair.polls,
                replicas,
                chunk,
                &record,
                if force { SilentDatanodes::GivenUp } else { SilentDatanodes::Awaited },
                now_ms,
            )
        })?
    }

    /// Adds the waits for tails of sessions that `waits` does not name.
    pub fn add_waits_for_tails(&self, waits: &mut Vec<SessionWait>) {
        let mut own = self
            .0
            .with(None, |leader, now_ms| leader.repair.polls.waits_for_tails(now_ms))
            .unwrap_or_default();
        own.retain(|wait| waits.iter().all(|named| named.session != wait.session));
        waits.append(&mut own);
    }

    /// Asks for the commits of a session that the datanodes have on record. Ends the write chains of the session, so that
    /// no more commits can be acknowledged, and seals its tails first. `force`: silent datanodes are not waited for.
    pub fn commits_of(&self, session: u64, force: bool) -> Result<Recovery, Error> {
        let (mut applied, mut chunks, mut tails) = (0, Vec::new(), Vec::new());
        self.0
            .store
            .read(&mut |view| {
                (chunks, tails) = (Vec::new(), Vec::new());
                let record = records::session(view, session)?.unwrap_or_default();
                applied = record.applied_ops.max(record.recovered_ops);
                for id in records::chunks_of_session(view, session)? {
                    match records::chunk(view, id)? {
                        Some(chunk) if chunk.tail_of != 0 => tails.push(id),
                        Some(chunk) if !chunk.without_records => chunks.push((id, chunk)),
                        _ => {}
                    }
                }
                Ok(())
            })
            .map_err(|error| ErrorCode::Io.because(error.to_string()))?;
        if !tails.is_empty() {
            let wait = tails
                .into_iter()
                .filter_map(|chunk| self.seal_tail(chunk, force))
                .max_by_key(|wait| wait.waited_ms);
            return Ok(wait.map_or(Recovery::Asking, Recovery::Waiting));
        }
        let collected = self.0.with(None, |leader, now_ms| {
            collect(
                &mut leader.repair.polls,
                &mut leader.replicas,
                session,
                &chunks,
                if force { SilentDatanodes::GivenUp } else { SilentDatanodes::Awaited },
                now_ms,
            )
        });
        let mut recovery = collected.unwrap_or(Recovery::Asking);
        if let Recovery::Done(commits) = &mut recovery {
            commits.retain(|commit| commit.number > applied);
            // No client has more, and the command must stay small.
            commits.truncate(MAX_COMMIT_RECORDS);
        }
        Ok(recovery)
    }

    /// Ends the write chains of these open chunks. Returns the seals of those whose datanodes can tell how many bytes were
    /// acknowledged; `None` while some still have time to answer.
    pub fn lengths_of(&self, chunks: &[(u64, Chunk)]) -> Option<Vec<SealChunk>> {
        self.0.with(None, |leader, now_ms| {
            seals(&mut leader.repair.polls, &mut leader.replicas, chunks, now_ms)
        })?
    }

    /// Forgets the answers for all sessions but those that are silent: a session that goes on outdates them.
    pub fn retain_recoveries(&self, is_expiring: impl Fn(u64) -> bool) {
        self.0.with(None, |leader, _| leader.repair.polls.retain_sessions(is_expiring));
    }

    /// Returns how many of the datanodes are connected.
    pub fn connected(&self) -> Connected {
        self.0.with(None, |leader, _| leader.replicas.registry.how_connected()).unwrap_or(Connected::None)
    }
}
