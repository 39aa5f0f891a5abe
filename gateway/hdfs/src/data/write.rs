//! Writing a block. An acknowledged packet is published: all readers see it, and it outlives this gateway.
//!
//! Most clients send their packets to the first datanode of the pipeline. HBase's log writer sends each one to all of them.
//! Then the gateway that has given out the block stores it, and the others acknowledge what the file has.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cairn_engine::Cluster;
use cairn_proto::ErrorCode;
use cairn_proto::fs::Cred;
use cairn_proto::limits::MAX_FILE_SIZE;
use tokio::io::AsyncRead;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::DataServer;
use super::checksum::ChunkChecksum;
use super::connection::{Connection, Next, SEND_TIMEOUT, within};
use super::packet::PacketReader;
use super::received::{Batch, Event, Pieces, Queue, Received};
use super::wire::{self, Failure};
use crate::auth::stream::Output;
use crate::blocks::Claims;
use crate::paths;
use crate::proto::op_write_block::BlockConstructionStage as Stage;
use crate::proto::{OpWriteBlock, PipelineAck, Status};
use crate::writers::{Author, Writer};

/// Number of a packet that only shows that the writer is there.
const HEARTBEAT: i64 = -1;
/// Interval of signs of life for a writer who waits for a commit. It gives up after 60 s without any.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Time without a packet after which a writer is gone. One with usual settings sends a heartbeat every 30 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for the content of a packet to arrive, also while others use the memory.
const CONTENT_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for which a gateway waits until another one has stored a packet.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum number of datanodes in a pipeline.
const MAX_PIPELINE: usize = 64;

/// Serves a writer until the end of its block.
pub async fn serve(
    connection: &mut Connection,
    server: &DataServer,
    op: OpWriteBlock,
    claims: Claims,
) -> Result<Next, Failure> {
    if !claims.may_write {
        return Err(Failure::new(Status::ErrorAccessToken, "the token allows to read only"));
    }
    let checksum = ChunkChecksum::requested(&op.requested_checksum)
        .ok_or_else(|| Failure::new(Status::ErrorInvalid, "no such checksum"))?;
    if matches!(op.stage(), Stage::TransferRbw | Stage::TransferFinalized) {
        return Err(Failure::new(Status::ErrorUnsupported, "gateways copy no blocks"));
    }
    let gateway = &server.gateway;
    let is_of_other = !claims.gateway.is_empty() && claims.gateway != gateway.blocks.datanodes.own_name();
    if is_of_other && op.targets.is_empty() && op.stage() == Stage::PipelineSetupCreate {
        return serve_packets(connection, server, &op, &claims, None, checksum).await.map(|()| Next::Close);
    }
    let author = Author {
        path: format!("inode {}", claims.inode),
        client: claims.client.clone(),
        cred: gateway.users.latest_cred(&claims.user).await,
        user: claims.user.clone(),
        address: connection.client,
    };
    let writer = gateway.writers.resume_block(author, claims.inode, claims.epoch).await;
    let writer = writer.map_err(|exception| Failure::new(Status::Error, exception.message))?;
    let done = write_block(connection, server, &op, &claims, &writer, checksum).await;
    gateway.writers.end_block(&writer).await;
    done.map(|()| Next::Close)
}

async fn write_block(
    connection: &mut Connection,
    server: &DataServer,
    op: &OpWriteBlock,
    claims: &Claims,
    writer: &Writer,
    checksum: ChunkChecksum,
) -> Result<(), Failure> {
    writer.connected();
    let acknowledged = if op.stage() == Stage::PipelineSetupCreate { 0 } else { op.min_bytes_rcvd };
    let length = writer.length().await;
    if claims.start.saturating_add(acknowledged) > length {
        let message =
            format!("{}: {length} bytes of the file are left, and the writer had more", writer.path);
        return Err(Failure::new(Status::Error, message));
    }
    serve_packets(connection, server, op, claims, Some(writer), checksum).await
}

/// Receives and acknowledges packets. Without a `writer`, another gateway stores them.
async fn serve_packets(
    connection: &mut Connection,
    server: &DataServer,
    op: &OpWriteBlock,
    claims: &Claims,
    writer: Option<&Writer>,
    checksum: ChunkChecksum,
) -> Result<(), Failure> {
    connection.respond(&wire::success()).await?;
    if op.stage() == Stage::PipelineCloseRecovery {
        // All of the block was acknowledged, and so committed. No packet comes.
        return Ok(());
    }
    let queue = Queue::default();
    let Connection { reader, writer: out, .. } = connection;
    let receive = async {
        let end = receive(reader, server, &queue, claims, checksum).await;
        queue.end(end.err());
        std::future::pending().await
    };
    let acks = Acks { out, nodes: (op.targets.len() + 1).min(MAX_PIPELINE) };
    tokio::select! {
        stored = store(acks, &queue, writer, &server.gateway.cluster, claims.inode) => stored,
        () = receive => Ok(()),
    }
}

