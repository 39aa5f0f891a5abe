//! WebHDFS, with an HTTP client as small as tests need it.

mod like_dfs;
mod namespace;
mod storage_policies;

use std::io::{ErrorKind, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use cairn_host::tls::{Session, Tls};
use serde_json::{Value, json};

use super::client::Gateway;
use crate::support::isolation::become_cluster_root;
use crate::support::{Cluster, make_file, text};

/// Timeout of each answer.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A user's way to a gateway.
pub struct Web {
    address: String,
    user: &'static str,
}

/// A response.
#[derive(Debug)]
struct Reply {
    status: u16,
    /// All header lines in lower case.
    head: String,
    body: Vec<u8>,
}

impl Reply {
    #[track_caller]
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    #[track_caller]
    fn exception(&self) -> (u16, String) {
        let class = self.json()["RemoteException"]["exception"].as_str().expect("an exception").to_owned();
        (self.status, class)
    }
}

/// Joins the chunks of a body.
fn dechunked(mut chunks: &[u8]) -> Vec<u8> {
    let mut body = Vec::new();
    loop {
        let end = chunks.windows(2).position(|two| two == b"\r\n").expect("the length of a chunk");
        let length = std::str::from_utf8(&chunks[..end]).expect("digits");
        let length = usize::from_str_radix(length, 16).expect("a number");
        if length == 0 {
            return body;
        }
        body.extend_from_slice(&chunks[end + 2..][..length]);
        chunks = &chunks[end + 2 + length + 2..];
    }
}

/// Sends bytes and reads until the connection is closed.
fn exchange(address: &str, request: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).expect("the gateway accepts connections");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    // The gateway may answer, and close the connection, before it has read all.
    _ = stream.write_all(request);
    let mut answer = Vec::new();
    match stream.read_to_end(&mut answer) {
        Err(error) if error.kind() != ErrorKind::ConnectionReset => panic!("{error}"),
        _ => answer,
    }
}

impl Web {
    /// Adds a gateway to a cluster.
    pub fn start(cluster: &Cluster, user: &'static str) -> Web {
        Web { address: Gateway::first(cluster).http, user }
    }

    /// Sends a request with more header lines.
    #[track_caller]
    fn send(&self, method: &str, url: &str, headers: &str, body: &[u8]) -> Reply {
        let target = url.strip_prefix("http://").map_or(url, |rest| &rest[rest.find('/').expect("a path")..]);
        let host = if headers.contains("Host:") { "" } else { "Host: localhost\r\n" };
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\n{host}{headers}Connection: close\r\nContent-Length: {length}\r\n\r\n"
        );
        let answer = exchange(&self.address, &[head.as_bytes(), body].concat());
        let end = answer.windows(4).position(|four| four == b"\r\n\r\n");
        let end = end.unwrap_or_else(|| panic!("{method} {url}: {}", String::from_utf8_lossy(&answer)));
        let head = String::from_utf8_lossy(&answer[..end]).to_lowercase();
        let (status, body) = (head[9..12].parse().expect("a status"), &answer[end + 4..]);
        let body = if head.contains("transfer-encoding: chunked") { dechunked(body) } else { body.to_vec() };
        Reply { status, head, body }
    }

    /// Requests an operation on a path.
    #[track_caller]
    fn ask(&self, method: &str, path: &str, query: &str) -> Reply {
        self.send(method, &self.url(path, query), "", b"")
    }

    fn url(&self, path: &str, query: &str) -> String {
        format!("/webhdfs/v1{path}?user.name={}&op={query}", self.user)
    }

    /// Creates a file, or returns the gateway's complaint.
    pub fn try_create(&self, path: &str, content: &[u8]) -> Result<(), String> {
        self.try_put(path, "CREATE", content)
    }

    /// As [`Web::try_create`], also in the place of an existing file.
    pub fn try_overwrite(&self, path: &str, content: &[u8]) -> Result<(), String> {
        self.try_put(path, "CREATE&overwrite=true", content)
    }

    fn try_put(&self, path: &str, query: &str, content: &[u8]) -> Result<(), String> {
        let reply = self.write("PUT", path, query, content);
        if reply.status == 201 { Ok(()) } else { Err(String::from_utf8_lossy(&reply.body).into_owned()) }
    }

    /// Writes content in two steps, as clients do.
    #[track_caller]
    fn write(&self, method: &str, path: &str, query: &str, content: &[u8]) -> Reply {
        let first = self.ask(method, path, query);
        assert_eq!((first.status, first.body.len()), (307, 0), "{first:?}");
        // The head is in lower case, so the URL comes from the other answer.
        let location = self.ask(method, path, &format!("{query}&noredirect=true")).json();
        self.send(method, location["Location"].as_str().expect("a URL"), "", content)
    }
}

