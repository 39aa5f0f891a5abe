//! HTTP endpoints of a namenode: metrics, readiness, and the dashboard.
//!
//! Every namenode serves the same dashboard. The leader answers the pages' queries ([`api`]); a follower forwards them
//! to the leader by the RPC `QueryDashboard`. Data that changes is pushed once a second ([`sse`]).

mod api;
mod metrics;
mod sse;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_host::clock::Clock;
use cairn_host::disk::{FileType, SharedDisk};
use cairn_host::net::Network;
use cairn_ops::http::{HttpRequest, HttpResponse, StatusSource};
use cairn_proto::control::DashboardQuery;
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::json;

use crate::api::connection_limit::ConnectionCounts;
use crate::config::Config;
use crate::membership::member;
use crate::membership::node_state::NodeState;
use crate::membership::peer_client;
pub use api::{ApiRequest, ApiResponse, answer};
pub use metrics::status;
use sse::SamplePublisher;

/// Time limit for the leader's answer to a follower that serves a page.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Serves the HTTP endpoints of a namenode.
pub struct HttpStatus {
    context: DashboardContext,
    connections: ConnectionCounts,
    clock: Arc<dyn Clock>,
    disk: SharedDisk,
    dir: PathBuf,
    publisher: SamplePublisher,
}

/// The local namenode, and the network to reach the leader.
#[derive(Clone)]
struct DashboardContext {
    node_state: Arc<NodeState>,
    network: Arc<dyn Network>,
    advertise: String,
}

/// Returns the query that a page's HTTP request stands for, if it is one.
pub fn parse_request(http_request: &HttpRequest) -> Option<ApiRequest> {
    let value = |name: &str| http_request.value(name).unwrap_or_default();
    let number = |name: &str| String::from_utf8(value(name)).ok()?.parse().ok();
    match http_request.path.as_str() {
        "/api/sample" => Some(ApiRequest::Sample),
        "/api/list" => Some(ApiRequest::List { path: value("path"), after: value("after") }),
        "/api/file" => Some(ApiRequest::File { path: value("path"), offset: number("offset").unwrap_or(0) }),
        _ => None,
    }
}

impl HttpStatus {
    /// Creates the HTTP endpoints of the namenode on `node_state`.
    pub fn new(config: &Config, node_state: Arc<NodeState>, connections: ConnectionCounts) -> HttpStatus {
        let context = DashboardContext {
            node_state,
            network: config.host.network.clone(),
            advertise: config.advertise.clone(),
        };
        let sampling = context.clone();
        let publisher = SamplePublisher::new(Arc::new(move || {
            let context = sampling.clone();
            Box::pin(async move { context.sample().await })
        }));
        let (clock, disk) = (config.host.clock.clone(), config.disk.clone());
        HttpStatus { context, connections, clock, disk, dir: config.dir.clone(), publisher }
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
    async fn answer(&self, http_request: HttpRequest, request: ApiRequest) -> ApiResponse {
        let leader = self.node_state.member().filter(|member| member.refusal().is_none());
        if let Some(member) = leader {
            return answer(&member, &request);
        }
        let leader = self.node_state.leader_info().leader_address;
        if leader.is_empty() || leader == self.advertise {
            return ApiResponse::refusal(503, "the namenodes have no leader");
        }
        let why = match self.forward(&leader, http_request).await {
            Ok(response) => return response,
            Err(why) => why,
        };
        ApiResponse::refusal(503, format!("the leader, {leader}, does not answer: {why}"))
    }

    async fn forward(&self, leader: &str, http_request: HttpRequest) -> Result<ApiResponse, String> {
        let mut client = peer_client::namenode(&self.network, leader).map_err(|error| error.to_string())?;
        let request = DashboardQuery { path: http_request.path, query: http_request.query };
        let reply = match tokio::time::timeout(LEADER_TIMEOUT, client.query_dashboard(request)).await {
            Ok(Ok(reply)) => reply.into_inner(),
            Ok(Err(status)) => return Err(status.message().to_owned()),
            Err(_) => return Err(format!("not within {} s", LEADER_TIMEOUT.as_secs())),
        };
        match reply.error {
            Some(error) => Err(cairn_proto::Error::from(error).to_string()),
            None => {
                let json = String::from_utf8(reply.json.into()).map_err(|error| error.to_string())?;
                Ok(ApiResponse { status: reply.status, json })
            }
        }
    }

    /// Returns the data that is pushed: the namenode that serves the page, and the leader's sample.
    async fn sample(&self) -> String {
        let http_request = HttpRequest { path: "/api/sample".into(), query: String::new() };
        let response = self.answer(http_request, ApiRequest::Sample).await;
        let known = self.node_state.leader_info();
        let namenode = json!({
            "id": known.id, "address": self.advertise, "term": known.term, "leader": known.leader_address,
        });
        // Both are JSON already, without line breaks.
        format!("{{\"here\":{namenode},\"sample\":{}}}", response.json)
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

    fn page(&self, http_request: HttpRequest) -> BoxFuture<'static, Option<HttpResponse>> {
        let fixed = match http_request.path.as_str() {
            "/" => Some(HttpResponse::of(HTML, include_str!("page/index.html"))),
            "/app.css" => Some(HttpResponse::of(CSS, include_str!("page/app.css"))),
            "/app.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/app.js"))),
            "/chart.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/chart.js"))),
            "/files.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/files.js"))),
            "/format.js" => Some(HttpResponse::of(SCRIPT, include_str!("page/format.js"))),
            "/icon.svg" => Some(HttpResponse::of("image/svg+xml", include_str!("page/icon.svg"))),
            "/events" => Some(self.publisher.subscribe()),
            _ => None,
        };
        let request = parse_request(&http_request);
        let context = self.context.clone();
        Box::pin(async move {
            if fixed.is_some() {
                return fixed;
            }
            let response = context.answer(http_request, request?).await;
            let status =
                u16::try_from(response.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
            Some(HttpResponse::json(status.unwrap_or(StatusCode::BAD_GATEWAY), response.json))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn questions_are_read_from_urls() {
        let parse =
            |path: &str, query: &str| parse_request(&HttpRequest { path: path.into(), query: query.into() });
        assert_eq!(parse("/api/sample", ""), Some(ApiRequest::Sample));
        let list = ApiRequest::List { path: b"/a\xff".to_vec(), after: Vec::new() };
        assert_eq!(parse("/api/list", "path=/a%FF"), Some(list));
        let file = ApiRequest::File { path: b"/a".to_vec(), offset: 0 };
        assert_eq!(parse("/api/file", "path=/a&offset=-1"), Some(file));
        assert_eq!(parse("/api/other", ""), None);
    }
}
