//! The example scripts of `cairn notify`, with a receiver on loopback and a stand-in for `sendmail`.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;

use crate::monitoring::notify::{assert_has, write_script};
use crate::support::prerequisites::is_installed;

/// Other callers than `cairn notify` may pass any subject.
const SUBJECT: &str = "a \"b\"\r\nBcc: c";
const BODY: &str = "@d\nBcc: e\n.\n\"}, \\n %s $(f) `g` <!channel> & \u{e9}\nend";

/// An example, linked as the guide says.
struct Example {
    dir: TempDir,
    link: PathBuf,
}

/// What the receiver got.
struct Request {
    head: String,
    body: String,
}

impl Example {
    fn linked(name: &str) -> Example {
        let dir = TempDir::new().unwrap();
        let link = dir.path().join(if name == "healthchecks" { "our name.alive" } else { "our name" });
        symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy").join("notify").join(name), &link)
            .unwrap();

        let example = Example { dir, link };
        example.stand_in("sendmail");
        example
    }

    /// Replaces a program by one that writes its arguments and its input to the file `sent`.
    fn stand_in(&self, program: &str) {
        write_script(&self.dir.path().join(program), r#"{ echo "$*"; cat; } > "${0%/*}/sent""#);
    }

    fn configure(&self, text: &str) {
        fs::write(format!("{}.conf", self.link.display()), text).unwrap();
    }

    fn run(&self, body: &str) -> Output {
        let input = self.dir.path().join("input");
        fs::write(&input, body).unwrap();

        // Without the variables of proxies.
        let mut command = Command::new(&self.link);
        command.env_clear().env("CAIRN_SUBJECT", SUBJECT);
        command.env("PATH", format!("{}:{}", self.dir.path().display(), std::env::var("PATH").unwrap()));
        command.stdin(File::open(input).unwrap()).output().unwrap()
    }

    /// Runs the example against a receiver that answers with `status`. It must succeed only with 200.
    fn request(&self, body: &str, status: u16) -> Request {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        self.configure(&format!("url = \"http://{}/topic\"\n", listener.local_addr().unwrap()));
        let receiver = std::thread::spawn(move || receive(&listener, status));

        let output = self.run(body);
        assert_eq!(output.status.success(), status == 200, "{output:?}");
        receiver.join().unwrap()
    }
}

fn receive(listener: &TcpListener, status: u16) -> Request {
    let mut stream = BufReader::new(listener.accept().unwrap().0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).unwrap(), 0, "{head}");
    }

    let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).unwrap();

    let answer = format!("HTTP/1.1 {status} X\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n");
    stream.get_mut().write_all(answer.as_bytes()).unwrap();
    Request { head, body: String::from_utf8(body).unwrap() }
}

#[test]
fn no_example_sends_without_an_address() {
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy").join("notify")).unwrap() {
        let example = Example::linked(entry.unwrap().file_name().to_str().unwrap());
        example.stand_in("curl");

        let missing = example.run(BODY);
        example.configure("");
        for output in [missing, example.run(BODY)] {
            assert!(!output.status.success(), "{output:?}");
            assert_has(&String::from_utf8_lossy(&output.stderr), &["no address", ".conf"]);
        }
        assert!(!example.dir.path().join("sent").exists());
    }
}

#[test]
fn odd_text_adds_no_header_to_a_mail() {
    let mail = Example::linked("mail");
    mail.configure("one@example.org\r\n\ntwo@example.org");
    let output = mail.run(BODY);
    assert!(output.status.success(), "{output:?}");

    let sent = fs::read_to_string(mail.dir.path().join("sent")).unwrap();
    let (head, body) = sent.split_once("\n\n").unwrap();
    let expected = "-i -t\nTo: one@example.org,two@example.org\nSubject: a \"b\"  Bcc: c\nAuto-Submitted: ";
    assert!(head.starts_with(expected), "{head}");
    assert_eq!(body, format!("{BODY}\n"));

    write_script(&mail.dir.path().join("sendmail"), "exit 75");
    assert!(!mail.run(BODY).status.success());
}

#[test]
fn odd_text_stays_text_in_requests_and_only_an_accepted_one_succeeds() {
    if !is_installed("curl") || !is_installed("jq") {
        return;
    }
    let [slack, ntfy, healthchecks] = ["slack", "ntfy", "healthchecks"].map(Example::linked);

    let posted: Value = serde_json::from_str(&slack.request(BODY, 200).body).unwrap();
    let text = format!("{SUBJECT}\n{BODY}").replace("<!channel> &", "&lt;!channel&gt; &amp;");
    assert_eq!(posted, serde_json::json!({"text": text, "mrkdwn": false}));

    let published = ntfy.request(BODY, 200);
    assert_has(&published.head, &["POST /topic ", "\r\nTitle: a \"b\"  Bcc: c\r\n"]);
    assert_eq!(published.body, BODY);
    let cut = ntfy.request(&"\u{20ac}".repeat(2000), 200).body;
    assert!((3900..4096).contains(&cut.len()), "{cut}");

    assert_has(&healthchecks.request("", 200).head, &["GET /topic "]);

    for example in [slack, ntfy, healthchecks] {
        example.request(BODY, 302);
        example.request(BODY, 500);
    }
}
