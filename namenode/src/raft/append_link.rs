//! Append requests to one member on a gRPC stream that stays open.
//!
//! A call for each request costs HTTP headers, trailers and new tasks on both sides, while a client waits.

use cairn_proto::control::RaftBytes;
use cairn_proto::control::raft_client::RaftClient;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Response, Status, Streaming};

/// The way in which a member gets append requests.
#[derive(Default)]
pub enum AppendLink {
    /// The next request opens a stream.
    #[default]
    Closed,
    /// A stream on which every request is answered.
    Open { requests: mpsc::Sender<RaftBytes>, answers: Box<Streaming<RaftBytes>> },
    /// A call for each request: the member is of the first release.
    Calls,
}

impl AppendLink {
    /// Sends a request and waits for its answer. An error or a cancellation closes the link, so a late answer is never
    /// taken for that of the next request, and a member that restarts with a newer version gets a stream.
    pub async fn send(
        &mut self,
        mut client: RaftClient<Channel>,
        request: RaftBytes,
    ) -> Result<Response<RaftBytes>, Status> {
        let mut link = match std::mem::take(self) {
            AppendLink::Closed => AppendLink::open(&mut client).await?,
            link => link,
        };
        let answer = match &mut link {
            AppendLink::Open { requests, answers } => {
                // If the stream has ended, the answers tell why.
                _ = requests.send(request).await;
                let ended = || Status::unavailable("the namenode has closed the stream");
                Response::new(answers.message().await?.ok_or_else(ended)?)
            }
            _ => client.append_entries(request).await?,
        };
        *self = link;
        Ok(answer)
    }

    async fn open(client: &mut RaftClient<Channel>) -> Result<AppendLink, Status> {
        let (requests, queued) = mpsc::channel(1);
        match client.stream_entries(ReceiverStream::new(queued)).await {
            Ok(answers) => Ok(AppendLink::Open { requests, answers: Box::new(answers.into_inner()) }),
            Err(status) if status.code() == Code::Unimplemented => Ok(AppendLink::Calls),
            Err(status) => Err(status),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::control::SnapshotPart;
    use cairn_proto::control::raft_server::{Raft, RaftServer};
    use futures::stream::BoxStream;
    use futures::{FutureExt, StreamExt};
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::Request;

    use super::*;

    type Answered<T = RaftBytes> = Result<Response<T>, Status>;

    /// A member that answers each request with itself, either on streams or in calls.
    struct Echo {
        has_streams: bool,
    }

    #[tonic::async_trait]
    impl Raft for Echo {
        type StreamEntriesStream = BoxStream<'static, Result<RaftBytes, Status>>;

        async fn stream_entries(
            &self,
            request: Request<Streaming<RaftBytes>>,
        ) -> Answered<Self::StreamEntriesStream> {
            self.has_streams
                .then(|| Response::new(request.into_inner().boxed()))
                .ok_or(Status::unimplemented(""))
        }

        async fn append_entries(&self, request: Request<RaftBytes>) -> Answered {
            (!self.has_streams).then(|| Response::new(request.into_inner())).ok_or(Status::unimplemented(""))
        }

        async fn vote(&self, _: Request<RaftBytes>) -> Answered {
            Err(Status::unimplemented(""))
        }

        async fn snapshot(&self, _: Request<Streaming<SnapshotPart>>) -> Answered {
            Err(Status::unimplemented(""))
        }

        async fn snapshot_progress(&self, _: Request<RaftBytes>) -> Answered {
            Err(Status::unimplemented(""))
        }

        async fn record_backup(&self, _: Request<RaftBytes>) -> Answered {
            Err(Status::unimplemented(""))
        }

        async fn transfer_leader(&self, _: Request<RaftBytes>) -> Answered {
            Err(Status::unimplemented(""))
        }
    }

    #[tokio::test]
    async fn each_request_gets_its_own_answer_after_a_cancelled_one_from_members_of_both_versions() {
        for has_streams in [true, false] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = format!("http://{}", listener.local_addr().unwrap());
            let server =
                tonic::transport::Server::builder().add_service(RaftServer::new(Echo { has_streams }));
            tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
            let client = RaftClient::connect(address).await.unwrap();
            let mut link = AppendLink::default();
            for from in 0..5 {
                let sent = link.send(client.clone(), RaftBytes { from, ..RaftBytes::default() });
                match from {
                    2 => assert!(sent.now_or_never().is_none()),
                    _ => assert_eq!(sent.await.unwrap().into_inner().from, from),
                }
            }
        }
    }
}
