//! The namenodes a client knows, and which of them leads.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_host::Env;
use cairn_host::net::{CONNECT_TIMEOUT, FIRST_REPLY_TIMEOUT, Network, grpc};
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::{GetLeaderReply, GetLeaderRequest};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Cause, Error, ErrorCode, Result};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::transport::{Channel, Endpoint};

use super::transport_error;
use crate::connection::link::Link;
use crate::types::patience::Patience;
use crate::types::recent_error::RecentError;

/// Time for one namenode to answer which one leads.
const ROUND_TIMEOUT: Duration = Duration::from_millis(700);
/// Time for which a round continues after the first useful answer, for one with a newer term.
const ROUND_GRACE: Duration = Duration::from_millis(100);
/// Maximum number of addresses remembered beyond the configured ones.
const MAX_LEARNED: usize = 16;
/// Interval at which a client with a stream asks the leader for the members of the group.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(10);
/// Room for the envelope around the largest message, in bytes.
const MESSAGE_SLACK: usize = 1 << 20;

/// A client stub for one namenode.
pub(crate) type RpcClient = NamenodeClient<Channel>;

/// Addresses, idle connections and the last known leader.
pub(crate) struct Namenodes {
    pub(crate) link: Link,
    configured: Vec<String>,
    /// The directory of the certificate, where `cairn join` records namenodes that have moved.
    pub(super) record_dir: Option<PathBuf>,
    /// Learns whether all namenodes are of another cluster.
    pub(super) patience: Option<Patience>,
    /// Why the leader cannot be reached, or postpones a call.
    pub(super) last_error: RecentError,
    cluster_id: OnceLock<String>,
    known: Mutex<KnownNamenodes>,
}

#[derive(Default)]
struct KnownNamenodes {
    learned: Vec<String>,
    stubs: BTreeMap<String, RpcClient>,
    leader: Option<String>,
    /// The greatest incarnation of the group that has answered: a restore has replaced those below it.
    incarnation: u64,
}

impl Namenodes {
    pub(crate) fn new(configured: Vec<String>, network: Arc<dyn Network>) -> Result<Namenodes> {
        if configured.is_empty() {
            return Err(ErrorCode::Invalid.because("no namenode address was given"));
        }
        for address in &configured {
            endpoint(address)?;
        }
        Ok(Namenodes {
            link: Link::new(network),
            configured,
            record_dir: None,
            patience: None,
            last_error: RecentError::default(),
            cluster_id: OnceLock::new(),
            known: Mutex::default(),
        })
    }

    /// Returns the cluster's id; empty until a namenode has reported it.
    pub(crate) fn cluster_id(&self) -> &str {
        self.cluster_id.get().map_or("", String::as_str)
    }

    /// Returns the leader as last reported.
    pub(crate) fn leader(&self) -> Option<String> {
        self.known().leader.clone()
    }

    pub(crate) fn set_leader(&self, address: Option<String>) {
        let mut known = self.known();
        if let Some(address) = &address {
            self.remember(&mut known, address);
            self.last_error.clear();
            self.set_cluster_replaced(false);
        }
        known.leader = address;
    }

    fn remember(&self, known: &mut KnownNamenodes, address: &String) {
        if !self.configured.contains(address) && !known.learned.contains(address) {
            if known.learned.len() >= MAX_LEARNED {
                known.learned.remove(0);
            }
            known.learned.push(address.clone());
        }
    }

    /// Remembers the members that a namenode names. One that has a leader is current, so others are forgotten.
    fn learn(&self, reply: &GetLeaderReply) {
        let mut known = self.known();
        if !reply.leader_address.is_empty() && !reply.namenodes.is_empty() {
            known.learned.retain(|address| reply.namenodes.contains(address));
        }
        reply.namenodes.iter().for_each(|address| self.remember(&mut known, address));
    }

    /// Asks the `leader` for the members now and then: when it has failed, it is too late to learn who follows it.
    pub(super) async fn follow_members(&self, mut leader: RpcClient) -> ! {
        loop {
            tokio::time::sleep(MEMBERS_INTERVAL).await;
            if let Ok(reply) = leader.get_leader(GetLeaderRequest {}).await {
                self.learn(reply.get_ref());
            }
        }
    }

