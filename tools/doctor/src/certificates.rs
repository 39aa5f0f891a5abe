//! Checks the certificates of a role or a client: whether they can be used, and for how long.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Result, anyhow};
use cairn_cli::exit::is_caused_by;
use cairn_cli::times;
use cairn_gateway::server_certificate::{self, ServerCertificate};
use cairn_host::tls::Tls;
use cairn_host::tls::files::{CA, CERTIFICATE, NAMENODES, REVOKED};
use cairn_ops::certificates::warning_ns;
use cairn_ops::health_code::HealthCode;
use cairn_setup::ca::show::{self, revoked_serials};

use super::finding::Findings;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;

/// The area of commands and mounts, which may run as another user than `cairn doctor`.
pub const CLIENT: &str = "client";

/// Checks the directory that turns TLS on for `area`, if there is one.
pub fn check(area: &'static str, dir: Option<&Path>, findings: &mut Findings) {
    let Some(dir) = dir else { return };
    match read_facts(dir) {
        Ok(facts) => check_facts(area, &facts, findings),
        // A service's user may check a machine whose commands are run by root, for example.
        Err(error) if area == CLIENT && is_caused_by(&error, ErrorKind::PermissionDenied) => {
            findings.fine(area, format!("{}: for another user, not checked", dir.display()));
        }
        Err(error) => findings.fail(area, HealthCode::CertificateUnusable, format!("{error:#}")),
    }
}

/// Checks the certificate that a gateway shows to its clients, if there is one.
pub fn check_server(area: &'static str, dir: Option<&Path>, findings: &mut Findings) {
    let Some(dir) = dir else { return };
    let read = || -> Result<[CertificateFacts; 1]> {
        let path = server_certificate::files(dir).0;
        ServerCertificate::load(dir).map_err(|error| anyhow!("{}", error.detail))?;
        let certificate = show::read(&path)?;
        let what = format!("{} ({})", path.display(), certificate.holder());
        Ok([CertificateFacts {
            what,
            days_left: show::days_left(&certificate),
            revoked: false,
            renewal_overdue: None,
        }])
    };
    match read() {
        Ok(facts) => check_facts(area, &facts, findings),
        Err(error) => findings.fail(area, HealthCode::CertificateUnusable, format!("{error:#}")),
    }
}

/// Whether a certificate belongs to another user than the current one.
pub fn belongs_to_other_user(dir: &Path) -> bool {
    read_facts(dir).is_err_and(|error| is_caused_by(&error, ErrorKind::PermissionDenied))
}

/// The facts of a certificate that matter here.
struct CertificateFacts {
    what: String,
    days_left: i64,
    revoked: bool,
    /// `None`: the cluster does not renew it.
    renewal_overdue: Option<bool>,
}

/// Reads the certificate in `dir` and the authority's; fails if they cannot be used.
fn read_facts(dir: &Path) -> Result<Vec<CertificateFacts>> {
    let revoked = revoked_serials(&dir.join(REVOKED))?;
    let mut facts = Vec::new();
    for name in [CERTIFICATE, CA] {
        let path = dir.join(name);
        let certificate = show::read(&path)?;
        facts.push(CertificateFacts {
            what: format!("{} ({})", path.display(), certificate.holder()),
            days_left: show::days_left(&certificate),
            revoked: revoked.iter().any(|serial| *serial == certificate.issued.serial),
            renewal_overdue: None,
        });
    }
    if facts.iter().all(|one| one.days_left >= 0 && !one.revoked) {
        // Also checks the key, and that all three belong together.
        let end_ns = Tls::load(dir)?.not_after_ns();
        if dir.join(NAMENODES).exists() {
            // Not the certificate's own beginning, which is set back for clocks that are late.
            let written_ns = std::fs::metadata(dir.join(CERTIFICATE))?.mtime().saturating_mul(SECOND_NS);
            let warning_ns = warning_ns(Some(end_ns.saturating_sub(written_ns)));
            facts[0].renewal_overdue = Some(end_ns.saturating_sub(times::now_ns()) < warning_ns);
        }
    }
    Ok(facts)
}

fn check_facts(area: &'static str, facts: &[CertificateFacts], findings: &mut Findings) {
    for CertificateFacts { what, days_left, revoked, renewal_overdue } in facts {
        if *revoked {
            findings.fail(area, HealthCode::CertificateUnusable, format!("{what} was revoked"));
        } else if *days_left < 0 {
            findings.fail(area, HealthCode::CertificateUnusable, format!("{what} has expired"));
        } else if renewal_overdue.unwrap_or(*days_left < warning_ns(None) / DAY_NS) {
            findings.warn(area, HealthCode::CertificateEnds, format!("{what}: {days_left} days left"));
        } else {
            findings.fine(area, format!("{what}: {days_left} days left"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Level;

    #[test]
    fn a_certificate_that_expires_soon_is_a_warning_and_an_expired_one_a_failure() {
        let facts = [(400, false), (29, false), (-1, false), (400, true)].map(|(days_left, revoked)| {
            CertificateFacts { what: "a".into(), days_left, revoked, renewal_overdue: None }
        });
        let mut findings = Findings::default();
        check_facts("client", &facts, &mut findings);
        let unusable = (Level::Failure, HealthCode::CertificateUnusable);
        assert_eq!(findings.codes(), [(Level::Warning, HealthCode::CertificateEnds), unusable, unusable]);
        let mut findings = Findings::default();
        check("client", Some(Path::new("/nowhere")), &mut findings);
        assert_eq!(findings.codes(), [unusable]);
        check("client", None, &mut findings);
        assert_eq!(findings.codes().len(), 1);
    }

    #[test]
    fn a_certificate_of_another_user_is_recognised() {
        let error = |kind| anyhow::Error::from(std::io::Error::from(kind)).context("cannot read cert.pem");
        assert!(is_caused_by(&error(std::io::ErrorKind::PermissionDenied), ErrorKind::PermissionDenied));
        assert!(!is_caused_by(&error(std::io::ErrorKind::NotFound), ErrorKind::PermissionDenied));
    }

    #[test]
    fn a_short_certificate_that_the_cluster_renews_in_time_is_fine() {
        let facts = [false, true].map(|overdue| CertificateFacts {
            what: "a".into(),
            days_left: 0,
            revoked: false,
            renewal_overdue: Some(overdue),
        });
        let mut findings = Findings::default();
        check_facts("client", &facts, &mut findings);
        assert_eq!(findings.codes(), [(Level::Warning, HealthCode::CertificateEnds)]);
    }
}
