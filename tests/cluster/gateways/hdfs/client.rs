//! A client of Hadoop's RPC, as small as tests need it, and a cluster with a gateway.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use cairn_hdfs::proto::{
    IpcConnectionContext, RequestHeader, RpcRequestHeader, RpcResponseHeader, UserInformation,
};
use prost::Message;
use serde_json::Value;

use crate::support::Cluster;

/// Timeout of connecting and of each answer.
const TIMEOUT: Duration = Duration::from_secs(90);
/// The protocol of most calls.
pub const CLIENT_PROTOCOL: &str = "org.apache.hadoop.hdfs.protocol.ClientProtocol";
/// The first bytes of a connection: version 9, without SASL.
pub const GREETING: &[u8] = b"hrpc\x09\x00\x00";
/// Call id of the connection context.
const CONTEXT: i32 = -3;

/// Addresses of a gateway, `IP:PORT`.
#[derive(Debug, Clone)]
pub struct Gateway {
    /// Name of the node in `cairn cluster`.
    pub name: String,
    pub rpc: String,
    pub http: String,
}

impl Gateway {
    /// Adds a gateway to a cluster, and waits until it serves.
    #[track_caller]
    pub fn start(cluster: &Cluster) -> Gateway {
        let name = cluster.cluster_verb(&["add", "hdfs"]);
        Gateway::named(cluster, name.trim()).expect("the gateway")
    }

    /// Returns the first gateway of a cluster, which is added if there is none.
    #[track_caller]
    pub fn first(cluster: &Cluster) -> Gateway {
        Gateway::named(cluster, "hdfs1").unwrap_or_else(|| Gateway::start(cluster))
    }

    #[track_caller]
    fn named(cluster: &Cluster, name: &str) -> Option<Gateway> {
        let status: Value = serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).expect("JSON");
        let node = status["nodes"].as_array().expect("nodes").iter().find(|node| node["name"] == name)?;
        let text = |key: &str| node[key].as_str().expect("an address").to_owned();
        Some(Gateway { rpc: text("address"), http: text("http"), name: name.into() })
    }

    /// Connects as a user.
    #[track_caller]
    pub fn connect(&self, user: &str) -> RpcClient {
        RpcClient::connect(&self.rpc, user)
    }
}

/// Starts a cluster with a gateway, and a directory `/w` in which everybody may write.
pub fn cluster_with_gateway() -> (Cluster, Gateway) {
    let cluster = Cluster::up(&["--datanodes", "1"]);
    cluster.ok(&["mkdir", "--mode", "777", "/w"]);
    let gateway = Gateway::start(&cluster);
    (cluster, gateway)
}

/// A Java exception.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exception {
    /// Full name of its class.
    pub class: String,
    pub message: String,
}

/// A connection for one user. Calls are answered one after the other, unless a test sends several first.
pub struct RpcClient {
    pub stream: TcpStream,
    /// Identifies the client in all its connections.
    pub client_id: [u8; 16],
    /// Number of the next call.
    pub next_call: i32,
}

impl RpcClient {
    /// Connects as a user.
    #[track_caller]
    pub fn connect(address: &str, user: &str) -> RpcClient {
        let mut client = RpcClient::greeted(address);
        client.send_context(user, None);
        client
    }

    /// Connects, and says nothing but the first bytes.
    #[track_caller]
    pub fn greeted(address: &str) -> RpcClient {
        let mut stream = TcpStream::connect(address).expect("the gateway accepts connections");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.set_nodelay(true).expect("an option");
        stream.write_all(GREETING).expect("the greeting is sent");
        RpcClient { stream, client_id: rand::random(), next_call: 0 }
    }

    /// Says who the user is, and who acts for it.
    pub fn send_context(&mut self, user: &str, real_user: Option<&str>) {
        let user =
            UserInformation { effective_user: Some(user.into()), real_user: real_user.map(String::from) };
        let context = IpcConnectionContext { user_info: Some(user), protocol: Some(CLIENT_PROTOCOL.into()) };
        self.send(CONTEXT, 0, &[context.encode_length_delimited_to_vec()]).expect("the context is sent");
    }

    /// Calls a method of `ClientProtocol`.
    pub fn call<T: Message + Default>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Exception> {
        let call = self.next_call;
        self.next_call += 1;
        self.repeat(call, 0, method, request)
    }

    /// Calls a method that must succeed.
    #[track_caller]
    pub fn ok<T: Message + Default>(&mut self, method: &str, request: &impl Message) -> T {
        self.call(method, request).unwrap_or_else(|exception| panic!("{method}: {exception:?}"))
    }

    /// Sends a call under a number that it may have had before, and returns its answer.
    pub fn repeat<T: Message + Default>(
        &mut self,
        call: i32,
        retry: i32,
        method: &str,
        request: &impl Message,
    ) -> Result<T, Exception> {
        self.send_call(call, retry, CLIENT_PROTOCOL, method, request).expect("the call is sent");
        let (header, result) = self.receive().expect("an answer");
        assert_eq!((header.call_id as i32, header.retry_count), (call, Some(retry)));
        result.map(|message| T::decode(message).expect("the method's response"))
    }

    /// Sends a call without waiting for its answer.
    pub fn send_call(
        &mut self,
        call: i32,
        retry: i32,
        protocol: &str,
        method: &str,
        request: &impl Message,
    ) -> io::Result<()> {
        let header = RequestHeader {
            method_name: method.into(),
            declaring_class_protocol_name: protocol.into(),
            client_protocol_version: 1,
        };
        self.send(
            call,
            retry,
            &[header.encode_length_delimited_to_vec(), request.encode_length_delimited_to_vec()],
        )
    }

    /// Sends a frame with a request header and these parts.
    pub fn send(&mut self, call_id: i32, retry: i32, parts: &[Vec<u8>]) -> io::Result<()> {
        let header = RpcRequestHeader {
            rpc_kind: Some(2),
            rpc_op: Some(0),
            call_id,
            client_id: Bytes::copy_from_slice(&self.client_id),
            retry_count: Some(retry),
            ..RpcRequestHeader::default()
        };
        let content = [header.encode_length_delimited_to_vec(), parts.concat()].concat();
        self.stream.write_all(&[&(content.len() as u32).to_be_bytes(), &content[..]].concat())
    }

    /// Reads the next answer, to whichever call it is: the header, and the message or the exception.
    pub fn receive(&mut self) -> io::Result<(RpcResponseHeader, Result<Bytes, Exception>)> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut content = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut content)?;
        let mut content = Bytes::from(content);
        let header = RpcResponseHeader::decode_length_delimited(&mut content)?;
        let result = match &header.exception_class_name {
            Some(class) => Err(Exception { class: class.clone(), message: header.error_msg().into() }),
            None => {
                prost::decode_length_delimiter(&mut content)?;
                Ok(content)
            }
        };
        Ok((header, result))
    }
}
