//! One datanode's part of a write chain.
//!
//! The connection's thread reads an append, verifies it, forwards it, and then writes it to disk while the
//! downstream datanodes do the same. If there is a downstream datanode, a second thread reads its
//! acknowledgements. A third thread starts with the first sync that may take long, and syncs while appends go
//! on. The thread that finds that both the own disk and the downstream datanodes have advanced sends an
//! acknowledgement upstream; the rules are in [`chain_progress`](crate::chain_progress).

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cairn_host::net::max_transfer_time;
use cairn_host::trace::{self as requests, RequestId};
use cairn_proto::data::{Append, ChainOpened, GrantRequest, OpenChain, Request, Response, response};
use cairn_proto::{ErrorCode, Result};

use crate::chain_open::{Downstream, open_links};
use crate::chain_progress::ChainProgress;
use crate::chain_rules::{ChainRequest, Grants};
use crate::downlink::{self, Downlink};
use crate::limits::HEARTBEAT_INTERVAL;
use crate::peer::PeerError;
use crate::platform::{Platform, ThreadEnd};
use crate::server_state::ServerState;
use crate::socket::{self, FrameReader, ReadPhase, ReadTimeout};
use crate::store::{AppendDecision, Appender, ChainPosition, Replica};
use crate::sync_queue::{SyncQueue, SyncRequest};
use crate::uplink::{self, CLOSE_TIMEOUT, Uplink};

/// Unacknowledged bytes after which an acknowledgement is sent even if more appends wait.
const ACK_EVERY: u64 = 256 << 10;

/// State that the threads of a chain share on this datanode.
struct Chain {
    shared: Arc<ServerState>,
    chunk: u64,
    uplink: Arc<Uplink>,
    replica: Arc<Replica>,
    syncs: SyncQueue,
}

/// Serves a chain on a connection until the upstream peer closes it or an error ends it. Sends any error to
/// the upstream peer before returning.
pub fn serve(
    reader: &mut FrameReader,
    shared: &Arc<ServerState>,
    open: OpenChain,
    position: ChainPosition,
) -> Result<()> {
    let upstream = reader.stream().clone();
    let (appender, downstream, grants) = match open_links(&upstream, shared, &open, position) {
        Ok(opened) => opened,
        Err(PeerError { error, node, .. }) => {
            let failure = uplink::failure(error.clone(), node);
            let _ = socket::write_message(&upstream, &failure, CLOSE_TIMEOUT);
            socket::close_gently(&upstream, CLOSE_TIMEOUT);
            tracing::info!(chunk = open.chunk, %error, node, "write chain not opened");
            return Ok(());
        }
    };
    let opened = ChainOpened {
        heartbeat_ms: HEARTBEAT_INTERVAL.as_millis() as u32,
        commit_records: downstream.as_ref().is_none_or(|downstream| downstream.keeps_commits),
        tails: downstream.as_ref().is_none_or(|downstream| downstream.keeps_tails),
        grant: grants.map(|grants| grants.common(0)),
    };
    let opened = Response { kind: Some(response::Kind::Opened(opened)) };
    socket::write_message(&upstream, &opened, shared.settings.frame)?;
    let progress = ChainProgress::new(appender.length(), Instant::now());
    let progress = match &downstream {
        Some(downstream) => progress.before(downstream.heartbeat),
        None => progress,
    };
    let uplink = Uplink::new(upstream, shared.settings.clone(), shared.node_handle().clone(), progress);
    uplink.state().grants = grants;
    let chain = Arc::new(Chain {
        shared: shared.clone(),
        chunk: open.chunk,
        uplink: Arc::new(uplink),
        replica: appender.replica().clone(),
        syncs: SyncQueue::default(),
    });
    shared.heartbeats.add(&chain.uplink);
    chain.run(reader, appender, downstream);
    if let Some(error) = chain.uplink.failure() {
        tracing::info!(chunk = open.chunk, %error, "write chain ended");
        socket::close_gently(chain.uplink.socket(), CLOSE_TIMEOUT);
    }
    Ok(())
}

impl Chain {
    fn platform(&self) -> &dyn Platform {
        &*self.shared.settings.platform
    }

