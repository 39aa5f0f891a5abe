//! A client of S3, as small as tests need it, and a cluster with a gateway.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine;
use s3s::crypto::{Checksum, Md5, Sha1, Sha256};
use serde_json::Value;
use time::OffsetDateTime;

use crate::support::Cluster;
use crate::support::isolation::become_cluster_root;

/// Timeout of each answer.
const TIMEOUT: Duration = Duration::from_secs(90);

/// An access key, and the gateway that it is used with.
#[derive(Debug, Clone)]
pub struct S3 {
    /// Name of the gateway in `cairn cluster`.
    pub name: String,
    /// Address of the gateway, `IP:PORT`.
    pub address: String,
    pub id: String,
    pub secret: String,
    /// Difference between this client's clock and the real one, in seconds.
    pub clock_offset: i64,
}

/// A response.
#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    /// All header lines, their names in lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Returns the text of all elements with this name in a document.
    pub fn all(&self, element: &str) -> Vec<String> {
        let (text, start) = (self.text(), format!("<{element}>"));
        let parts = text.split(&start).skip(1);
        parts.map(|part| part.split('<').next().unwrap_or_default().replace("&quot;", "\"")).collect()
    }

    /// Returns the status and the code of an error.
    #[track_caller]
    pub fn error(&self) -> (u16, String) {
        let code = self.all("Code").into_iter().next();
        (self.status, code.unwrap_or_else(|| panic!("no error in {self:?} {}", self.text())))
    }

    #[track_caller]
    pub fn ok(self) -> Reply {
        assert!((200..300).contains(&self.status), "{} {}\n{}", self.status, self.head, self.text());
        self
    }

    /// Returns the entity tag without its quotes.
    #[track_caller]
    pub fn etag(&self) -> String {
        self.header("etag").expect("an entity tag").trim_matches('"').to_owned()
    }
}

pub fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn md5(bytes: &[u8]) -> String {
    hex(Md5::checksum(bytes))
}

fn hmac<H: Checksum>(key: &[u8], text: &str) -> Vec<u8> {
    let mut block = if key.len() > 64 { H::checksum(key).as_ref().to_vec() } else { key.to_vec() };
    block.resize(64, 0);
    let padded = |pad: u8| block.iter().map(|byte| byte ^ pad).collect::<Vec<_>>();
    let inner = H::checksum(&[padded(0x36), text.into()].concat());
    H::checksum(&[&padded(0x5c), inner.as_ref()].concat()).as_ref().to_vec()
}

impl S3 {
    /// Returns a new cluster, and its gateway with a key for root. The cluster knows the users anna (7000), bob (7001)
    /// and carl (7002); anna and carl are in the group 7100.
    #[track_caller]
    pub fn up() -> (Cluster, S3) {
        become_cluster_root();
        let cluster = Cluster::up(&["--namenodes", "1", "--datanodes", "3"]);
        for (name, id) in [("anna", "7000"), ("carl", "7002")] {
            cluster.ok(&["user", "set", name, "--uid", id, "--gid", id, "--groups", "7100"]);
        }
        cluster.ok(&["user", "set", "bob", "--uid", "7001", "--gid", "7001"]);
        let s3 = S3::numbered(&cluster, 1);
        (cluster, s3)
    }

    /// Returns a gateway of a cluster with a new key for root. Adds it if the cluster has only those before it.
    #[track_caller]
    pub fn numbered(cluster: &Cluster, number: usize) -> S3 {
        let name = format!("s3-{number}");
        let address = || {
            let status: Value =
                serde_json::from_str(&cluster.cluster_verb(&["status", "--json"])).expect("JSON");
            let node = status["nodes"].as_array()?.iter().find(|node| node["name"] == name.as_str())?;
            node["address"].as_str().map(String::from)
        };
        let added = || {
            cluster.cluster_verb(&["add", "s3"]);
            address().expect("the gateway")
        };
        let address = address().unwrap_or_else(added);
        let gateway = S3 { name, address, id: String::new(), secret: String::new(), clock_offset: 0 };
        gateway.with_key(cluster, &[])
    }

    /// Makes another key for the same gateway.
    #[track_caller]
    pub fn with_key(&self, cluster: &Cluster, args: &[&str]) -> S3 {
        let mut create = vec!["s3", "key", "create", "--json"];
        create.extend(args);
        let key: Value = serde_json::from_str(&cluster.ok(&create)).expect("JSON");
        let text = |name: &str| key[name].as_str().expect("text").to_owned();
        S3 { id: text("access_key_id"), secret: text("secret_access_key"), ..self.clone() }
    }

    fn now(&self) -> (String, String) {
        let now = OffsetDateTime::now_utc() + time::Duration::seconds(self.clock_offset);
        let date = format!("{:04}{:02}{:02}", now.year(), u8::from(now.month()), now.day());
        let time = format!("{date}T{:02}{:02}{:02}Z", now.hour(), now.minute(), now.second());
        (date, time)
    }

