//! What a cluster's status says about the ends of certificates: as reasons for its health, as JSON, as metrics.

use cairn_proto::{datanode_name, fs};
use serde_json::{Value, json};

use crate::events::span_of_ns;
use crate::health::{Reason, counted, is_removed};
use crate::health_code::HealthCode;
use crate::metrics::MetricsWriter;

/// Time before its end from which on a certificate is reported: long enough for a holiday.
const WARNING_NS: i64 = 30 * 86_400 * 1_000_000_000;

/// Returns the time before its end from which on a certificate is reported. `life_ns`: that of a certificate that the
/// cluster renews. It does so at half of the life, so that only a renewal that is overdue is reported.
pub fn warning_ns(life_ns: Option<i64>) -> i64 {
    life_ns.map_or(WARNING_NS, |life_ns| WARNING_NS.min(life_ns / 4))
}

/// A node that has reported its certificate.
struct Holder<'a> {
    role: &'static str,
    id: u64,
    name: &'a str,
    address: &'a str,
    ends: fs::CertificateEnds,
}

fn holders(status: &fs::ClusterStatus) -> impl Iterator<Item = Holder<'_>> {
    let namenodes = status.namenodes.iter().filter_map(|node| {
        let address = node.address.as_str();
        Some(Holder { role: "namenode", id: node.id, name: address, address, ends: node.certificate? })
    });
    let datanodes = status.datanodes.iter().filter(|node| !is_removed(status, node)).filter_map(|node| {
        let (name, address) = (datanode_name(&node.host, &node.address), node.address.as_str());
        Some(Holder { role: "datanode", id: node.node.into(), name, address, ends: node.certificate? })
    });
    namenodes.chain(datanodes)
}

/// Returns the first end of an authority that has signed the certificate of a node.
fn authority_ns(status: &fs::ClusterStatus) -> Option<i64> {
    holders(status).map(|holder| holder.ends.authority_ns).min()
}

/// Returns what has ended, and then what ends soon.
pub fn reasons(status: &fs::ClusterStatus) -> Vec<Reason> {
    let Some(fs::CertificatesInfo { now_ns, life_ms }) = status.certificates else { return Vec::new() };
    let life_ns = i64::try_from(life_ms).unwrap_or(i64::MAX).saturating_mul(1_000_000);
    let soon_ns = now_ns.saturating_add(warning_ns((life_ms != 0).then_some(life_ns)));
    let reason = |whose: &str, end_ns: i64, others: u64| {
        let (code, mut text) = match end_ns.saturating_sub(now_ns) {
            left_ns @ 1.. => (HealthCode::CertificateEnds, format!("ends in {}", span_of_ns(left_ns))),
            left_ns => (
                HealthCode::CertificateExpired,
                format!("ended {} ago", span_of_ns(left_ns.saturating_neg())),
            ),
        };
        if others > 0 {
            text += &format!(" ({} likewise)", counted(others, "more node"));
        }
        Reason { code, text: format!("the certificate of {whose} {text}") }
    };
    let mut reasons = Vec::new();
    for (after_ns, until_ns) in [(i64::MIN, now_ns), (now_ns, soon_ns)] {
        let found =
            || holders(status).filter(|one| after_ns < one.ends.own_ns && one.ends.own_ns <= until_ns);
        if let Some(Holder { role, id, name, ends, .. }) = found().min_by_key(|one| one.ends.own_ns) {
            reasons.push(reason(&format!("{role} {id} ({name})"), ends.own_ns, found().count() as u64 - 1));
        }
    }
    let ending = authority_ns(status).filter(|end_ns| *end_ns <= now_ns.saturating_add(WARNING_NS));
    reasons.extend(ending.map(|end_ns| reason("the authority", end_ns, 0)));
    reasons
}

/// Returns the first ends, or null without TLS.
pub fn as_json(status: &fs::ClusterStatus) -> Value {
    status.certificates.map_or(Value::Null, |info| {
        json!({
            "first_node_ends_ns": holders(status).map(|holder| holder.ends.own_ns).min(),
            "authority_ends_ns": authority_ns(status), "renewed_by_cluster": info.life_ms != 0,
        })
    })
}

/// Writes the leader's metrics. Without TLS they have no series.
pub fn write_metrics(status: &fs::ClusterStatus, page: &mut MetricsWriter<'_>) {
    page.gauges(
        "cairn_certificate_expiry_timestamp_seconds",
        "End of a node's certificate, as last reported to this leader",
        holders(status).map(|Holder { role, id, address, ends, .. }| {
            let labels =
                vec![("role", role.to_owned()), ("node", id.to_string()), ("address", address.to_owned())];
            (labels, ends.own_ns as f64 / 1e9)
        }),
    );
    page.gauges(
        "cairn_authority_expiry_timestamp_seconds",
        "First end of an authority that has signed a node's certificate",
        authority_ns(status).map(|end_ns| (Vec::new(), end_ns as f64 / 1e9)),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const DAY: i64 = 86_400 * SECOND;

    /// Returns a cluster at the time 0 with a datanode for each end.
    fn cluster(life_ms: u64, authority_ns: i64, ends: &[i64]) -> fs::ClusterStatus {
        let node = |(node, &own_ns): (u32, &i64)| fs::DatanodeInfo {
            node,
            address: format!("dn{node}:1"),
            certificate: Some(fs::CertificateEnds { own_ns, authority_ns }),
            ..Default::default()
        };
        fs::ClusterStatus {
            certificates: Some(fs::CertificatesInfo { now_ns: 0, life_ms }),
            datanodes: (1..).zip(ends).map(node).collect(),
            ..Default::default()
        }
    }

    fn codes(status: &fs::ClusterStatus) -> Vec<HealthCode> {
        reasons(status).iter().map(|reason| reason.code).collect()
    }

    #[test]
    fn the_first_certificate_that_has_ended_and_the_next_to_end_are_named() {
        assert_eq!(codes(&cluster(0, 31 * DAY, &[31 * DAY])), []);
        let status = cluster(0, 20 * DAY, &[29 * DAY, -70 * SECOND, 3 * DAY, 300 * DAY]);
        assert_eq!(
            Vec::from_iter(reasons(&status).into_iter().map(|reason| reason.text)),
            [
                "the certificate of datanode 2 (dn2:1) ended 1 min 10 s ago",
                "the certificate of datanode 3 (dn3:1) ends in 3 d (1 more node likewise)",
                "the certificate of the authority ends in 20 d"
            ]
        );
        assert_eq!(codes(&cluster(0, -DAY, &[300 * DAY])), [HealthCode::CertificateExpired]);
    }

    #[test]
    fn a_certificate_that_the_cluster_renews_is_reported_only_when_that_is_overdue() {
        assert_eq!(codes(&cluster(60_000, 900 * DAY, &[16 * SECOND])), []);
        assert_eq!(codes(&cluster(60_000, 900 * DAY, &[14 * SECOND])), [HealthCode::CertificateEnds]);
    }

    #[test]
    fn the_certificate_of_a_removed_datanode_does_not_count() {
        let mut status = cluster(0, 900 * DAY, &[-DAY]);
        status.datanodes[0].set_liveness(fs::Liveness::Dead);
        assert_eq!(codes(&status), [HealthCode::CertificateExpired], "it may be why it is dead");
        status.datanodes[0].set_admin(fs::AdminState::Decommissioning);
        assert_eq!(codes(&status), []);
    }
}