    fn run(self: &Arc<Self>, reader: &mut FrameReader, appender: Appender, downstream: Option<Downstream>) {
        let (mut downlink, mut threads) = (None, Vec::new());
        if let Some(downstream) = downstream {
            let (down, listener) = downlink::split(downstream, &self.uplink, &self.shared.settings);
            match self.spawn("acks", move || listener.run()) {
                Ok(thread) => threads.push(thread),
                Err(error) => return self.uplink.fail(error, self.shared.node()),
            }
            downlink = Some(down);
        }
        let mut receiver = Receiver { chain: self, appender, downlink, syncing: None, synced: 0 };
        if let Err(error) = receiver.run(reader) {
            self.uplink.fail(error, self.shared.node());
        }
        let Receiver { appender, downlink, syncing, .. } = receiver;
        // Release the right to append before closing the connections, so that a chain that takes over need
        // not wait.
        drop(appender);
        let failed = self.uplink.failure().is_some();
        self.syncs.close(failed);
        if let Some(downlink) = downlink {
            downlink.close(failed);
        }
        self.replica.free_grant();
        for thread in threads.into_iter().chain(syncing) {
            if self.platform().wait(thread, None) != Some(Ok(())) {
                let error = ErrorCode::Io.because("the thread of a chain panicked");
                self.uplink.fail(error, self.shared.node());
            }
        }
    }

    fn spawn(&self, name: &str, work: impl FnOnce() + Send + 'static) -> Result<ThreadEnd> {
        let thread = self.platform().spawn(format!("{name} {}", self.chunk), work);
        thread.map_err(|error| ErrorCode::Unavailable.because(format!("no thread for a chain: {error}")))
    }

    /// Runs the queued syncs while appends go on.
    fn run_syncs(&self) {
        while let Some(request) = self.syncs.next(self.platform()) {
            if let Err(error) = self.sync(request) {
                return self.uplink.abort(error, self.shared.node());
            }
        }
    }

    /// Syncs everything written so far and acknowledges it.
    fn sync(&self, (request, arrived): SyncRequest) -> Result<()> {
        let since = Instant::now();
        let synced = self.replica.sync();
        self.platform().delay_disk();
        let took = since.elapsed();
        requests::done(request, "sync", arrived.elapsed(), synced.is_err());
        let synced = synced?;
        self.syncs.record(took);
        self.shared.counters.syncs.observe(took);
        let mut state = self.uplink.state();
        state.progress.synced(synced, Instant::now());
        self.uplink.acknowledge(&mut state)
    }
}

/// The part of a chain that receives appends and syncs, in the connection's thread.
struct Receiver<'a> {
    chain: &'a Arc<Chain>,
    appender: Appender,
    downlink: Option<Downlink>,
    /// Thread that syncs while appends go on; started when a sync first needs it.
    syncing: Option<ThreadEnd>,
    /// Length that the last requested sync covers, in bytes.
    synced: u64,
}

