//! The downstream side of a chain: forwarded appends and syncs, and their acknowledgements.

use std::net::Shutdown;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::net::max_transfer_time;
use cairn_host::trace::RequestId;
use cairn_proto::data::{Ack, Append, ChainLink, GrantRequest, Sync, request, response};
use cairn_proto::{ErrorCode, Result, units};

use crate::chain_open::Downstream;
use crate::chain_progress::{Limits, Offsets};
use crate::chain_rules::blame;
use crate::limits::ConnectionLimits;
use crate::peer::{Peer, PeerError, request_head};
use crate::socket::{self, ReadPhase, Socket};
use crate::uplink::Uplink;

/// Maximum size, in bytes, of frames that are buffered and forwarded together while more frames wait to be
/// read.
const COALESCED_FRAME_BYTES: usize = 16 << 10;
/// Number of buffered bytes at which the buffer is sent.
const COALESCE_BYTES: usize = 256 << 10;
/// Time limit for a broken downstream datanode to send the reason.
const ERROR_READ_TIMEOUT: Duration = Duration::from_millis(300);

/// The half that is written to, by the thread that receives appends.
pub struct Downlink {
    uplink: Arc<Uplink>,
    node: u32,
    stream: Arc<Socket>,
    /// Time limit for a write: the downstream datanode may have to wait for its disk, and [`AckReceiver`]
    /// monitors it.
    limit: Duration,
    buffer: Vec<u8>,
}

/// The half that is read from, by a thread of its own.
pub struct AckReceiver {
    uplink: Arc<Uplink>,
    settings: Arc<ConnectionLimits>,
    peer: Peer,
    link: ChainLink,
    limits: Limits,
}

/// Splits the connection to the downstream datanode into its two halves.
pub fn split(
    downstream: Downstream,
    uplink: &Arc<Uplink>,
    settings: &Arc<ConnectionLimits>,
) -> (Downlink, AckReceiver) {
    let Downstream { peer, link, after, .. } = downstream;
    let mut limits = settings.limits_before(after);
    limits.silence += peer.congestion_silence();
    let stream = peer.stream().clone();
    let limit = limits.append + limits.sync;
    // If this fails, writes time out earlier.
    let _ = stream.set_write_timeout(limit);
    let downlink = Downlink { uplink: uplink.clone(), node: link.node, stream, limit, buffer: Vec::new() };
    (downlink, AckReceiver { uplink: uplink.clone(), settings: settings.clone(), peer, link, limits })
}

impl Downlink {
    /// Whether the buffer must be sent.
    pub fn is_full(&self) -> bool {
        self.buffer.len() >= COALESCE_BYTES
    }

    /// Forwards an append; `false` if the connection broke, which [`AckReceiver`] reports.
    pub fn append(&mut self, request: RequestId, append: Append, data: &[u8]) -> Result<bool> {
        let head = request_head(request::Kind::Append(append), request, data.len())?;
        if head.len() + data.len() <= COALESCED_FRAME_BYTES {
            self.buffer.extend_from_slice(&head);
            self.buffer.extend_from_slice(data);
            return Ok(true);
        }
        Ok(self.flush() && self.write(&head, data))
    }

    /// Forwards a sync, at once.
    pub fn sync(&mut self, request: RequestId) -> Result<bool> {
        self.buffer.extend_from_slice(&request_head(request::Kind::Sync(Sync {}), request, 0)?);
        Ok(self.flush())
    }

    /// Forwards a request for a grant, at once.
    pub fn grant(&mut self, request: RequestId, asked: GrantRequest) -> Result<bool> {
        self.buffer.extend_from_slice(&request_head(request::Kind::Grant(asked), request, 0)?);
        Ok(self.flush())
    }

    /// Sends the buffered frames; `false` if the connection broke.
    pub fn flush(&mut self) -> bool {
        if self.buffer.is_empty() {
            return true;
        }
        let buffer = std::mem::take(&mut self.buffer);
        let written = self.write(&buffer, &[]);
        self.buffer = buffer;
        self.buffer.clear();
        written
    }