const NODES: [&str; 4] = ["--namenodes", "1", "--datanodes", "3"];

fn name_users(cluster: &Cluster) {
    cluster.ok(&["user", "set", "anna", "--uid", "7000", "--gid", "7000"]);
    cluster.ok(&["user", "set", "--group", "staff", "--gid", "7000"]);
}

fn cluster() -> Cluster {
    become_cluster_root();
    let cluster = Cluster::up(&NODES);
    name_users(&cluster);
    cluster.ok(&["mkdir", "--mode", "1777", "/w"]);
    cluster.ok(&["chown", ":7000", "/w"]);
    cluster
}

#[test(smoke)]
fn webhdfs_writes_in_two_steps_and_reads_ranges() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let file = cluster.scratch("file");
    make_file(&file, 5_000_000, 1);
    let content = std::fs::read(&file).unwrap();
    let created = web.write("PUT", "/w/new/a%20b%2Bc", "CREATE", &content);
    assert_eq!(created.status, 201);
    assert!(created.header("location").unwrap().ends_with("/w/new/a%20b%2bc"), "{created:?}");
    cluster.ok(&["get", "/w/new/a b+c", text(&cluster.scratch("copy"))]);
    assert_eq!(std::fs::read(cluster.scratch("copy")).unwrap(), content);
    let open = |query| web.ask("GET", "/w/new/a%20b+c", query);
    assert!(open("OPEN").body == content);
    assert!(open("OPEN&offset=4999000&length=9999").body == content[4_999_000..]);
    assert!(open("OPEN&offset=7&length=70000").body == content[7..70_007]);
    assert_eq!(open("OPEN&offset=5000000").exception(), (403, "IOException".into()));
    let again = web.write("PUT", "/w/new/a%20b+c", "CREATE", b"x");
    assert_eq!(again.exception(), (403, "FileAlreadyExistsException".into()));
    assert_eq!(web.write("PUT", "/w/new/a%20b+c", "CREATE&overwrite=true", b"new").status, 201);
    assert_eq!(web.write("POST", "/w/new/a%20b+c", "APPEND", b" tail").status, 200);
    assert_eq!(open("OPEN").body, b"new tail");
    let crc = open("GETFILECHECKSUM").json()["FileChecksum"].clone();
    assert_eq!((&crc["algorithm"], &crc["length"]), (&json!("MD5-of-0MD5-of-512CRC32C"), &json!(28)));
}

#[test]
fn webhdfs_counts_bytes_for_their_user() {
    let cluster = cluster();
    let (web, content) = (Web::start(&cluster, "61047"), vec![7; 2_500_000]);
    assert_eq!(web.write("PUT", "/w/counted", "CREATE", &content).status, 201);
    assert!(web.ask("GET", "/w/counted", "OPEN").body == content);
    crate::monitoring::users::wait_for_bytes(&cluster, 61_047, content.len(), content.len());
}