impl Receiver<'_> {
    /// Reads appends and syncs until the upstream peer closes the connection.
    fn run(&mut self, reader: &mut FrameReader) -> Result<()> {
        let chain = self.chain;
        let shared = &chain.shared;
        let (settings, uplink) = (&shared.settings, &*chain.uplink);
        let timeout = ReadTimeout { idle: settings.idle_chain, frame: settings.frame };
        let mut unacked = 0;
        loop {
            let more = reader.has_frame();
            if let Some(downlink) = &mut self.downlink
                && (!more || downlink.is_full())
                && !downlink.flush()
            {
                return Ok(());
            }
            if !more || unacked >= ACK_EVERY {
                unacked = 0;
                uplink.acknowledge(&mut uplink.state())?;
            }
            let head = reader.head::<Request>(&mut |waiting| wait(uplink, timeout, waiting));
            let head = match head {
                Ok(head) => head,
                // The upstream peer vanished without closing the chain, or this datanode cut the connection:
                // in both cases there is no peer to send the error to.
                Err(error) if error.code == ErrorCode::Unavailable => return Ok(()),
                Err(error) => return Err(error),
            };
            let Some((Request { kind, trace_id }, length)) = head else { return Ok(()) };
            let request = RequestId(trace_id);
            match ChainRequest::parse(kind, length)? {
                ChainRequest::Append(append) => {
                    let timeout =
                        ReadTimeout { frame: timeout.frame + max_transfer_time(length as u64), ..timeout };
                    let payload =
                        reader.shared_payload(length, &mut |waiting| wait(uplink, timeout, waiting))?;
                    let since = Instant::now();
                    let appended = self.append(request, append, &payload);
                    requests::done(request, "append", since.elapsed(), appended.is_err());
                    if !appended.inspect_err(|_| shared.counters.append_refused())? {
                        return Ok(());
                    }
                    shared.counters.appended(length, since.elapsed());
                    unacked += length as u64;
                }
                ChainRequest::Grant(asked) => {
                    if !self.grant(request, asked)? {
                        return Ok(());
                    }
                }
                ChainRequest::Sync => {
                    if !self.sync(request, reader.is_empty())? {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Handles one append; `false` if the downstream connection broke, which the acknowledgement thread
    /// reports.
    fn append(&mut self, request: RequestId, append: Append, data: &Bytes) -> Result<bool> {
        self.chain.shared.store.check_accepts_appends()?;
        let decision = self.appender.admit(&append, data)?;
        let uplink = &self.chain.uplink;
        uplink.state().progress.append(append.offset + data.len() as u64, Instant::now());
        let (crcs, commits) = (append.crcs.clone(), append.commits.clone());
        if let Some(downlink) = &mut self.downlink
            && !downlink.append(request, append, data)?
        {
            return Ok(false);
        }
        if let AppendDecision::New { tail } = decision {
            // Also on the head, whose large writes wait when the kernel has too many dirty pages.
            if self.chain.shared.store.may_bypass_page_cache(data.len()) {
                uplink.state().progress.use_direct_io();
            }
            uplink.state().progress.write(Instant::now());
            self.chain.platform().delay_disk();
            self.appender.write(tail, &crcs, commits, data)?;
        }
        let mut state = uplink.state();
        state.progress.written(self.appender.length(), Instant::now());
        if let Some(grants) = &mut state.grants {
            grants.own.is_ending = self.appender.lacks_log_room();
        }
        Ok(true)
    }

    /// Allocates space while the downstream datanodes do the same; `false` as for an append.
    fn grant(&mut self, request: RequestId, asked: GrantRequest) -> Result<bool> {
        let uplink = &self.chain.uplink;
        if uplink.state().grants.is_none() {
            return Err(ErrorCode::Malformed.because("the chain was opened without a grant"));
        }
        uplink.state().progress.ask_grant(Instant::now());
        if let Some(downlink) = &mut self.downlink
            && !downlink.grant(request, asked)?
        {
            return Ok(false);
        }
        uplink.state().progress.write(Instant::now());
        let own = self.appender.grant(asked)?;
        let mut state = uplink.state();
        state.grants = state.grants.map(|grants| Grants { own, ..grants });
        state.progress.granted(Instant::now());
        uplink.acknowledge(&mut state).map(|()| true)
    }

    /// Syncs all appends so far: in this thread if the sync should be quick and no request waits (`idle`),
    /// otherwise in the sync thread.
    fn sync(&mut self, request: RequestId, idle: bool) -> Result<bool> {
        let (chain, now) = (self.chain, Instant::now());
        chain.uplink.state().progress.sync(now);
        if let Some(downlink) = &mut self.downlink
            && !downlink.sync(request)?
        {
            return Ok(false);
        }
        let length = self.appender.length();
        let bytes = length - std::mem::replace(&mut self.synced, length).min(length);
        if idle && chain.syncs.is_quick(bytes) {
            chain.sync((request, now))?;
            return Ok(true);
        }
        if self.syncing.is_none() {
            let shared = chain.clone();
            self.syncing = Some(chain.spawn("syncs", move || shared.run_syncs())?);
        }
        chain.syncs.push((request, now));
        Ok(true)
    }
}

/// Waits for more of a frame, or for the next one. Sends heartbeats while a large frame arrives slowly.
fn wait(uplink: &Uplink, timeout: ReadTimeout, waiting: ReadPhase) -> Result<()> {
    if waiting.started && waiting.since.elapsed() >= HEARTBEAT_INTERVAL {
        uplink.heartbeat(true);
    }
    timeout.check(waiting)
}
