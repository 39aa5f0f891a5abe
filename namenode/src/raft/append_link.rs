//! Append requests to one member on a gRPC stream that stays open.
//!
//! A call for each request costs HTTP headers, trailers and new tasks on both sides, while a client waits.

use cairn_proto::control::RaftBytes;
use cairn_proto::control::raft_client::RaftClient;
use futures::stream::{BoxStream, StreamExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

/// The way in which a member gets append requests. It answers them in order.
pub struct AppendLink {
    /// The sender's window bounds the queue.
    requests: mpsc::UnboundedSender<RaftBytes>,
    answers: BoxStream<'static, Result<RaftBytes, Status>>,
}

impl AppendLink {
    /// Opens a stream.
    pub async fn open(mut client: RaftClient<Channel>) -> Result<AppendLink, Status> {
        let (requests, queued) = mpsc::unbounded_channel();
        let answers = client.stream_entries(UnboundedReceiverStream::new(queued)).await?;
        Ok(AppendLink { requests, answers: answers.into_inner().boxed() })
    }

    /// Queues a request. If the stream has ended, the answers tell why.
    pub fn send(&self, request: RaftBytes) {
        _ = self.requests.send(request);
    }

    /// Waits for the next answer. A cancellation loses none.
    pub async fn receive(&mut self) -> Result<RaftBytes, Status> {
        let ended = || Err(Status::unavailable("the namenode has closed the stream"));
        self.answers.next().await.unwrap_or_else(ended)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::control::SnapshotPart;
    use cairn_proto::control::raft_server::{Raft, RaftServer};
    use futures::FutureExt;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::{Request, Response, Streaming};

    use super::*;

    type Answered<T = RaftBytes> = Result<Response<T>, Status>;

    /// A member that answers each request with itself.
    struct Echo;

    #[tonic::async_trait]
    impl Raft for Echo {
        type StreamEntriesStream = BoxStream<'static, Result<RaftBytes, Status>>;

        async fn stream_entries(
            &self,
            request: Request<Streaming<RaftBytes>>,
        ) -> Answered<Self::StreamEntriesStream> {
            Ok(Response::new(request.into_inner().boxed()))
        }

        async fn append_entries(&self, _: Request<RaftBytes>) -> Answered {
            Err(Status::unimplemented(""))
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
    async fn a_member_answers_in_order_and_a_cancelled_wait_loses_nothing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let server = tonic::transport::Server::builder().add_service(RaftServer::new(Echo));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        let client = RaftClient::connect(address).await.unwrap();
        let mut link = AppendLink::open(client).await.unwrap();

        (0..5).for_each(|from| link.send(RaftBytes { from, ..RaftBytes::default() }));
        assert!(link.receive().now_or_never().is_none());
        for from in 0..5 {
            assert_eq!(link.receive().await.unwrap().from, from);
        }
    }
}