#[test]
fn webhdfs_answers_in_hdfs_form() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let ok = |method, path, query| {
        let reply = web.ask(method, path, query);
        assert_eq!(reply.status, 200, "{query}: {reply:?}");
        if reply.body.is_empty() { Value::Null } else { reply.json() }
    };
    assert_eq!(ok("PUT", "/w/d/e", "MKDIRS&permission=750"), json!({ "boolean": true }));
    web.write("PUT", "/w/d/f", "CREATE&permission=640", b"hello\n");
    let status = ok("GET", "/w/d/f", "GETFILESTATUS")["FileStatus"].clone();
    let found = ["type", "length", "owner", "group", "permission"].map(|key| status[key].clone());
    assert_eq!(found, [json!("FILE"), json!(6), json!("anna"), json!("staff"), json!("640")]);
    assert_eq!(ok("GET", "/w/d", "GETCONTENTSUMMARY")["ContentSummary"]["fileCount"], 1);
    assert_eq!(ok("GET", "/", "GETHOMEDIRECTORY"), json!({ "Path": "/user/anna" }));
    assert_eq!(ok("PUT", "/w/d/f", "RENAME&destination=/w/d/e"), json!({ "boolean": true }));
    ok("PUT", "/w/d/e/f", "SETXATTR&xattr.name=user.a&xattr.value=0x6162&flag=CREATE");
    let attributes = ok("GET", "/w/d/e/f", "GETXATTRS&encoding=text");
    assert_eq!(attributes, json!({ "XAttrs": [{ "name": "user.a", "value": "\"ab\"" }] }));
    assert_eq!(ok("GET", "/w/d/e/f", "LISTXATTRS"), json!({ "XAttrNames": "[\"user.a\"]" }));
    ok("PUT", "/w/d/e/f", "MODIFYACLENTRIES&aclspec=user:daemon:r--");
    let list = ok("GET", "/w/d/e/f", "GETACLSTATUS")["AclStatus"]["entries"].clone();
    assert_eq!(list, json!(["user:daemon:r--", "group::r--"]));
    let blocks = ok("GET", "/w/d/e/f", "GETFILEBLOCKLOCATIONS")["BlockLocations"]["BlockLocation"].clone();
    assert_eq!((&blocks[0]["offset"], &blocks[0]["length"]), (&json!(0), &json!(6)));
    assert_eq!(ok("DELETE", "/w/none", "DELETE"), json!({ "boolean": false }));
    let fails = |method, path, query| web.ask(method, path, query).exception();
    assert_eq!(fails("GET", "/w/none", "GETFILESTATUS"), (404, "FileNotFoundException".into()));
    assert_eq!(fails("GET", "/w", "FLY"), (400, "IllegalArgumentException".into()));
    assert_eq!(fails("DELETE", "/w/d", "DELETE"), (403, "PathIsNotEmptyDirectoryException".into()));
    assert_eq!(fails("PUT", "/x", "MKDIRS"), (403, "AccessControlException".into()));
    assert_eq!(fails("GET", "/w", "LISTSTATUS&doas=bin"), (403, "AuthorizationException".into()));
    assert_eq!(ok("DELETE", "/w/d", "DELETE&recursive=true"), json!({ "boolean": true }));
}

#[test]
fn webhdfs_lists_directories_of_any_size() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let tree = cluster.scratch("many");
    std::fs::create_dir(&tree).unwrap();
    (0..2500).for_each(|number| std::fs::write(tree.join(format!("f{number:05}")), "").unwrap());
    cluster.ok(&["put", text(&tree), "/w"]);
    let listed = web.ask("GET", "/w/many", "LISTSTATUS").json();
    let names: Vec<_> = listed["FileStatuses"]["FileStatus"].as_array().unwrap().iter().collect();
    assert_eq!((names.len(), &names[2499]["pathSuffix"]), (2500, &json!("f02499")));
    let page = web.ask("GET", "/w/many", "LISTSTATUS_BATCH&startAfter=f02400").json();
    let page = &page["DirectoryListing"];
    assert_eq!(page["remainingEntries"], 0);
    assert_eq!(page["partialListing"]["FileStatuses"]["FileStatus"][0]["pathSuffix"], "f02401");
}

