//! Sends every call with every kind of certificate, and compares the refusals with the table in the manual.

use std::collections::BTreeMap;
use std::path::PathBuf;

use cairn_host::Env;
use cairn_host::net::Connector;
use cairn_host::tls::Tls;
use cairn_proto::control::enrollment_client::EnrollmentClient;
use cairn_proto::control::membership_request::Action;
use cairn_proto::control::namenode_client::NamenodeClient;
use cairn_proto::control::raft_client::RaftClient;
use cairn_proto::control::{self, Call, CallBatch, MutationCall, call};
use cairn_proto::credentials::{HDFS_KEY, HDFS_TOKEN, S3_SECRET, USER_TABLE};
use cairn_proto::fs::{self, Mutation, Query, mutation, query};
use futures::{StreamExt, stream};
use prost::Message;
use tonic::transport::{Channel, Endpoint};

use crate::access::security::user;
use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, text};

const SECURITY: &str = include_str!("../../../docs/internals/rights-by-call.md");
const CONTROL: &str = include_str!("../../../proto/proto/control.proto");
const RIGHTS: [&str; 5] = ["observe", "files", "proxy", "gateway", "admin"];
const REFUSAL: &str = "the certificate does not allow this";

/// Returns the calls of each row, by its first word.
fn documented() -> BTreeMap<&'static str, Vec<&'static str>> {
    let (_, table) = SECURITY.split_once("| holder | calls |\n|---|---|\n").expect("the table");
    let row = |line: &'static str| {
        let (holder, calls) = line[2..].split_once(" | ").unwrap();
        (holder.trim_matches('`'), calls.split('`').skip(1).step_by(2).collect())
    };
    table.lines().take_while(|line| !line.is_empty()).map(row).collect()
}

fn mutating(op: mutation::Op) -> call::Kind {
    call::Kind::Mutation(MutationCall { mutation: Some(Mutation { op: Some(op) }), ..Default::default() })
}

/// Returns an empty request of each kind that the protocol has for clients, and those whose content matters.
fn stream_calls() -> Vec<(String, call::Kind)> {
    let name = |op: &dyn std::fmt::Debug| format!("{op:?}").split('(').next().unwrap().to_owned();
    let asking = |op| call::Kind::Query(Query { op: Some(op) });
    let mut calls = Vec::new();
    for tag in 1..10_000 {
        let mut field = Vec::new();
        prost::encoding::message::encode(tag, &(), &mut field);
        calls.extend(Query::decode(&*field).unwrap().op.map(|op| (name(&op), asking(op))));
        let op =
            Mutation::decode(&*field).unwrap().op.filter(|op| !matches!(op, cairn_proto::leader_mutation!()));
        calls.extend(op.map(|op| (name(&op), mutating(op))));
    }
    let mut add = |label: &str, kind| calls.push((label.into(), kind));
    add("StatFs(inode)", asking(query::Op::StatFs(fs::StatFs { inode: 7, check: None })));
    let at = Some(fs::NodeRef::default());
    add(
        "SetSchedule(directory)",
        mutating(mutation::Op::SetSchedule(fs::SetSchedule { at, ..Default::default() })),
    );
    let unlocking =
        fs::SetSchedule { at: Some(fs::NodeRef::default()), lock_ms: Some(0), ..Default::default() };
    add("SetSchedule(lock)", mutating(mutation::Op::SetSchedule(unlocking)));
    for name in [HDFS_KEY, HDFS_TOKEN, S3_SECRET] {
        add("GetXattr(secret)", asking(query::Op::GetXattr(fs::GetXattr { at: None, name: name.into() })));
        let access = fs::AccessWithXattr { access: None, name: name.into() };
        add("AccessWithXattr(secret)", asking(query::Op::AccessWithXattr(access)));
        let list = fs::ListWithXattr { name: name.into(), ..Default::default() };
        add("ListWithXattr(secret)", asking(query::Op::ListWithXattr(list)));
    }
    for name in [HDFS_KEY, HDFS_TOKEN, S3_SECRET, USER_TABLE] {
        let set = fs::SetXattr { name: name.into(), ..Default::default() };
        add("SetXattr(credentials)", mutating(mutation::Op::SetXattr(set)));
        let remove = fs::RemoveXattr { at: None, name: name.into() };
        add("RemoveXattr(credentials)", mutating(mutation::Op::RemoveXattr(remove)));
    }
    calls
}

