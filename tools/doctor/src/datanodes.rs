//! Checks the connections from this machine to the datanodes, of which the leader knows nothing.

use std::time::Duration;

use cairn_cli::quoting::one_line;
use cairn_engine::fs::{ClusterStatus, DatanodeInfo, Liveness};
use cairn_engine::{Cluster, Error};
use cairn_ops::health::counted;
use cairn_ops::health_code::HealthCode;
use cairn_ops::names;
use futures::future::join_all;

use super::finding::{Findings, Level};

const AREA: &str = "datanodes";
/// Maximum number of connections at a time; well below the usual limit of open files.
const MAX_CONNECTIONS: usize = 256;

/// Connects to each live datanode, and names those that do not answer.
pub async fn check(cluster: &Cluster, status: &ClusterStatus, timeout: Duration, findings: &mut Findings) {
    let live = Vec::from_iter(status.datanodes.iter().filter(|node| node.liveness() == Liveness::Live));
    let mut answers = Vec::new();
    for group in live.chunks(MAX_CONNECTIONS) {
        answers.extend(join_all(group.iter().map(|node| cluster.reach_datanode(node, timeout))).await);
    }

    evaluate(status, &live, &answers, findings);
}

/// Reports the answer of each of the `live` datanodes.
fn evaluate(
    status: &ClusterStatus,
    live: &[&DatanodeInfo],
    answers: &[Result<(), Error>],
    findings: &mut Findings,
) {
    let reached = answers.iter().filter(|answer| answer.is_ok()).count();
    if reached > 0 {
        findings.fine(
            AREA,
            format!("this machine reaches {reached} of {}", counted(live.len() as u64, "live datanode")),
        );
    }

    // While some answer, reads and writes may get by with those.
    let level = if reached == 0 { Level::Failure } else { Level::Warning };
    for (node, answer) in live.iter().zip(answers) {
        let Err(error) = answer else { continue };
        let (name, address) = (names::datanode(status, node.node), &node.address);
        let place = if name == *address { name } else { format!("{name} ({address})") };
        let text = format!("{place} is live, but this machine cannot reach it: {}", cause(error, address));
        findings.add(level, AREA, HealthCode::DatanodeSilent, one_line(&text));
    }
}

/// Returns the text of an error without the address, which the finding has already.
fn cause(error: &Error, address: &str) -> String {
    let text = if error.detail.is_empty() { error.code.text() } else { error.detail.as_str() };
    let text = text.split(" (os error").next().unwrap_or(text);
    text.replace(&format!("datanode {address}: "), "").replace(&format!("datanode {address} "), "it ")
}

#[cfg(test)]
mod tests {
    use cairn_engine::ErrorCode;

    use super::*;

    fn findings(answers: &[Result<(), Error>]) -> Findings {
        let node = |node| DatanodeInfo {
            node,
            host: format!("dn{node}"),
            address: format!("a:{node}"),
            ..Default::default()
        };
        let status = ClusterStatus { datanodes: vec![node(1), node(2)], ..Default::default() };
        let mut findings = Findings::default();
        evaluate(&status, &Vec::from_iter(&status.datanodes), answers, &mut findings);
        findings
    }

    #[test]
    fn one_silent_datanode_is_a_warning_and_all_are_a_failure() {
        let refused =
            || Err(ErrorCode::Unavailable.because("datanode a:2: Connection refused (os error 111)"));
        assert_eq!(findings(&[Ok(()), Ok(())]).codes(), []);

        let one = findings(&[Ok(()), refused()]);
        assert_eq!(one.codes(), [(Level::Warning, HealthCode::DatanodeSilent)]);
        let shown = one.render(true);
        assert!(
            shown.contains("dn2 (a:2) is live, but this machine cannot reach it: Connection refused\n"),
            "{shown}"
        );

        assert_eq!(
            findings(&[refused(), refused()]).codes(),
            [(Level::Failure, HealthCode::DatanodeSilent); 2]
        );
    }
}
