//! HTTP endpoints of a namenode: metrics, readiness, and the dashboard.
//!
//! Every namenode serves the same dashboard. The leader answers the pages' queries ([`api`]); a follower forwards them
//! to the leader by the RPC `QueryDashboard`. Data that changes is pushed once a second ([`sse`]).
//! The traffic of the last hour is all that a namenode answers by itself ([`history`]).
//! A [`relay`] serves the same page on a user's machine.

mod affected;
mod api;
mod assets;
pub mod countdown;
mod gateways;
pub(crate) mod history;
pub(crate) mod last_disks;
mod listing;
mod metrics;
mod owner_quotas;
mod owners;
pub mod relay;
mod restorable;
pub mod slow_motion;
mod sse;
mod viewer;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::clock::Clock;
use cairn_host::disk::{FileType, SharedDisk};
use cairn_host::net::Network;
use cairn_host::tls::peer::PeerIdentity;
use cairn_ops::http::{HttpRequest, HttpResponse, StatusSource};
use cairn_ops::summary::Summary;
use cairn_proto::Error;
use cairn_proto::control::{DashboardQuery, DashboardReply};
use cairn_proto::fs::Cred;
use cairn_proto::units::span;
use futures::future::{BoxFuture, join_all};
use http::StatusCode;
use serde_json::json;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::api::connection_limit::ConnectionCounts;
use crate::config::Config;
use crate::membership::member::{self, Member};
use crate::membership::node_state::NodeState;
use crate::membership::peer_client;
use api::{ApiRequest, ApiResponse};
pub use metrics::status;
use sse::SamplePublisher;
use viewer::Viewer;

/// Time limit for the leader's answer to a follower that serves a page.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval at which the counters are asked for while no leader answers.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval at which the disks are asked for, whether a page is open or not.
const DISKS_INTERVAL: Duration = Duration::from_secs(30);
const HISTORY: &str = "/api/history";

/// Serves the HTTP endpoints of a namenode.
pub struct HttpStatus {
    context: DashboardContext,
    connections: ConnectionCounts,
    clock: Arc<dyn Clock>,
    disk: SharedDisk,
    dir: PathBuf,
    publisher: SamplePublisher,
    /// Pushes samples without paths.
    observers: SamplePublisher,
    /// The task that keeps the history.
    recorder: AbortHandle,
}

impl Drop for HttpStatus {
    fn drop(&mut self) {
        self.recorder.abort();
    }
}

/// The local namenode, and the network to reach the leader.
#[derive(Clone)]
struct DashboardContext {
    node_state: Arc<NodeState>,
    network: Arc<dyn Network>,
    advertise: String,
}

/// Returns the query that a page's HTTP request stands for, if it is one.
fn parse_request(http_request: &HttpRequest) -> Option<ApiRequest> {
    let value = |name: &str| http_request.value(name).unwrap_or_default();
    let number = |name: &str| String::from_utf8(value(name)).ok()?.parse().ok();
    match http_request.path.as_str() {
        "/api/sample" => Some(ApiRequest::Sample),
        "/api/counters" => Some(ApiRequest::Counters),
        "/api/disks" => Some(ApiRequest::Disks),
        "/api/traffic" => Some(ApiRequest::Traffic),
        "/api/quotas" => Some(ApiRequest::Quotas),
        "/api/owners" => Some(ApiRequest::Owners),
        "/api/gateways" => Some(ApiRequest::Gateways),
        "/api/snapshots" => Some(ApiRequest::Snapshots { after: number("after").unwrap_or(0) }),
        "/api/trash" => Some(ApiRequest::Trash { after: number("after").unwrap_or(0) }),
        "/api/affected" => {
            Some(ApiRequest::Affected { code: String::from_utf8_lossy(&value("code")).into_owned() })
        }
        "/api/list" => {
            let sort = String::from_utf8_lossy(&value("sort")).into_owned();
            Some(ApiRequest::List { path: value("path"), after: value("after"), sort })
        }
        "/api/file" => Some(ApiRequest::File { path: value("path"), offset: number("offset").unwrap_or(0) }),
        _ => None,
    }
}

