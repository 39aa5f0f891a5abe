//! Checks the connection from this machine to the namenodes, and the cluster's own health.

use std::time::Duration;

use cairn_cli::output;
use cairn_cli::status::printable;
use cairn_engine::fs::{AdminState, ClusterStatus, SettingInfo};
use cairn_engine::{Cause, Error, Probe};
use cairn_ops::health::Health;
use cairn_ops::health_code::HealthCode;
use cairn_ops::summary::Summary;
use cairn_proto::limits::MIN_REPLICAS_DATANODES;
use cairn_proto::settings::in_force;

use super::finding::{Findings, Level};

/// Clock difference from which on file times mislead programs that compare them.
const MAX_CLOCK_SKEW: Duration = Duration::from_millis(500);
/// Clock difference that counts as a failure.
const FAR_APART: Duration = Duration::from_secs(30);

/// A namenode's address and its answer.
pub type ClusterAnswers = (String, Result<Probe, Error>);

/// Checks the answers of the namenodes; returns whether the cluster can report its status.
pub fn check_namenodes(answers: &[ClusterAnswers], findings: &mut Findings) -> bool {
    let answered: Vec<(&String, &Probe)> =
        answers.iter().filter_map(|(address, answer)| Some((address, answer.as_ref().ok()?))).collect();
    let leader =
        answered.iter().map(|(_, probe)| &probe.reply).find(|one| one.id != 0 && one.id == one.leader_id);
    // Only if all members answer: the configuration may have another spelling of a member's address.
    let members = leader.map_or(&[][..], |leader| &leader.namenodes);
    let is_whole =
        !members.is_empty() && members.iter().all(|member| answered.iter().any(|(at, _)| *at == member));
    for (address, answer) in answers {
        match answer {
            Err(_) if is_whole => {
                findings.fine("namenodes", format!("{address}: not a member of the group any more"))
            }
            Ok(probe) => check_namenode(address, probe, findings),
            Err(error) => {
                let text = error.detail.strip_prefix("namenode ").unwrap_or(&error.detail);
                let text = text.split(" (os error").next().unwrap_or(text);
                let code = code_of_silence(error);
                let level = if code == HealthCode::NamenodeSilent { Level::Warning } else { Level::Failure };
                findings.add(level, "namenodes", code, text);
            }
        }
    }
    let mut ids: Vec<&str> = answered.iter().map(|(_, probe)| probe.reply.cluster_id.as_str()).collect();
    ids.retain(|id| !id.is_empty());
    ids.sort_unstable();
    ids.dedup();
    if ids.len() > 1 {
        findings.fail(
            "namenodes",
            HealthCode::ClustersMixed,
            format!("they are of the clusters {}", ids.join(", ")),
        );
        return false;
    }
    let led = answered.iter().any(|(_, probe)| !probe.reply.leader_address.is_empty());
    let is_about_tls = |(_, answer): &ClusterAnswers| {
        answer.as_ref().is_err_and(|error| code_of_silence(error) != HealthCode::NamenodeSilent)
    };
    if led || answers.iter().all(is_about_tls) {
        return led;
    }
    let blank = answered.iter().filter(|(_, probe)| probe.reply.blank).count();
    if blank > 0 && !ids.is_empty() {
        let text = format!("no namenode leads, and {blank} of them run without their state");
        findings.fail("namenodes", HealthCode::NamenodesBlank, text);
    } else {
        let why = if answered.is_empty() { "no namenode answers" } else { "no namenode leads" };
        findings.fail("namenodes", HealthCode::ClusterUnreachable, why);
    }
    false
}

/// Returns why a namenode has not answered.
fn code_of_silence(error: &Error) -> HealthCode {
    match error.cause {
        Some(Cause::CertificateExpired) => HealthCode::CertificateExpired,
        Some(Cause::Tls | Cause::CertificateRevoked) => HealthCode::TlsFails,
        _ => HealthCode::NamenodeSilent,
    }
}

fn check_namenode(address: &str, probe: &Probe, findings: &mut Findings) {
    let trip = probe.round_trip.as_secs_f64() * 1000.0;
    let role = match &probe.reply {
        reply if reply.id != 0 && reply.id == reply.leader_id => "leads",
        reply if reply.blank => "waits for its place",
        _ => "follows",
    };
    let Some(ahead_ns) = probe.ahead_ns else {
        return findings.fine("namenodes", format!("{address}: {role}, answers within {trip:.1} ms"));
    };
    let apart = Duration::from_nanos(ahead_ns.unsigned_abs());
    // The round trip may account for a part of the difference.
    if apart > MAX_CLOCK_SKEW + probe.round_trip / 2 {
        let level = if apart >= FAR_APART { Level::Failure } else { Level::Warning };
        let way = if ahead_ns > 0 { "ahead of" } else { "behind" };
        let span = output::duration(apart);
        let text = format!("{address}: {role}; its clock is {span} {way} this machine's");
        return findings.add(level, "namenodes", HealthCode::ClocksApart, text);
    }
    let apart = apart.as_secs_f64() * 1000.0;
    findings.fine(
        "namenodes",
        format!("{address}: {role}, answers within {trip:.1} ms, clocks {apart:.1} ms apart"),
    );
}

