//! The RPC port: malformed input, many calls at once, repeated calls, and many idle clients.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use cairn_hdfs::proto::rpc_response_header::{RpcErrorCode, RpcStatus};
use cairn_hdfs::proto::{
    DeleteRequest, DeleteResponse, FsPermission, GetFileInfoRequest, GetFileInfoResponse, MkdirsRequest,
    MkdirsResponse, RenameRequest, RenameResponse, Void,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::client::{CLIENT_PROTOCOL, GREETING, Gateway, RpcClient, cluster_with_gateway};
use crate::support::http_client::{metrics, servers};
use crate::support::{Cluster, text};

fn mkdirs(src: &str) -> MkdirsRequest {
    let masked = FsPermission { perm: 0o777 };
    MkdirsRequest { src: src.into(), masked, create_parent: true, ..MkdirsRequest::default() }
}

fn exists(client: &mut RpcClient, src: &str) -> bool {
    client.ok::<GetFileInfoResponse>("getFileInfo", &GetFileInfoRequest { src: src.into() }).fs.is_some()
}

/// Sends bytes on a new connection, and returns what comes back until the gateway closes it.
fn answer_to(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    // The gateway may close the connection before it has read all.
    let _ = stream.write_all(bytes);
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    answer
}

#[test]
fn strangers_and_malformed_messages_end_their_own_connection_only() {
    let (_cluster, gateway) = cluster_with_gateway();
    let mut regular = gateway.connect("anna");
    let answer = |bytes: &[u8]| answer_to(&gateway.rpc, bytes);
    let contains = |answer: &[u8], text: &str| answer.windows(text.len()).any(|part| part == text.as_bytes());
    assert!(answer(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc").is_empty(), "TLS");
    assert!(answer(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").starts_with(b"HTTP/1.1 404"));
    assert!(contains(&answer(b"hrpc\x08\x00\x00\x00\x00\x00\x01"), "RPC$VersionMismatch"));
    assert!(contains(&answer(b"hrpc\x09\x00\x50"), "AccessControlException"));
    // A frame over the limit of 128 MiB, one without content, and one with garbage.
    assert!(answer(&[GREETING, &[8, 0, 0, 1], &[0; 100]].concat()).is_empty());
    assert!(contains(&answer(&[GREETING, &[0; 4]].concat()), "RpcServerException"));
    assert!(contains(&answer(&[GREETING, &[0, 0, 0, 5], &[0xff; 5]].concat()), "RpcServerException"));
    let half = {
        let mut stream = TcpStream::connect(&gateway.rpc).unwrap();
        stream.write_all(&[GREETING, &[0, 1, 0, 0], &[7; 100]].concat()).unwrap();
        stream
    };
    let mut nameless = RpcClient::greeted(&gateway.rpc);
    nameless.send_call(0, 0, CLIENT_PROTOCOL, "getFileInfo", &Void::default()).unwrap();
    let (header, refused) = nameless.receive().unwrap();
    assert_eq!(
        (header.status(), header.error_detail()),
        (RpcStatus::Fatal, RpcErrorCode::FatalInvalidRpcHeader)
    );
    assert!(refused.unwrap_err().message.contains("before the connection context"));
    assert!(nameless.receive().is_err(), "the connection is closed");
    assert!(exists(&mut regular, "/w"));
    drop(half);
}

#[test]
fn what_the_gateway_does_not_have_leaves_the_connection_open() {
    let (_cluster, gateway) = cluster_with_gateway();
    let mut client = gateway.connect("anna");
    let class = |client: &mut RpcClient, protocol: &str, method: &str| {
        client.send_call(7, -1, protocol, method, &Void::default()).unwrap();
        let (header, result) = client.receive().unwrap();
        assert_eq!((header.call_id, header.status()), (7, RpcStatus::Error));
        (header.error_detail(), result.unwrap_err().class)
    };
    let (detail, exception) = class(&mut client, CLIENT_PROTOCOL, "fly");
    assert_eq!(detail, RpcErrorCode::ErrorNoSuchMethod);
    assert_eq!(exception, "org.apache.hadoop.ipc.RpcNoSuchMethodException");
    let (detail, exception) =
        class(&mut client, "org.apache.hadoop.ha.HAServiceProtocol", "getServiceStatus");
    assert_eq!(detail, RpcErrorCode::ErrorNoSuchProtocol);
    assert_eq!(exception, "org.apache.hadoop.ipc.RpcNoSuchProtocolException");
    // A ping has no answer, and a request without its fields is an ordinary error.
    client.send(-4, -1, &[]).unwrap();
    assert_eq!(class(&mut client, CLIENT_PROTOCOL, "mkdirs").0, RpcErrorCode::ErrorApplication);
    assert!(exists(&mut client, "/w"));
}

#[test]
fn a_user_acts_for_another_one_only_if_the_settings_say_so() {
    let (_cluster, gateway) = cluster_with_gateway();
    let mut client = RpcClient::greeted(&gateway.rpc);
    client.send_context("anna", Some("anna"));
    assert!(exists(&mut client, "/w"), "a user may act for itself");
    let mut client = RpcClient::greeted(&gateway.rpc);
    client.send_context("anna", Some("mallory"));
    let (header, refused) = client.receive().unwrap();
    assert_eq!((header.status(), header.error_detail()), (RpcStatus::Fatal, RpcErrorCode::FatalUnauthorized));
    assert_eq!(refused.unwrap_err().class, "org.apache.hadoop.security.authorize.AuthorizationException");
}

#[test]
fn calls_of_one_connection_run_at_the_same_time_and_all_are_answered() {
    let (_cluster, gateway) = cluster_with_gateway();
    let mut client = gateway.connect("anna");
    let calls = 0..500;
    for call in calls.clone() {
        client.send_call(call, 0, CLIENT_PROTOCOL, "mkdirs", &mkdirs(&format!("/w/d{call}"))).unwrap();
    }
    let mut answered = BTreeSet::new();
    for _ in calls.clone() {
        let (header, result) = client.receive().unwrap();
        assert!(result.is_ok(), "{result:?}");
        answered.insert(header.call_id as i32);
    }
    assert_eq!(answered, calls.collect());
}

#[test]
fn a_repeated_call_gets_the_first_outcome_also_at_another_gateway() {
    let (cluster, gateway) = cluster_with_gateway();
    let other = Gateway::start(&cluster);
    let mut client = gateway.connect("anna");
    assert!(client.ok::<MkdirsResponse>("mkdirs", &mkdirs("/w/a")).result);
    let rename = RenameRequest { src: "/w/a".into(), dst: "/w/b".into() };
    let delete = DeleteRequest { src: "/w/b".into(), recursive: true };
    let call = client.next_call;
    assert!(client.ok::<RenameResponse>("rename", &rename).result);
    // The answer was lost: the client comes back with the same numbers.
    let mut again = gateway.connect("anna");
    again.client_id = client.client_id;
    assert!(again.repeat::<RenameResponse>(call, 1, "rename", &rename).unwrap().result);
    assert!(client.repeat::<DeleteResponse>(call + 1, 0, "delete", &delete).unwrap().result);
    assert!(again.repeat::<DeleteResponse>(call + 1, 1, "delete", &delete).unwrap().result);
    assert!(!again.repeat::<DeleteResponse>(call + 2, 0, "delete", &delete).unwrap().result, "another call");

    cluster.kill(&gateway.name);
    let mut again = other.connect("anna");
    again.client_id = client.client_id;
    assert!(again.repeat::<RenameResponse>(call, 1, "rename", &rename).unwrap().result);
    assert!(again.repeat::<DeleteResponse>(call + 1, 1, "delete", &delete).unwrap().result);
    assert!(!again.repeat::<RenameResponse>(call + 3, 1, "rename", &rename).unwrap().result, "another call");
}

/// Returns the sum of the namenode's series that begin with `name`.
fn total(cluster: &Cluster, name: &str) -> usize {
    let series = metrics(&servers(cluster)["nn1"]).into_iter();
    series.filter(|(series, _)| series.starts_with(name)).map(|(_, value)| value as usize).sum()
}

#[test]
fn calls_that_change_nothing_take_no_log_entry() {
    let (cluster, gateway) = cluster_with_gateway();
    let other = Gateway::start(&cluster);
    let mut client = gateway.connect("anna");
    let changes = || {
        let of = |name| format!("cairn_namenode_mutation_duration_seconds_count{{operation=\"{name}\"");
        ["mkdir", "remove_tree"].map(|name| total(&cluster, &of(name)))
    };
    let delete = |src: &str| DeleteRequest { src: src.into(), recursive: true };
    let before = changes();
    for _ in 0..50 {
        assert!(client.ok::<MkdirsResponse>("mkdirs", &mkdirs("/w/a")).result);
        assert!(!client.ok::<DeleteResponse>("delete", &delete("/w/b")).result);
    }
    assert_eq!(changes(), [before[0] + 2, before[1] + 1]);

    cluster.ok(&["ln", "-s", "/nowhere", "/w/link"]);
    cluster.ok(&["touch", "/w/file"]);
    assert!(client.call::<MkdirsResponse>("mkdirs", &mkdirs("/w/file")).is_err());
    assert!(client.ok::<DeleteResponse>("delete", &delete("/w/link")).result);
    let mut other = RpcClient { client_id: client.client_id, ..other.connect("anna") };
    assert!(other.repeat::<DeleteResponse>(1000, 1, "delete", &delete("/w/a")).unwrap().result);
    assert!(
        client.repeat::<DeleteResponse>(1000, 0, "delete", &delete("/w/a")).unwrap().result,
        "the same call"
    );
    assert!(client.ok::<MkdirsResponse>("mkdirs", &mkdirs("/w/a")).result && exists(&mut client, "/w/a"));
}

#[test]
fn a_repeated_status_takes_no_query_and_hides_no_change() {
    let (cluster, gateway) = cluster_with_gateway();
    let mut client = gateway.connect("anna");
    let mut length = |src: &str| {
        let status =
            client.call::<GetFileInfoResponse>("getFileInfo", &GetFileInfoRequest { src: src.into() });
        status.map(|status| status.fs.map(|file| file.length)).map_err(drop)
    };
    let queries = || total(&cluster, "cairn_namenode_query_duration_seconds_count");
    let rename = RenameRequest { src: "/w/e".into(), dst: "/w/moved".into() };
    let run = |args: &[&str]| drop(cluster.ok(args));
    run(&["mkdir", "--mode", "755", "/w/d", "/w/e"]);
    run(&["touch", "/w/d/a", "/w/d/b", "/w/d/c", "/w/e/f"]);
    let mut check = |src, before, change: &dyn Fn(), after| {
        cluster.wait_for("the path is leased", |_| {
            let asked = queries();
            (0..100).for_each(|_| assert_eq!(length(src), Ok(before), "{src}"));
            queries() - asked < 20
        });
        change();
        (0..50).for_each(|_| assert_eq!(length(src), after, "{src}"));
    };
    check("/w/d/a", Some(0), &|| run(&["truncate", "-s", "7", "/w/d/a"]), Ok(Some(7)));
    check("/w/d/new", None, &|| run(&["touch", "/w/d/new"]), Ok(Some(0)));
    check("/w/d/b", Some(0), &|| run(&["rm", "/w/d/b"]), Ok(None));
    check(
        "/w/e/f",
        Some(0),
        &|| assert!(gateway.connect("anna").ok::<RenameResponse>("rename", &rename).result),
        Ok(None),
    );
    check("/w/d/c", Some(0), &|| run(&["chmod", "700", "/w/d"]), Err(()));
}

#[test]
fn thousands_of_idle_clients_cost_little_and_stop_nobody() {
    let (cluster, gateway) = cluster_with_gateway();
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let count = most.saturating_sub(500).min(9_000) as usize;
    assert!(exists(&mut gateway.connect("anna"), "/w"));
    let before = cluster.peak_memory(&gateway.name);
    let mut idle: Vec<RpcClient> = (0..count).map(|_| gateway.connect("anna")).collect();
    assert!(exists(&mut gateway.connect("anna"), "/w"));
    assert!(exists(idle.last_mut().unwrap(), "/w"));
    let each = (cluster.peak_memory(&gateway.name) - before) / count as u64;
    assert!(each < 8 << 10, "an idle connection takes {each} bytes");
}

#[test]
fn a_gateway_that_stops_answers_the_calls_that_are_under_way() {
    let (cluster, gateway) = cluster_with_gateway();
    let mut client = gateway.connect("anna");
    for call in 0..100 {
        client.send_call(call, 0, CLIENT_PROTOCOL, "mkdirs", &mkdirs(&format!("/w/d{call}"))).unwrap();
    }
    let (began, stopped) = (Instant::now(), cluster.cluster_verb(&["stop", &gateway.name]));
    assert!(stopped.is_empty() && began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    let answered = std::iter::from_fn(|| client.receive().ok()).filter(|(_, result)| result.is_ok()).count();
    let made = cluster.ok(&["ls", "/w"]).lines().count();
    assert!(answered == made && made > 0, "{answered} answers for {made} directories");
    cluster.start(&gateway.name);
    assert!(exists(&mut gateway.connect("anna"), "/w/d0"));
}

#[test]
fn the_configuration_for_clients_names_all_gateways() {
    let (cluster, gateway) = cluster_with_gateway();
    let shown = cluster.ok(&["hdfs", "config"]);
    assert!(shown.contains(&format!("<value>{}</value>", gateway.rpc)), "{shown}");
    let second = Gateway::start(&cluster);
    assert!(exists(&mut second.connect("anna"), "/w"));
    let dir = cluster.scratch("conf");
    cluster.ok(&["hdfs", "config", "--dir", text(&dir)]);
    let shown = std::fs::read_to_string(dir.join("hdfs-site.xml")).unwrap();
    assert!(shown.contains(&gateway.rpc) && shown.contains(&second.rpc), "{shown}");
    cluster.wait_for("both gateways for a client without their section", |_| {
        let shown = String::from_utf8(cluster.run_elsewhere(&["hdfs", "config"]).stdout).unwrap();
        shown.contains(&gateway.rpc) && shown.contains(&second.rpc)
    });
    let refused = cluster.run_elsewhere(&["s3", "key", "create"]);
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("no S3 gateway runs")
    );
}

/// A second cluster in a directory of the first one, removed at the end even after a panic.
struct Other<'a>(&'a Cluster, std::path::PathBuf);

impl Other<'_> {
    fn run(&self, verb: &str, args: &[&str]) -> String {
        self.0.ok(&[&["cluster", verb, "--dir", text(&self.1)], args].concat())
    }
}

impl Drop for Other<'_> {
    fn drop(&mut self) {
        self.0.run(&["cluster", "rm", "--dir", text(&self.1)]);
    }
}

#[test]
fn a_new_cluster_has_a_gateway_until_it_is_turned_off() {
    let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "0"]);
    let shape = ["--namenodes", "1", "--datanodes", "0"];
    let other = Other(&cluster, cluster.scratch("other"));
    let shown = other.run("up", &shape);
    let address = shown.split("fs.defaultFS=hdfs://").nth(1).and_then(|rest| rest.split(' ').next());
    assert!(exists(&mut RpcClient::connect(address.expect("an address"), "anna"), "/"), "{shown}");
    assert!(!other.run("up", &["--no-hdfs"]).contains("fs.defaultFS"));
    assert!(!other.run("up", &[]).contains("fs.defaultFS"), "it stays off");
    // HDFS's clients are not authenticated.
    let secure = Other(&cluster, cluster.scratch("secure"));
    assert!(!secure.run("up", &[&shape[..], &["--secure"]].concat()).contains("fs.defaultFS"));
}