/// Queues packets until the last one of the block. An error names the packet that was wrong; a closed connection is none.
async fn receive(
    reader: &mut (impl AsyncRead + Unpin),
    server: &DataServer,
    queue: &Queue,
    claims: &Claims,
    checksum: ChunkChecksum,
) -> Result<(), (i64, Failure)> {
    let mut packets = PacketReader::new(checksum, Arc::clone(&server.received));
    while let Ok(Ok(header)) = timeout(IDLE_TIMEOUT, packets.header(reader)).await {
        if header.seqno == HEARTBEAT {
            queue.heartbeat();
            continue;
        }
        let fail = |status, message| Err((header.seqno, Failure::new(status, message)));
        let (offset, length) = (header.offset_in_block as u64, header.data_len as u64);
        // A block may grow beyond its size, as in HDFS: HBase's log has only one.
        if offset.saturating_add(claims.start + length) > MAX_FILE_SIZE {
            return fail(Status::ErrorInvalid, "the packet ends after the largest file");
        }
        let parts = match timeout(CONTENT_TIMEOUT, packets.data(reader, &header)).await {
            Ok(Ok(Some(parts))) => parts,
            Ok(Ok(None)) => return fail(Status::ErrorChecksum, "the packet does not match its checksums"),
            _ => break,
        };
        server.gateway.metrics.written(length as usize);
        let packet = Received {
            seqno: header.seqno,
            offset: claims.start + offset,
            parts,
            sync: header.sync_block(),
            is_last: header.last_packet_in_block,
        };
        queue.push(packet).await;
        if header.last_packet_in_block {
            break;
        }
    }
    Ok(())
}

/// Commits packets and acknowledges them, until the last one of the block.
async fn store(
    mut acks: Acks<'_>,
    queue: &Queue,
    writer: Option<&Writer>,
    cluster: &Cluster,
    inode: u64,
) -> Result<(), Failure> {
    loop {
        let Batch { seqnos, content, sync, is_last } = match queue.next().await {
            Event::Batch(batch) => batch,
            Event::Heartbeat => {
                acks.send(&[HEARTBEAT], Status::Success).await?;
                continue;
            }
            Event::End(None) => return Ok(()),
            Event::End(Some((seqno, failure))) => {
                acks.send(&[seqno], failure.status).await?;
                return Err(Failure::gone(failure.message));
            }
        };
        let mut commit = pin!(async {
            match writer {
                Some(writer) => commit(writer, content, (sync, is_last), queue).await,
                None => follow(cluster, inode, content).await,
            }
        });
        let committed = loop {
            tokio::select! {
                committed = &mut commit => break committed,
                () = queue.next_heartbeat() => acks.send(&[HEARTBEAT], Status::Success).await?,
                () = sleep(KEEPALIVE_INTERVAL) => acks.send(&[HEARTBEAT], Status::Success).await?,
            }
        };
        if let Err(error) = committed {
            tracing::info!(inode, path = writer.map(|writer| &writer.path), %error, "packets not committed; their writer has to send them again");
            let message = error.to_string();
            if let Some(writer) = writer {
                writer.end(error);
            }
            acks.send(&seqnos[..1], Status::Error).await?;
            return Err(Failure::gone(message));
        }
        acks.send(&seqnos, Status::Success).await?;
        if is_last {
            return Ok(());
        }
    }
}

/// Waits until another gateway has committed the same content.
async fn follow(cluster: &Cluster, inode: u64, content: Pieces) -> cairn_proto::Result<()> {
    let Some(end) = content.pieces.last().map(|(offset, data)| offset + data.len() as u64) else {
        return Ok(());
    };
    drop(content);
    let began = Instant::now();
    while began.elapsed() < FOLLOW_TIMEOUT {
        // The client waits a quarter longer at most, and a long wait takes few queries.
        sleep(began.elapsed() / 4 + Duration::from_millis(1)).await;
        if cluster.stat(&Cred::root(), paths::by_inode(inode), false).await?.size >= end {
            return Ok(());
        }
    }
    Err(ErrorCode::Timeout.because("the first datanode of the block has not stored the packet"))
}

/// Writes and publishes the content of a batch, and commits the block after its last one. Meanwhile, it writes the content of
/// later packets ahead.
async fn commit(
    writer: &Writer,
    content: Pieces,
    (sync, is_last): (bool, bool),
    queue: &Queue,
) -> cairn_proto::Result<()> {
    write(writer, content).await?;
    let ended = Notify::new();
    let commit = async {
        let committed = if is_last { writer.commit(sync).await } else { writer.publish(sync).await };
        ended.notify_one();
        committed
    };
    // A write is never cancelled: the queue no longer has its content.
    let write_ahead = async {
        loop {
            tokio::select! {
                biased;
                () = ended.notified() => return Ok(()),
                content = queue.next_content() => write(writer, content).await?,
            }
        }
    };
    let (committed, written) = futures::join!(commit, write_ahead);
    // A write may have taken the report of an exceeded quota from the commit.
    written.and(committed)
}

async fn write(writer: &Writer, content: Pieces) -> cairn_proto::Result<()> {
    for (offset, data) in content.pieces {
        writer.write(offset, data.freeze()).await?;
    }
    Ok(())
}

/// Sends acknowledgements, each in the name of all datanodes of the pipeline.
struct Acks<'a> {
    out: &'a mut Output,
    nodes: usize,
}

impl Acks<'_> {
    async fn send(&mut self, seqnos: &[i64], status: Status) -> Result<(), Failure> {
        let mut bytes = Vec::new();
        for &seqno in seqnos {
            let mut reply = vec![Status::Success.into(); self.nodes];
            reply[0] = status.into();
            wire::append(&mut bytes, &PipelineAck { seqno, reply, ..PipelineAck::default() });
        }
        within(SEND_TIMEOUT, self.out.write_all(&bytes)).await
    }
}
