//! What a check has seen, and the message that tells it.

use cairn_cli::quoting::one_line;
use cairn_engine::fs;
use cairn_ops::health::Health;
use cairn_ops::notice::Notice;
use cairn_ops::summary::Summary;

use super::decision::{Finding, Kind, Occasion, State, Tracked};
use crate::commands::status_text;

/// The result of one look at the cluster.
pub struct Observation {
    pub findings: Vec<Finding>,
    health: Health,
    /// The warnings, as `cairn status` prints them.
    warnings: String,
}

impl Observation {
    pub fn of(status: &fs::ClusterStatus, now_ns: i64) -> Observation {
        let status = &status_text::printable(status);
        let summary = &Summary::of(status);
        let notices = Notice::all(status, now_ns);

        let mut findings = problems(summary);
        for notice in &notices {
            findings.push(finding(Kind::Notice, notice.code, Some(notice.datanode), summary));
        }

        let warnings = status_text::warnings(status, summary, &notices)
            + &status_text::failed_directories(status, summary);
        Observation { findings, health: summary.health, warnings }
    }

    pub fn unreachable(cause: &str) -> Observation {
        let summary = &Summary::unreachable(&one_line(cause));
        let warnings = status_text::headline("cluster", summary);
        Observation { findings: problems(summary), health: summary.health, warnings }
    }
}

fn problems(summary: &Summary) -> Vec<Finding> {
    let mut findings = Vec::new();
    for reason in &summary.reasons {
        let problem = |datanode| finding(Kind::Problem, reason.code.name(), datanode, summary);
        if reason.datanodes.is_empty() {
            findings.push(problem(None));
        }
        findings.extend(reason.datanodes.iter().map(|node| problem(Some(*node))));
    }
    findings
}

fn finding(kind: Kind, code: &str, datanode: Option<u32>, summary: &Summary) -> Finding {
    let name = datanode.map(|node| summary.name_of(node)).unwrap_or_default();
    Finding { kind, code: code.to_owned(), datanode, name }
}

/// What a script gets.
pub struct Message {
    /// One line of ASCII without any text from the cluster, so that a script can put it into a header.
    pub subject: String,
    pub body: String,
}

impl Message {
    /// Composes the message of the watcher on `host`.
    pub fn new(occasion: Occasion, state: &State, observation: &Observation, host: &str) -> Message {
        let (word, introduction) = match occasion {
            Occasion::Alert => ("alert", "The cluster needs attention."),
            Occasion::Notice => ("notice", "The cluster has a notice."),
            Occasion::Reminder => ("reminder", "The cluster still needs attention."),
            Occasion::AllClear => ("all-clear", "The reported problems are over."),
            Occasion::Test => ("test", "This is a test of `cairn notify`."),
        };

        let host =
            host.replace(|letter: char| !letter.is_ascii_alphanumeric() && !".-".contains(letter), "_");
        let mut subject = format!("CairnFS {word} from {host}: {}", observation.health.name());
        let mut codes: Vec<&str> = Vec::new();
        // Without a status, nothing shows that a problem is over.
        let may_last = |open: &&Tracked| open.is_current() || observation.health == Health::Unreachable;
        for open in state.open().filter(may_last) {
            if !codes.contains(&open.finding.code.as_str()) {
                codes.push(&open.finding.code);
            }
        }
        if !codes.is_empty() {
            subject += &format!(" ({})", codes.join(", "));
        }

        let open = String::from_iter(state.open().map(line));
        Message { subject, body: format!("{introduction}\n{open}\n{}", observation.warnings) }
    }
}

fn line(open: &Tracked) -> String {
    let Finding { code, datanode, name, .. } = &open.finding;
    let age = if open.is_new() { "new" } else { "known" };
    let place = if datanode.is_some() { format!(" on {name}") } else { String::new() };
    let presence = if open.is_current() { "" } else { " (not seen now)" };
    format!("  {age}: {code}{place}{presence}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alert(name: &str) -> Message {
        let node = fs::DatanodeInfo {
            node: 1,
            host: name.into(),
            liveness: fs::Liveness::Live.into(),
            failed_dirs: 1,
            failed: vec![fs::FailedDirectory { path: name.into(), cause: name.into() }],
            scrub: Some(fs::ScrubInfo { found: 1, mended: 1, found_ns: 1, ..Default::default() }),
            ..Default::default()
        };
        let observation =
            Observation::of(&fs::ClusterStatus { datanodes: vec![node], ..Default::default() }, 2);
        let state = (0..5).fold(State::default(), |state, _| state.checked(&observation.findings));
        Message::new(Occasion::Alert, &state, &observation, "h1\r\n=?\u{e9}")
    }

    #[test]
    fn names_from_the_cluster_are_only_in_the_body_and_stay_in_their_lines() {
        let (plain, odd) = (alert("dn1"), alert("a\nBcc: b\x1b[2J"));
        assert!(odd.subject.starts_with("CairnFS alert from h1_____: degraded (DIRECTORIES_FAILED, "));
        assert!(odd.subject.ends_with("REPLICAS_DAMAGED)"), "{}", odd.subject);
        assert_eq!(odd.subject, plain.subject);

        assert!(plain.body.contains("\n  new: DIRECTORIES_FAILED on dn1\n"), "{}", plain.body);
        assert!(plain.body.contains("datanode dn1: dn1 failed: dn1\n"), "{}", plain.body);
        assert!(odd.body.contains(r"on a\nBcc: b\033[2J"), "{}", odd.body);
        assert_eq!(odd.body.lines().count(), plain.body.lines().count());
    }
}
