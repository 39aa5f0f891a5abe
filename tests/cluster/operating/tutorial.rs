//! Runs the commands of `docs/tutorial.md` as they stand, and compares their output with that on the page.

use std::fs;
use std::process::Output;
use std::time::Duration;

use serde_json::Value;

use crate::operating::readme::NewUser;
use crate::support::one_mount::can_mount;
use crate::support::prerequisites::is_installed;
use crate::support::wait::wait_for;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorial.md");
/// Commands that report a state which the cluster reaches after a delay.
const REPORTS: [&str; 2] = ["cairn status", "cairn doctor"];

/// A command in a `console` block, with the output below it.
struct Step {
    command: String,
    /// The prompt is `#` instead of `$`.
    needs_root: bool,
    shown: String,
}

fn steps(page: &str) -> Vec<Step> {
    let page = page.replace("\\\n", "");
    let blocks = page.split("```").filter_map(|block| block.strip_prefix("console\n"));
    let mut steps = Vec::new();
    for line in blocks.flat_map(str::lines) {
        match line.split_once(' ') {
            Some((prompt @ ("$" | "#"), command)) => {
                steps.push(Step { command: command.into(), needs_root: prompt == "#", shown: String::new() });
            }
            _ => steps.last_mut().expect("a command before its output").shown.extend([line, "\n"]),
        }
    }
    steps
}

/// Compares word by word. `...` stands for any words, `root` for any name, and a word with a digit for any such word.
fn is_as_shown(shown: &str, printed: &str) -> bool {
    let has_digit = |word: &str| word.contains(|character: char| character.is_ascii_digit());
    let printed: Vec<&str> = printed.split_whitespace().collect();
    // The positions in `printed` at which the next shown word can be, in ascending order.
    let mut positions: Vec<usize> = vec![0];
    for word in shown.split_whitespace() {
        let fits = |other: &&str| word == *other || word == "root" || (has_digit(word) && has_digit(other));
        positions = match (word, positions.first()) {
            ("...", Some(&first)) => (first..=printed.len()).collect(),
            _ => positions.iter().filter(|&&at| printed.get(at).is_some_and(fits)).map(|at| at + 1).collect(),
        };
    }
    positions.contains(&printed.len())
}

/// Runs a command in the user's home directory, with the variables that earlier commands have exported.
fn run(user: &NewUser, command: &str) -> Output {
    user.run(&format!("exec 2>&1; cd; umask 022; touch .env; . ./.env\n{command}\nexport -p > .env"))
}

#[test]
fn the_commands_of_the_tutorial_print_what_it_shows() {
    if !can_mount() || !is_installed("curl") {
        return;
    }
    let steps = steps(&fs::read_to_string(PAGE).unwrap());
    assert!(steps.len() > 20, "only {} commands were found", steps.len());
    let is_root = nix::unistd::geteuid().is_root();
    let user = NewUser(tempfile::tempdir().unwrap());
    for Step { command, shown, .. } in steps.iter().filter(|step| is_root || !step.needs_root) {
        if REPORTS.iter().any(|report| command.starts_with(report)) {
            let poll = || Some(Value::from(String::from_utf8_lossy(&run(&user, command).stdout)));
            let is_reached = |printed: &Value| is_as_shown(shown, printed.as_str().unwrap());
            wait_for(command, Duration::from_secs(120), poll, is_reached, || shown.clone());
        } else {
            let output = run(&user, command);
            let printed = String::from_utf8_lossy(&output.stdout);
            assert_eq!(output.status.success(), !command.ends_with("# fails"), "{command}: {printed}");
            assert!(is_as_shown(shown, &printed), "{command} printed:\n{printed}the page shows:\n{shown}");
        }
    }
}
