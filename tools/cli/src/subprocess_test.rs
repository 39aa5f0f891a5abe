//! Tests that run in a process of their own, which they end. Each is ignored unless another test starts it.

use std::process::Command;

const TEST_VARIABLE: &str = "CAIRN_TEST_ALONE";

/// Returns the command that runs the test of this name, with its modules, in a process of its own.
pub fn command(test: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", test]).env(TEST_VARIABLE, test);
    command
}

/// Whether this process was started by [`command`].
pub fn is_subprocess() -> bool {
    std::env::var_os(TEST_VARIABLE).is_some()
}