/// Sends the calls as root, without a session, and returns the replies as text.
async fn replies(channel: &Channel, kinds: Vec<call::Kind>) -> Vec<String> {
    let count = kinds.len();
    let call = |(kind, id)| Call { id, kind: Some(kind), cred: Some(fs::Cred::root()), ..Default::default() };
    let calls = kinds.into_iter().zip(1..).map(call).collect();
    let batch = CallBatch { calls, feature_level: cairn_proto::limits::FEATURE_LEVEL, ..Default::default() };
    let opened = NamenodeClient::new(channel.clone())
        .client_stream(stream::iter([batch]).chain(stream::pending()))
        .await;
    let (mut incoming, mut found) = match opened {
        Ok(response) => (response.into_inner(), BTreeMap::new()),
        Err(status) => return vec![status.message().into(); count],
    };
    while found.len() < count {
        let batch = incoming.message().await.unwrap().expect("replies");
        found.extend(batch.replies.iter().map(|reply| (reply.id, format!("{reply:?}"))));
    }
    found.into_values().collect()
}

/// Returns the name of each call, and whether the certificate may make it.
async fn walk(channel: &Channel) -> Vec<(String, bool)> {
    let (names, kinds): (Vec<_>, Vec<_>) = stream_calls().into_iter().unzip();
    let mut all = Vec::from_iter(names.into_iter().zip(replies(channel, kinds).await));
    macro_rules! send {
        ($client:ident: $($name:literal $method:ident($request:expr)),*) => {$(
            let reply = $client::new(channel.clone()).$method($request).await;
            let is_denied = reply.as_ref().is_err_and(|status| status.code() == tonic::Code::PermissionDenied);
            all.push(($name.into(), if is_denied { REFUSAL.into() } else { format!("{reply:?}") }));
        )*};
    }
    let membership =
        |action: Action| control::MembershipRequest { action: action.into(), id: 9, ..Default::default() };
    send!(NamenodeClient:
        "ClientStream" client_stream(stream::empty()),
        "DatanodeStream" datanode_stream(stream::empty()),
        "GetLeader" get_leader(control::GetLeaderRequest {}),
        "ReportBadReplica" report_bad_replica(control::ClientReplicaReport::default()),
        "ChangeMembership" change_membership(membership(Action::Remove)),
        "ChangeMembership(join)" change_membership(membership(Action::Join)),
        "Scrub" scrub(control::ScrubRequest::default()),
        "SetDatanode" set_datanode(control::SetDatanodeRequest::default()),
        "ForgetDatanode" forget_datanode(control::ForgetDatanodeRequest::default()),
        "QueryDashboard" query_dashboard(control::DashboardQuery::default()),
        "Balance" balance(control::BalanceRequest::default()),
        "SnapshotMetadata" snapshot_metadata(control::SnapshotMetadataRequest::default()),
        "EndSession" end_session(control::EndSessionRequest::default()),
        "SucceedSession" succeed_session(control::SucceedSessionRequest::default())
    );
    send!(EnrollmentClient:
        "GetAuthority" get_authority(control::GetAuthorityRequest {}),
        "Enroll" enroll(control::EnrollRequest::default()),
        "Renew" renew(control::RenewRequest::default()),
        "Administer" administer(control::AuthorityRequest::default())
    );
    send!(RaftClient:
        "AppendEntries" append_entries(control::RaftBytes::default()),
        "StreamEntries" stream_entries(stream::iter([control::RaftBytes::default()])),
        "Vote" vote(control::RaftBytes::default()),
        "Snapshot" snapshot(stream::iter([control::SnapshotPart::default()])),
        "SnapshotProgress" snapshot_progress(control::RaftBytes::default()),
        "TransferLeader" transfer_leader(control::RaftBytes::default()),
        "RecordBackup" record_backup(control::RaftBytes::default())
    );
    for rpc in CONTROL.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()) {
        assert!(all.iter().any(|(name, _)| name == rpc), "{rpc} is not sent");
    }
    all.into_iter().map(|(name, reply)| (name, !reply.contains(REFUSAL))).collect()
}

async fn connect(address: &str, certificate: &std::path::Path) -> Channel {
    let network = Env::secured(Some(Tls::load(certificate).unwrap())).network;
    Endpoint::from_shared(format!("http://{address}"))
        .unwrap()
        .connect_with_connector(Connector(network))
        .await
        .unwrap()
}

