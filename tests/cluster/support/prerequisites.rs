//! What tests need of the machine. A test that lacks something says so, and returns.

use std::io::{self, Write};

/// The beginning of a line that tells why a test, or a part of it, did not run.
pub const SKIPPED: &str = "skipped";

/// Reports that a test is skipped because the machine lacks something. With `CI` set, the test fails instead.
#[track_caller]
pub fn missing(why: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
    assert!(!is_ci, "test cannot run: {why}; provide it, or unset CI to skip the test");
    // The harness would hide `eprintln!` of a test that passes.
    let _ = io::stderr().write_all(format!("{SKIPPED}: {why}\n").as_bytes());
}

/// Returns whether the kernel has this version or a later one, and reports `what` as skipped if not.
pub fn has_linux([major, minor]: [u32; 2], what: &str) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("the kernel's version");
    let is_recent =
        release.split(['.', '-']).map_while(|number| number.parse::<u32>().ok()).ge([major, minor]);
    if !is_recent {
        eprintln!("{SKIPPED}: {what} needs Linux {major}.{minor}");
    }
    is_recent
}

/// Returns whether `program` is in `PATH`, and reports it as [`missing`] if not.
#[track_caller]
pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_found = std::env::split_paths(&path).any(|directory| directory.join(program).is_file());
    if !is_found {
        missing(&format!("{program} is not installed"));
    }
    is_found
}