/// Reports the cluster's own health.
pub fn check_cluster(status: &ClusterStatus, findings: &mut Findings) {
    let verdict = Summary::of(&printable(status));
    if verdict.health == Health::Healthy {
        let datanodes = cairn_ops::health::counted(status.datanodes.len() as u64, "datanode");
        let namenodes = cairn_ops::health::counted(status.namenodes.len() as u64, "namenode");
        let single = if status.namenodes.len() == 1 { " (whose failure would stop the cluster)" } else { "" };
        findings.fine("cluster", format!("healthy: {namenodes}{single}, {datanodes}"));
    }
    for reason in verdict.reasons {
        let level = match reason.code {
            HealthCode::ChunksMissing | HealthCode::CertificateExpired => Level::Failure,
            _ => Level::Warning,
        };
        findings.add_problem(level, reason);
    }
}

/// Explains what the setting `min_replicas` does in this cluster, if it has the setting.
pub fn explain_min_replicas(status: &ClusterStatus, settings: &[SettingInfo], findings: &mut Findings) {
    let Some(minimum) = in_force(settings, "min_replicas") else { return };
    let members = status.datanodes.iter().filter(|node| node.admin() != AdminState::Decommissioning).count();
    let effect = match minimum {
        _ if members < MIN_REPLICAS_DATANODES => format!(
            "it holds from {MIN_REPLICAS_DATANODES} datanodes on; until then, writes go on with a single replica"
        ),
        1 => "writes go on with one live datanode, and are lost with its disk; \
              `cairn config set min_replicas 2` makes them wait instead"
            .to_owned(),
        minimum => format!(
            "writes wait while fewer than {minimum} datanodes are live; \
             `cairn config set min_replicas 1` lets them go on with a single replica"
        ),
    };
    findings.fine("cluster", format!("min_replicas is {minimum}: {effect}"));
}

#[cfg(test)]
mod tests {
    use cairn_engine::ErrorCode;
    use cairn_engine::control::GetLeaderReply;

    use super::*;

    fn probe(cluster: &str, ahead_ns: i64) -> Probe {
        let reply = GetLeaderReply {
            cluster_id: cluster.into(),
            id: 1,
            leader_id: 1,
            leader_address: "a:1".into(),
            ..GetLeaderReply::default()
        };
        Probe { reply, round_trip: Duration::from_millis(2), ahead_ns: Some(ahead_ns) }
    }

    fn codes(answers: Vec<Result<Probe, Error>>) -> (bool, Vec<(Level, HealthCode)>) {
        let mut findings = Findings::default();
        let answers: Vec<ClusterAnswers> = answers.into_iter().map(|answer| ("a:1".into(), answer)).collect();
        (check_namenodes(&answers, &mut findings), findings.codes())
    }

    #[test]
    fn clocks_are_compared_up_to_the_round_trip_time() {
        assert_eq!(codes(vec![Ok(probe("c", 500_900_000))]), (true, vec![]));
        let warned = (true, vec![(Level::Warning, HealthCode::ClocksApart)]);
        assert_eq!(codes(vec![Ok(probe("c", -600_000_000))]), warned);
        let failed = (true, vec![(Level::Failure, HealthCode::ClocksApart)]);
        assert_eq!(codes(vec![Ok(probe("c", 31_000_000_000))]), failed);
    }

    #[test]
    fn one_silent_namenode_is_a_warning_and_all_are_a_failure() {
        let silent = || Err(ErrorCode::Timeout.because("namenode a:1 does not answer"));
        assert_eq!(
            codes(vec![Ok(probe("c", 0)), silent()]),
            (true, vec![(Level::Warning, HealthCode::NamenodeSilent)])
        );
        let (led, all) = codes(vec![silent()]);
        assert!(!led && all.contains(&(Level::Failure, HealthCode::ClusterUnreachable)));
        let (led, mixed) = codes(vec![Ok(probe("c", 0)), Ok(probe("d", 0))]);
        assert!(!led && mixed == [(Level::Failure, HealthCode::ClustersMixed)]);
    }

    #[test]
    fn a_namenode_that_has_left_the_group_may_be_silent() {
        let with = |members: &[&str]| {
            let mut leader = probe("c", 0);
            leader.reply.namenodes = members.iter().map(|member| (*member).into()).collect();
            codes(vec![Ok(leader), Err(ErrorCode::Timeout.because("namenode b:1 does not answer"))]).1
        };
        assert_eq!(with(&["a:1"]), []);
        assert_eq!(with(&["a:1", "b:1"]), [(Level::Warning, HealthCode::NamenodeSilent)]);
    }

    #[test]
    fn namenodes_that_run_are_not_advised_to_be_started() {
        let failure = |code| (false, vec![(Level::Failure, code)]);
        let refused = |cause| codes(vec![Err(Error::from(ErrorCode::Unavailable).caused_by(cause))]);
        assert_eq!(refused(Cause::CertificateExpired), failure(HealthCode::CertificateExpired));
        assert_eq!(refused(Cause::Tls), failure(HealthCode::TlsFails));
        let leaderless = |cluster_id: &str| {
            let reply = GetLeaderReply {
                cluster_id: cluster_id.into(),
                blank: cluster_id.is_empty(),
                ..Default::default()
            };
            Ok(Probe { reply, ..probe("", 0) })
        };
        assert_eq!(
            codes(vec![leaderless("c"), leaderless(""), leaderless("")]),
            failure(HealthCode::NamenodesBlank)
        );
        assert_eq!(codes(vec![leaderless("")]), failure(HealthCode::ClusterUnreachable), "a new cluster");
    }
}