/// Answers the RPC `QueryDashboard`. `leader`: this namenode if it leads.
pub async fn answer_peer(
    node_state: &NodeState,
    caller: &PeerIdentity,
    leader: Result<Arc<Member>, Error>,
    DashboardQuery { path, query }: DashboardQuery,
) -> DashboardReply {
    let http_request = HttpRequest { path, query };
    let ApiResponse { status, json } = match (leader, parse_request(&http_request)) {
        _ if http_request.path == HISTORY => own_history(node_state),
        (Ok(member), Some(request)) => {
            answer_viewer(node_state, &Viewer::of(caller), &request, |cred| {
                api::answer(member, cred, request.clone())
            })
            .await
        }
        (Ok(_), None) => ApiResponse { status: 404, json: String::new() },
        (Err(error), _) => {
            let leader_address = node_state.leader_info().leader_address;
            return DashboardReply { error: Some(error.into()), leader_address, ..DashboardReply::default() };
        }
    };
    DashboardReply { status, json: json.into(), ..DashboardReply::default() }
}

/// Returns what `answer` does, as far as the viewer may see it.
async fn answer_viewer<F: Future<Output = ApiResponse>>(
    node_state: &NodeState,
    viewer: &Viewer,
    request: &ApiRequest,
    answer: impl FnOnce(Cred) -> F,
) -> ApiResponse {
    let response = match viewer.admit(request) {
        Ok(cred) => viewer.redact(answer(cred).await),
        Err(refusal) => refusal,
    };
    if *request == ApiRequest::Disks { node_state.last_disks.lock().complete(response) } else { response }
}

fn own_history(node_state: &NodeState) -> ApiResponse {
    let points = node_state.history.lock().points(Instant::now());
    ApiResponse::of(json!(points))
}

fn without_query(path: &str) -> HttpRequest {
    HttpRequest { path: path.into(), query: String::new() }
}

async fn forward(
    network: &Arc<dyn Network>,
    address: &str,
    http_request: HttpRequest,
) -> Result<ApiResponse, String> {
    let mut client = peer_client::namenode(network, address).map_err(|error| error.to_string())?;
    let request = DashboardQuery { path: http_request.path, query: http_request.query };
    let reply = match tokio::time::timeout(LEADER_TIMEOUT, client.query_dashboard(request)).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) => return Err(status.message().to_owned()),
        Err(_) => return Err(format!("not within {}", span(LEADER_TIMEOUT.as_millis() as u64))),
    };
    match reply.error {
        Some(error) => Err(Error::from(error).to_string()),
        None => {
            let json = String::from_utf8(reply.json.into()).map_err(|error| error.to_string())?;
            Ok(ApiResponse { status: reply.status, json })
        }
    }
}

/// Returns the leader's answer, or why there is none.
async fn ask_leader(network: &Arc<dyn Network>, leader: &str, http_request: HttpRequest) -> ApiResponse {
    match forward(network, leader, http_request).await {
        Ok(response) if response.json.is_empty() => ApiResponse::refusal(
            501,
            format!("the leader, {leader}, is of an earlier version, which lacks this"),
        ),
        Ok(response) => response,
        Err(why) => ApiResponse::refusal(503, format!("the leader, {leader}, does not answer: {why}")),
    }
}

