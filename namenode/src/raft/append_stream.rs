//! The leader's stream of append requests to one member, from the library's requests to their results.

use futures::{Stream, StreamExt, stream};
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::time::Instant;

use super::append_link::AppendLink;
use super::append_window::AppendWindow;
use super::commit_position::{next_merged, pace_commits};
use super::network::{Peer, garbled};
use super::types::Types;

type Outcome = Result<AppendResult<Types>, RPCError<Types>>;

struct AppendStream<'a, R> {
    peer: &'a mut Peer,
    requests: R,
    window: AppendWindow,
    /// Set while a request is in flight. The peer has it otherwise, so an error or a cancellation closes it, and a late
    /// answer is never taken for that of another request.
    link: Option<AppendLink>,
}

/// Sends requests in order, without waiting for the answers to earlier ones. Ends with the first failure.
pub fn send_all<'a>(
    peer: &'a mut Peer,
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
) -> impl Stream<Item = Outcome> + Send + 'a {
    let requests = pace_commits(requests).fuse();
    let appends = AppendStream { peer, requests, window: AppendWindow::default(), link: None };
    stream::unfold(Some(appends), |appends| async {
        let mut appends = appends?;
        let outcome = appends.next_result().await.transpose()?;
        let goes_on = matches!(outcome, Ok(Ok(_)));
        Some((outcome, goes_on.then_some(appends)))
    })
}

impl<R: Stream<Item = AppendEntriesRequest<Types>> + Unpin> AppendStream<'_, R> {
    /// Returns `None` when the library has no more requests, and all are answered.
    async fn next_result(&mut self) -> Result<Option<AppendResult<Types>>, RPCError<Types>> {
        loop {
            let Some((link, deadline)) = self.link.as_mut().zip(self.window.deadline()) else {
                let Some(request) = next_merged(&mut self.requests).await else { return Ok(None) };
                self.link = Some(self.peer.take_link().await?);
                self.send(&request)?;
                continue;
            };

            // A request without entries would hold up the answer before it, so the library is asked only for entries.
            let further = async {
                self.peer.log().until_appended(self.window.next_index()?).await;
                self.requests.next().await
            };
            let answer = tokio::select! {
                biased;
                answer = self.peer.receive(link, deadline) => answer?,
                Some(request) = further => {
                    self.send(&request)?;
                    continue;
                }
            };

            let range = self.window.record_answer(Instant::now());
            if let Some(idle) = self.link.take_if(|_| self.window.deadline().is_none()) {
                self.peer.keep_link(idle);
            }
            return range.result(answer).map(Some).map_err(garbled);
        }
    }

    fn send(&mut self, request: &AppendEntriesRequest<Types>) -> Result<(), RPCError<Types>> {
        let message = self.peer.append_message(request)?;
        self.window.record_request(request, message.payload.len(), Instant::now());
        self.link.as_ref().expect("the link is taken before a request is sent").send(message);
        Ok(())
    }
}