    fn signature(&self, (date, time): (&str, &str), canonical: &str) -> String {
        let scope = format!("{date}/us-east-1/s3/aws4_request");
        let text =
            format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hex(Sha256::checksum(canonical.as_bytes())));
        let key = ["us-east-1", "s3", "aws4_request"]
            .iter()
            .fold(hmac::<Sha256>(format!("AWS4{}", self.secret).as_bytes(), date), |key, part| {
                hmac::<Sha256>(&key, part)
            });
        hex(hmac::<Sha256>(&key, &text))
    }

    /// Returns the head of a signed request. `target` is encoded, and its parameters are in order.
    pub fn head(
        &self,
        method: &str,
        target: &str,
        headers: &[(&str, &str)],
        length: usize,
        hash: &str,
    ) -> String {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let parameters: Vec<String> = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| if pair.contains('=') { pair.to_owned() } else { format!("{pair}=") })
            .collect();
        let (date, time) = self.now();
        let own = [("host", self.address.as_str()), ("x-amz-content-sha256", hash), ("x-amz-date", &time)];
        let mut all: Vec<(&str, &str)> = own.into_iter().chain(headers.iter().copied()).collect();
        all.sort_unstable();
        let lines: String = all.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let names: Vec<&str> = all.iter().map(|(name, _)| *name).collect();
        let names = names.join(";");
        let canonical = format!("{method}\n{path}\n{}\n{lines}\n{names}\n{hash}", parameters.join("&"));
        let signature = self.signature((&date, &time), &canonical);
        let lines: String = all.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        format!(
            "{method} {target} HTTP/1.1\r\n{lines}authorization: AWS4-HMAC-SHA256 Credential={}/{date}/us-east-1/s3/aws4_request, SignedHeaders={names}, Signature={signature}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n",
            self.id
        )
    }

    /// Sends a signed request.
    #[track_caller]
    pub fn send(&self, method: &str, target: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
        let head = self.head(method, target, headers, body.len(), &hex(Sha256::checksum(body)));
        self.exchange(&[head.as_bytes(), body].concat())
    }

    /// As [`S3::send`], without an answer if the gateway does not give one.
    pub fn try_send(&self, method: &str, target: &str, body: &[u8]) -> Option<Reply> {
        let head = self.head(method, target, &[], body.len(), &hex(Sha256::checksum(body)));
        self.try_exchange(&[head.as_bytes(), body].concat())
    }

    /// Returns the target of a presigned URL.
    pub fn presigned(&self, method: &str, path: &str, seconds: u32) -> String {
        let (date, time) = self.now();
        let credential = format!("{}%2F{date}%2Fus-east-1%2Fs3%2Faws4_request", self.id);
        let query = format!(
            "X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={credential}&X-Amz-Date={time}&X-Amz-Expires={seconds}&X-Amz-SignedHeaders=host"
        );
        let canonical = format!("{method}\n{path}\n{query}\nhost:{}\n\nhost\nUNSIGNED-PAYLOAD", self.address);
        format!("{path}?{query}&X-Amz-Signature={}", self.signature((&date, &time), &canonical))
    }

    /// Returns the parameters of a signature of version 2. `covered`: the lines of the headers `x-amz-*`, and the resource.
    pub fn version_2(&self, method: &str, covered: &str, seconds: i64) -> String {
        let end = OffsetDateTime::now_utc().unix_timestamp() + seconds;
        let signature = hmac::<Sha1>(self.secret.as_bytes(), &format!("{method}\n\n\n{end}\n{covered}"));
        let signature = base64::engine::general_purpose::STANDARD.encode(signature).replace('+', "%2B");
        format!("AWSAccessKeyId={}&Expires={end}&Signature={signature}", self.id)
    }

    /// Sends a request without a signature of its own.
    #[track_caller]
    pub fn plain(&self, method: &str, target: &str, body: &[u8]) -> Reply {
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\nhost: {}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n",
            self.address
        );
        self.exchange(&[head.as_bytes(), body].concat())
    }

    /// Sends bytes, and returns the response.
    #[track_caller]
    pub fn exchange(&self, request: &[u8]) -> Reply {
        self.try_exchange(request).unwrap_or_else(|| panic!("no answer from {}", self.address))
    }

    pub fn try_exchange(&self, request: &[u8]) -> Option<Reply> {
        let mut stream = TcpStream::connect(&self.address).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        // The gateway may answer before it has read all.
        _ = stream.write_all(request);
        let mut answer = Vec::new();
        match stream.read_to_end(&mut answer) {
            Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("{error}"),
            _ => {}
        }
        parse(&answer)
    }

    /// Writes an object that must be accepted.
    #[track_caller]
    pub fn put(&self, target: &str, content: &[u8]) -> Reply {
        self.send("PUT", target, &[], content).ok()
    }

    #[track_caller]
    pub fn get(&self, target: &str) -> Reply {
        self.send("GET", target, &[], b"")
    }
}

fn parse(answer: &[u8]) -> Option<Reply> {
    let end = answer.windows(4).position(|four| four == b"\r\n\r\n")?;
    let head: String = String::from_utf8_lossy(&answer[..end])
        .lines()
        .map(|line| match line.split_once(": ") {
            Some((name, value)) => format!("{}: {value}\n", name.to_lowercase()),
            None => format!("{line}\n"),
        })
        .collect();
    let body = &answer[end + 4..];
    let body = if head.contains("transfer-encoding: chunked") { dechunked(body)? } else { body.to_vec() };
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
    let is_whole = length.is_none_or(|length| length == body.len() || body.is_empty());
    is_whole.then(|| Reply { status: head[9..12].parse().expect("a status"), head, body })
}

/// Joins the chunks of a body.
fn dechunked(mut chunks: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let end = chunks.windows(2).position(|two| two == b"\r\n")?;
        let length = usize::from_str_radix(std::str::from_utf8(&chunks[..end]).ok()?, 16).ok()?;
        if length == 0 {
            return Some(body);
        }
        body.extend_from_slice(chunks.get(end + 2..end + 2 + length)?);
        chunks = chunks.get(end + 2 + length + 2..)?;
    }
}
