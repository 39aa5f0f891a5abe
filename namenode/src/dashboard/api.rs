//! Answers the queries of the dashboard's pages on the leader, as JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_ops::health::liveness_name;
use cairn_ops::metrics::{Histogram, OpHistograms};
use cairn_ops::status::{as_json, disk_json};
use cairn_proto::fs::{
    ChunkInfo, ChunkState, ClientTraffic, ClusterStatus, Cred, DatanodeInfo, GetLayout, ListQuotas,
    ListSettings, NodeRef, Query, ReplicaInfo, SettingInfo, TrafficCounts, TrafficList, TreeUsage,
    UserTraffic, answer, query,
};
use cairn_proto::sort::SharedSort;
use cairn_proto::{Error, ErrorCode, ROOT_INODE};
use serde_json::{Value, json};

use super::history::Counters;
use super::listing::{self, Order};
use super::metrics::status;
use super::owners::Owners;
use super::{affected, countdown, gateways, owner_quotas, restorable, slow_motion};
use crate::membership::member::Member;
use crate::replication::{FinishedCopy, HealthCounts};

/// Maximum number of users, of clients, and of quotas in one answer.
const MAX_ROWS: usize = 100;

/// An answer: an HTTP status and JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiResponse {
    /// HTTP status code.
    pub status: u32,
    /// Body of the answer.
    pub json: String,
}

impl ApiResponse {
    /// Returns an error with a message for the user.
    pub fn refusal(status: u32, error: impl Into<String>) -> ApiResponse {
        ApiResponse { status, json: json!({ "error": error.into() }).to_string() }
    }

    /// Returns a successful answer.
    pub fn of(value: Value) -> ApiResponse {
        ApiResponse { status: 200, json: value.to_string() }
    }
}

/// A page's query, with its parameters decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ApiRequest {
    /// All data that changes while a page is open.
    Sample,
    /// The counters from which the history is made.
    Counters,
    /// The disks of all datanodes.
    Disks,
    /// The busiest users and clients.
    Traffic,
    /// The fullest quotas.
    Quotas,
    /// The largest users and groups, and those that are over their limits.
    Owners,
    /// The running gateways.
    Gateways,
    /// A page of snapshots, newest first.
    Snapshots {
        /// `next` of the previous page; 0: from the start.
        after: u64,
    },
    /// A page of the trash, oldest first.
    Trash {
        /// `next` of the previous page; 0: from the start.
        after: u64,
    },
    /// The files that a warning is about.
    Affected {
        /// Its health code.
        code: String,
    },
    /// A directory, from the name after `after` on.
    List {
        /// Its path, from the root.
        path: Vec<u8>,
        /// The last name that the page already has.
        after: Vec<u8>,
        /// The order, as [`Order::parse`] reads it.
        sort: String,
    },
    /// A file's chunks, from `offset` on.
    File {
        /// Its path, from the root.
        path: Vec<u8>,
        /// Number of bytes of the file that the page already has.
        offset: u64,
    },
}

/// Answers a query on the leader. Not on a thread of the runtime: a slice of a directory and the names of users take time.
pub async fn answer(member: Arc<Member>, cred: Cred, request: ApiRequest) -> ApiResponse {
    match tokio::task::spawn_blocking(move || value(&member, &cred, &request)).await {
        Ok(value) => value.map_or_else(|refusal| refusal, ApiResponse::of),
        Err(error) => ApiResponse::refusal(500, error.to_string()),
    }
}

fn value(member: &Member, cred: &Cred, request: &ApiRequest) -> Result<Value, ApiResponse> {
    let status = || status(member).ok_or_else(|| ApiResponse::refusal(503, "the status cannot be read"));
    match request {
        ApiRequest::Sample => Ok(sample(member, status()?, &settings(member)?)),
        ApiRequest::Counters => Ok(json!(Counters::of(&status()?))),
        ApiRequest::Disks => {
            let describe = |node: &DatanodeInfo| {
                let disks: Vec<Value> = node.disks.iter().map(disk_json).collect();
                json!({ "node": node.node, "disks": disks })
            };
            Ok(json!({ "datanodes": status()?.datanodes.iter().map(describe).collect::<Vec<_>>() }))
        }
        ApiRequest::Traffic => Ok(traffic(&member.users.list(MAX_ROWS), &mut Owners::load(member))),
        ApiRequest::List { path, after, sort } => {
            let order = Order::parse(sort).map_err(|why| ApiResponse::refusal(400, why))?;
            listing::list(member, cred, path, after, order)
        }
        ApiRequest::File { path, offset } => file(member, cred, path, *offset),
        ApiRequest::Quotas => quotas(member, cred),
        ApiRequest::Owners => owner_quotas::list(member, cred),
        ApiRequest::Gateways => gateways::list(member),
        ApiRequest::Snapshots { after } => restorable::snapshots(member, cred, *after),
        ApiRequest::Trash { after } => restorable::trash(member, cred, *after),
        ApiRequest::Affected { code } => affected::files(member, cred, code),
    }
}

