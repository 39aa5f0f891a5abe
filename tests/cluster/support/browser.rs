//! A page in headless Chromium, driven by its DevTools protocol over pipes.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, geteuid};
use serde_json::{Value, json};

use crate::support::over_tls;
use crate::support::prerequisites::is_installed;

/// Time after which a test fails if the browser has not answered, or the page has not reached an expected state.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The browser starts no traffic of its own, and reaches no address but that of loopback.
const FLAGS: [&str; 15] = [
    "--headless",
    "--remote-debugging-pipe",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-domain-reliability",
    "--disable-sync",
    "--disable-extensions",
    "--disable-default-apps",
    "--disable-breakpad",
    "--disable-gpu",
    "--no-first-run",
    "--hide-scrollbars",
    "--window-size=1200,900",
];

pub struct Browser {
    process: Child,
    messages: Receiver<Value>,
    /// The id of the last call.
    calls: u64,
    /// The session of the page, once there is one.
    session: Option<Value>,
    /// Exceptions that the page has not caught, and what its security policy has blocked.
    pub errors: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser; `None` if the test is to be skipped.
    pub fn start() -> Option<Browser> {
        if over_tls() {
            eprintln!("skipped: the browser has no certificate");
            return None;
        }
        if !is_installed("chromium") {
            return None;
        }
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        // The protocol is on the descriptors 3 and 4.
        command.args(["-c", r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#, "sh"]).args(FLAGS);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        // As root, it does not start otherwise.
        command.args(geteuid().is_root().then_some("--no-sandbox"));
        command
            .env("HOME", profile.path())
            .env("TMPDIR", profile.path())
            .env("DBUS_SESSION_BUS_ADDRESS", "disabled:");
        command.env("DBUS_SYSTEM_BUS_ADDRESS", "disabled:");
        let mut process =
            command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let ((sender, messages), output) = (channel(), BufReader::new(process.stdout.take().unwrap()));
        std::thread::spawn(move || {
            output
                .split(0)
                .try_for_each(|message| sender.send(serde_json::from_slice(&message.ok()?).ok()?).ok())
        });
        Some(Browser { process, messages, calls: 0, session: None, errors: Vec::new(), _profile: profile })
    }

    /// Opens the page at `/` of an address.
    pub fn open(&mut self, address: &str) {
        let target = self.call("Target.createTarget", json!({ "url": "about:blank" }))["targetId"].take();
        let attach = json!({ "targetId": target, "flatten": true });
        self.session = Some(self.call("Target.attachToTarget", attach)["sessionId"].take());
        self.call("Runtime.enable", json!({}));
        self.call("Log.enable", json!({}));
        let loaded = self.call("Page.navigate", json!({ "url": format!("http://{address}/") }));
        assert!(loaded["errorText"].is_null(), "{loaded}");
    }

    /// Shows the page as a screen of this size does, in the `light` or `dark` color scheme.
    pub fn emulate(&mut self, (width, height): (u32, u32), scheme: &str) {
        let screen = json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", screen);
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", media);
    }

    /// Saves the screen as `NAME.png` in the directory `CAIRN_SCREENSHOTS`, if that is set.
    pub fn screenshot(&mut self, name: &str) {
        let Some(dir) = std::env::var_os("CAIRN_SCREENSHOTS") else { return };
        // Transitions end, and animations get under way.
        std::thread::sleep(Duration::from_secs(3));
        let image = self.call("Page.captureScreenshot", json!({}));
        let image = BASE64_STANDARD.decode(image["data"].as_str().unwrap()).unwrap();
        std::fs::write(Path::new(&dir).join(format!("{name}.png")), image).unwrap();
    }

    #[track_caller]
    fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        self.process
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{call}\0").as_bytes())
            .expect("chromium runs");
        loop {
            let mut message = self.messages.recv_timeout(TIMEOUT).expect("chromium answers");
            if message["id"] == self.calls {
                assert!(message["error"].is_null(), "{call}: {message}");
                return message["result"].take();
            }
            if message["method"] == "Runtime.exceptionThrown"
                || message["params"]["entry"]["source"] == "security"
            {
                self.errors.push(message["params"].to_string());
            }
        }
    }

    /// Returns the value of a JavaScript expression, or of the promise that it is.
    #[track_caller]
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let mut result = self.call("Runtime.evaluate", params);
        assert!(result["exceptionDetails"].is_null(), "{expression}: {result}");
        result["result"]["value"].take()
    }

    /// Returns the texts of the elements that a CSS selector finds.
    #[track_caller]
    pub fn texts(&mut self, selector: &str) -> Vec<String> {
        let expression =
            format!("[...document.querySelectorAll({})].map((one) => one.textContent)", json!(selector));
        serde_json::from_value(self.evaluate(&expression)).unwrap()
    }

    /// Waits until these texts satisfy `wanted`, and returns them.
    #[track_caller]
    pub fn wait_for(&mut self, selector: &str, wanted: impl Fn(&[String]) -> bool) -> Vec<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let texts = self.texts(selector);
            if wanted(&texts) {
                return texts;
            }
            assert!(
                Instant::now() < deadline,
                "waited in vain; {selector} has {texts:?}; errors: {:?}",
                self.errors
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Clicks the first element of a selector whose text contains `text`, once there is one.
    #[track_caller]
    pub fn click(&mut self, selector: &str, text: &str) {
        self.wait_for(selector, |texts| texts.iter().any(|one| one.contains(text)));
        let (selector, text) = (json!(selector), json!(text));
        self.evaluate(&format!("[...document.querySelectorAll({selector})].find((one) => one.textContent.includes({text})).click()"));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = killpg(Pid::from_raw(self.process.id() as i32), Signal::SIGKILL);
        let _ = self.process.wait();
    }
}
