//! Checks who owns the cluster's root directory, and so may rename and remove every entry of it.

use std::ops::Range;

use cairn_engine::{Cluster, Error, ErrorCode, FileSystem, User};
use cairn_ops::health_code::HealthCode;
use cairn_setup::install::ACCOUNT;
use nix::unistd;

use super::finding::Findings;
use super::port;

/// The uids that each machine gives to its services, in the order of their installation.
const SYSTEM_UIDS: Range<u32> = 1..1000;

/// Reports the owner of `/` in the cluster at these addresses. `is_confined`: the certificate does not reach it.
pub async fn check(cluster: &Cluster, namenodes: &[String], is_confined: bool, findings: &mut Findings) {
    let owner = match FileSystem::new(cluster, &User::current()).metadata("/").await {
        Ok(root) => root.uid,
        Err(error) => return report_unknown(&error, is_confined, findings),
    };
    let is_loopback = |address: &String| {
        port::resolve(address).is_ok_and(|all| all.iter().all(|one| one.ip().is_loopback()))
    };
    let local_user = namenodes.iter().all(is_loopback).then(|| unistd::getuid().as_raw());
    let account = unistd::User::from_name(ACCOUNT).ok().flatten().map(|user| user.uid.as_raw());
    if is_unsafe(owner, account, local_user) {
        let text = format!(
            "/ belongs to the system account with uid {owner}, which may be any service on another machine"
        );
        findings.warn("cluster", HealthCode::RootOwnerUnsafe, text);
    } else {
        findings.fine("cluster", format!("/ belongs to uid {owner}"));
    }
}

fn report_unknown(error: &Error, is_confined: bool, findings: &mut Findings) {
    if is_confined && error.code == ErrorCode::PermissionDenied {
        findings.fine("cluster", "skipped the owner of /, which this certificate does not reach");
    } else {
        findings.fail("cluster", HealthCode::ClusterUnreachable, format!("owner of / not checked: {error}"));
    }
}

/// `account` runs the roles on this machine; `local_user` is the one who asks, if the cluster is a local one.
fn is_unsafe(owner: u32, account: Option<u32>, local_user: Option<u32>) -> bool {
    (SYSTEM_UIDS.contains(&owner) || account == Some(owner)) && local_user != Some(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_refusal_of_a_confined_certificate_is_fine() {
        let exit_code = |code: ErrorCode, is_confined| {
            let mut findings = Findings::default();
            report_unknown(&code.into(), is_confined, &mut findings);
            findings.exit_code()
        };
        assert_eq!(exit_code(ErrorCode::PermissionDenied, true), 0);
        assert_eq!(exit_code(ErrorCode::PermissionDenied, false), 2);
        assert_eq!(exit_code(ErrorCode::Timeout, true), 2);
    }

    #[test]
    fn a_system_account_may_own_only_its_local_cluster() {
        assert!(is_unsafe(101, None, None) && is_unsafe(101, None, Some(0)));
        assert!(is_unsafe(1001, Some(1001), None));
        assert!(!is_unsafe(0, Some(101), None) && !is_unsafe(1000, Some(101), None));
        assert!(!is_unsafe(101, None, Some(101)));
    }
}