/// Returns the reference to a path from the root.
pub fn at(path: &[u8]) -> Option<NodeRef> {
    let below = path.iter().position(|byte| *byte != b'/').map_or(&[][..], |start| &path[start..]);
    Some(NodeRef { inode: ROOT_INODE, path: below.to_vec().into() })
}

fn settings(member: &Member) -> Result<Vec<SettingInfo>, ApiResponse> {
    match ask(member, &Cred::root(), query::Op::ListSettings(ListSettings {}))? {
        answer::Result::Settings(list) => Ok(list.settings),
        _ => Err(unreadable()),
    }
}

fn sample(member: &Member, mut status: ClusterStatus, settings: &[SettingInfo]) -> Value {
    let countdown = countdown::most_urgent(&status, settings);

    // They would be most of a large cluster's sample.
    status.datanodes.iter_mut().for_each(|node| node.disks.clear());
    let mut status = as_json(&status);
    for node in status["datanodes"].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
        node.remove("disks");
    }
    let counters = &member.counters;
    let (ranges, width) = member.replication.health_map().unwrap_or_default();
    json!({
        "time_ms": member.replication.now_ms(),
        "status": status,
        "countdown": countdown,
        "repair_limit": slow_motion::repair_limit(settings),
        "last_log": member.group.last_log(),
        "chunks": { "width": width, "stretches": ranges.iter().map(counts).collect::<Vec<_>>() },
        "copied": member.replication.recent_copies().iter().map(finished_copy).collect::<Vec<_>>(),
        "work": {
            "mutations": operations(&counters.mutations),
            "queries": operations(&counters.queries),
            "commits": histogram(&counters.commits),
        },
    })
}

fn finished_copy(copy: &FinishedCopy) -> Value {
    json!({ "number": copy.number, "from": copy.sources, "to": copy.target })
}

/// In the order of the page's legend, the worst first.
fn counts(counts: &HealthCounts) -> Value {
    json!([counts.missing, counts.last, counts.few, counts.whole, counts.many, counts.open])
}

fn operations(operations: &OpHistograms) -> Value {
    let (count, seconds) = operations.totals();
    json!({ "count": count, "seconds": seconds })
}

fn histogram(histogram: &Histogram) -> Value {
    json!({ "count": histogram.count(), "seconds": histogram.seconds() })
}

fn traffic(list: &TrafficList, owners: &mut Owners) -> Value {
    let amounts = |traffic: Option<TrafficCounts>| {
        let TrafficCounts { requests, bytes_read, bytes_written } = traffic.unwrap_or_default();
        json!({ "requests": requests, "read": bytes_read, "written": bytes_written })
    };
    let certified = |uid: u32| list.users.iter().find(|user| user.user == uid && !user.name.is_empty());
    let mut name = |uid: u32| certified(uid).map_or_else(|| owners.user(uid), |user| user.name.clone());
    let user = |user: &UserTraffic| {
        let limit = user
            .limit
            .map(|limit| json!({ "requests": limit.requests_per_second, "bytes": limit.bytes_per_second }));
        json!({
            "uid": user.user, "name": name(user.user), "total": amounts(user.total),
            "per_second": amounts(user.per_second), "delayed": user.delayed, "limit": limit,
        })
    };
    let users: Vec<Value> = list.users.iter().map(user).collect();
    let client = |client: &ClientTraffic| {
        json!({
            "client": client.client, "session": Some(client.session).filter(|session| *session != 0),
            "connected_ms": client.connected_ns / 1_000_000, "total": amounts(client.total),
            "per_second": amounts(client.per_second), "users": client.users.iter().map(|uid| name(*uid)).collect::<Vec<_>>(),
        })
    };
    let clients: Vec<Value> = list.clients.iter().map(client).collect();
    json!({ "users": users, "clients": clients, "all_users": list.all_users, "all_clients": list.all_clients })
}

