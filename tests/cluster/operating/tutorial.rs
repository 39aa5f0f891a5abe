//! Runs the commands of `docs/tutorial.md` as they stand, compares their output with that on the page, and checks
//! what its text says about their results.

use std::fs;
use std::process::Output;
use std::time::Duration;

use serde_json::Value;

use crate::operating::readme::{Dashboard, NO_ANSWER, NewUser, datanodes};
use crate::support::one_mount::can_mount;
use crate::support::prerequisites::is_installed;
use crate::support::wait::wait_for;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorial.md");
/// Commands that report a state which the cluster reaches after a delay.
const REPORTS: [&str; 2] = ["cairn status", "cairn doctor"];

/// A statement of the page's text about the result of a command.
struct Claim {
    /// The beginning of the command.
    after: &'static str,
    /// The page's words, so that the check cannot outlive them.
    text: &'static str,
    /// Gets what the command has printed.
    check: fn(&NewUser, &str),
}

const CLAIMS: [Claim; 8] = [
    Claim { after: "cairn cluster up", text: "three *namenodes*", check: the_dashboard_shows_all_nodes },
    Claim {
        after: "cairn put numbers.txt /data/",
        text: "every datanode holds",
        check: replicas_are_everywhere,
    },
    Claim { after: "cmp numbers.txt", text: "replaces its replicas", check: the_replicas_are_replaced },
    Claim {
        after: "cairn rm /data/numbers.txt",
        text: "keeps them for a day",
        check: the_trash_keeps_it_a_day,
    },
    Claim {
        after: "rm ~/cairn/data/notes.txt",
        text: "undoes `rm` on a mount",
        check: the_trash_has_the_notes,
    },
    Claim {
        after: "cairn s3 key create --user",
        text: "cannot create buckets",
        check: the_key_has_annas_rights,
    },
    Claim { after: "cairn trash restore /filler", text: "purges this one", check: the_cluster_has_purged },
    Claim { after: "cairn cluster rm", text: "delete it with all its files", check: nothing_is_left },
];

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

/// Runs a command with the variables that earlier commands have exported.
fn run(user: &NewUser, command: &str) -> Output {
    user.run(&format!("exec 2>&1; umask 022; touch .env; . ./.env\n{command}\nexport -p > .env"))
}

/// Runs a step until it prints what the page shows, if it is a report, and otherwise once. Returns what it has printed.
fn follow(user: &NewUser, Step { command, shown, .. }: &Step) -> String {
    if REPORTS.iter().any(|report| command.starts_with(report)) {
        let poll = || Some(Value::from(String::from_utf8_lossy(&run(user, command).stdout)));
        let is_reached = |printed: &Value| is_as_shown(shown, printed.as_str().unwrap());
        let printed = wait_for(command, Duration::from_secs(120), poll, is_reached, || shown.clone());
        return printed.as_str().unwrap().into();
    }

    let output = run(user, command);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.success(), !command.ends_with("# fails"), "{command}: {printed}");
    let is_expected = is_as_shown(shown, &printed) || printed.contains(NO_ANSWER);
    assert!(is_expected, "{command} printed:\n{printed}the page shows:\n{shown}");
    printed.into()
}

fn wait_for_event(user: &NewUser, kind: &str) {
    let as_array = "echo \"[$(cairn events --json | paste -sd,)]\"";
    user.wait_for(as_array, |events| events.as_array().unwrap().iter().any(|event| event["kind"] == kind));
}

fn the_dashboard_shows_all_nodes(_: &NewUser, printed: &str) {
    Dashboard::printed_in(printed).wait_for("three namenodes and four datanodes", |status| {
        status["namenodes"].as_array().unwrap().len() == 3 && datanodes(status).len() == 4
    });
}

fn replicas_are_everywhere(user: &NewUser, _: &str) {
    assert!(user.replicated_chunks("/data/numbers.txt") > 20);
    user.wait_for_replicas_everywhere();
}

/// Nothing writes the file again, so only copies can give each chunk three replicas without the dead datanode.
fn the_replicas_are_replaced(user: &NewUser, _: &str) {
    wait_for_event(user, "datanode_dead");
    assert!(user.replicated_chunks("/data/numbers.txt") > 20);
}

fn the_trash_keeps_it_a_day(user: &NewUser, _: &str) {
    let trash: Value = serde_json::from_str(&user.ok("cairn trash ls --json /data/numbers.txt")).unwrap();
    let [removed_ns, goes_ns] = ["removed_ns", "goes_ns"].map(|key| trash["items"][0][key].as_u64().unwrap());
    assert_eq!(Duration::from_nanos(goes_ns - removed_ns), Duration::from_secs(24 * 3600));
}

fn the_trash_has_the_notes(user: &NewUser, _: &str) {
    user.wait_for("cairn trash ls --json /data", |trash| trash["removals"][0]["path"] == "/data/notes.txt");
}

fn the_key_has_annas_rights(user: &NewUser, printed: &str) {
    let exports: Vec<&str> = printed.lines().filter(|line| line.starts_with("export ")).collect();
    let request = |options: &str, path: &str| {
        user.ok(&format!(
            "{}\ncurl -sS --aws-sigv4 aws:amz:us-east-1:s3 -u \"$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY\" \
             -H x-amz-content-sha256:UNSIGNED-PAYLOAD {options} \"$AWS_ENDPOINT_URL/{path}\"",
            exports.join("\n")
        ))
    };

    assert_eq!(request("-X PUT --data-binary hello", "anna/hello.txt"), "");
    assert_eq!(user.ok("cairn cat /anna/hello.txt"), "hello");
    assert_eq!(request("", "data/notes.txt"), "first draft\n");
    let refusal = request("-X PUT", "another");
    assert!(refusal.contains("AccessDenied"), "{refusal}");
}

fn the_cluster_has_purged(user: &NewUser, _: &str) {
    wait_for_event(user, "trash_purged_early");
}

fn nothing_is_left(user: &NewUser, _: &str) {
    assert!(!user.0.path().join(".local/share/cairn/cluster").exists());
    assert!(!user.0.path().join("cairn/data").exists());
}

#[test]
fn the_commands_of_the_tutorial_print_what_it_shows() {
    if !can_mount() || !is_installed("curl") {
        return;
    }
    let page = fs::read_to_string(PAGE).unwrap();
    let steps = steps(&page);
    assert!(steps.len() > 20, "only {} commands were found", steps.len());
    for Claim { after, text, .. } in &CLAIMS {
        assert!(page.replace('\n', " ").contains(text), "the page no longer says `{text}`");
        assert_eq!(steps.iter().filter(|step| step.command.starts_with(after)).count(), 1, "{after}");
    }

    let is_root = nix::unistd::geteuid().is_root();
    let user = NewUser(tempfile::tempdir().unwrap());
    for step in steps.iter().filter(|step| is_root || !step.needs_root) {
        let printed = follow(&user, step);
        for claim in CLAIMS.iter().filter(|claim| step.command.starts_with(claim.after)) {
            (claim.check)(&user, &printed);
        }
    }
}
