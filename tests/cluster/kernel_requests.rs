//! What the kernel says in its requests, and what it expects of the replies.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::two_mounts::TwoMounts;

/// Runs a script in a directory, and returns its output.
fn bash(directory: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn set_id_bits_are_cleared_as_on_a_local_disk() {
    let Some(pair) = TwoMounts::up("30") else { return };
    let without_capability = if nix::unistd::geteuid().is_root() {
        "setpriv --bounding-set -fsetid --inh-caps -fsetid"
    } else {
        ""
    };
    for step in ["truncate -s 1 x", "sh -c ': > x'", "chown : x"] {
        let script = format!("echo a > x; chmod 4755 x; {without_capability} {step}; stat -c %a x");
        assert_eq!(bash(&pair.first, &script), "755\n", "{step}");
    }
}