fn quotas(member: &Member, cred: &Cred) -> Result<Value, ApiResponse> {
    let share = |used: u64, limit: Option<u64>| limit.map_or(0.0, |limit| used as f64 / limit.max(1) as f64);
    let fullness =
        |tree: &TreeUsage| share(tree.bytes, tree.max_bytes).max(share(tree.names, tree.max_names));
    let (mut fullest, mut all, mut next) = (Vec::new(), 0, Some(0));
    while let Some(after) = next {
        let answer::Result::Quotas(page) =
            ask(member, cred, query::Op::ListQuotas(ListQuotas { after, limit: 0 }))?
        else {
            return Err(unreadable());
        };
        next = page.trees.last().map(|tree| tree.inode).filter(|_| !page.end);
        all += page.trees.len();
        fullest.extend(page.trees);
        fullest.shared_sort_by(|one, other| fullness(other).total_cmp(&fullness(one)));
        fullest.truncate(MAX_ROWS);
    }
    let describe = |tree: &TreeUsage| {
        json!({
            "inode": tree.inode, "path": String::from_utf8_lossy(&tree.path), "bytes": tree.bytes, "names": tree.names,
            "max_bytes": tree.max_bytes, "max_names": tree.max_names,
        })
    };
    Ok(json!({ "quotas": Vec::from_iter(fullest.iter().map(describe)), "all": all }))
}

/// Queries the namespace.
pub fn ask(member: &Member, cred: &Cred, op: query::Op) -> Result<answer::Result, ApiResponse> {
    let query = Query { op: Some(op) };
    let found = member.view(|view| cairn_metadata::answer(view, cred, &query));
    let mut answer = found.map_err(|_| unreadable())?;
    member.complete_answer(&mut answer);
    match answer.result.ok_or_else(unreadable)? {
        answer::Result::Error(error) => {
            let error = Error::from(error);
            Err(ApiResponse::refusal(
                if error.code == ErrorCode::NotFound { 404 } else { 400 },
                error.to_string(),
            ))
        }
        result => Ok(result),
    }
}

/// Returns the refusal for a store that fails.
pub fn unreadable() -> ApiResponse {
    ApiResponse::refusal(503, "the namespace cannot be read")
}

/// Returns a file's chunks: the parts of the file in them, as offset and length, and their replicas.
fn file(member: &Member, cred: &Cred, path: &[u8], offset: u64) -> Result<Value, ApiResponse> {
    let request = GetLayout { at: at(path), follow: true, offset, length: u64::MAX - offset, limit: 0 };
    let answer::Result::Layout(layout) = ask(member, cred, query::Op::Layout(request))? else {
        return Err(unreadable());
    };
    let mut pieces: BTreeMap<u64, Vec<[u64; 2]>> = BTreeMap::new();
    for extent in &layout.extents {
        pieces.entry(extent.chunk).or_default().push([extent.file_offset, extent.length]);
    }
    let replica = |replica: &ReplicaInfo| {
        json!({
            "node": replica.node, "address": replica.address, "host": replica.host, "rack": replica.rack,
            "bad": replica.bad, "liveness": liveness_name(replica.liveness()),
        })
    };
    let chunk = |chunk: &ChunkInfo| {
        json!({
            "chunk": chunk.chunk, "sealed": chunk.state() == ChunkState::Sealed, "length": chunk.length,
            "wanted": chunk.replication, "pieces": pieces.get(&chunk.chunk),
            "replicas": chunk.replicas.iter().map(replica).collect::<Vec<_>>(),
        })
    };
    Ok(json!({
        "size": layout.attr.as_ref().map(|attr| attr.size), "end": layout.end,
        "replication": layout.attr.as_ref().map(|attr| attr.replication),
        "next": layout.extents.last().map(|extent| extent.file_offset + extent.length),
        "chunks": layout.chunks.iter().map(chunk).collect::<Vec<_>>(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_begin_at_the_root() {
        assert_eq!(at(b"//a/b").unwrap().path, "a/b");
        assert!(at(b"/").unwrap().path.is_empty() && at(b"").unwrap().path.is_empty());
    }
}
