//! A connection to the data port: operations one after another.

use std::net::IpAddr;
use std::time::Duration;

use cairn_engine::for_user;
use cairn_gateway::permit::Permit;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::wire::{self, Failure, Op};
use super::{DataServer, block_checksum, login, read, write};
use crate::auth::stream::{Input, Output};
use crate::blocks::Claims;
use crate::gateway::Gateway;
use crate::method::{Login, Proof};
use crate::proto::{BaseHeader, BlockOpResponse, Status};

/// Time for which a client may take to send its first operation, and the rest of one.
const FIRST_OP_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a connection is kept for another operation. Clients use one for 3 s at most.
const NEXT_OP_TIMEOUT: Duration = Duration::from_secs(6);
/// Time for which a client may stop to take bytes. Programs that process what they read do, for minutes.
pub const SEND_TIMEOUT: Duration = Duration::from_secs(480);
/// Size of the buffer for what is no content of files, in bytes: content is read into buffers of its own.
const READ_BUFFER_BYTES: usize = 8 << 10;

/// Whether a connection can serve another operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// The client may send one.
    Operation,
    /// The operation was the last one.
    Close,
}

/// A client's connection.
pub struct Connection {
    pub reader: BufReader<Input>,
    pub writer: Output,
    pub client: IpAddr,
    permit: Permit,
}

impl Connection {
    /// Begins a connection. `None`: the client was refused.
    pub async fn open(
        gateway: &Gateway,
        stream: TcpStream,
        client: IpAddr,
        permit: Permit,
    ) -> Option<Connection> {
        // Acknowledgements are small, and writers wait for them.
        _ = stream.set_nodelay(true);
        let (stream, channel) = login::run(gateway, stream, client).await?;
        let (reader, writer) = channel.split(stream);
        Some(Connection {
            reader: BufReader::with_capacity(READ_BUFFER_BYTES, reader),
            writer,
            client,
            permit,
        })
    }

    /// Returns what the token of an operation allows, and the number of its user.
    fn verify(
        &self,
        server: &DataServer,
        header: &BaseHeader,
        if_expired: Status,
    ) -> Result<(Claims, u32), Failure> {
        let claims = wire::verify(server, header, if_expired)?;
        let caller = server
            .gateway
            .users
            .caller(Login { user: claims.user.clone(), proof: Proof::Token }, self.client);
        let caller = caller.map_err(|exception| Failure::new(Status::ErrorAccessToken, exception.message))?;
        server.gateway.users.watch(&caller, &self.permit);
        Ok((claims, caller.cred.uid))
    }

    /// As [`Connection::verify`], for an operation that tells of the content: a writer may lack the permission to read.
    fn verify_reader(
        &self,
        server: &DataServer,
        header: &BaseHeader,
        if_expired: Status,
    ) -> Result<(Claims, u32), Failure> {
        let (claims, uid) = self.verify(server, header, if_expired)?;
        if claims.may_write {
            return Err(Failure::new(Status::ErrorAccessToken, "the token allows to write only"));
        }
        Ok((claims, uid))
    }

    /// Serves operations until the client or an error ends the connection.
    pub async fn serve(mut self, server: &DataServer) {
        let mut patience = FIRST_OP_TIMEOUT;
        while let Ok(Ok(Some(op))) = timeout(patience, wire::read_op(&mut self.reader)).await {
            let name = op.name();
            match self.perform(server, op).await {
                Ok(Next::Operation) => patience = NEXT_OP_TIMEOUT,
                Ok(Next::Close) => break,
                Err(failure) => {
                    let Failure { status, message } = &failure;
                    tracing::debug!(client = %self.client, op = name, ?status, message, "operation failed");
                    // A client that is gone does not get it.
                    _ = self.refuse(&failure).await;
                    break;
                }
            }
        }
        _ = self.writer.shutdown().await;
    }

    async fn perform(&mut self, server: &DataServer, op: Op) -> Result<Next, Failure> {
        match op {
            Op::Read(op) => {
                // After an error of the token, a stream takes the blocks that the path has now, without comparing them.
                let (claims, uid) = self.verify_reader(server, &op.header.base_header, Status::Error)?;
                for_user(uid, read::serve(self, server, op, claims)).await
            }
            Op::Write(op) => {
                let (claims, uid) = self.verify(server, &op.header.base_header, Status::ErrorAccessToken)?;
                for_user(uid, write::serve(self, server, *op, claims)).await
            }
            Op::Checksum(op) => {
                let (claims, uid) = self.verify_reader(server, &op.header, Status::ErrorAccessToken)?;
                for_user(uid, block_checksum::serve(self, server, op, claims)).await
            }
            Op::Transfer(op) => {
                self.verify(server, &op.header.base_header, Status::ErrorAccessToken)?;
                // All datanodes of a pipeline are gateways, and each has all blocks: there is nothing to copy.
                self.respond(&wire::success()).await?;
                Ok(Next::Close)
            }
            Op::Local => Err(Failure::new(Status::ErrorUnsupported, "short-circuit reads are not supported")),
            Op::Encrypted => {
                tracing::warn!(client = %self.client, "client wants an encrypted data connection; unset dfs.encrypt.data.transfer and dfs.data.transfer.protection there");
                Ok(Next::Close)
            }
            Op::Other(number) => {
                tracing::debug!(client = %self.client, number, "operation for HDFS's own datanodes; closing the connection");
                Ok(Next::Close)
            }
        }
    }

    /// Sends the answer to an operation.
    pub async fn respond(&mut self, response: &BlockOpResponse) -> Result<(), Failure> {
        self.send(&wire::delimited(response)).await
    }

    async fn refuse(&mut self, failure: &Failure) -> Result<(), Failure> {
        if failure.status == Status::Success {
            return Ok(());
        }
        let message = Some(failure.message.clone());
        let first_bad_link = Some(String::new());
        let response =
            BlockOpResponse { status: failure.status.into(), message, first_bad_link, ..wire::success() };
        self.respond(&response).await
    }

    /// Sends bytes, within a time that a slow reader may take.
    pub async fn send(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        within(SEND_TIMEOUT, self.writer.write_all(bytes)).await
    }
}

/// Runs I/O with the client; an error or a timeout means that it is gone.
pub async fn within<T>(limit: Duration, io: impl Future<Output = std::io::Result<T>>) -> Result<T, Failure> {
    match timeout(limit, io).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(error)) => Err(Failure::gone(error.to_string())),
        Err(_) => Err(Failure::gone("the client does not answer")),
    }
}
