//! Serves the dashboard on a user's machine, and queries the leader with that user's certificate.
//!
//! Only the relay has actions: it runs with the user's rights, and outlives any namenode that the page kills.

use std::sync::Arc;
use std::time::Duration;

use cairn_host::net::Network;
use cairn_host::tls::peer::PeerIdentity;
use cairn_ops::http::{HttpRequest, HttpResponse, StatusSource};
use cairn_ops::metrics::{MetricsSource, MetricsWriter};
use cairn_proto::control::GetLeaderReply;
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::api::ApiResponse;
use super::assets::asset;
use super::slow_motion::{SLOW_MOTION_RATE, SlowMotion};
use super::sse::SamplePublisher;
use super::{
    HISTORY, LEADER_TIMEOUT, RETRY_INTERVAL, ask_leader, forward, into_http, parse_request, sample_event,
    without_query,
};
use crate::membership::peer_client;

const NO_LEADER: &str = "no leader answers";

/// What a button does to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    /// As `cairn cluster kill`.
    Kill,
    /// As `cairn cluster start`.
    Start,
}

/// The processes of a local cluster.
pub trait NodeControl: Send + Sync {
    /// Returns the `name`, `role` and `address` of each node, and whether it is `running`.
    fn processes(&self) -> Vec<Value>;

    /// Acts on the node with this name. The error is a message for the user.
    fn apply(&self, action: NodeAction, name: &str) -> BoxFuture<'static, Result<(), String>>;

    /// Sets the cluster's `repair_bytes_per_second`, or unsets it. The error is a message for the user.
    fn limit_repair(&self, _bytes_per_second: Option<u64>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(std::future::ready(Err("this dashboard cannot change settings".into())))
    }
}

/// The dashboard below a secret path: every local user can connect to a loopback port, and a browser would send a cookie to
/// all other ports too.
pub struct DashboardRelay {
    secret: u128,
    namenodes: Arc<Namenodes>,
    publisher: SamplePublisher,
    control: Option<Arc<dyn NodeControl>>,
}

struct Namenodes {
    network: Arc<dyn Network>,
    addresses: Vec<String>,
    /// The reply that has named the leader, until that fails.
    known: Mutex<Option<GetLeaderReply>>,
}

impl DashboardRelay {
    /// Fails with the cause unless the leader answers a query over this network. With `control`, the page has buttons.
    pub async fn connect(
        network: Arc<dyn Network>,
        addresses: Vec<String>,
        patience: Duration,
        control: Option<Arc<dyn NodeControl>>,
    ) -> Result<DashboardRelay, String> {
        let namenodes = Arc::new(Namenodes { network, addresses, known: Mutex::default() });
        let leader = timeout(patience, namenodes.running_leader()).await.map_err(|_| NO_LEADER)?;
        forward(&namenodes.network, &leader, without_query(HISTORY))
            .await
            .map_err(|why| format!("leader {leader}: {why}"))?;
        let sampled = Arc::clone(&namenodes);
        let listed = control.clone();
        let publisher =
            SamplePublisher::new(Arc::new(move || Box::pin(Arc::clone(&sampled).sample(listed.clone()))));
        Ok(DashboardRelay { secret: rand::random(), namenodes, publisher, control })
    }

    /// Returns the path of the page.
    pub fn path(&self) -> String {
        format!("/{:032x}/", self.secret)
    }

    fn lacks_secret(&self) -> HttpResponse {
        let advice = match self.control {
            Some(_) => "open the whole address that `cairn cluster up` or `cairn cluster status` prints\n",
            None => "open the whole address that `cairn dashboard` has printed\n",
        };
        HttpResponse::text(StatusCode::FORBIDDEN, advice)
    }
}

/// Returns the rest of a path that begins with the secret. Numbers are compared, so the time does not reveal a prefix.
fn below(secret: u128, path: &str) -> Option<&str> {
    let path = path.strip_prefix('/')?;
    let (first, rest) = path.split_at(path.find('/')?);
    (u128::from_str_radix(first, 16) == Ok(secret)).then_some(rest)
}

impl Namenodes {
    async fn leader(&self) -> Option<GetLeaderReply> {
        if let Some(known) = self.known.lock().clone() {
            return Some(known);
        }
        let queries = self
            .addresses
            .iter()
            .map(|address| peer_client::get_leader(&self.network, address, LEADER_TIMEOUT));
        let replies = join_all(queries).await.into_iter().flatten();
        let latest = replies.filter(|reply| !reply.leader_address.is_empty()).max_by_key(|reply| reply.term);
        self.known.lock().clone_from(&latest);
        latest
    }

