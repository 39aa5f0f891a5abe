//! Reservations with names and claims.

use cairn_proto::fs::{FileClaim, ReserveQuota};

use super::*;
use crate::levels::LEVEL_0_3;

fn reserve(cluster: &mut TestCluster, request: ReserveQuota) -> Result<Portion, ErrorCode> {
    match cluster.run(Op::ReserveQuota(request)).map_err(|error| error.code)? {
        outcome::Result::Portion(share) => Ok(share),
        other => panic!("{other:?}"),
    }
}

/// Returns a claim for a new file of user 7.
fn claim(cluster: &mut TestCluster, path: &str, bytes: u64) -> FileClaim {
    let inode = cluster.create(path).unwrap().inode;
    cluster.run(Op::SetAttr(SetAttr { at: at(path), uid: Some(7), ..SetAttr::default() })).unwrap();
    FileClaim { inode, allocated: bytes, bytes }
}

fn put_as_other(dir: &mut DelegatedDir, path: &str, bytes: u64) -> Result<(), ErrorCode> {
    dir.as_other(|other| other.filled(path, bytes)).map(drop).map_err(|error| error.code)
}

#[test]
fn a_reservation_with_names_covers_delegated_operations() {
    let (mut dir, quota) = below_quotas();
    let share = reserve(&mut dir.cluster, ReserveQuota { quota, names: Some(1), ..Default::default() });
    assert_eq!(share, Ok(Portion { is_held: true, names: 2, bytes: 50 }));
    assert_eq!(dir.as_other(|other| fill(other, "a")), (6, ErrorCode::Delegated));
    assert!(!dir.must_return_after("f"));
    dir.cluster.assert_sound();
}

#[test]
fn a_claim_gives_edquot_in_all_quotas_after_the_share_is_returned() {
    let (mut dir, quota) = below_quotas();
    let claims = vec![claim(&mut dir.cluster, "outer/q/f", 120)];
    let kept = ReserveQuota { quota, claims, ..Default::default() };
    assert_eq!(reserve(&mut dir.cluster, ReserveQuota { needed: 1, ..kept.clone() }).unwrap().bytes, 20);
    assert_eq!(put_as_other(&mut dir, "outer/a", 81), Err(ErrorCode::Delegated), "it may have ended");

    reserve(&mut dir.cluster, kept).unwrap();
    assert_eq!(put_as_other(&mut dir, "outer/b", 81), Err(ErrorCode::QuotaExceeded));
    assert_eq!(put_as_other(&mut dir, "outer/c", 80), Ok(()));
    set_quota(&mut dir.cluster, "outer", 102, 1).expect("a lower limit waits for no claim");
    dir.cluster.assert_sound();
}

#[test]
fn the_claim_of_a_lapsed_session_gives_no_edquot() {
    let (mut dir, quota) = below_quotas();
    let cluster = &mut dir.cluster;
    let [first, second] = ["outer/q/f", "outer/q/g"].map(|path| ReserveQuota {
        quota,
        new_claim: Some(claim(cluster, path, 150)),
        ..Default::default()
    });
    reserve(cluster, first).unwrap();
    let lapsed = cluster.session;

    let session = cluster.begin();
    let mutation = Some(Mutation { op: Some(Op::ReserveQuota(second)) });
    let command = Command { session, seq: 1, mutation, ..Command::default() };
    assert_eq!(opened(cluster.submit_command(command.clone())).unwrap_err().code, ErrorCode::QuotaExceeded);
    let command = Command { seq: 2, lapsed_sessions: vec![lapsed], ..command };
    assert_eq!(opened(cluster.submit_command(command.clone())).unwrap_err().code, ErrorCode::Delegated);

    cluster.leader(Op::ExpireSession(ExpireSession { session: lapsed, ..Default::default() })).unwrap();
    opened(cluster.submit_command(command)).unwrap();
    cluster.assert_sound();
}

#[test]
fn a_user_keeps_no_more_than_the_share_had() {
    let (mut dir, quota) = below_quotas();
    let claim = claim(&mut dir.cluster, "outer/q/f", u64::MAX);
    dir.cluster.cred = user(7);
    let request = ReserveQuota { quota, inode: claim.inode, needed: 1, ..Default::default() };
    assert_eq!(reserve(&mut dir.cluster, request).unwrap().bytes, 50);
    reserve(&mut dir.cluster, ReserveQuota { quota, claims: vec![claim], ..Default::default() }).unwrap();

    dir.cluster.cred = user(0);
    assert_eq!(put_as_other(&mut dir, "outer/a", 151), Err(ErrorCode::QuotaExceeded));
    assert_eq!(put_as_other(&mut dir, "outer/b", 150), Ok(()));
}

#[test]
fn level_11_ignores_names_and_claims() {
    let mut cluster = TestCluster::new();
    cluster.upgrade(LEVEL_0_3);
    cluster.mkdir("q").unwrap();
    let quota = set_quota(&mut cluster, "q", 10, 100).unwrap();
    let claim = claim(&mut cluster, "q/f", 100);
    let request = ReserveQuota {
        quota,
        names: Some(1),
        claims: vec![claim],
        new_claim: Some(claim),
        ..Default::default()
    };
    assert_eq!(reserve(&mut cluster, request), Ok(Portion::default()));
    cluster.filled("q/g", 100).unwrap();
}