#[test]
fn an_upload_that_breaks_off_leaves_the_file_to_others() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let mut stream = TcpStream::connect(&web.address).unwrap();
    let url = web.url("/w/f", "CREATE&data=true");
    write!(stream, "PUT {url} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\nhalf").unwrap();
    let length = || web.ask("GET", "/w/f", "GETFILESTATUS").json()["FileStatus"]["length"].as_u64();
    while length().is_none() {
        std::thread::sleep(Duration::from_millis(20));
    }
    let refused = web.write("POST", "/w/f", "APPEND", b"x").exception();
    assert_eq!(refused, (403, "AlreadyBeingCreatedException".into()));
    drop(stream);
    let began = Instant::now();
    while web.write("POST", "/w/f", "APPEND", b" and more").status != 200 {
        assert!(began.elapsed() < Duration::from_secs(20), "the lease was not released");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(web.ask("GET", "/w/f", "OPEN").body, b"half and more");
}

#[test]
fn foreign_web_pages_cannot_use_a_gateway() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let url = web.url("/w/d", "MKDIRS");
    let browser = "User-Agent: Mozilla/5.0\r\nOrigin: http://evil.example\r\n";
    let refused = web.send("PUT", &url, browser, b"");
    assert_eq!(refused.exception(), (403, "AccessControlException".into()));
    assert!(!refused.head.contains("access-control"), "{refused:?}");
    let allowed = web.send("PUT", &url, &format!("{browser}X-XSRF-HEADER: x\r\n"), b"");
    assert_eq!(allowed.json(), json!({ "boolean": true }));
    let rebound = web.send("GET", &web.url("/", "LISTSTATUS"), "Host: evil.example\r\n", b"");
    assert_eq!(rebound.exception(), (403, "AccessControlException".into()));
}

#[test]
fn a_gateway_answers_probes_and_survives_bad_requests() {
    let cluster = cluster();
    let web = Web::start(&cluster, "anna");
    let page = |path| String::from_utf8(web.send("GET", path, "", b"").body).unwrap();
    assert_eq!((page("/healthz"), page("/readyz")), ("alive\n".into(), "ready\n".into()));
    assert!(page("/fsck?ugi=anna&path=/w").ends_with("The filesystem under path '/w' is HEALTHY"));
    assert!(page("/fsck?ugi=anna&path=/none").ends_with("does not exist"));
    assert!(page("/").contains("fs.defaultFS"));
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(1 << 20));
    for request in [
        long.as_bytes(),
        b"\x00\xff\r\n\r\n",
        b"hrpc\x09\x00\x00",
        b"PUT / HTTP/1.1\r\nContent-Length: -1\r\n\r\n",
    ] {
        assert!(!exchange(&web.address, request).starts_with(b"HTTP/1.1 200"));
    }
    // The gateway reads a body that it has no use for, so that the client comes to read the answer.
    let unwanted = web.send("PUT", &web.url("/w/f", "CREATE"), "", &vec![0; 20_000_000]);
    assert_eq!(unwanted.status, 307);
    assert_eq!(web.send("POST", "/", "", b"x").status, 405);
    let metrics = page("/metrics");
    assert!(metrics.contains("cairn_hdfs_ready 1"), "{metrics}");
    assert_eq!(web.ask("GET", "/w", "GETFILESTATUS").status, 200);
}