    /// Remembers why the leader cannot be reached, for the error of operations that time out.
    pub(crate) fn record_error(&self, error: Error) {
        self.last_error.record(error);
    }

    fn set_cluster_replaced(&self, is_replaced: bool) {
        self.patience.iter().for_each(|patience| patience.set_cluster_replaced(is_replaced));
    }

    /// Returns the error of an operation that has timed out.
    pub(crate) fn timeout_error(&self, machine: &Env, timeout: Duration) -> Error {
        let names = self.configured.join(", ");
        let waited = timeout.as_secs_f32();
        match expired_certificate(machine).or_else(|| self.last_error.latest()) {
            Some(error) => {
                let detail = format!("namenodes {names} after {waited:.0} s: {}", error.detail);
                Error { code: ErrorCode::NoLeader, detail, ..error }
            }
            None => ErrorCode::Timeout.because(format!("namenodes {names} after {waited:.0} s")),
        }
    }

    /// Returns a stub over a shared connection, for single requests.
    pub(crate) fn stub(&self, address: &str) -> Result<RpcClient> {
        let mut known = self.known();
        if let Some(stub) = known.stubs.get(address) {
            return Ok(stub.clone());
        }
        let stub = sized(NamenodeClient::new(grpc::connect_lazily(self.network(), endpoint(address)?)));
        if known.stubs.len() >= MAX_LEARNED + self.configured.len() {
            known.stubs.clear();
        }
        known.stubs.insert(address.to_owned(), stub.clone());
        Ok(stub)
    }

    /// Connects to a namenode, and returns a stub over this connection.
    pub(crate) async fn dial(&self, address: &str) -> Result<RpcClient> {
        let connecting = grpc::connect(self.network(), endpoint(address)?);
        match timeout(CONNECT_TIMEOUT + CONNECT_TIMEOUT / 2 + self.link.margin(), connecting).await {
            Ok(Ok(channel)) => Ok(sized(NamenodeClient::new(channel))),
            Ok(Err(error)) => Err(transport_error::of_connection(address, &error)),
            Err(_) => Err(transport_error::unavailable(address, "no connection in time", Cause::NoAnswer)),
        }
    }

