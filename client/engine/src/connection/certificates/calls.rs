//! Calls of the namenodes' service `Enrollment`.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_host::net::{Network, grpc};
use cairn_host::tls::TlsFailure;
use cairn_proto::control::enrollment_client::EnrollmentClient;
use cairn_proto::control::{AuthorityReply, CertificateReply, GetAuthorityReply};
use cairn_proto::limits::MAX_MESSAGE;
use cairn_proto::{Error, ErrorCode, fs};
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a namenode to answer, which includes a round of the log.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const RETRY_AFTER: Duration = Duration::from_millis(250);
const NO_AUTHORITY: &str = "it keeps no authority";
/// The code of a failed handshake. The authority itself refuses with others.
const REJECTED: ErrorCode = ErrorCode::PermissionDenied;

/// A connection to one namenode.
pub type Client = EnrollmentClient<Channel>;

/// A reply that may be a refusal.
pub trait Reply {
    /// Returns the refusal, and the leader's address if the namenode knows it.
    fn refusal(&self) -> Option<(fs::Error, &str)>;
}

impl Reply for CertificateReply {
    fn refusal(&self) -> Option<(fs::Error, &str)> {
        Some((self.error.clone()?, &self.leader_address))
    }
}

impl Reply for AuthorityReply {
    fn refusal(&self) -> Option<(fs::Error, &str)> {
        Some((self.error.clone()?, &self.leader_address))
    }
}

impl Reply for GetAuthorityReply {
    fn refusal(&self) -> Option<(fs::Error, &str)> {
        self.certificates.is_empty().then(|| (ErrorCode::Unavailable.because(NO_AUTHORITY).into(), ""))
    }
}

/// The namenodes to ask.
pub struct Namenodes {
    /// With the caller's certificate, if it has one.
    pub network: Arc<dyn Network>,
    /// Whether the caller has one.
    pub has_certificate: bool,
    /// Some of them.
    pub addresses: Vec<String>,
    /// Time after which no further round over them begins.
    pub patience: Duration,
}

impl Namenodes {
    /// Returns the first reply that is no refusal, with the address that it came from.
    pub async fn call<R: Reply, F: Future<Output = Result<Response<R>, Status>>>(
        &self,
        call: impl Fn(Client) -> F,
    ) -> Result<(R, String), Error> {
        let began = Instant::now();
        loop {
            let (mut next, mut asked, mut causes) =
                (VecDeque::from(self.addresses.clone()), Vec::new(), Vec::new());
            let mut may_pass = false;
            while let Some(address) = next.pop_front() {
                if asked.contains(&address) {
                    continue;
                }
                let error = match self.ask(&address, &call).await {
                    Ok(reply) => match reply.refusal() {
                        None => return Ok((reply, address)),
                        Some((error, leader)) => {
                            if !leader.is_empty() {
                                next.push_front(leader.to_owned());
                            }
                            Error::from(error)
                        }
                    },
                    Err(error) => error,
                };
                match error.code {
                    ErrorCode::NotLeader
                    | ErrorCode::NoLeader
                    | ErrorCode::Unavailable
                    | ErrorCode::Timeout => may_pass = true,
                    // The others may still accept the certificate.
                    REJECTED => {}
                    _ => return Err(error),
                }
                causes.push(format!(
                    "{address}: {}",
                    if error.detail.is_empty() { error.code.text() } else { &error.detail }
                ));
                asked.push(address);
            }
            if !may_pass || began.elapsed() >= self.patience {
                return Err(ErrorCode::Unavailable
                    .because(format!("cannot reach the cluster: {}", causes.join("; "))));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn ask<R, F: Future<Output = Result<Response<R>, Status>>>(
        &self,
        address: &str,
        call: &impl Fn(Client) -> F,
    ) -> Result<R, Error> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|_| ErrorCode::Invalid.because(format!("{address:?} is no address")))?;
        let channel =
            grpc::connect_without_keepalive(self.network.clone(), endpoint.connect_timeout(CONNECT_TIMEOUT));
        let client = EnrollmentClient::new(channel).max_decoding_message_size(MAX_MESSAGE);
        match tokio::time::timeout(CALL_TIMEOUT, call(client)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                let causes =
                    std::iter::successors(std::error::Error::source(&status), |error| error.source());
                let mut io_errors = causes.clone().filter_map(|error| error.downcast_ref::<io::Error>());
                let rejection = io_errors.find(|error| TlsFailure::is_rejection(error));
                let text =
                    causes.clone().last().map_or_else(|| status.message().to_owned(), ToString::to_string);
                Err(match rejection.map(TlsFailure::of) {
                    // Only an authority admits such a caller. The cluster may just be starting.
                    Some(Some(TlsFailure::Rejected)) if !self.has_certificate => {
                        ErrorCode::Unavailable.because(NO_AUTHORITY)
                    }
                    Some(_) => REJECTED.because(text),
                    None => ErrorCode::Unavailable.because(text),
                })
            }
            Err(_) => Err(ErrorCode::Timeout.because("no answer")),
        }
    }
}
