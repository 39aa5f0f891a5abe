//! The README's example of a local cluster, run as it stands. `.ci/run` runs the two commands before it, and
//! `install.rs` the commands for five machines.

use std::fs;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use serde_json::Value;

use crate::support::digests;
use crate::support::one_mount::can_mount;
use crate::support::wait::wait_for;

const CHECKOUT: &str = env!("CARGO_MANIFEST_DIR");
/// The example's first line. It needs a release build, so the program under test takes its place in `PATH`.
const INSTALL: &str = "cargo install --locked --path .";

/// A user with an empty home directory, whose cluster is stopped at the end.
pub struct NewUser(pub tempfile::TempDir);

impl NewUser {
    pub fn run(&self, line: &str) -> Output {
        let installed = Path::new(env!("CARGO_BIN_EXE_cairn")).parent().unwrap();
        let path = format!("{}:{}", installed.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-ec", line]).current_dir(CHECKOUT).stdin(Stdio::null());
        shell.env_clear().env("HOME", self.0.path()).env("PATH", path).output().unwrap()
    }
}

impl Drop for NewUser {
    fn drop(&mut self) {
        self.run("cairn cluster down");
    }
}

#[test(smoke)]
fn the_local_cluster_of_the_readme_stores_files_and_repairs_itself() {
    if !can_mount() {
        return;
    }
    let readme = fs::read_to_string(Path::new(CHECKOUT).join("README.md")).unwrap();
    let example = readme.split("```").find(|block| block.starts_with(&format!("sh\n{INSTALL}")));
    let user = NewUser(tempfile::tempdir().unwrap());
    let mut printed = String::new();
    for line in example.expect("the example").lines().skip(2) {
        let output = user.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        printed += &String::from_utf8_lossy(&output.stdout);
    }
    assert!(printed.contains("http://127.0.0.1:") && printed.contains("cli.md"), "{printed}");

    let status = || serde_json::from_slice(&user.run("cairn status --json").stdout).ok();
    let is_repaired = |status: &Value| {
        status["datanodes"].as_array().is_some_and(|all| all.iter().any(|node| node["liveness"] == "dead"))
            && status["repair"]["counting"] == false
            && ["under_replicated", "missing"].iter().all(|key| status["repair"][key] == 0)
    };
    wait_for("the repair", Duration::from_secs(90), status, is_repaired, || printed.clone());
    assert_eq!(digests(&user.0.path().join("cairn/docs")), digests(&Path::new(CHECKOUT).join("docs")));
}