fn with_right(cluster: &Cluster, right: &str) -> PathBuf {
    user(cluster, right, &["--uid", "7000", "--gid", "7000", "--right", right])
}

fn address(cluster: &Cluster) -> String {
    cluster.wait_for("a leader", |_| true)["namenodes"][0]["address"].as_str().unwrap().into()
}

#[test]
fn each_certificate_may_make_exactly_the_documented_calls() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--secure"]);
    let (table, address, runtime) =
        (documented(), address(&cluster), tokio::runtime::Runtime::new().unwrap());
    let calls =
        |rows: &[&str]| Vec::from_iter(rows.iter().chain(&["any"]).flat_map(|row| table[row].clone()));
    let issue = |name, line: &str| user(&cluster, name, &Vec::from_iter(line.split(' ')));
    let mut tenant = calls(&RIGHTS[..3]);
    tenant.retain(|call| *call != "QueryDashboard");
    tenant.push("SetQuota");
    let mut holders = vec![
        (cluster.dir().join("ca/nodes/nn1"), calls(&["namenode"])),
        (cluster.dir().join("ca/nodes/dn1"), calls(&["datanode"])),
        (issue("anna", "--uid 7 --gid 7"), calls(&RIGHTS[..2])),
        (issue("boss", "--uid 0 --gid 0"), calls(&RIGHTS)),
        (issue("earlier", "--uid 7 --gid 7 --proxy"), calls(&RIGHTS)),
        (issue("backup", "--uid 0 --gid 0 --right files"), calls(&RIGHTS[..2])),
        (
            issue("h1.host", "--right observe"),
            [calls(&RIGHTS[..1]), vec!["OpenSession", "Close", "CloseSession"]].concat(),
        ),
        (issue("tenant", "--uid 0 --gid 0 --subdir /a"), tenant),
    ];
    holders.extend((0..RIGHTS.len()).map(|at| (with_right(&cluster, RIGHTS[at]), calls(&RIGHTS[..=at]))));
    for (certificate, allowed) in holders {
        let walked = runtime.block_on(async { walk(&connect(&address, &certificate).await).await });
        let wrong =
            Vec::from_iter(walked.iter().filter(|(name, may)| *may != allowed.contains(&name.as_str())));
        assert!(wrong.is_empty(), "{certificate:?}: {wrong:?}");
        let unknown = allowed.iter().find(|call| walked.iter().all(|(name, _)| name != **call));
        assert_eq!(unknown, None);
    }
}

#[test]
fn answers_hide_secrets_from_a_proxy_and_paths_from_users_and_observers() {
    become_cluster_root();
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "1", "--secure"]);
    cluster.ok(&["mkdir", "-p", "/.s3/keys", "/merger plans"]);
    cluster.ok(&["quota", "set", "--bytes", "1G", "/merger plans"]);
    let key = cluster.ok(&["s3", "key", "create", "--json", "--endpoint", "http://127.0.0.1:1"]);
    let key: serde_json::Value = serde_json::from_str(&key).unwrap();
    let at = Some(fs::NodeRef { inode: cairn_proto::ROOT_INODE, path: ".s3/keys".into() });
    let list = fs::ListWithXattr {
        list: Some(fs::ListDirectory { at, ..Default::default() }),
        name: "user.a".into(),
        all: true,
    };
    let list = call::Kind::Query(Query { op: Some(query::Op::ListWithXattr(list)) });
    let (address, runtime) = (address(&cluster), tokio::runtime::Runtime::new().unwrap());
    let seen = RIGHTS.map(|right| {
        let certificate = with_right(&cluster, right);
        let listed = runtime
            .block_on(async { replies(&connect(&address, &certificate).await, vec![list.clone()]).await });
        let [status, events] = ["status", "events"].map(|verb| {
            let printed =
                String::from_utf8(cluster.run(&[verb, "--json", "--tls", text(&certificate)]).stdout)
                    .unwrap();
            assert!(printed.contains("quota of"), "{right}: {printed}");
            printed.contains("plans")
        });
        (status || events, listed[0].contains(key["secret_access_key"].as_str().unwrap()))
    });
    assert_eq!(seen, [(false, false), (false, false), (true, false), (true, true), (true, true)]);
}