    /// Waits for a leader that answers: followers name a failed one until they elect another.
    async fn running_leader(&self) -> String {
        loop {
            if let Some(GetLeaderReply { leader_address, .. }) = self.leader().await
                && peer_client::get_leader(&self.network, &leader_address, LEADER_TIMEOUT).await.is_some()
            {
                return leader_address;
            }
            *self.known.lock() = None;
            sleep(RETRY_INTERVAL).await;
        }
    }

    async fn answer(&self, request: HttpRequest) -> ApiResponse {
        let Some(known) = self.leader().await else { return ApiResponse::refusal(503, NO_LEADER) };
        let response = ask_leader(&self.network, &known.leader_address, request).await;
        if response.status == 503 {
            *self.known.lock() = None;
        }
        response
    }

    async fn sample(self: Arc<Namenodes>, control: Option<Arc<dyn NodeControl>>) -> String {
        let sample = self.answer(without_query("/api/sample")).await;
        let id = self.known.lock().as_ref().map(|known| known.leader_id);
        let slow_motion = control.as_ref().and_then(|_| SlowMotion::of(&sample.json)).map(SlowMotion::name);
        let processes = control.map(|control| control.processes());
        sample_event(&json!({ "id": id, "processes": processes, "slow_motion": slow_motion }), &sample)
    }

    /// Turns slow motion `on` or `off`, unless a user has set a rate.
    async fn switch_slow_motion(
        self: Arc<Namenodes>,
        control: Arc<dyn NodeControl>,
        state: Vec<u8>,
    ) -> Result<(), String> {
        let rate = match &state[..] {
            b"on" => Some(SLOW_MOTION_RATE),
            b"off" => None,
            _ => return Err("`state` must be `on` or `off`".into()),
        };
        match SlowMotion::of(&self.answer(without_query("/api/sample")).await.json) {
            Some(SlowMotion::On | SlowMotion::Off) => control.limit_repair(rate).await,
            Some(SlowMotion::Overridden) => {
                Err("another rate of repair is set; `cairn config unset repair_bytes_per_second` removes it"
                    .into())
            }
            None => Err("no leader reports the rate of repair; see `cairn status`".into()),
        }
    }
}

impl MetricsSource for DashboardRelay {
    /// It has none of the cluster: `/metrics` needs no secret.
    fn metrics(&self, _: &mut MetricsWriter<'_>) {}
}

impl StatusSource for DashboardRelay {
    fn ready(&self) -> Result<(), String> {
        Ok(())
    }

    fn page(
        &self,
        HttpRequest { path, query }: HttpRequest,
        _: &PeerIdentity,
    ) -> BoxFuture<'static, Option<HttpResponse>> {
        let fixed = match below(self.secret, &path).map(|path| HttpRequest { path: path.into(), query }) {
            None => Some(self.lacks_secret()),
            Some(request) if request.path == "/events" => Some(self.publisher.subscribe()),
            Some(request) if request.path == HISTORY || parse_request(&request).is_some() => {
                let namenodes = Arc::clone(&self.namenodes);
                return Box::pin(async move { Some(into_http(namenodes.answer(request).await)) });
            }
            Some(request) => asset(&request.path),
        };
        Box::pin(std::future::ready(fixed))
    }

    fn action(&self, request: HttpRequest) -> Option<BoxFuture<'static, HttpResponse>> {
        let Some(path) = below(self.secret, &request.path) else {
            return Some(Box::pin(std::future::ready(self.lacks_secret())));
        };
        let control = self.control.clone()?;
        let value = |name| request.value(name).unwrap_or_default();
        let applied = match path {
            "/api/kill" => control.apply(NodeAction::Kill, &String::from_utf8_lossy(&value("node"))),
            "/api/start" => control.apply(NodeAction::Start, &String::from_utf8_lossy(&value("node"))),
            "/api/slow-motion" => {
                Box::pin(Arc::clone(&self.namenodes).switch_slow_motion(control, value("state")))
            }
            _ => return None,
        };
        Some(Box::pin(async move {
            into_http(match applied.await {
                Ok(()) => ApiResponse::of(json!({})),
                Err(why) => ApiResponse::refusal(400, why),
            })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_below_the_secret_are_served() {
        assert_eq!(["/abc/", "/abc/api/list"].map(|path| below(0xabc, path)), [Some("/"), Some("/api/list")]);
        for path in ["", "/", "//", "/abc", "/ab/", "/abcd/", "/api/list", "/x/abc/", "/ä/"] {
            assert_eq!(below(0xabc, path), None, "{path}");
        }
    }
}
