//! A gateway with a keytab, and clients without credentials. Logins need a KDC: see `tests/conformance/kerberos.sh`.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use cairn_hdfs::proto::RpcSasl;
use cairn_hdfs::proto::rpc_sasl::{SaslAuth, SaslState};
use prost::Message;

use super::client::{GREETING, RpcClient};
use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, Killed, text};

/// A keytab with an AES key of `hdfs/gw@R`: version, length of the entry, principal, kind, time, key version, key.
const KEYTAB: &[u8] =
    b"\x05\x02\0\0\0\x2c\0\x02\0\x01R\0\x04hdfs\0\x02gw\0\0\0\x01\0\0\0\0\x01\0\x11\0\x100123456789abcdef";

fn answer(address: &str, request: &[u8]) -> String {
    let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), Vec::new());
    stream.set_read_timeout(Some(Duration::from_secs(90))).unwrap();
    stream.write_all(request).unwrap();
    stream.read_to_end(&mut answer).unwrap();
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn with_a_keytab_every_port_refuses_clients_without_credentials() {
    become_cluster_root();
    let cluster = Cluster::up(&["--datanodes", "1"]);
    let keytab = cluster.scratch("keytab");
    std::fs::write(&keytab, KEYTAB).unwrap();
    let free = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [rpc, data, http] = free.map(|listener| listener.local_addr().unwrap().to_string());
    let command = |principal| {
        [
            "hdfs",
            "--rpc",
            &rpc,
            "--data",
            &data,
            "--http",
            &http,
            "--keytab",
            text(&keytab),
            "--principal",
            principal,
        ]
    };
    let error = cluster.fails(&command("hdfs/other@R"));
    assert!(error.contains("is unusable for hdfs/other@R"), "{error}");
    if error.contains("cannot be loaded") {
        // No prerequisite of the tests: without the library, the right result is that no gateway starts.
        return eprintln!("skipped in part: {error}");
    }
    let _gateway = Killed(cluster.spawn(&command("hdfs/gw@R")));
    cluster.wait_for("the gateway", |_| TcpStream::connect(&http).is_ok());

    let refusal = |mut client: RpcClient| client.receive().unwrap().1.unwrap_err().class;
    assert!(refusal(RpcClient::connect(&rpc, "root")).ends_with("AccessControlException"));
    for (method, class) in
        [("SIMPLE", "AccessControlException"), ("KERBEROS", "SaslException"), ("TOKEN", "InvalidToken")]
    {
        let auths = vec![SaslAuth { method: method.into(), ..SaslAuth::default() }];
        let token = Some("username=AAAA".into());
        let first = RpcSasl { state: SaslState::Initiate.into(), auths, token, version: None };
        let mut client = RpcClient::greeted(&rpc);
        client.send(-33, -1, &[first.encode_length_delimited_to_vec()]).unwrap();
        assert!(refusal(client).ends_with(class), "{method}");
    }
    for (port, request, expected) in [
        (&rpc, &[GREETING, b"\0\x01\0\x01"].concat()[..], "over the limit"),
        (&data, b"\0\x1c\x51\0", "requires SASL"),
        (&data, b"\xde\xad\xbe\xef\x81\x40", "the login broke off"),
        (&http, b"GET /webhdfs/v1/?op=LISTSTATUS&user.name=root HTTP/1.0\r\n\r\n", "only over HTTPS"),
        (&http, b"GET /fsck?ugi=root HTTP/1.0\r\n\r\n", "only over HTTPS"),
        (&http, b"GET /healthz HTTP/1.0\r\n\r\n", "alive"),
    ] {
        let answer = answer(port, request);
        assert!(answer.contains(expected), "{expected}: {answer}");
    }
}
