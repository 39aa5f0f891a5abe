//! A member's side of the append requests: from the leader's messages to their answers.

use std::collections::VecDeque;

use cairn_proto::control::RaftBytes;
use futures::stream::{self, BoxStream, Stream, StreamExt};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use super::RaftHandle;
use super::append_window::MAX_IN_FLIGHT;
use super::divergence::History;
use super::service::{garbled, read, stopped};
use super::types::Types;
use super::wire::{AppendAnswer, AppendRequest};
use crate::fatal::REMEDY;

/// A leader's message, and the group that it is for.
pub struct Append {
    pub group: RaftHandle,
    pub message: RaftBytes,
}

impl Append {
    /// Answers a message that has come in a call of its own, as heartbeats do.
    pub async fn answer_alone(self) -> Result<RaftBytes, Status> {
        let result = self.group.raft.append_entries(self.receive()?).await.map_err(stopped)?;
        Ok(self.answer(&result))
    }

    /// Returns the request. Stops this namenode if its history differs from that of the leader.
    fn receive(&self) -> Result<AppendEntriesRequest<Types>, Status> {
        let group = &self.group;
        let request: AppendEntriesRequest<Types> =
            read::<AppendRequest>(&self.message)?.try_into().map_err(garbled)?;
        let history = {
            let metrics = group.raft.metrics();
            let metrics = metrics.borrow_watched();
            History { log: &group.log, term: metrics.current_term, applied: metrics.last_applied }
        };

        if let Some(cause) = history.contradiction(&request) {
            let event = format!(
                "history differs from that of the leader, namenode {}: {cause}, as after a restore of machine images",
                self.message.from
            );
            group.alarm.raise(format!("{event}; {REMEDY}"));
            return Err(Status::failed_precondition(event));
        }

        // Now, and not with the answer: that may wait for this namenode's disk, which is no reason to replace the leader.
        if request.vote.leader_id.term >= history.term {
            group.contact.record_leader();
        }
        Ok(request)
    }

    fn answer(&self, result: &AppendResult<Types>) -> RaftBytes {
        let answer = AppendAnswer::from(result);
        if !matches!(answer, AppendAnswer::HigherVote(_)) {
            self.group.retention.follow(self.message.needed_from);
        }
        self.group.reply(&self.message, &answer)
    }
}

/// Answers each message of a stream, in order. Messages that arrive during an fsync share the next one.
pub fn answer_all(
    appends: impl Stream<Item = Result<Append, Status>> + Send + 'static,
) -> impl Stream<Item = Result<RaftBytes, Status>> + Send + 'static {
    let answers = Answers { appends: appends.fuse().boxed(), unanswered: VecDeque::new(), pipeline: None };
    stream::try_unfold(answers, |mut answers| async {
        let answer = answers.next().await?;
        Ok(answer.map(|answer| (answer, answers)))
    })
}

struct Answers {
    appends: BoxStream<'static, Result<Append, Status>>,
    unanswered: VecDeque<Append>,
    /// Set while a message is unanswered, and kept for the next ones.
    pipeline: Option<Pipeline>,
}

/// One of the library's streams, which ends with the first request that it rejects.
struct Pipeline {
    /// The number of unanswered messages bounds the queue.
    requests: mpsc::UnboundedSender<AppendEntriesRequest<Types>>,
    results: BoxStream<'static, Result<AppendResult<Types>, Fatal<Types>>>,
}

impl Answers {
    /// Returns `None` when the leader has closed the stream, and all is answered.
    async fn next(&mut self) -> Result<Option<RaftBytes>, Status> {
        loop {
            let result = async { self.pipeline.as_mut()?.results.next().await };
            tokio::select! {
                biased;
                result = result, if !self.unanswered.is_empty() => {
                    let result = result.ok_or_else(|| stopped("this namenode is stopping"))?;
                    return self.answer(&result.map_err(stopped)?).map(Some);
                }
                Some(append) = self.appends.next(), if self.unanswered.len() < MAX_IN_FLIGHT => self.submit(append?)?,
                else => return Ok(None),
            }
        }
    }

    fn submit(&mut self, append: Append) -> Result<(), Status> {
        let pipeline = self.pipeline.get_or_insert_with(|| {
            let (requests, queued) = mpsc::unbounded_channel();
            let results = append.group.raft.stream_append(UnboundedReceiverStream::new(queued));
            Pipeline { requests, results: results.boxed() }
        });

        // If the library has stopped, its results say so.
        _ = pipeline.requests.send(append.receive()?);
        self.unanswered.push_back(append);
        Ok(())
    }

    fn answer(&mut self, result: &AppendResult<Types>) -> Result<RaftBytes, Status> {
        let answered = self.unanswered.pop_front().expect("a result is awaited only for a message");

        // A leader goes on using its stream after a conflict. The library may have processed the later requests, but
        // Raft allows a request to be repeated.
        if result.is_err() {
            self.pipeline = None;
            std::mem::take(&mut self.unanswered).into_iter().try_for_each(|later| self.submit(later))?;
        }
        Ok(answered.answer(result))
    }
}