fn into_http(response: ApiResponse) -> HttpResponse {
    let status = u16::try_from(response.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    HttpResponse::json(status.unwrap_or(StatusCode::BAD_GATEWAY), response.json)
}

/// Returns the event that is pushed to pages.
fn sample_event(namenode: &serde_json::Value, sample: &ApiResponse) -> String {
    if sample.status != 200 {
        let refusal: serde_json::Value = serde_json::from_str(&sample.json).unwrap_or_default();
        let cause = refusal["error"].as_str().unwrap_or_default();
        let sample = json!({ "error": cause, "summary": Summary::unreachable(cause).as_json() });
        return json!({ "here": namenode, "sample": sample }).to_string();
    }

    // Both are JSON already, without line breaks.
    format!("{{\"here\":{namenode},\"sample\":{}}}", sample.json)
}

impl HttpStatus {
    /// Creates the HTTP endpoints of the namenode on `node_state`.
    pub fn new(config: &Config, node_state: Arc<NodeState>, connections: ConnectionCounts) -> HttpStatus {
        let context = DashboardContext {
            node_state,
            network: config.host.network.clone(),
            advertise: config.advertise.clone(),
        };
        let [publisher, observers] = [Viewer::Root, Viewer::Observer].map(|viewer| {
            let sampling = context.clone();
            SamplePublisher::new(Arc::new(move || {
                let (context, viewer) = (sampling.clone(), viewer.clone());
                Box::pin(async move { context.sample(&viewer).await })
            }))
        });
        let (clock, disk) = (config.host.clock.clone(), config.disk.clone());
        let recorder = cairn_host::spawn(context.clone().keep_history()).abort_handle();
        HttpStatus {
            context,
            connections,
            clock,
            disk,
            dir: config.dir.clone(),
            publisher,
            observers,
            recorder,
        }
    }

    /// Returns the size of the store's file and of the log's files, in bytes.
    fn bytes_on_disk(&self) -> (u64, u64) {
        let length = |path: PathBuf| match self.disk.look(&path) {
            Ok(Some(FileType::File { length })) => length,
            _ => 0,
        };
        let log = self.dir.join(member::LOG);
        let segments = self.disk.list(&log).unwrap_or_default();
        let log = segments.into_iter().map(|name| length(log.join(name))).sum();
        (length(self.dir.join(member::STORE)), log)
    }
}

impl DashboardContext {
    /// Returns the leader's answer.
    async fn answer(&self, viewer: &Viewer, http_request: HttpRequest, request: ApiRequest) -> ApiResponse {
        answer_viewer(&self.node_state, viewer, &request, |_| {
            self.answer_as_root(http_request, request.clone())
        })
        .await
    }

    async fn answer_as_root(&self, http_request: HttpRequest, request: ApiRequest) -> ApiResponse {
        let leader = self.node_state.member().filter(|member| member.refusal().is_none());
        if let Some(member) = leader {
            return api::answer(member, Cred::root(), request).await;
        }
        let leader = self.node_state.leader_info().leader_address;
        if leader.is_empty() || leader == self.advertise {
            return ApiResponse::refusal(503, "the namenodes have no leader");
        }
        ask_leader(&self.network, &leader, http_request).await
    }

    /// Returns the data that is pushed: the namenode that serves the page, and the leader's sample.
    async fn sample(&self, viewer: &Viewer) -> String {
        let response = self.answer(viewer, without_query("/api/sample"), ApiRequest::Sample).await;
        let known = self.node_state.leader_info();
        let namenode = json!({
            "id": known.id, "address": self.advertise, "term": known.term, "leader": known.leader_address,
        });
        sample_event(&namenode, &response)
    }

    /// Adds a point to the history at each interval, whether a page is open or not.
    async fn keep_history(self) {
        let (mut has_inherited, mut disks_due) = (false, Instant::now());
        loop {
            let response = self.answer_as_root(without_query("/api/counters"), ApiRequest::Counters).await;
            if let (200, Ok(counters)) = (response.status, serde_json::from_str(&response.json)) {
                self.node_state.history.lock().record(Instant::now(), counters);
                // Not earlier: with a leader, the members are known.
                if !std::mem::replace(&mut has_inherited, true) {
                    self.inherit_history().await;
                }
                if Instant::now() >= disks_due {
                    self.answer(&Viewer::Root, without_query("/api/disks"), ApiRequest::Disks).await;
                    disks_due = Instant::now() + DISKS_INTERVAL;
                }
            }
            tokio::time::sleep(if response.status == 503 { RETRY_INTERVAL } else { history::INTERVAL }).await;
        }
    }

    async fn inherit_history(&self) {
        let members = self.node_state.member().map(|member| member.group.namenodes()).unwrap_or_default();
        let others = members.iter().filter(|member| member.address != self.advertise);
        join_all(others.map(|other| async {
            if let Ok(response) = forward(&self.network, &other.address, without_query(HISTORY)).await
                && let Ok(points) = serde_json::from_str(&response.json)
            {
                self.node_state.history.lock().inherit(Instant::now(), points);
            }
        }))
        .await;
    }
}

impl StatusSource for HttpStatus {
    fn ready(&self) -> Result<(), String> {
        let Some(member) = self.context.node_state.member() else {
            return Err("this namenode is not part of a group yet".into());
        };
        let leadership = member.group.leadership();
        if leadership.leader.is_none() {
            return Err("no leader is known".into());
        }
        match member.refusal() {
            Some(error) if leadership.leads => Err(error.to_string()),
            _ => Ok(()),
        }
    }

    fn effective(&self, caller: &PeerIdentity) -> PeerIdentity {
        self.context.node_state.effective(caller)
    }

    fn page(
        &self,
        http_request: HttpRequest,
        caller: &PeerIdentity,
    ) -> BoxFuture<'static, Option<HttpResponse>> {
        let (viewer, publisher) = match Viewer::of(caller) {
            Viewer::Root => (Viewer::Root, &self.publisher),
            // A follower asks the leader with its own certificate, so it cannot browse as a user.
            Viewer::User(_) | Viewer::Observer => (Viewer::Observer, &self.observers),
        };
        let fixed = match http_request.path.as_str() {
            HISTORY => Some(HttpResponse::json(StatusCode::OK, own_history(&self.context.node_state).json)),
            "/events" => Some(publisher.subscribe()),
            path => assets::asset(path),
        };
        let request = parse_request(&http_request);
        let context = self.context.clone();
        Box::pin(async move {
            if fixed.is_some() {
                return fixed;
            }
            Some(into_http(context.answer(&viewer, http_request, request?).await))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_leader_the_event_has_the_summary_unreachable() {
        let event = sample_event(&json!({}), &ApiResponse::refusal(503, "no leader"));
        let event: serde_json::Value = serde_json::from_str(&event).unwrap();
        assert_eq!(event["sample"]["error"], "no leader");
        assert_eq!(event["sample"]["summary"]["health"], "unreachable");
    }

    #[test]
    fn queries_with_file_names_or_the_usage_of_owners_are_answered_as_the_viewer() {
        let cred = Cred { uid: 7, gid: 7, groups: Vec::new() };
        for path in ["/api/list", "/api/file", "/api/affected", "/api/snapshots", "/api/trash", "/api/owners"]
        {
            let request = parse_request(&without_query(path)).unwrap();
            assert_eq!(Viewer::Observer.admit(&request).unwrap_err().status, 403, "{path}");
            assert_eq!(Viewer::User(cred.clone()).admit(&request).unwrap(), cred, "{path}");
        }
    }

    #[test]
    fn questions_are_read_from_urls() {
        let parse =
            |path: &str, query: &str| parse_request(&HttpRequest { path: path.into(), query: query.into() });
        assert_eq!(parse("/api/sample", ""), Some(ApiRequest::Sample));
        let list = ApiRequest::List { path: b"/a\xff".to_vec(), after: Vec::new(), sort: String::new() };
        assert_eq!(parse("/api/list", "path=/a%FF"), Some(list));
        let file = ApiRequest::File { path: b"/a".to_vec(), offset: 0 };
        assert_eq!(parse("/api/file", "path=/a&offset=-1"), Some(file));
        assert_eq!(parse("/api/other", ""), None);
    }
}