    /// After a failed write, [`AckReceiver`] may still receive the reason.
    fn write(&self, head: &[u8], data: &[u8]) -> bool {
        let limit = self.limit + max_transfer_time((head.len() + data.len()) as u64);
        match socket::write_frame(&self.stream, head, data, limit) {
            Ok(()) => true,
            Err(error) => {
                tracing::debug!(node = self.node, %error, "forwarding to the next datanode failed");
                let mut state = self.uplink.state();
                state.broken = true;
                state.closing.get_or_insert_with(Instant::now);
                false
            }
        }
    }

    /// Closes the connection to the downstream datanode, in order unless the chain has failed.
    pub fn close(&self, failed: bool) {
        self.uplink.state().closing.get_or_insert_with(Instant::now);
        let _ = self.stream.shutdown(if failed { Shutdown::Both } else { Shutdown::Write });
    }
}

impl AckReceiver {
    /// Reads acknowledgements until the downstream datanode closes the connection, and wakes the thread that
    /// receives appends if it ends with an error.
    pub fn run(mut self) {
        let result = self.receive_acks();
        let _ = self.peer.stream().shutdown(Shutdown::Both);
        let Err(PeerError { error, node, .. }) = result else { return };
        let (error, node) = blame(&self.link, error, node);
        self.uplink.abort(error, node);
    }

    fn receive_acks(&mut self) -> Result<(), PeerError> {
        let AckReceiver { uplink, settings, peer, limits, .. } = self;
        let mut payload = Vec::new();
        loop {
            let reply =
                peer.receive(&mut payload, &mut |waiting| overdue(uplink, *limits, settings, waiting));
            let (ack, length) = match reply {
                Ok(Some((response::Kind::Ack(ack), length))) => (ack, length),
                Ok(Some(_)) => return Err(ErrorCode::Malformed.because("not an acknowledgement").into()),
                // The downstream datanode closes because this datanode closed first.
                Ok(None) if is_closing(uplink) => return Ok(()),
                Ok(None) => return Err(ErrorCode::Unavailable.because("closed its connection").into()),
                Err(error) => return Err(error),
            };
            if length > 0 || !record_ack(uplink, ack, peer.has_reply()) {
                return Err(ErrorCode::Malformed.because("acknowledged bytes that were never sent").into());
            }
        }
    }
}

fn is_closing(uplink: &Uplink) -> bool {
    let state = uplink.state();
    state.closing.is_some() && !state.broken
}

/// Records an acknowledgement from downstream; `false` if its offsets cannot have been reached.
fn record_ack(uplink: &Uplink, ack: Ack, more: bool) -> bool {
    let mut state = uplink.state();
    let Ack { length, synced, grant } = ack;
    if let Some(grants) = &mut state.grants {
        grants.downstream = grant.or(grants.downstream);
    }
    let grants = grant.map_or(0, |grant| grant.requests);
    let now = Instant::now();
    if !state.progress.heard(Offsets { length, synced, grants }, now) {
        return false;
    }
    if !state.broken {
        state.closing = state.closing.map(|_| now);
    }
    if !more && uplink.acknowledge(&mut state).is_err() {
        // The upstream peer does not read any more; the thread that receives appends finds its connection
        // closed.
        let _ = uplink.socket().shutdown(Shutdown::Both);
    }
    true
}

/// Fails when an acknowledgement from downstream, or the end of the connection, is overdue.
fn overdue(uplink: &Uplink, limits: Limits, settings: &ConnectionLimits, waiting: ReadPhase) -> Result<()> {
    let state = uplink.state();
    if state.is_over() && state.closing.is_none() {
        // The thread that receives appends would close this connection, but may be waiting for a disk that
        // hangs.
        return Err(ErrorCode::Unavailable.because("the chain has ended above"));
    }
    if let Some(limit) = state.progress.below_overdue(limits, Instant::now()) {
        let limit = units::span(limit.as_millis() as u64);
        return Err(ErrorCode::Timeout.because(format!("no acknowledgement for {limit}")));
    }
    let closing = match (state.broken, state.progress.below_syncs()) {
        (true, _) => ERROR_READ_TIMEOUT,
        (false, true) => limits.sync,
        (false, false) => limits.append,
    };
    let late = state.closing.is_some_and(|since| since.elapsed() > closing)
        || (waiting.started && waiting.since.elapsed() > settings.frame);
    if late {
        return Err(ErrorCode::Timeout.because("does not end"));
    }
    Ok(())
}