#[test]
fn names_given_at_the_same_time_are_all_kept() {
    let cluster = cluster();
    let uid = |number: u32| (8000 + number).to_string();
    let set =
        |number| cluster.spawn(&["user", "set", &format!("u{number}"), "--uid", &uid(number), "--gid", "1"]);
    let commands: Vec<_> = (0..8).map(set).collect();
    for command in commands {
        let output = command.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    let listed: Value = serde_json::from_str(&cluster.ok(&["user", "ls", "--json"])).unwrap();
    assert_eq!(listed["users"].as_array().unwrap().len(), 9, "{listed}");
    assert_eq!(listed["users"][8], json!({ "name": "u7", "uid": 8007, "gid": 1, "groups": [] }));
    assert!(cluster.fails(&["user", "rm", "u1", "nobody"]).contains("nobody: the cluster has no user"));
    assert!(!cluster.ok(&["user", "ls"]).contains("u1 "));
    assert!(cluster.fails(&["user", "set", "17", "--uid", "1", "--gid", "1"]).contains("number"));
}

#[test]
fn webhdfs_over_tls_redirects_to_itself() {
    // Its own, because the configuration of a shared one has a gateway.
    become_cluster_root();
    let cluster = Cluster::up(&NODES);
    name_users(&cluster);
    cluster.ok(&["mkdir", "--mode", "1777", "/w"]);
    let ca = cluster.scratch("web-ca");
    cluster.ok(&["ca", "init", text(&ca)]);
    cluster.ok(&["ca", "node", "gw", "--address", "127.0.0.1,localhost", "--ca", text(&ca)]);
    cluster.ok(&["ca", "user", "anna", "--uid", "7000", "--gid", "7000", "--ca", text(&ca)]);
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let own = std::fs::read_to_string(cluster.dir().join("cairn.toml")).unwrap();
    let any = "127.0.0.1:0";
    let config = cluster.scratch("gateway.toml");
    let section = format!(
        "\n[hdfs]\nrpc = {any:?}\ndata = {any:?}\nhttp = {any:?}\nhttps = {address:?}\nhttps_tls = {:?}\n",
        ca.join("nodes/gw")
    );
    std::fs::write(&config, own + &section).unwrap();
    let mut gateway = cluster.spawn(&["hdfs", "--config", text(&config)]);
    let tls = Tls::load(&ca.join("users/anna")).unwrap();
    let answer = answer_over_tls(&tls, &address, "/webhdfs/v1/w/f?op=CREATE&user.name=anna");
    let expected = format!("Location: https://{address}/webhdfs/v1/w/f?op=CREATE&user.name=anna&");
    assert!(answer.starts_with("HTTP/1.1 307") && answer.contains(&expected), "{answer}");
    // Without TLS, the port answers nothing that a client takes for a response.
    let plain = exchange(&address, b"GET /webhdfs/v1/?op=LISTSTATUS HTTP/1.1\r\nHost: localhost\r\n\r\n");
    assert!(!plain.starts_with(b"HTTP"), "{plain:?}");
    gateway.kill().unwrap();
    gateway.wait().unwrap();
}

/// Sends a PUT request without content as soon as the server accepts connections, and returns the response.
fn answer_over_tls(tls: &Tls, address: &str, url: &str) -> String {
    let deadline = Instant::now() + TIMEOUT;
    let stream = loop {
        match TcpStream::connect(address) {
            Ok(stream) => break stream,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    };
    stream.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let session = Session::connect(tls, address).unwrap();
    session.handshake(&stream, TIMEOUT).unwrap();
    let request =
        format!("PUT {url} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
    session.write(&stream, &mut [IoSlice::new(request.as_bytes())], TIMEOUT).unwrap();
    let (mut answer, mut part) = (Vec::new(), [0; 4096]);
    while !answer.ends_with(b"\r\n\r\n") && Instant::now() < deadline {
        match session.read(&stream, &mut part) {
            Ok(0) => break,
            Ok(length) => answer.extend(&part[..length]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(error) => panic!("{error}"),
        }
    }
    String::from_utf8(answer).unwrap()
}

#[test]
fn a_partly_overwritten_file_cannot_be_opened() {
    let Some((cluster, point)) = crate::support::one_mount::mounted() else { return };
    let web = Web::start(&cluster, "root");
    std::fs::write(point.join("f"), [0; 8192]).unwrap();
    let mut file = std::fs::File::options().write(true).open(point.join("f")).unwrap();
    // The close below also ends the rewrite of another thread.
    std::thread::scope(|scope| scope.spawn(|| file.write_all(&[1; 4096])).join().unwrap()).unwrap();
    // The close of a reader commits the page.
    std::fs::read(point.join("f")).unwrap();
    let locate = || web.ask("GET", "/f", "GETFILEBLOCKLOCATIONS");
    assert_eq!(locate().exception().1, "IOException");
    drop(file);
    assert_eq!(locate().status, 200);
}