    /// Asks every known namenode for the leader, and returns the answer with the newest term. An answer
    /// without a leader's address is returned when there is no better one.
    pub(crate) fn find_leader(&self) -> BoxFuture<'_, Result<GetLeaderReply>> {
        Box::pin(async move {
            let addresses: Vec<String> = {
                let known = self.known();
                self.configured.iter().chain(&known.learned).cloned().collect()
            };
            // After a failure, allow for new connections to distant namenodes.
            let limit = if self.last_error.latest().is_some() { FIRST_REPLY_TIMEOUT } else { ROUND_TIMEOUT };
            let limit = limit + self.link.margin();
            let mut answers: FuturesUnordered<_> =
                addresses.iter().map(|address| self.get_leader(address, limit)).collect();
            let mut best: Option<GetLeaderReply> = None;
            let mut errors = Vec::new();
            let begun = Instant::now();
            let mut until = begun + limit;
            while let Ok(Some(answer)) = timeout_at(until, answers.next()).await {
                let reply = match answer {
                    Ok(reply) => reply,
                    Err(error) => {
                        errors.push(error);
                        continue;
                    }
                };
                until = until.min((begun + ROUND_TIMEOUT).max(Instant::now() + ROUND_GRACE));
                if !reply.leader_address.is_empty() {
                    until = until.min(Instant::now() + ROUND_GRACE);
                }
                let rank = |r: &GetLeaderReply| {
                    (r.incarnation, !r.leader_address.is_empty(), !r.cluster_id.is_empty(), r.term)
                };
                if best.as_ref().is_none_or(|best| rank(&reply) > rank(best)) {
                    best = Some(reply);
                }
            }

            // A namenode that is silent may still be of this cluster.
            let strangers = errors.iter().filter(|error| error.code == ErrorCode::WrongCluster).count();
            self.set_cluster_replaced(strangers == addresses.len());

            if let Some(reply) = best {
                self.learn(&reply);
                if reply.leader_address.is_empty() {
                    self.record_error(ErrorCode::NoLeader.because("no leader is known"));
                }
                return Ok(reply);
            }
            self.read_record().await;
            // A failed authentication counts only if all namenodes report it: the others may be back soon. A revocation is final.
            if let Some(revoked) = errors.iter().find(|error| error.cause == Some(Cause::CertificateRevoked))
            {
                self.record_error(revoked.clone());
                return Err(revoked.clone());
            }
            let all_rejected =
                !errors.is_empty() && errors.iter().all(|error| error.code == ErrorCode::NotPermitted);
            let error = errors
                .into_iter()
                .map(|error| match error.code {
                    ErrorCode::NotPermitted if !all_rejected => {
                        Error { code: ErrorCode::Unavailable, ..error }
                    }
                    _ => error,
                })
                .max_by_key(|error| error.code == ErrorCode::WrongCluster)
                .unwrap_or_else(|| {
                    ErrorCode::Timeout.because("the namenodes do not answer").caused_by(Cause::NoAnswer)
                });
            self.record_error(error.clone());
            Err(error)
        })
    }

    /// Remembers the recorded namenodes, so that a mount can still commit after the only one has moved.
    async fn read_record(&self) {
        // Before the first answer, those of another cluster would be accepted.
        let Some(dir) = self.record_dir.clone().filter(|_| self.cluster_id.get().is_some()) else { return };
        let read =
            tokio::task::spawn_blocking(move || crate::connection::certificates::known_namenodes(&dir));
        if let Ok(Ok(recorded)) = timeout(ROUND_TIMEOUT, read).await {
            let mut known = self.known();
            recorded.iter().for_each(|address| self.remember(&mut known, address));
        }
    }

    /// Returns the address that [`Namenodes::find_leader`] finds, if any.
    pub(super) async fn find_leader_address(&self) -> Option<String> {
        Some(self.find_leader().await.ok()?.leader_address).filter(|address| !address.is_empty())
    }

    async fn get_leader(&self, address: &str, limit: Duration) -> Result<GetLeaderReply> {
        let mut stub = self.stub(address)?;
        let reply = match timeout(limit, stub.get_leader(GetLeaderRequest {})).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) => return Err(transport_error::of_status(address, &status)),
            Err(_) => {
                return Err(ErrorCode::Timeout
                    .because(format!("namenode {address}"))
                    .caused_by(Cause::NoAnswer));
            }
        };
        if !reply.cluster_id.is_empty()
            && self.cluster_id.get_or_init(|| reply.cluster_id.clone()) != &reply.cluster_id
        {
            let detail = format!("namenode {address} is of cluster {}", reply.cluster_id);
            return Err(ErrorCode::WrongCluster.because(detail));
        }
        let mut known = self.known();
        if !reply.blank && reply.incarnation < known.incarnation {
            return Err(
                ErrorCode::Unavailable.because(format!("namenode {address} is of a group that was replaced"))
            );
        }
        known.incarnation = known.incarnation.max(reply.incarnation);
        Ok(reply)
    }

    fn network(&self) -> Arc<dyn Network> {
        Arc::new(self.link.clone())
    }

    fn known(&self) -> MutexGuard<'_, KnownNamenodes> {
        self.known.lock()
    }
}

/// Returns the error for this client's certificate if it has expired. A namenode's refusal gives no reason.
pub(super) fn expired_certificate(machine: &Env) -> Option<Error> {
    let tls = machine.tls.as_ref().filter(|tls| tls.not_after_ns() < machine.clock.now_ns())?;
    let detail = format!("the certificate in {} has expired; get a new one", tls.dir().display());
    Some(ErrorCode::NotPermitted.because(detail).caused_by(Cause::CertificateExpired))
}

fn endpoint(address: &str) -> Result<Endpoint> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
        ErrorCode::Invalid.because(format!("namenode address {address:?}: {error}; host:port is wanted"))
    })?;
    Ok(endpoint.initial_stream_window_size(4 << 20).initial_connection_window_size(8 << 20))
}

fn sized(stub: RpcClient) -> RpcClient {
    stub.max_decoding_message_size(MAX_MESSAGE + MESSAGE_SLACK)
        .max_encoding_message_size(MAX_MESSAGE + MESSAGE_SLACK)
}
